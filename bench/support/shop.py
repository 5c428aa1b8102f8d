"""The events of bench/commands, with stand-ins for the account at Stripe and for the application."""

import json
import random
import sqlite3
import threading
import time
from collections.abc import Iterator
from http.server import ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

from import_objects import OBJECTS, PAGE_LEN, Stripe
from mirror import Account, invoice_event
from sekali_app import Event
from sekali_app.dbapi import Handlers

SECRET = "whsec_fake_secret_of_the_benchmark"
# Each customer has these ten events: a type, the object's id and its status.
STORY = [
    ("customer.created", "cus_#", ""),
    ("customer.updated", "cus_#", ""),
    ("customer.subscription.created", "sub_#", "trialing"),
    ("customer.subscription.updated", "sub_#", "active"),
    *[
        (f"invoice.{action}", f"in_#{month}", status)
        for month in "ab"
        for action, status in [("created", "draft"), ("finalized", "open"), ("paid", "paid")]
    ],
]
# The events of this many customers take turns.
CUSTOMERS_AT_ONCE = 100
BEGAN = int(time.time()) - 86_400


def template(dice: random.Random, event_type: str, object_id: str, status: str) -> str:
    """Return an event of about 3 KB, in which # stands for the customer's number."""
    event = json.loads(invoice_event(dice, 0, object_id))
    kind = event_type.split(".")[-2]
    own = {"id": object_id, "object": kind, "status": status, "customer": "cus_#", "customer_email": "#@example.test"}
    event["data"]["object"].update(own, email="#@example.test")
    event["data"]["object"]["lines"]["data"][0]["id"] = f"il_{object_id}"
    return json.dumps({**event, "id": "evt_<number>", "type": event_type, "created": "<time>"}, separators=(",", ":"))


class Shop(Account):
    """Also lists the first events in its log, answers for single objects, and runs the application's handlers."""

    logged = 0
    templates = tuple(template(random.Random(seed), *step) for seed in range(50) for step in STORY)
    webhooks = Handlers(secret=SECRET, connect=lambda: sqlite3.connect("app.db", timeout=60))
    one_at_a_time = threading.Lock()

    @classmethod
    def event(cls, number: int) -> str:
        """Return the event with this number."""
        turn, customer = divmod(number, CUSTOMERS_AT_ONCE)
        customer += turn // len(STORY) * CUSTOMERS_AT_ONCE
        step = turn % len(STORY)
        text = cls.templates[(customer * len(STORY) + step) % len(cls.templates)].replace("#", str(customer))
        return text.replace("<number>", str(number)).replace('"<time>"', str(BEGAN + turn))

    @classmethod
    def events(cls, count: int) -> Iterator[str]:
        """Yield the first events, as lines."""
        return (cls.event(number) + "\n" for number in range(count))

    def do_GET(self) -> None:
        """Answer for the log and for the lists of one customer."""
        url = urlsplit(self.path)
        query = parse_qs(url.query)
        if url.path == "/v1/events":
            end = int(query["starting_after"][0][4:]) if "starting_after" in query else self.logged
            page = ",".join(self.event(number) for number in reversed(range(max(0, end - PAGE_LEN), end)))
            self.answer(f'{{"data": [{page}], "has_more": {json.dumps(end > PAGE_LEN)}}}')
        elif "customer" in query:
            one = OBJECTS["subscriptions"].replace("#", query["customer"][0][4:])
            self.answer(f'{{"data": [{one if url.path == "/v1/subscriptions" else ""}], "has_more": false}}')
        elif url.path.startswith("/v1/invoices/"):
            self.answer(json.dumps({"id": url.path.rpartition("/")[2], "object": "invoice", "livemode": True}))
        elif url.path.startswith("/v1/customers/"):
            Stripe.do_GET(self)
        else:
            super().do_GET()

    def do_POST(self) -> None:
        """Pass a request to the library."""
        body = self.rfile.read(int(self.headers["Content-Length"]))
        with self.one_at_a_time:
            status, answer = self.webhooks.answer(self.headers.get("Sekali-Signature", ""), body)
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)


@Shop.webhooks.latest("stripe", "invoice.voided", "sekali.customer")
def note(_event: Event, _cursor: object) -> list[str]:
    """Change nothing."""
    return []


def start_stand_ins() -> str:
    """Start the server of both stand-ins, and return its URL."""
    ThreadingHTTPServer.request_queue_size = 128
    server = ThreadingHTTPServer(("127.0.0.1", 0), Shop)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"
