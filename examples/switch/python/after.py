"""A handler on SQLite, behind Sekali."""

import os
import sqlite3
from wsgiref.simple_server import make_server

from sekali_app import Event
from sekali_app.dbapi import Handlers

DATABASE = os.environ["DATABASE_URL"].removeprefix("sqlite:")
webhooks = Handlers(secret=os.environ["SEKALI_APP_SECRET"], connect=lambda: sqlite3.connect(DATABASE))


@webhooks.each("gateway", "*")
def record(event: Event, cursor: sqlite3.Cursor) -> None:
    cursor.execute("insert into ledger (event_id) values (?)", (event.id,))


webhooks.migrate()
make_server("127.0.0.1", int(os.environ.get("PORT", "8001")), webhooks.wsgi).serve_forever()
