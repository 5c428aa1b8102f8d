"""A handler on SQLite, behind Sekali."""

import json
import os
import sqlite3
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from once import once, verify

SECRET = os.environ["APPLICATION_SECRET"]
DATABASE = os.environ["DATABASE_URL"].removeprefix("sqlite:")


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        key = verify(SECRET, dict(self.headers.items()), body)
        if key is None:
            self.send_error(401)
            return

        event = json.loads(body)
        with closing(sqlite3.connect(DATABASE)) as database, database:
            transaction = database.execute("begin immediate")
            if once(transaction, key):
                transaction.execute("insert into ledger (event_id) values (?)", (event["id"],))
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()


ThreadingHTTPServer(("127.0.0.1", int(os.environ.get("PORT", "8001"))), Handler).serve_forever()
