"""The stand-in for Stripe and the measurements of bench/import."""

import json
import os
import ssl
import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

TLS = Path(__file__).parents[2] / "fixtures/tls"
PAGE_LEN = 100

SCHEMA = """
drop schema public cascade;
create schema public;
create table customers (id serial primary key, stripe_id text not null unique, email text);
create table subscriptions (id serial primary key, stripe_id text not null unique,
                            customer_id integer not null references customers, status text);
"""

CONFIG = """store.url = "env:DATABASE_URL"

[[source]]
id = "stripe"
preset = "stripe"
secrets = ["env:SECRET"]
api = { key = "env:SECRET", url = "API_URL", ca_file = "CA_FILE", read.interval = "0s" }

[[source.effect]]
kind = "upsert"
when = ["customer.updated"]
table = "customers"
key.stripe_id = "/data/object/id"
columns.email = "/data/object/email"

[[source.effect]]
kind = "upsert"
when = ["customer.subscription.*"]
table = "subscriptions"
key.stripe_id = "/data/object/id"
columns.status = "/data/object/status"
columns.customer_id.from = "/data/object/customer"
columns.customer_id.lookup = { table = "customers", by = "stripe_id" }
"""


def template(kilobytes: int, **fields: str) -> str:
    """Return the JSON of an object, in which # stands for its number."""
    others = {f"field_{index:03}": "some value" for index in range(kilobytes * 36)}
    return json.dumps({**others, **fields, "created": 1_600_000_000, "livemode": True})


OBJECTS = {
    "customers": template(1, object="customer", id="cus_#", email="#@example.com"),
    "subscriptions": template(3, object="subscription", id="sub_#", customer="cus_#", status="active"),
}


class Stripe(BaseHTTPRequestHandler):
    """Lists `count` objects of each kind."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    count = 0

    def do_GET(self) -> None:
        """Answer with one object, or with a page."""
        url = urlsplit(self.path)
        kind, _, one = url.path.removeprefix("/v1/").partition("/")
        if one:
            body = OBJECTS[kind].replace("#", one[4:])
        else:
            after = parse_qs(url.query).get("starting_after")
            start = int(after[0][4:]) + 1 if after else 0
            end = min(start + PAGE_LEN, self.count)
            items = ",".join(OBJECTS[kind].replace("#", str(number)) for number in range(start, end))
            body = f'{{"data": [{items}], "has_more": {json.dumps(end < self.count)}}}'
        self.answer(body)

    def answer(self, body: str) -> None:
        """Send a body with the status 200."""
        self.send_response_only(200)
        self.send_header("Date", self.date_time_string())
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())


def measure(sekali: str, objects: int, name: str, expected: int) -> None:
    """Print the row of one run, which must write `expected` rows."""
    began = time.monotonic()
    command = [sekali, "import", "stripe", "--yes", "--json"]
    with Path("report.json").open("w") as output:
        _, _, usage = os.wait4(subprocess.Popen(command, stdout=output).pid, 0)
    rate = objects / (time.monotonic() - began)
    report = json.loads(Path("report.json").read_text())
    if not report["ok"] or (report["compared"], report["written"]) != (objects, expected):
        sys.exit(f"the import went wrong: {report}")
    megabytes = usage.ru_maxrss // 1024
    sys.stdout.write(f"| {objects:,} | {name} | {rate:,.0f} | {megabytes} | {report['stored']:,} |\n")


def main(sekali: str, database: str, *sizes: str) -> None:
    """Measure each size on empty tables."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(TLS / "server.pem", TLS / "server.key.pem")
    server = ThreadingHTTPServer(("127.0.0.1", 0), Stripe)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    config = CONFIG.replace("API_URL", f"https://localhost:{server.server_port}")
    Path("sekali.toml").write_text(config.replace("CA_FILE", str(TLS / "ca.pem")))
    os.environ.update({"DATABASE_URL": database, "SECRET": "whsec_fake_secret_of_the_benchmark"})
    sys.stdout.write("| objects | run | objects a second | peak MB | events stored |\n")
    sys.stdout.write("| --- | --- | --- | --- | --- |\n")
    for size in sizes:
        Stripe.count = int(size) // len(OBJECTS)
        objects = Stripe.count * len(OBJECTS)
        for command in [["psql", database, "-c", SCHEMA], [sekali, "migrate"]]:
            subprocess.run(command, check=True, capture_output=True)
        measure(sekali, objects, "into empty tables", objects)
        measure(sekali, objects, "without differences", 0)


if __name__ == "__main__":
    main(*sys.argv[1:])
