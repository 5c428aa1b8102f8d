"""An application whose handlers a test chooses. Each request reads their names from the file `deployed`."""

import os
import sqlite3
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any
from wsgiref.simple_server import make_server

from sekali_app import Event, Wait
from sekali_app.dbapi import Handlers


def connect() -> sqlite3.Connection:
    return sqlite3.connect("app.db")


def handler(name: str) -> Callable[..., None]:
    """Returns a handler that records its run. It waits for an event while the file `wait-ID` exists."""

    def run(event: Event, cursor: sqlite3.Cursor | None = None) -> None:
        if Path(f"wait-{event.id}").exists():
            raise Wait("no customer yet")
        if cursor:
            cursor.execute(
                "insert into runs values (?, ?, ?)", (name, event.id, event.entity)
            )
        if name == "points":
            event.after(mail)

    run.__name__ = name
    return run


def mail(event: Event) -> None:
    if Path(f"bounce-{event.id}").exists():
        raise ConnectionError("the mail server is down")
    with Path("mailed").open("a") as mailed:
        mailed.write(f"{event.id}\n")


def deploy() -> Handlers:
    """Reads lines such as `each shop pay paid`. A `latest` handler has its group in a further word."""
    webhooks = Handlers(secret=os.environ["SEKALI_APP_SECRET"], connect=connect)
    webhooks.task(mail)
    for line in Path("deployed").read_text().splitlines():
        kind, source, name, event_type, *group = line.split()
        options: dict[str, Any] = {"group": group[0]} if group else {}
        register = getattr(webhooks, kind)(
            source, event_type, when=lambda event: event.id != "unwanted", **options
        )
        register(handler(name))
    return webhooks


def route(
    environ: dict[str, Any], start_response: Callable[..., Any]
) -> Iterable[bytes]:
    return deploy().wsgi(environ, start_response)


deploy().migrate()
connect().execute("create table runs (handler text, event text, entity text)")
make_server("127.0.0.1", int(os.environ["PORT"]), route).serve_forever()
