"""An application with right and faulty handlers. Each event type has its own, so a storm's events choose the fault.

Usage: shop.py PORT DATABASE. The file `requests` gets the action and type of each request. The file `old` makes it
refuse actions as the smallest receiver does. The file `watchful` makes it report a write beside the transaction, as the
TypeScript library does.
"""

import io
import json
import os
import sqlite3
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import closing
from pathlib import Path
from socketserver import ThreadingMixIn
from typing import Any
from wsgiref.simple_server import WSGIServer, make_server

from sekali_app import Event, Wait, outside
from sekali_app.dbapi import Handlers

PORT, DATABASE = int(sys.argv[1]), sys.argv[2]
PAY = "update accounts set credits = credits + 10"

webhooks = Handlers(secret=os.environ["SEKALI_APP_SECRET"], connect=lambda: sqlite3.connect(DATABASE, timeout=30))
webhooks.migrate()


def write_to_mirror(event: Event) -> None:
    with closing(sqlite3.connect("mirror.db", timeout=30)) as mirror, mirror:
        mirror.execute("insert into mirror values (?)", [event.id])


def read_slowly(_event: Event) -> int:
    with closing(sqlite3.connect(DATABASE, timeout=30)) as own:
        [credits] = own.execute("select credits from accounts").fetchone()
    time.sleep(0.3)
    return credits


def open_account(_event: Event, cursor: sqlite3.Cursor) -> None:
    cursor.execute("update accounts set status = 'open'")


def pay(_event: Event, cursor: sqlite3.Cursor) -> None:
    if not cursor.execute(f"{PAY} where status = 'open'").rowcount:
        raise Wait("the account is not open")


def pay_if_open(_event: Event, cursor: sqlite3.Cursor) -> None:
    cursor.execute(f"{PAY} where status = 'open'")


def overwrite(_event: Event, cursor: sqlite3.Cursor, credits: int) -> None:
    cursor.execute("update accounts set credits = ?", [credits + 10])


def set_status(event: Event, cursor: sqlite3.Cursor) -> None:
    if "status" in event.payload:
        cursor.execute("update accounts set status = ?", [event.payload["status"]])


def keep_status(event: Event, cursor: sqlite3.Cursor) -> None:
    set_status(event, cursor)


def mirror_if_open(event: Event, cursor: sqlite3.Cursor) -> None:
    if cursor.execute("select 1 from accounts where status = 'open'").fetchone():
        write_to_mirror(event)


def mirror_and_wait(event: Event, cursor: sqlite3.Cursor) -> None:
    write_to_mirror(event)
    if not cursor.execute("select 1 from accounts where status = 'open'").fetchone():
        raise Wait("the account is not open")


def audit(event: Event, _cursor: sqlite3.Cursor) -> None:
    outside(lambda: write_to_mirror(event))


for source in ("shop", "sync"):
    for handler in (open_account, pay, pay_if_open, set_status, mirror_and_wait, audit):
        webhooks.each(source, handler.__name__)(handler)
    webhooks.each(source, "overwrite", prepare=read_slowly)(overwrite)
    for handler in (keep_status, mirror_if_open):
        webhooks.latest(source, handler.__name__, group=handler.__name__)(handler)


def application(environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
    body = environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"]))
    head = json.loads(body.partition(b"\n")[0])
    with open("requests", "a") as log:
        log.write(f"{head.get('action', 'deliver')} {head['type']}\n")
    if head["sekali"] == 2 and Path("old").exists():
        start_response("401 Unauthorized", [])
        return [b'{"sekali": 1, "result": "refused", "error": {"message": "it has a newer form; upgrade sekali-app"}}']
    statuses = []
    parts = webhooks.wsgi(environ | {"wsgi.input": io.BytesIO(body)}, lambda status, _: statuses.append(status))
    answer = json.loads(b"".join(parts))
    if Path("watchful").exists():
        answer["beside"] = answer.get("ran", [])
    start_response(statuses[0], [])
    return [json.dumps(answer).encode()]


class Server(ThreadingMixIn, WSGIServer):
    request_queue_size = 64


make_server("127.0.0.1", PORT, application, Server).serve_forever()
