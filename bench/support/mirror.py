"""The measurements of bench/mirror. Both products get the same webhooks, and list the same stand-in of Stripe."""

import json
import os
import random
import re
import socket
import statistics
import string
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from http.server import ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

from import_objects import OBJECTS, Stripe

BENCH = Path(__file__).parent.parent
CONNECTIONS = 64
EVENTS_PER_INVOICE = 4


def invoice_event(dice: random.Random, number: int, invoice: str) -> str:
    """Return an event of about 3 KB, in which each placeholder has a random value of its kind."""

    def fill(placeholder: re.Match[str]) -> str:
        kind, _, rest = placeholder[1].partition(" ")
        known = {"id": f"evt_{number}", "unix": str(1_790_000_000 + number), "entity": invoice, "number": "1"}
        letters = "123456789" if kind == "digits" else string.ascii_letters
        return known.get(kind) or "".join(dice.choices(letters, k=int(rest.split()[0]) * (7 if kind == "words" else 1)))

    event = json.loads(re.sub(r"\$\{([^}]*)\}", fill, (BENCH / "bodies/stripe.template").read_text()))
    return json.dumps({**event, "type": "invoice.updated", "livemode": True}, separators=(",", ":"))


class Account(Stripe):
    """Also has an empty log and an endpoint, and counts the reads of single invoices."""

    reads = 0
    first_read_at = 0.0

    def do_GET(self) -> None:
        """Answer a request that is not for a list of objects, or leave it to the base class."""
        kind, _, one = urlsplit(self.path).path.removeprefix("/v1/").partition("/")
        if kind not in OBJECTS:
            endpoint = {"id": "we_1", "url": "https://example.com/hooks/stripe", "status": "enabled"}
            listed = [{**endpoint, "enabled_events": ["*"]}] if kind == "webhook_endpoints" else []
            self.answer(json.dumps({"data": listed, "has_more": False}))
        elif one:
            if not Account.reads:
                Account.first_read_at = time.monotonic()
            Account.reads += 1
            self.answer(OBJECTS[kind].replace("inv_#", one))
        else:
            super().do_GET()


@dataclass
class Product:
    """The commands of one product, and its tables."""

    migrate: list[str]
    serve: list[str]
    backfill: list[str]
    prefix: str
    # A query for the number of webhooks that were answered, and are not applied yet.
    pending: str
    is_sekali: bool = False
    # What else its last measurement of each case has shown.
    notes: dict[str, str] = field(default_factory=dict)


def sql(statement: str) -> str:
    """Run a statement, and return its result."""
    command = ["psql", os.environ["DATABASE_URL"], "-Atqc", f"set search_path = public, sekali; {statement}"]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


def reset(product: Product) -> None:
    """Give a product empty tables, and a database without unwritten pages."""
    sql("drop schema if exists public, stripe, sekali cascade; create schema public")
    subprocess.run(product.migrate, check=True, capture_output=True)
    sql("checkpoint")
    os.sync()


def wait_until(holds: Callable[[], bool]) -> None:
    """Wait for at most five minutes."""
    deadline = time.monotonic() + 300
    while not holds():
        if time.monotonic() > deadline:
            sys.exit("a product did not finish")
        time.sleep(0.1)


def is_listening() -> bool:
    """Return whether the product's port is open."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", int(os.environ["PORT"]))) == 0


def peak_megabytes(process: subprocess.Popen[bytes]) -> float:
    """Wait for a process to end, and return its largest size."""
    _, _, usage = os.wait4(process.pid, 0)
    return usage.ru_maxrss / 1024


def webhooks(sekali: str, product: Product, events: int) -> tuple[float, float]:
    """Return the events a second until the last one is applied, and the peak memory."""
    url = f"http://127.0.0.1:{os.environ['PORT']}/hooks/stripe"
    send = [sekali, "send", "--preset=stripe", "--secret=env:SECRET", f"--url={url}", f"--concurrency={CONNECTIONS}"]
    Account.count = Account.reads = 0
    server = subprocess.Popen(product.serve, stderr=subprocess.DEVNULL)
    try:
        wait_until(is_listening)
        began = time.monotonic()
        subprocess.run([*send, "events.jsonl"], check=True, capture_output=True)
        wait_until(lambda: sql(product.pending) == "0")
        rate = events / (time.monotonic() - began)
        if product.is_sekali:
            wait_until(lambda: sql("select count(due_at) from webhook_mirror_rows") == "0")
            product.notes["reads"] = (
                f"The {events:,} webhooks led to {Account.reads:,} reads of invoices, "
                f"which took another {time.monotonic() - Account.first_read_at:.0f} s."
            )
    finally:
        server.terminate()
    if int(sql(f"select count(*) from {product.prefix}invoices")) != events // EVENTS_PER_INVOICE:
        sys.exit(f"{product.prefix}invoices lacks rows")
    return rate, peak_megabytes(server)


def megabytes_of(prefix: str) -> float:
    """Return the size of the tables whose names have a prefix, with their indexes."""
    tables = f"pg_class where relkind = 'r' and starts_with(relname, '{prefix}')"
    return int(sql(f"select sum(pg_total_relation_size(oid)) from {tables}")) / 1e6


def backfill(product: Product, objects: int) -> tuple[float, float]:
    """Return the objects a second, and the peak memory."""
    Account.count = objects // 2
    began = time.monotonic()
    process = subprocess.Popen(product.backfill, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    megabytes = peak_megabytes(process)
    rate = objects / (time.monotonic() - began)
    if sum(int(sql(f"select count(*) from {product.prefix}{kind}")) for kind in ("customers", "invoices")) != objects:
        sys.exit(f"the backfill of {product.prefix} lacks rows")
    if product.is_sekali:
        own, mirror = megabytes_of("webhook_"), megabytes_of(product.prefix)
        product.notes["size"] = f"After a backfill, the mirror took {mirror:.0f} MB, and Sekali's tables {own:.0f} MB."
    return rate, megabytes


def prepare(sekali: str, database: str, events: int) -> None:
    """Start the stand-in, and write the events and the file that `init --mirror` writes."""
    dice = random.Random(1)
    with Path("events.jsonl").open("w") as file:
        for number in range(events):
            file.write(invoice_event(dice, number, str(number % (events // EVENTS_PER_INVOICE))) + "\n")
    invoice = json.loads(invoice_event(dice, 0, "#"))["data"]["object"]
    OBJECTS["invoices"] = json.dumps({**invoice, "id": "inv_#", "livemode": True})
    api = ThreadingHTTPServer(("127.0.0.1", 0), Account)
    threading.Thread(target=api.serve_forever, daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    secret = "whsec_fake_secret_of_the_benchmark"
    os.environ.update(DATABASE_URL=database, PORT=str(port), API_PORT=str(api.server_port))
    os.environ.update(SECRET=secret, STRIPE_WEBHOOK_SECRET=secret, STRIPE_API_KEY=secret)
    init = [sekali, "init", "--preset=stripe", "--store=env:DATABASE_URL", "--mirror=customer,invoice"]
    subprocess.run(init, check=True, capture_output=True)

    # The sync engine has no pause between its requests.
    # The lag delays the reads of invoices until the webhooks have been timed.
    config = Path("sekali.toml").read_text()
    address = f'url = "http://127.0.0.1:{api.server_port}"\nread = {{ interval = "0s", lag = "15s" }}\n'
    listen = f'[server]\nlisten = "127.0.0.1:{port}"\ninternal_listen = "127.0.0.1:0"\n'
    Path("sekali.toml").write_text(config.replace("[source.api]\n", f"[source.api]\n{address}") + listen)


def main(sekali: str, database: str, rounds: int = 3, events: int = 20_000, objects: int = 100_000) -> None:
    """Measure both products in turn, and print the medians."""
    prepare(sekali, database, events)
    peer = ["node", str(BENCH / "peers/sync-engine.mjs")]
    pending = "select count(*) from sekali.webhook_parcels"
    fill = [sekali, "import", "stripe", "--yes"]
    products = [
        Product([sekali, "migrate"], [sekali, "serve"], fill, "stripe_", pending, is_sekali=True),
        Product([*peer, "migrate"], [*peer, "serve"], [*peer, "backfill"], "stripe.", "select 0"),
    ]
    cases: dict[str, Callable[[Product], tuple[float, float]]] = {
        f"{events:,} webhooks": lambda product: webhooks(sekali, product, events),
        f"a backfill of {objects:,} objects": lambda product: backfill(product, objects),
    }

    print("| case | Sekali, a second | sync engine, a second | ratio | Sekali, peak MB | sync engine, peak MB |")
    print("| --- | --- | --- | --- | --- | --- |")
    for name, measure in cases.items():
        results = []
        for product in products * rounds:
            reset(product)
            results.append(measure(product))
        own, other = results[::2], results[1::2]
        rates = [f"{statistics.median(rate for rate, _ in side):,.0f}" for side in (own, other)]
        ratios = [mine / theirs for (mine, _), (theirs, _) in zip(own, other, strict=True)]
        ratio = f"{statistics.median(ratios):.1f} ({min(ratios):.1f} to {max(ratios):.1f})"
        sizes = [f"{max(megabytes for _, megabytes in side):.0f}" for side in (own, other)]
        print(f"| {' | '.join([name, *rates, ratio, *sizes])} |", flush=True)
    print("", *products[0].notes.values(), sep="\n")


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], *map(int, sys.argv[3:]))
