"""Credits each payment once, whatever comes twice: ACCOUNTS_SECRET=whsec_… python3 app.py"""

import base64
import hmac
import json
import os
import sqlite3
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

SECRET = base64.b64decode(os.environ["ACCOUNTS_SECRET"].removeprefix("whsec_"))
TABLES = """
create table if not exists taken (payment text primary key);
create table if not exists accounts (id text primary key, balance integer not null);
"""


def connect():
    return sqlite3.connect(os.environ.get("ACCOUNTS_FILE", "accounts.db"), timeout=10)


def credit(event):
    """Keeps the payment's id with the credit, in one transaction: both are there, or neither."""
    with connect() as db:
        if db.execute("insert or ignore into taken values (?)", [event["payment"]]).rowcount:
            db.execute(
                "insert into accounts values (?, ?)"
                " on conflict (id) do update set balance = balance + excluded.balance",
                [event["account"], event["amount"]],
            )


class Events(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.is_signed(body):
            credit(json.loads(body))
            self.answer(200, "credited")
        else:
            self.answer(401, "not from Sekali")

    def is_signed(self, body):
        sent = self.headers.get("webhook-timestamp", "0")
        signed = f"{self.headers.get('webhook-id')}.{sent}.".encode() + body
        signature = "v1," + base64.b64encode(hmac.digest(SECRET, signed, "sha256")).decode()
        is_fresh = abs(time.time() - int(sent)) < 300
        return is_fresh and hmac.compare_digest(signature, self.headers.get("webhook-signature", ""))

    def do_GET(self):
        with connect() as db:
            self.answer(200, str(db.execute("select total(balance) from accounts").fetchone()[0]))

    def answer(self, status, text):
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())


with connect() as db:
    db.executescript(TABLES)
ThreadingHTTPServer(("127.0.0.1", int(os.environ.get("PORT", "8001"))), Events).serve_forever()
