#!/usr/bin/env python3
"""libraries.py BINARY FOLDER: records the tables of each library in the current checkout, and rows that it wrote.

The application is that of libraries/conformance. Run `scripts/lint.sh install` first.
"""

import os
import shutil
import socket
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from database import SECRETS, Release, at, execute, free_port, wait_until

ROOT = Path.cwd()
PYTHON = f"{ROOT}/target/lint/python/bin/python"
PORT = free_port()

CONFIG = f"""edition = 2

[[source]]
id = "shop"
unsigned = true
map = {{ event_id = "/id", event_type = "/type", entity_id = "/entity", occurred_at = "/at" }}
effect = [{{ kind = "message", to = "app" }}]

[[destination]]
id = "app"
kind = "app"
url = "http://127.0.0.1:{PORT}/sekali"
secret = "env:APPLICATION_SECRET"
"""
APPLICATION_TABLES = """
create table ledger (event_id);
create table balances as select 'old' as id, 0 as amount;
create table states (id, state);
create table webhook_once (idempotency_key primary key);
"""
EVENTS: dict[str, dict[str, object]] = {
    "old": {"type": "pay", "entity": "old", "at": at(0), "amount": 10},
    "door-5": {"type": "state.changed", "entity": "door", "at": at(5), "state": "5"},
    "monthly-5": {"type": "plan", "entity": "monthly", "at": at(5), "state": "5", "owner": "ann"},
}


@dataclass(frozen=True)
class Library:
    name: str
    stack: str
    command: list[str]
    server: list[str]


LIBRARIES = (
    Library("python", "dbapi", [PYTHON, "-m", "sekali_app"], [PYTHON, "app.py"]),
    Library("typescript", "drizzle", ["node_modules/.bin/sekali-app"], ["node", "app.mjs"]),
    Library("php", "pdo", ["php", "vendor/bin/sekali-app"], ["php", "-S", f"127.0.0.1:{PORT}", "app.php"]),
)


def install(library: Library, folder: Path, url: str) -> dict[str, str]:
    """Puts the application into a folder, and returns its environment."""
    shutil.copytree(ROOT / "libraries/conformance", folder, dirs_exist_ok=True)
    (folder / "node_modules").symlink_to(ROOT / "target/lint/node_modules")
    (folder / "vendor").symlink_to(ROOT / "libraries/php")
    return {
        "PATH": os.environ["PATH"],
        "PYTHONPATH": f"{ROOT}/libraries/python",
        "STACK": library.stack,
        "PORT": str(PORT),
        "DATABASE_URL": url,
        "DATABASE_DSN": url,
        "SEKALI_APP_SECRET": SECRETS["APPLICATION_SECRET"],
    }


def is_listening() -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", PORT)) == 0


def send_events(release: Release) -> None:
    wait_until("the application listens", is_listening)
    with release.serving(workers=1):
        for event_id, fields in EVENTS.items():
            release.apply("shop", event_id, **fields)
            release.wait_for_message(event_id, "processed")


def rows(file: Path) -> str:
    """Returns the rows of the library's tables. Without quotes around the table's name, every dialect reads them."""
    with closing(sqlite3.connect(file)) as database:
        inserts = [line for line in database.iterdump() if line.startswith('INSERT INTO "sekali_')]
    return "".join(line.replace('"', "", 2) + "\n" for line in inserts)


def record(library: Library, binary: Path, folder: Path, recording: Path) -> None:
    url = f"sqlite:{folder}/app.db"
    env = install(library, folder, url)
    recording.mkdir(parents=True, exist_ok=True)
    for dialect in ("sqlite", "postgresql", "mysql"):
        schema = subprocess.check_output([*library.command, "schema", dialect], cwd=folder, env=env)
        (recording / f"{dialect}.sql").write_bytes(schema)
    execute(url, (recording / "sqlite.sql").read_text() + APPLICATION_TABLES)
    with subprocess.Popen(library.server, cwd=folder, env=env) as application:
        try:
            send_events(Release(binary, CONFIG, "sqlite:sekali.db", folder))
        finally:
            application.terminate()
    (recording / "rows.sql").write_text(rows(folder / "app.db"))


def main(binary: str, recordings: str) -> None:
    for library in LIBRARIES:
        with tempfile.TemporaryDirectory() as folder:
            record(library, Path(binary).resolve(), Path(folder), Path(recordings, library.name))


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
