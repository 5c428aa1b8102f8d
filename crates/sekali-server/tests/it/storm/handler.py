"""A Stripe handler on SQLite. Its arguments are a port, a database and the fault to have."""

import hashlib
import hmac
import json
import os
import queue
import sqlite3
import sys
import threading
import time
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PORT, DATABASE, FAULT = int(sys.argv[1]), sys.argv[2], sys.argv[3]
LATER = queue.Queue()
BOTH_HAVE_READ = threading.Barrier(2, timeout=1)


def is_genuine(header, body):
    parts = dict(part.split("=", 1) for part in header.split(",") if "=" in part)
    signed = parts.get("t", "0").encode() + b"." + body
    expected = hmac.new(os.environ["SECRET"].encode(), signed, hashlib.sha256).hexdigest()
    is_signed = hmac.compare_digest(expected, parts.get("v1", "")) or FAULT == "no-signature-check"
    is_fresh = abs(time.time() - int(parts.get("t", "0"))) < 300 or FAULT == "no-time-check"
    return is_signed and is_fresh


def apply(db, event):
    thing = event["data"]["object"]
    if event["type"] == "payment_intent.succeeded" and FAULT == "lost-update":
        db.commit()
        [[credits]] = db.execute("select credits from accounts").fetchall()
        with suppress(threading.BrokenBarrierError):
            BOTH_HAVE_READ.wait()
        BOTH_HAVE_READ.reset()
        db.execute("update accounts set credits = ?", (credits + thing["amount"],))
    elif event["type"] == "payment_intent.succeeded":
        db.execute("update accounts set credits = credits + ? where id = ?", (thing["amount"], thing["customer"]))
    elif event["type"].startswith("customer.subscription."):
        newer = "" if FAULT == "last-arrival-wins" else " and changed < :at"
        values = {"status": thing["status"], "at": event["created"], "id": thing["customer"]}
        db.execute("update accounts set status = :status, changed = :at where id = :id" + newer, values)


def handle(event):
    with closing(sqlite3.connect(DATABASE, timeout=10)) as db, db:
        if FAULT == "check-then-insert":
            is_new = not db.execute("select 1 from seen where id = ?", (event["id"],)).fetchall()
            db.execute("insert or ignore into seen values (?)", (event["id"],))
        else:
            is_new = db.execute("insert or ignore into seen values (?)", (event["id"],)).rowcount == 1
        if (is_new or FAULT.endswith("no-deduplication")) and FAULT != "never-applied":
            apply(db, event)


def work():
    while True:
        event = LATER.get()
        time.sleep(0.1)
        handle(event)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path != "/webhook":
            self.answer(307, Location="/webhook")
        elif not is_genuine(self.headers.get("Stripe-Signature", ""), body):
            if FAULT == "silent-if-wrongly-signed" and "Stripe-Signature" in self.headers:
                threading.Event().wait()
            self.answer(400)
        elif FAULT.startswith("partly-later"):
            with closing(sqlite3.connect(DATABASE, timeout=10)) as db, db:
                db.execute("update accounts set status = 'received' where status is null")
            threading.Timer(1.5, handle, [json.loads(body)]).start()
            self.answer(200)
        elif FAULT.startswith("queued"):
            LATER.put(json.loads(body))
            self.answer(200)
        else:
            handle(json.loads(body))
            self.answer(200)

    def answer(self, status, **headers):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()


threading.Thread(target=work, daemon=True).start()
ThreadingHTTPServer(("127.0.0.1", PORT), Handler).serve_forever()
