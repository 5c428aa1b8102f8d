#!/usr/bin/env python3
"""database.py BINARY FOLDER URL: lets a release write one of each kind of row, and prints a dump of the database.

FOLDER has `sekali.toml` and `schema.sql`. URL names an empty database on this machine; for SQLite it is `sqlite:`.
fixtures/released/README.md lists the rows.
"""

import hmac
import json
import re
import shutil
import socket
import sqlite3
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPResponse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, ClassVar
from urllib.parse import urlencode, urlsplit

TLS = Path(__file__).resolve().parents[2] / "fixtures/tls"
SECRETS = {
    "ORDERS_SECRET": "orders-secret-not-for-production-1",
    "APPLICATION_SECRET": "whsec_ZmFrZS1zZWNyZXQtZm9yLXRlc3RzLW9ubHktMDAwMDE=",
}
PAID_INVOICE = {"object": "invoice", "status": "paid", "total": 1999, "currency": "usd", "livemode": True}


class StandIn(BaseHTTPRequestHandler):
    """Is the provider's API for GET, and the application for POST."""

    log: ClassVar[list[object]] = []
    invoices: ClassVar[dict[str, dict[str, Any]]] = {}
    status: ClassVar[int] = 200

    def do_GET(self) -> None:
        if SECRETS["ORDERS_SECRET"] not in self.headers["Authorization"]:
            self.answer(403, {})
            return
        path = urlsplit(self.path).path
        items = {"/v1/events": self.log, "/v1/invoices": list(self.invoices.values())}.get(path, [])
        page = {"data": [] if "starting_after" in self.path else items, "has_more": False}
        self.answer(200, self.invoices.get(path.removeprefix("/v1/invoices/"), page))

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.answer(self.status, {})

    def answer(self, status: int, body: object) -> None:
        content = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)


def stand_in(*, has_tls: bool) -> int:
    """Starts a `StandIn`, and returns its port."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), StandIn)
    if has_tls:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(TLS / "server.pem", TLS / "server.key.pem")
        server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def request(port: int, method: str, path: str, body: str, headers: dict[str, str]) -> HTTPResponse:
    connection = HTTPConnection("127.0.0.1", port, timeout=60)
    connection.request(method, path, body, {"Connection": "close", **headers})
    return connection.getresponse()


def wait_until(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 60
    while not holds():
        if time.monotonic() > deadline:
            raise TimeoutError(what)
        time.sleep(0.25)


class Release:
    """The released binary with its configuration, in a folder of its own."""

    def __init__(self, binary: Path, config: str, url: str, folder: Path) -> None:
        self.binary, self.url, self.folder = binary, url, folder
        self.port, self.admin_port = free_port(), free_port()
        self.config = (
            f"server = {{ listen = '127.0.0.1:{self.port}', internal_listen = '127.0.0.1:0' }}\n"
            f"store = {{ url = '{url}', compression = 'zstd', allow_unsafe_durability = true }}\n"
            f"admin.listen = '127.0.0.1:{self.admin_port}'\n{config}"
        )

    def run(self, *arguments: str) -> str:
        return subprocess.check_output([self.binary, *arguments], cwd=self.folder, env=SECRETS, text=True)

    def ask(self, *arguments: str) -> Any:
        return json.loads(self.run(*arguments, "--json"))

    @contextmanager
    def serving(self, workers: int) -> Iterator[None]:
        (self.folder / "sekali.toml").write_text(f"worker.count = {workers}\n{self.config}")
        with subprocess.Popen([self.binary, "serve"], cwd=self.folder, env=SECRETS) as process:
            try:
                wait_until("the server is ready", self.is_ready)
                yield
            finally:
                process.terminate()

    def is_ready(self) -> bool:
        try:
            return request(self.port, "GET", "/readyz", "", {}).status == 200
        except ConnectionError:
            return False

    def send(self, source: str, event_id: str, **fields: object) -> None:
        body, now = json.dumps(fields, separators=(",", ":")), str(int(time.time()))
        signature = hmac.new(SECRETS["ORDERS_SECRET"].encode(), f"{now}.{body}".encode(), "sha256").hexdigest()
        signed = {"X-Webhook-Id": event_id, "X-Webhook-Timestamp": now, "X-Webhook-Signature": f"v1={signature}"}
        unsigned = {"Content-Type": "application/json", "X-Title": f"title of {event_id}"}
        request(self.port, "POST", f"/hooks/{source}", body, signed | unsigned)

    def send_from_stripe(self, path: str, event: object) -> None:
        body, now = json.dumps(event), str(int(time.time()))
        signature = hmac.new(SECRETS["ORDERS_SECRET"].encode(), f"{now}.{body}".encode(), "sha256").hexdigest()
        request(self.port, "POST", path, body, {"Stripe-Signature": f"t={now},v1={signature}"})

    def wait_for_text(self, pattern: str) -> None:
        """Waits until any row of the database matches a regular expression."""

        def text() -> str:
            # A dump of MySQL has keys in hexadecimal.
            return re.sub(r"0x((?:[0-9A-F]{2})+)", lambda key: str(bytes.fromhex(key[1])), dump(self.url))

        wait_until(f"the database has {pattern}", lambda: bool(re.search(pattern, text())))

    def apply(self, source: str, event_id: str, **fields: object) -> None:
        self.send(source, event_id, id=event_id, **fields)
        self.wait_for(source, 1, "--id", event_id, "--status", "processed")

    def wait_for(self, source: str, count: int, *selection: str) -> None:
        """Waits until that many events of a source match the flags of `events list`."""
        command = ("events", "list", "--source", source, *selection)
        wait_until(f"{count} of {command}", lambda: len(self.ask(*command)) == count)

    def wait_for_message(self, event_id: str, status: str) -> None:
        def statuses() -> list[str]:
            return [message["status"] for message in self.ask("events", "show", event_id)["messages"]]

        wait_until(f"the message of {event_id} is {status}", lambda: statuses() == [status])

    def retry_in_console(self, destination: str) -> None:
        token = self.run("token", "create", "ops", "--role", "operator").strip()
        login = request(self.admin_port, "POST", "/login", urlencode({"token": token}), {})
        cookie = {"Cookie": login.headers["Set-Cookie"].partition(";")[0]}
        page = request(self.admin_port, "GET", f"/destinations/{destination}", "", cookie).read().decode()
        form = dict(re.findall(r'name="(form|once)" value="([^"]*)"', page))
        request(self.admin_port, "POST", f"/destinations/{destination}/redrive", urlencode(form), cookie)


def at(second: int) -> str:
    return f"2026-01-01T00:00:{second:02}Z"


def send_order(release: Release, number: int) -> None:
    fields = {"source_version": 2, "occurred_at": "2026-01-02T03:04:05Z", "status": "paid"}
    release.send("orders", f"e{number}", entity_id=f"o-{number}", **fields)


def reconcile(release: Release, number: int) -> None:
    """Adds an event to the provider's log, and fills it into both sources that read the log."""
    customer = {"id": f"cus_{number}", "object": "customer"}
    event = {"id": f"evt_{number}", "type": "customer.updated", "created": int(time.time()) - 600}
    StandIn.log.insert(0, {**event, "data": {"object": customer}})
    for source in ("billing", "customers"):
        release.run("reconcile", source, "--fill")


def write_finished_rows(release: Release) -> None:
    for number in (1, 2):
        send_order(release, number)
        release.wait_for("orders", number, "--status", "processed")

    reconcile(release, 1)
    for source in ("billing", "customers"):
        release.wait_for(source, 1, "--status", "processed")
    release.run("import-keys", "billing", "--query", "select 'evt_0' as event_id")

    release.apply("scoped", "k1")

    release.apply("books", "author", type="author", entity="a-1")
    release.send("books", "refused", id="refused", type="book", entity="b-2", author="a-1", pages=0)
    release.send("hasty", "timed-out", id="timed-out")
    for source in ("books", "hasty"):
        release.wait_for(source, 1, "--status", "dead_letter")

    StandIn.status = 500
    release.apply("mail", "m1")
    release.wait_for_message("m1", "dead_letter")
    StandIn.status = 200
    release.retry_in_console("mailer")
    release.wait_for_message("m1", "processed")


def write_order_of_rows(release: Release) -> None:
    release.apply("shop", "ann-1", type="user", entity="ann", at=at(1), name="first", plan="free")
    release.apply("shop", "sub-5", type="subscription", entity="sub", at=at(5), user="ann", plan="pro")
    release.apply("shop", "cart-1", type="cart", entity="cart", at=at(1), items=["a", "b"])
    release.apply("shop", "cart-5", type="cart", entity="cart", at=at(5), items=["b", "c"])
    release.apply("shop", "bank-1", type="payment", entity="bank", at=at(1), order="o-1", status="pending")
    release.apply("shop", "card-5", type="payment", entity="card", at=at(5), order="o-1", status="paid")

    release.apply("shop", "forgotten-1", type="user", entity="forgotten", at=at(1), name="private", plan="free")
    release.run("entities", "erase", "shop", "forgotten", "--yes")
    execute(release.url, "delete from users where id = 'forgotten'")


def write_imported_rows(release: Release) -> None:
    """Imports one column of a row whose event has a customer."""
    bob = {"entity": "bob", "customer": "c-1", "name": "Bob", "plan": "free"}
    release.apply("club", "bob-1", type="member", at=at(1), **bob)
    changed = {**bob, "id": "bob-2", "type": "member", "at": at(2), "name": "left alone", "plan": "imported"}
    (release.folder / "members.jsonl").write_text(json.dumps(changed))
    release.run("import", "club", "member", "--file", "members.jsonl", "--as-of", at(5), "--columns", "plan", "--yes")


def write_tenants_event(release: Release) -> None:
    """Sends an event whose replay key belongs to its tenant."""
    body = '{"type":"sale"}'
    signature = hmac.new(SECRETS["ORDERS_SECRET"].encode(), body.encode(), "sha256").hexdigest()
    headers = {"X-Webhook-Id": "sale-1", "X-Body-Signature": signature}
    request(release.port, "POST", "/hooks/platform/shop-1", body, headers)
    release.wait_for("platform", 1)


def stripe_event(event_id: str, event_type: str, seconds_ago: int, **fields: object) -> dict[str, object]:
    created = int(time.time()) - seconds_ago
    return {"id": event_id, "type": event_type, "created": created, "livemode": True, "data": {"object": fields}}


def write_first_imports(release: Release) -> None:
    """Leaves one first import due, with a held message, and completes another, which finds a lost payment."""
    customer = stripe_event("evt_held", "customer.updated", 0, id="cus_9", object="customer", email="a@example.com")
    release.send_from_stripe("/hooks/mirror", customer)
    release.wait_for_text("held until the first import")
    release.wait_for_text("mirror/first_import")

    for invoice, seconds_ago in (("in_lost", 90 * 86400), ("in_1", 3600)):
        paid_at = int(time.time()) - seconds_ago
        times = {"created": paid_at, "status_transitions": {"paid_at": paid_at}}
        StandIn.invoices[invoice] = {"id": invoice, **PAID_INVOICE, **times}
    paid = stripe_event("evt_paid", "invoice.paid", 3600, **StandIn.invoices["in_1"])
    StandIn.log.append(paid)
    release.send_from_stripe("/hooks/invoices", paid)
    release.wait_for_text(r"invoices/import.*checked_at\W+\d")


def write_problems(release: Release) -> None:
    """Leaves two missing events, of which one has a new type, two incidents and an ignored live event."""
    StandIn.log[:0] = [
        stripe_event("evt_new_type", "invoice.voided", 600, id="in_2", object="invoice"),
        stripe_event("evt_missing", "invoice.paid", 700, id="in_3", object="invoice"),
    ]
    release.run("reconcile", "invoices")

    release.send_from_stripe("/stray", stripe_event("evt_stray", "customer.updated", 0, id="cus_9"))
    release.wait_for_text("/stray")
    release.wait_for_text("invoices.total")

    release.send_from_stripe("/hooks/staging", stripe_event("evt_live", "customer.updated", 0, id="cus_9"))
    release.wait_for("staging", 1, "--status", "ignored_unmatched")


def write_unfinished_rows(release: Release) -> None:
    release.send("books", "waiting", id="waiting", type="book", entity="b-1", author="a-2", pages=1)
    release.wait_for("books", 1, "--reason", "waiting_for_row")

    execute(release.url, "alter table notes rename column title to heading")
    release.send("notes", "held", id="held", type="note", entity="n-1", at=at(1))
    release.wait_for("notes", 1, "--status", "received", "--reason", "effect_failed")

    StandIn.status = 503
    release.apply("shop", "ticket-5", type="ticket", entity="ticket", at=at(5))
    release.wait_for_message("ticket-5", "failed")
    for source, event_id in (("scoped", "k2"), ("percent", "k 3")):
        release.send(source, event_id, id=event_id)
        release.wait_for(source, 1, "--status", "failed")


def write_rows(release: Release) -> None:
    with release.serving(workers=2):
        write_finished_rows(release)
        write_order_of_rows(release)
        write_imported_rows(release)
        write_tenants_event(release)
        logged, StandIn.log = StandIn.log, []
        write_first_imports(release)
        write_problems(release)
        StandIn.log = logged
        write_unfinished_rows(release)
    with release.serving(workers=0):
        for number in (3, 4):
            send_order(release, number)
        reconcile(release, 2)
        release.send("mail", "large", id="large", text="long " * 1000)


def mysql_arguments(url: str) -> list[str]:
    parts = urlsplit(url)
    login = [f"-h{parts.hostname}", f"-P{parts.port or 3306}", f"-u{parts.username}", f"-p{parts.password}"]
    return ["--no-defaults", *login, parts.path[1:]]


def execute(url: str, sql: str) -> None:
    parts = urlsplit(url)
    if parts.scheme == "sqlite":
        with closing(sqlite3.connect(parts.path)) as database:
            database.executescript(sql)
    elif parts.scheme == "postgres":
        subprocess.check_output(["psql", "--no-psqlrc", "--command", sql, url])
    else:
        subprocess.check_output(["mariadb", *mysql_arguments(url), "--execute", sql])


def dump(url: str) -> str:
    """Returns statements that create the database again, without comments, owners and settings of the session."""
    parts = urlsplit(url)
    if parts.scheme == "sqlite":
        with closing(sqlite3.connect(parts.path)) as database:
            (version,) = database.execute("pragma user_version").fetchone()
            return "\n".join([*database.iterdump(), f"PRAGMA user_version = {version};\n"])
    if parts.scheme == "postgres":
        command = ["pg_dump", "--inserts", "--no-owner", "--no-privileges", url]
    else:
        command = ["mariadb-dump", *mysql_arguments(url), "--compact", "--hex-blob"]
    noise = re.compile(r"$|--|\\|SET |/\*M?!\d+ ?(SET|DEFINER|\\-)")
    lines = subprocess.check_output(command, text=True).splitlines()
    return "".join(f"{line}\n" for line in lines if not noise.match(line))


def main(binary: str, given: str, url: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        url = f"sqlite:{folder}/sekali.db" if url == "sqlite:" else url
        execute(url, Path(given, "schema.sql").read_text())
        shutil.copy(TLS / "ca.pem", folder)
        config = re.sub(r":800\d\b", f":{stand_in(has_tls=False)}", Path(given, "sekali.toml").read_text())
        config = config.replace(":8443", f":{stand_in(has_tls=True)}")
        write_rows(Release(Path(binary).resolve(), config, url, Path(folder)))
        sys.stdout.write(dump(url))


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    main(*sys.argv[1:])
