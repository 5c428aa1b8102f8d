"""The operations of bench/commands, and its table."""

import argparse
import os
import subprocess
import sys
import tempfile
import urllib.request
from http.cookiejar import CookieJar
from pathlib import Path

from databases import DATABASES, ROOT, Database, free_port
from import_objects import OBJECTS, Stripe
from meter import SEKALI, Cost, Meter, run
from mirror import is_listening, wait_until
from shop import SECRET, Shop, start_stand_ins

CONFIGS = ROOT / "bench/configs"
# The due time of a dead letter.
NEVER_MS = 253402300799000
UNFINISHED = f"""select (select count(*) from webhook_parcels) + (select count(*) from webhook_outbox_parcels)
    + (select count(*) from webhook_inbox where next_attempt_at < {NEVER_MS})
    + (select count(*) from webhook_outbox where next_attempt_at < {NEVER_MS})"""
FAIL_MESSAGES = f"""update webhook_outbox set processing_status = 'dead_letter', next_attempt_at = {NEVER_MS}
    where destination = 'archive'"""
DEAD_MESSAGES = f"select count(*) from webhook_outbox where next_attempt_at = {NEVER_MS}"
NOT_INDEXED = """select max(seq) - coalesce((select last_id from webhook_cursors where name = 'webhook_addresses'), 0)
    from webhook_inbox"""
# Processor times below this are too coarse to divide.
LEAST_SECONDS = 0.25

FILTERS = [
    *("--source=stripe", "--tenant=acct_1", "--status=dead_letter", "--reason=constraint", "--reason=older_time"),
    *("--type=invoice.paid", "--type=charge.*", "--since=2h", "--until=2h", "--id=evt_77", "--entity=cus_7"),
    *("--key=cus_7", "--result=failed", "--result=late", "--result=waiting"),
]
REPORTS = [
    *("--help", "explain constraint", "providers", "check", "status", "doctor", "token list", "handshakes"),
    *("events list", *(f"events list {one}" for one in FILTERS), "events show evt_7", "events export"),
    *("events export --entity=cus_7", "events export --where=.data.object.total<0"),
    *("entities list stripe", "entities show stripe cus_7", "entities gaps", "entities search 7@example.test"),
    *("sources types", "refusals list", "replays list", "destinations list", "messages list", "messages list --dead"),
    *("destinations test archive", "destinations pause archive", "destinations resume archive"),
    *("events redrive --all --dry-run", "events replay --type=invoice.paid --force --dry-run"),
    *("entities erase stripe --customer=cus_7", "reconcile stripe --since=2d", "init --preset=stripe --table=invoices"),
]
REQUESTS = [
    *("status", "overview", "nodes", "sources", "sources/stripe/types", "destinations", "events", "events/evt_7"),
    *("events?result=failed", "events?result=late", "events?text=7@example.test", "entities?source=stripe"),
    *("entity?source=stripe&type=customer&id=cus_7", "gaps", "customers?q=7@example.test", "customers?q=cus_7"),
    *("customer?source=stripe&id=cus_7", "replays", "replays/preview?type=invoice.paid", "variants", "refusals"),
    "audit",
]
PAGES = [
    *("", "events", "events?result=failed", "events?type=charge.refunded", "events/8", "failures", "sources"),
    *("entities", "entity?source=stripe&type=customer&id=cus_7", "customer?source=stripe&id=cus_7"),
    *("search?q=7@example.test", "search?q=nobody@example.test", "search?q=cus_7", "search?q=evt_7", "destinations"),
    *("destinations/archive", "replays", "replays?type=invoice.paid", "variants", "refusals", "audit"),
]


def configure(database: Database, name: str, sources: str) -> None:
    """Write sekali.toml for a new database."""
    database.create(name)
    os.environ["DATABASE_URL"] = database.url()
    listen = {name: f"127.0.0.1:{os.environ[name]}" for name in ("PORT", "INTERNAL_PORT", "CONSOLE_PORT")}
    Path("sekali.toml").write_text(
        'store = { url = "env:DATABASE_URL", compression = "zstd" }\n'
        f'admin.listen = "{listen["CONSOLE_PORT"]}"\n'
        f'server = {{ listen = "{listen["PORT"]}", internal_listen = "{listen["INTERNAL_PORT"]}" }}\n'
        + sources.replace("env:API_URL", os.environ["API_URL"])
    )


def fill(meter: Meter, events: int) -> None:
    """Store the events. One in a hundred more becomes a dead letter, and as many go to the application."""
    with Path("events.jsonl").open("w") as file:
        file.writelines(Shop.events(events))
        paid = Shop.event(600).replace("cus_0", "cus_1").replace('"usd"', '"eur"')
        for number in range(events // 100):
            own = paid.replace("in_0a", f"in_{number}c").replace("evt_600", f"evt_{number}c")
            voided = own.replace(f"{number}c", f"{number}d").replace("invoice.paid", "invoice.voided")
            file.write(f"{own}\n{voided}\n")

    with meter.measuring("`send`, until all are applied") as commands:
        commands.append(run("send --source=stripe --concurrency=64 events.jsonl"))
        meter.wait_for(UNFINISHED)
    with meter.measuring("the server's indexes, until they have caught up"):
        meter.wait_for(NOT_INDEXED)
    Path("events.jsonl").unlink()
    meter.database.analyze()


def requests(meter: Meter) -> None:
    """Measure the API and the console."""
    token = subprocess.check_output([SEKALI, "token", "create", "bench", "--role=operator"], stderr=subprocess.DEVNULL)
    console = f"http://127.0.0.1:{os.environ['CONSOLE_PORT']}"
    browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor(CookieJar()))
    browser.open(f"{console}/login", b"token=" + token.strip()).close()

    def get(name: str, url: str, **headers: str) -> None:
        meter.request(name, lambda: browser.open(urllib.request.Request(url, headers=headers)).read())

    get("`/metrics`", f"http://127.0.0.1:{os.environ['INTERNAL_PORT']}/metrics")
    for path in REQUESTS:
        get(f"API `/{path}`", f"{console}/api/v1/{path}", Authorization=f"Bearer {token.decode().strip()}")
    for path in PAGES:
        get(f"console `/{path}`", f"{console}/{path}")


def repairs(meter: Meter) -> None:
    """Measure the commands whose work the server does."""
    replay = "events replay --because=bench --per-second=10000 --wait"
    meter.wait_for("select case count(*) when 0 then 1 else 0 end from webhook_nodes where stopped_at is null")
    meter.command("reload")
    for action in ("redrive", "discard"):
        name = f"`messages {action}` of a fifth"
        if meter.wants(name):
            meter.database.sql(FAIL_MESSAGES)
            meter.command(f"messages {action} --to=archive --all", name, until=f"{UNFINISHED} + ({DEAD_MESSAGES})")

    meter.database.sql("insert into currencies values ('eur')")
    meter.command("events dismiss evt_0c --because=bench")
    meter.command("events redrive --all", "`events redrive` of a hundredth", until=UNFINISHED)
    meter.command(f"{replay} --type=invoice.paid --force --yes", "`events replay --force` of a fifth")
    meter.command(f"{replay} --type=customer.updated --effect=write_customer", "`events replay --effect` of a tenth")
    meter.command(f"{replay} --type=invoice.paid --to=archive --yes", "`events replay --to` of a fifth")
    meter.command(f"{replay} --entity=in_7a --force --yes", "`events replay --entity`")
    handler = "events replay --type=invoice.voided --to=app --handler=note --because=bench --yes"
    meter.command(handler, "`events replay --handler` of a hundredth")


def changes(meter: Meter, events: int) -> None:
    """Measure the commands that change data by themselves. The last ones destroy it."""
    # A rebuild redoes the entities that changed in the last two minutes. Here, all of them did.
    meter.database.sql("update webhook_entities set updated_at = updated_at - 3600000")
    meter.database.sql((CONFIGS / "commands.sql").read_text().split(";")[2].replace("invoices", "invoices_new"))
    meter.database.analyze()
    meter.command("rebuild invoices --into=invoices_new")
    for table in ("products", "subscriptions", "invoice_lines", "invoices"):
        meter.command(f"rebuild {table} --dry-run")
        meter.command(f"rebuild {table} --yes")

    Path("customers.jsonl").write_text(
        "".join(OBJECTS["customers"].replace("#", str(number)) + "\n" for number in range(events // 10))
    )
    meter.command("import stripe customer --file=customers.jsonl --as-of=1s", "`import --file` of a tenth, comparing")
    meter.command("import stripe customer --file=customers.jsonl --as-of=1s --yes", "`import --file` of a tenth")
    Stripe.count = events // 10
    meter.command("import stripe subscription --yes", "`import` of a tenth")
    meter.database.sql("create table old_keys as select replace(event_id, 'evt', 'old') event_id from webhook_inbox")
    meter.command("import-keys stripe --table=old_keys", "`import-keys`")
    if meter.database.kind == "sqlite":
        meter.command("backup backup.db --force", "`backup`")
        meter.command("restore backup.db", "`restore`")

    meter.command("entities reset stripe invoice in_5a --yes")
    meter.command("events erase evt_9 --yes")
    meter.command("entities erase stripe in_6a --yes")
    meter.command("entities erase stripe --customer=cus_7 --yes")
    meter.command("entities erase --matching=8@example.test --yes")
    meter.command("entities erase --matching=99@example.test --partial --yes", "`entities erase` of a hundredth")
    meter.command("prune", "`prune`, with nothing due")


def upgrade(meter: Meter, name: str) -> None:
    """Measure the migration of the last release's database, with the rows of the one in use."""
    database, filled = meter.database, meter.database.name
    configure(database, name, "edition = 2\n")
    database.sql((ROOT / f"fixtures/released/0.1.5/databases/{database.kind}.sql").read_text())
    for table in ("inbox", "payloads", "deliveries", "attempts", "positions", "entities", "outbox", "outbox_attempts"):
        columns = ", ".join(database.columns(f"webhook_{table}")).replace(", lease_token", "")
        database.sql(f"delete from webhook_{table}")
        database.copy_from(filled, f"webhook_{table}", columns)
    database.sql("delete from webhook_nodes; delete from webhook_parcels; delete from webhook_outbox_parcels")
    database.analyze()
    meter.command("migrate", "`migrate` from the last release")
    database.name = filled


def inbox(meter: Meter, events: int) -> None:
    """Measure everything that depends on the number of stored events."""
    configure(meter.database, f"inbox_{events}", (CONFIGS / "commands.toml").read_text())
    meter.database.sql((CONFIGS / "commands.sql").read_text())
    meter.command("migrate", "`migrate` of an empty database")
    with meter.serving():
        wait_until(is_listening)
        fill(meter, events)
        requests(meter)
    Shop.logged = events // 10
    for report in REPORTS:
        meter.command(report, exit_code=1)
    with meter.serving():
        wait_until(is_listening)
        repairs(meter)

    config = Path("sekali.toml").read_text()
    if meter.wants("`migrate` from the last release"):
        upgrade(meter, f"released_{events}")
        Path("sekali.toml").write_text(config)
        os.environ["DATABASE_URL"] = meter.database.url()
    changes(meter, events)
    meter.database.sql("update webhook_inbox set received_at = received_at - 100 * 86400000.0")
    meter.database.analyze()
    meter.command("prune", "`prune`, with all bodies due")


def source(*lines: str) -> str:
    """Return a source that reads the stand-in's API."""
    head = (CONFIGS / "commands.toml").read_text().split("\n\n")[0]
    return "\n".join([head, *lines, ""])


def mirror(meter: Meter, events: int) -> None:
    """Measure how the server fills a mirror, and fills it again after its table was emptied."""
    Stripe.count = events // 10
    configure(meter.database, f"mirror_{events}", source('mirror = ["customer", "subscription"]'))
    run("migrate")
    missing = f"select {Stripe.count} - count(*) from stripe_subscriptions"
    for name in ("a mirror's first fill with a fifth", "a mirror's refill with a tenth"):
        with meter.serving(), meter.measuring(name):
            meter.wait_for(missing)
            meter.wait_for("select count(lease_holder) from webhook_reconciliations")
        meter.command("import stripe --yes", "`import` of an unchanged mirror with a fifth")
        meter.database.sql("delete from stripe_subscriptions")


def customers(meter: Meter, events: int) -> None:
    """Measure `refresh --all`, with a customer for every hundred events."""
    Stripe.count = events // 100
    effect = 'effect = [{ kind = "message", to = "app", when = ["sekali.customer"] }]'
    destination = (CONFIGS / "commands.toml").read_text().split("\n\n")[-1]
    configure(meter.database, f"customers_{events}", source("fetch_customers = true", effect, destination))
    run("migrate")
    meter.command("refresh stripe --all --yes", "`refresh --all` of a hundredth")
    meter.command("refresh stripe --all --stored --yes", "`refresh --all --stored` of a hundredth")


def trials(meter: Meter, events: int) -> None:
    """Measure `sekali test`, which does not depend on the stored events."""
    configure(meter.database, f"trial_{events}", (CONFIGS / "commands.toml").read_text())
    meter.database.sql((CONFIGS / "commands.sql").read_text())
    run("migrate")
    command = f"test --scenario=subscription --database={meter.database.url()}"
    meter.command(command, "`test --scenario subscription`", exit_code=1)


def row(name: str, small: Cost, large: Cost, counts: bool) -> str:
    """Return an operation's row. The growth is that of its processor time, or else of its reads."""
    is_timed = large.processor_seconds >= LEAST_SECONDS
    growth = f"{large.processor_seconds / max(small.processor_seconds, 0.01):.1f}" if is_timed else ""
    cells = [name, f"{small.processor_seconds:.2f} → {large.processor_seconds:.2f}", growth]
    cells += [f"{large.wall_seconds:.2f}", f"{small.megabytes:.0f} → {large.megabytes:.0f}"]
    if counts:
        cells += [f"{small.statements:,} → {large.statements:,}", f"{large.reads / max(small.reads, 1):.1f}"]
    return f"| {' | '.join(cells)} |"


def report(database: Database, events: int, small: dict[str, Cost], large: dict[str, Cost]) -> None:
    """Print the table of one database."""
    titles = [f"{events // 10:,} → {events:,} events on {database.title}", "processor s", "growth", "wall s", "peak MB"]
    titles += ["statements", f"growth of {database.reads} read"] if database.reads else []
    print(f"| {' | '.join(titles)} |", "| --- " * len(titles) + "|", sep="\n")
    for name in (name for name in large if name in small):
        print(row(name, small[name], large[name], bool(database.reads)))
    print(flush=True)


def main() -> None:
    """Measure both sizes on each database."""
    parser = argparse.ArgumentParser(prog="bench/commands")
    parser.add_argument("--events", type=int, default=100_000)
    parser.add_argument("--only", default="")
    parser.add_argument("databases", nargs="*", choices=[*DATABASES, []], metavar="DATABASE")
    arguments = parser.parse_args()

    url = start_stand_ins()
    os.environ.update({name: str(free_port()) for name in ("PORT", "INTERNAL_PORT", "CONSOLE_PORT")})
    os.environ.update(SECRET=SECRET, API_URL=url, APP_URL=url)
    (ROOT / "target/tmp").mkdir(parents=True, exist_ok=True)
    with (ROOT / "target/tmp/commands.txt").open("w") as statements:
        for kind in arguments.databases or ["postgres"]:
            with tempfile.TemporaryDirectory() as folder:
                os.chmod(folder, 0o777)
                os.chdir(folder)
                database = DATABASES[kind](Path(folder))
                meters = [Meter(database, arguments.only, statements) for _ in range(2)]
                try:
                    for meter, events in zip(meters, (arguments.events // 10, arguments.events), strict=True):
                        print(f"\n# {events:,} events on {database.title}", file=statements)
                        Path("app.db").unlink(missing_ok=True)
                        Shop.webhooks.migrate()
                        for part in (inbox, mirror, customers, trials):
                            part(meter, events)
                finally:
                    database.stop()
                report(database, arguments.events, meters[0].costs, meters[1].costs)
                if any(meter.has_failed for meter in meters):
                    sys.exit("some operations failed")


if __name__ == "__main__":
    main()
