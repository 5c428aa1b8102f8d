"""The measurements of bench/customers: the real binary and the Python library, against a stand-in of Stripe."""

import hmac
import itertools
import json
import os
import random
import socket
import sqlite3
import statistics
import subprocess
import sys
import threading
import time
import urllib.request
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, ClassVar
from urllib.parse import parse_qsl, urlsplit

from mirror import invoice_event, is_listening, wait_until
from sekali_app import Event
from sekali_app.dbapi import Handlers

StripeObject = dict[str, Any]
SECRET = "fake_secret_of_the_benchmark_0123456789"
ACCOUNTS = 31
API_SECONDS = 0.1
# A state takes one request for the customer, and one each for four lists.
REQUESTS_OF_STATE = 5
IDS = itertools.count()

CONFIG = """
[[source]]
id = "stripe"
preset = "stripe"
revision = 4
secrets = ["env:SECRET"]
fetch_customers = true
api = {{ key = "env:SECRET", url = "http://127.0.0.1:{api_port}" }}
effect = [{{ kind = "message", to = "app", when = ["sekali.customer"] }}]

[[destination]]
id = "app"
kind = "app"
url = "http://127.0.0.1:{api_port}/app"
secret = "env:SECRET"

[server]
listen = "127.0.0.1:{port}"
internal_listen = "127.0.0.1:0"

[store]
url = "{store}"
"""


class Stripe(BaseHTTPRequestHandler):
    """Answers the reads of a state. It also accepts the application's messages."""

    protocol_version = "HTTP/1.1"
    wbufsize = 1 << 20
    disable_nagle_algorithm = True
    lists: ClassVar[dict[str, list[StripeObject]]] = defaultdict(list)
    requests: ClassVar[list[str]] = []

    def do_GET(self) -> None:
        """Answer for one object or one list, always after the same time."""
        due = time.monotonic() + API_SECONDS
        self.requests.append(self.path)
        url = urlsplit(self.path)
        filters = {name: value for name, value in parse_qsl(url.query) if name in ("customer", "charge")}
        if filters:
            found = [item for item in self.lists[url.path] if filters.items() <= item.items()]
            body = json.dumps({"data": found, "has_more": False})
        else:
            path, _, wanted = url.path.rpartition("/")
            body = json.dumps(next(item for item in self.lists[path] if item["id"] == wanted))
        time.sleep(max(0, due - time.monotonic()))
        self.answer(body)

    def do_POST(self) -> None:
        """Accept a message."""
        head = json.loads(self.rfile.read(int(self.headers["content-length"])).partition(b"\n")[0])
        self.answer(json.dumps({"sekali": 1, "key": head["key"], "result": "done", "ran": ["handler"]}))

    def answer(self, body: str) -> None:
        """Send a body with the status 200."""
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_: object) -> None:
        """Log nothing."""


def create(path: str, **fields: object) -> StripeObject:
    """Add an object to the stand-in."""
    item = {**fields, "id": f"id_{next(IDS)}", "livemode": True}
    Stripe.lists[f"/v1/{path}"].append(item)
    return item


def month(number: int) -> Iterator[list[tuple[str, StripeObject]]]:
    """Yield the events of each moment in one account's month, of the types that matter to a plan or to credits."""
    customer = create("customers")["id"]

    def payment(path: str, event_type: str) -> list[tuple[str, StripeObject]]:
        sale, charge = create(path, customer=customer), create("charges", customer=customer)
        return [(event_type, sale), ("charge.succeeded", charge)]

    subscription = create("subscriptions", customer=customer, status="active")
    session = create("checkout/sessions", customer=customer)
    start = [("checkout.session.completed", session), ("customer.subscription.created", subscription)]
    renewal = [("customer.subscription.updated", subscription)]
    yield start + renewal + payment("invoices", "invoice.paid")
    if number % 3 == 0:
        yield renewal + payment("invoices", "invoice.paid")
    if number % 2 == 0:
        pack = payment("checkout/sessions", "checkout.session.completed")
        yield pack
        charge = pack[1][1]
        if number % 6 == 0:
            yield [("charge.refunded", charge)]
        elif number % 10 == 0:
            charge["disputed"] = True
            yield [("charge.dispute.created", create("disputes", charge=charge["id"]))]
    if number % 5 == 0:
        subscription["status"] = "canceled"
        yield [("customer.subscription.deleted", subscription)]
    else:
        yield renewal + payment("invoices", "invoice.paid")


def post(body: str) -> None:
    """Deliver a webhook."""
    now = int(time.time())
    signature = hmac.digest(SECRET.encode(), f"{now}.{body}".encode(), "sha256").hex()
    url = f"http://127.0.0.1:{os.environ['PORT']}/hooks/stripe"
    request = urllib.request.Request(url, body.encode(), {"Stripe-Signature": f"t={now},v1={signature}"})
    urllib.request.urlopen(request).close()


@contextmanager
def serving(sekali: str, store: str, api_port: int) -> Iterator[None]:
    """Run a server on a store."""
    Path("sekali.toml").write_text(CONFIG.format(api_port=api_port, port=os.environ["PORT"], store=store))
    server = subprocess.Popen([sekali, "serve"], stderr=subprocess.DEVNULL)
    try:
        wait_until(is_listening)
        yield
    finally:
        server.terminate()
        server.wait()


def count_reads() -> None:
    """Play the month. The moments of one account never share a read, as they would not if days lay between them."""
    dice = random.Random(1)
    store = sqlite3.connect("month.db")
    pending = """select (select count(*) from webhook_customer_reads)
        + (select count(*) from webhook_inbox where processing_status in ('received', 'processing'))"""
    deliveries = events = 0
    for moments in itertools.zip_longest(*map(month, range(ACCOUNTS)), fillvalue=[]):
        for moment in moments:
            bodies = []
            for event_type, item in moment:
                now = int(time.time())
                event = {"id": f"evt_{next(IDS)}", "type": event_type, "created": now, "data": {"object": item}}
                bodies += [json.dumps(event)] * (2 if dice.random() < 1 / 5 else 1)
            for body in dice.sample(bodies, len(bodies)):
                post(body)
            deliveries, events = deliveries + len(bodies), events + len(moment)
        wait_until(lambda: store.execute(pending).fetchone() == (0,))

    print(f"| {ACCOUNTS} accounts, {events} events, {deliveries} deliveries | requests to the API |")
    print("| --- | --- |")
    print(f"| Sekali | {len(Stripe.requests)} |")
    whole_states = deliveries * REQUESTS_OF_STATE
    print(f"| a handler that fetches the whole state for each delivery (computed) | {whole_states:,} |")
    print(f"| a handler that fetches one object for each delivery (computed) | {deliveries} |")


def time_refresh(invoices: int, rounds: int) -> str:
    """Return the milliseconds of `refresh` beyond one request to the API, as a median with its range."""
    url = f"http://127.0.0.1:{os.environ['PORT']}"
    webhooks = Handlers(secret=SECRET, url=url, connect=lambda: sqlite3.connect("app.db"))
    webhooks.migrate()

    @webhooks.latest("stripe", "sekali.customer")
    def count_invoices(event: Event, _cursor: object) -> list[str]:
        return [str(len(event.payload["invoices"]))]

    customer = create("customers")["id"]
    for number in range(invoices):
        invoice = json.loads(invoice_event(random.Random(number), number, "#"))["data"]["object"]
        create("invoices", **{**invoice, "customer": customer})

    times = []
    for _ in range(rounds * 10):
        # The rate limit allows four reads a second.
        time.sleep(0.2)
        began = time.monotonic()
        if webhooks.refresh("stripe", customer) != [str(invoices)]:
            sys.exit("the handler did not get the state")
        times.append((time.monotonic() - began - API_SECONDS) * 1000)
    return f"{statistics.median(times):.0f} ({min(times):.0f} to {max(times):.0f})"


def main(sekali: str, database: str, rounds: int = 3) -> None:
    """Print both tables."""
    ThreadingHTTPServer.request_queue_size = 128
    api = ThreadingHTTPServer(("127.0.0.1", 0), Stripe)
    threading.Thread(target=api.serve_forever, daemon=True).start()
    with socket.create_server(("127.0.0.1", 0)) as free:
        os.environ.update(PORT=str(free.getsockname()[1]), SECRET=SECRET)

    with serving(sekali, "sqlite:month.db", api.server_port):
        count_reads()
    print("\n| `refresh`, in ms beyond the API's time | 10 invoices | 100 invoices |")
    print("| --- | --- | --- |")
    for name, store in (("SQLite", "sqlite:refresh.db"), ("PostgreSQL", database)):
        with serving(sekali, store, api.server_port):
            print(f"| {name} | {time_refresh(10, rounds)} | {time_refresh(100, rounds)} |", flush=True)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], *map(int, sys.argv[3:]))
