import asyncio
import contextvars
import subprocess
import sys
from contextlib import suppress
from datetime import datetime
from decimal import Decimal

import pytest
import sqlalchemy as sa
from django.core.management import CommandError, call_command
from django.db import transaction
from sekali_app import django, sqlalchemy
from sekali_app.testing import deliver, deliver_async
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import sessionmaker
from support import SECRET, digest, pick, send


class Mail:
    """A task that fails for the texts in `broken`."""

    def __init__(self):
        self.sent, self.keys, self.broken = [], [], set()

    def __call__(self, event, text):
        self.keys.append(event.key)
        if isinstance(text, str) and text in self.broken:
            raise OSError("no mail today")
        self.sent.append(text)


@pytest.fixture
def mail():
    return Mail()


def mailing(mail):
    def keep(event, *_):
        for text in event.payload:
            event.after(mail, text)

    return keep


def test_only_a_failed_call_runs_again(webhooks, sql, mail):
    webhooks.latest("shop", "*")(mailing(webhooks.task(mail)))
    mail.broken, texts = {"b"}, list("abcdefghijkl")
    answer = send(webhooks, "one", texts)
    assert (answer["result"], answer["error"]["handler"], answer["tasks"]) == ("failed", "Mail", ["Mail"] * 11)
    assert send(webhooks, action="inspect")["pending"] == ["Mail"]
    mail.broken = set()
    assert pick(send(webhooks, "one", texts), "duplicate", "tasks") == (True, ["Mail"])
    assert pick(send(webhooks, "one", texts, repeat="later", latest_only=True), "ran", "tasks") == (["keep"], [])
    assert "".join(mail.sent) == "acdefghijklb"
    second = (
        digest("one", "")[:40] + "t" + digest("keep", "Mail", "1")[:23].translate(str.maketrans("abcdef", "012345"))
    )
    assert (mail.keys[1], mail.keys[-1], len(set(mail.keys))) == (second, second, 12)
    assert sql("select distinct token || outcome from sekali_receipts where id like '%t%'") == ["{}"]
    assert send(webhooks, "one", ["forced"], repeat="forced")["tasks"] == ["Mail"]


def test_arguments_come_back_equal_and_copied(webhooks, mail):
    values = [Decimal("19.90"), 19.9, 1e22, Decimal("1E+3"), 2**70, None, True, {"é\0'?%s": ["\ud800"]}]
    webhooks.task(mail)

    @webhooks.each("shop", "*")
    def pay(event, cursor):
        passed = [*values, event.payload["price"]]
        event.after(mail, passed)
        passed.clear()

    assert deliver(webhooks, "shop", "paid", {"price": 0.1}).tasks == ["Mail"]
    assert repr(mail.sent) == repr([[*values, Decimal("0.1")]])


@pytest.mark.parametrize(
    "arguments", [[datetime(2026, 1, 1)], [float("nan")], [Decimal("inf")], [[(1, 2)]], [{1: 2}], [b"a"], [], [1, 2]]
)
def test_a_refused_call_fails_the_event_even_if_it_is_caught(webhooks, sql, mail, arguments):
    webhooks.task(mail)

    @webhooks.each("shop", "*")
    def pay(event, cursor):
        cursor.execute("insert into ledger values ('paid')")
        with suppress(TypeError):
            event.after(mail, *arguments)

    with pytest.raises(TypeError, match="the task Mail cannot get these arguments"):
        deliver(webhooks, "shop", "paid", {})
    assert sql("select * from ledger") == []


def test_a_call_needs_a_task_and_a_running_handler(webhooks, mail):
    def call(event, *_):
        event.after(mail, "text")

    late = []
    webhooks.each("inside", "*")(call)
    with pytest.raises(TypeError, match="Mail is not one"):
        deliver(webhooks, "inside", "paid", {})
    webhooks.task(mail)
    with pytest.raises(ValueError, match="two tasks are named Mail"):
        webhooks.task(Mail())
    webhooks.task(call)
    webhooks.each("prepare", "*", prepare=call)(call)
    webhooks.after("after", "*")(call)
    webhooks.each("task", "*")(lambda event, cursor: event.after(call))
    webhooks.each("ended", "*")(lambda event, cursor: late.append((contextvars.copy_context(), event)))
    for source in ("prepare", "after", "task"):
        with pytest.raises(RuntimeError, match="works only while an each or latest handler runs"):
            deliver(webhooks, source, "paid", {})
    deliver(webhooks, "ended", "paid", {})
    [(context, event)] = late
    with pytest.raises(RuntimeError, match="works only while"):
        context.run(call, event)
    assert mail.sent == []


def test_leftovers_outlive_their_handler_and_pruning_until_they_are_dropped(webhooks, sql, mail, tmp_path):
    def command(*arguments):
        line = [sys.executable, "-m", "sekali_app", "tasks", "hooks", *arguments]
        return subprocess.run(line, cwd=tmp_path, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT).stdout

    code = "import sqlite3, sekali_app.dbapi\n"
    code += (
        f"webhooks = sekali_app.dbapi.Handlers(secret='{SECRET}', connect=lambda: sqlite3.connect('{tmp_path}/app.db'))"
    )
    (tmp_path / "hooks.py").write_text(code)
    exec(code, deployed := {})
    webhooks.latest("shop", "*")(mailing(webhooks.task(mail)))
    id, mail.broken = "evt\x1b[2J\n", {"private"}
    send(webhooks, id, ["private"] * 3)
    sql("update sekali_receipts set created_at = created_at - 500 * 86400")
    assert webhooks.prune() == 1
    assert "the task Mail has a pending call" in send(deployed["webhooks"], id)["error"]["message"]
    lines = command().splitlines()
    assert [line.split() for line in lines[1:]] == [
        [key, "Mail", "shop", r"evt\x1b[2J\n", "500", "d"] for key in mail.keys
    ]
    assert command("--drop", "mail") == "no pending call has the id or task 'mail'\n"
    assert command("--drop", mail.keys[0]) == "calls dropped: 1\n"
    assert command("--drop", "Mail") == "calls dropped: 2\n"
    assert pick(send(webhooks, id, ["private"] * 3), "result", "ran", "tasks") == ("done", ["keep"], [])


def test_django_takes_a_call_back_with_its_savepoint_and_lists_leftovers(transactional_db, mail, capsys):
    webhooks = django.Handlers(secret=SECRET)
    webhooks.task(mail)
    mail.broken = {"stuck"}

    @webhooks.each("shop", "*")
    def pay(event):
        with suppress(ZeroDivisionError), transaction.atomic():
            event.after(mail, "undone")
            raise ZeroDivisionError
        event.after(mail, "stuck")
        event.after(mail, "kept")

    send(webhooks)
    assert mail.sent == ["kept"]
    for arguments in ([], ["--drop", "Mail"], []):
        call_command("sekali_tasks", *arguments)
    lines = capsys.readouterr().out.splitlines()
    assert [lines[1].split()[1:4], *lines[2:]] == [["Mail", "shop", "one"], "calls dropped: 1", "no call is pending"]
    with pytest.raises(CommandError, match="no pending call"):
        call_command("sekali_tasks", "--drop", "Mail")


class Row:
    def __init__(self, entry):
        self.entry = entry


sa.orm.registry().map_imperatively(Row, sa.Table("ledger", sa.MetaData(), sa.Column("entry", primary_key=True)))


def call_within_savepoints(session, call):
    """Makes the calls 1 to 5, and others that a rollback takes back."""
    call(1)
    with suppress(ZeroDivisionError), session.begin_nested():
        call("no statement follows")
        raise ZeroDivisionError
    with session.begin_nested():
        call(2)
        session.execute(sa.text("insert into ledger values ('taken')"))
        with suppress(sa.exc.IntegrityError), session.begin_nested():
            call("its flush fails")
            session.add(Row("taken"))
    with suppress(ZeroDivisionError), session.begin_nested():
        with session.begin_nested():
            call("the outer one is rolled back")
        raise ZeroDivisionError
    call(3)
    session.execute(sa.text("SAVEPOINT own"))
    call("by a statement")
    for statement in ("savepoint own", "release own", "ROLLBACK TO SAVEPOINT own"):
        session.execute(sa.text(statement))
    call(4)
    savepoint = session.connection().begin_nested()
    call("on the connection")
    savepoint.rollback()
    call(5)


def test_sqlalchemy_takes_a_call_back_with_its_savepoint(sql, tmp_path, mail):
    webhooks = sqlalchemy.Handlers(
        secret=SECRET, sessions=sessionmaker(sa.create_engine(f"sqlite:///{tmp_path}/app.db"))
    )
    webhooks.migrate()
    webhooks.task(mail)
    webhooks.each("shop", "*")(lambda event, session: call_within_savepoints(session, lambda n: event.after(mail, n)))
    deliver(webhooks, "shop", "paid", {})
    assert mail.sent == [1, 2, 3, 4, 5]


def test_async_sqlalchemy_takes_a_call_back_with_its_savepoint(sql, tmp_path):
    engine, sent = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/app.db"), []
    webhooks = sqlalchemy.AsyncHandlers(secret=SECRET, sessions=async_sessionmaker(engine))

    @webhooks.task
    async def mail(event, text):
        sent.append(await asyncio.sleep(0, text))

    async def is_wanted(event):
        return event.type == "paid"

    @webhooks.each("shop", "*", when=is_wanted)
    async def pay(event, session):
        await session.run_sync(call_within_savepoints, lambda text: event.after(mail, text))

    async def main():
        await webhooks.migrate()
        outcomes = [await deliver_async(webhooks, "shop", type, {}) for type in ("paid", "sent")]
        await engine.dispose()
        return outcomes

    assert [outcome.skipped for outcome in asyncio.run(main())] == [[], ["pay"]]
    assert sent == [1, 2, 3, 4, 5]
