"""A handler on SQLite, called by the provider. Like dj-stripe, it commits an event's row with the work."""

import hmac
import json
import os
import sqlite3
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

SECRET = os.environ["GATEWAY_WEBHOOK_SECRET"]
DATABASE = os.environ["DATABASE_URL"].removeprefix("sqlite:")


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        expected = hmac.digest(SECRET.encode(), body, "sha256").hex()
        if not hmac.compare_digest(expected.encode(), self.headers.get("X-Signature", "").encode()):
            self.send_error(401)
            return

        event = json.loads(body)
        with closing(sqlite3.connect(DATABASE)) as database, database:
            transaction = database.execute("begin immediate")
            sql = "insert into djstripe_event (id, type) values (?, ?) on conflict do nothing"
            if transaction.execute(sql, (event["id"], event["type"])).rowcount == 1:
                transaction.execute("insert into ledger (event_id) values (?)", (event["id"],))
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()


ThreadingHTTPServer(("127.0.0.1", int(os.environ.get("PORT", "8001"))), Handler).serve_forever()
