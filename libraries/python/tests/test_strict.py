import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
import sqlalchemy as sa
from django.contrib.auth.models import Group
from django.db import transaction
from sekali_app import Wait, _sessions, django, outside, sqlalchemy
from sekali_app._statements import is_write
from sekali_app.testing import deliver
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Session, mapped_column, sessionmaker
from support import SECRET, pick, send, send_async

READS = [
    "/* update */ -- delete\n (SELECT 1) union (select 2);",
    "with x as (select 'insert into', \"update\", t.delete from t) select replace(a, 'b', 'c') from x for update",
    r"select * from t where a like %s escape '\' and b = 'delete' for no key update",
    "select $body$ ; drop table t $body$, $1, $2",
    "SET SQL_AUTO_IS_NULL = 0; SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
    "PRAGMA foreign_keys = ON",
    "show transaction isolation level",
    'RELEASE SAVEPOINT "s1"',
]
WRITES = [
    "/* select */ update t set a = 1",
    "-- select\nInsert into t values (1)",
    "with x as (select 1) update t set a = 1",
    "with x as (delete from t returning *) select * from x",
    "select '--'; truncate t",
    "select * into copy from t",
    "explain analyze update t set a = 1",
    "set statement max_statement_time = 1 for update t set a = 1",
    "/*!50000 drop table t */",
    "call pay()",
    "selection()",
]


def test_a_write_is_what_is_not_plainly_a_read():
    assert [text for text in READS + WRITES if is_write(text, "postgresql")] == WRITES
    assert not is_write("# it's a read\nselect 'it\\'s no update', `delete`, insert(a, 1, 1, 'b')", "mysql")


class Router:
    def db_for_write(self, model, **hints):
        return "billing"

    db_for_read = db_for_write


both_databases = pytest.mark.django_db(transaction=True, databases=["default", "billing"])


def add_group(name):
    return Group.objects.create(name=name).name


@both_databases
@pytest.mark.parametrize("strict", [None, True, False])
def test_django_sees_a_write_that_a_router_sends_elsewhere(settings, strict):
    settings.DATABASE_ROUTERS = [Router()]
    webhooks = django.Handlers(secret=SECRET, strict=strict)

    @webhooks.each("shop", "*")
    def pay(event):
        with suppress(RuntimeError):
            add_group("paid")
        if event.attempt == 1:
            raise Wait("not yet")

    assert pick(send(webhooks), "result", "beside") == (("wait", ["pay"]) if strict is False else ("failed", []))
    assert Group.objects.count() == (1 if strict is False else 0)
    if strict is not False:
        with pytest.raises(RuntimeError, match=r"outside\(fn\)"):
            deliver(webhooks, "shop", "paid", {})
        assert 'wrote to the database "billing"' in send(webhooks, attempt=2)["error"]["message"]


@both_databases
def test_django_watches_only_the_writes_of_handlers(settings):
    settings.DATABASE_ROUTERS = [Router()]
    webhooks = django.Handlers(secret=SECRET, strict=True)
    task = webhooks.task(lambda event: add_group("task"))
    webhooks.after("shop", "*")(lambda event: add_group("after"))

    @webhooks.each("shop", "*", prepare=lambda event: add_group("prepare"))
    def pay(event, name):
        with transaction.atomic("billing"):
            assert Group.objects.get().name == name
        assert outside(lambda: add_group("outside")) == "outside"
        transaction.on_commit(lambda: add_group("on_commit"))
        event.after(task)

    assert pick(send(webhooks), "result", "beside", "outside") == ("done", [], ["pay"])
    assert Group.objects.count() == 5


def test_django_refuses_the_transaction_within_outside(db):
    webhooks = django.Handlers(secret=SECRET)
    webhooks.each("shop", "*")(lambda event: outside(lambda: add_group("audit")))
    with pytest.raises(RuntimeError, match="a rollback would undo its write"):
        deliver(webhooks, "shop", "paid", {})


@pytest.mark.parametrize("strict", [None, True, False])
def test_a_hook_that_fails_stops_handlers_only_if_strict_is_true(transactional_db, monkeypatch, strict):
    monkeypatch.setattr(django, "_watch", lambda *_, **__: 1 / 0)
    monkeypatch.setattr(django, "connection_created", None)
    monkeypatch.setattr(django.connections["default"], "execute_wrappers", [])
    monkeypatch.setattr(_sessions, "current_scope", lambda: None)
    on_engine = sqlalchemy.Handlers(secret=SECRET, strict=strict, sessions=sessionmaker(sa.create_engine("sqlite://")))
    on_engine.migrate()
    for webhooks, cause in [(django.Handlers(secret=SECRET, strict=strict), "NoneType"), (on_engine, "did not see")]:
        webhooks.each("shop", "*")(lambda *_: None)
        answer = send(webhooks)
        assert answer["result"] == ("unavailable" if strict else "done")
        assert not strict or cause in answer["error"]["message"]


class Base(DeclarativeBase):
    pass


class Audit(Base):
    __tablename__ = "audits"
    id = mapped_column(sa.Integer, primary_key=True)


@pytest.fixture
def other(tmp_path):
    engine = sa.create_engine(f"sqlite:///{tmp_path}/other.db")
    Base.metadata.create_all(engine)
    return engine


def audit(engine):
    with Session(engine) as session, session.begin():
        session.add(Audit())


def count_audits(engine):
    with Session(engine) as session:
        return session.query(Audit).count()


def on_sqlalchemy(tmp_path, other, strict):
    sessions = sessionmaker(sa.create_engine(f"sqlite:///{tmp_path}/app.db"), binds={Audit: other})
    webhooks = sqlalchemy.Handlers(secret=SECRET, sessions=sessions, strict=strict)
    webhooks.migrate()
    return webhooks


@pytest.mark.parametrize("strict", [None, True, False])
def test_sqlalchemy_sees_a_write_that_would_be_flushed_at_the_commit(tmp_path, other, strict):
    webhooks = on_sqlalchemy(tmp_path, other, strict)
    webhooks.each("shop", "*")(lambda event, session: session.add(Audit()))
    assert pick(send(webhooks), "result", "beside") == (("done", ["<lambda>"]) if strict is False else ("failed", []))
    assert count_audits(other) == (1 if strict is False else 0)


def test_sqlalchemy_refuses_a_second_connection_but_not_another_thread(tmp_path, other):
    webhooks = on_sqlalchemy(tmp_path, other, strict=True)

    @webhooks.each("shop", "*")
    def pay(event, session):
        with ThreadPoolExecutor() as threads:
            threads.submit(audit, other).result()
        outside(lambda: audit(other))
        if event.id == "second":
            with suppress(RuntimeError), session.get_bind().begin() as connection:
                connection.exec_driver_sql("delete from sekali_positions")
        elif event.id == "later":
            Session(other).add(Audit())
        elif event.id == "own":
            outside(lambda: session.add(Audit()))

    assert pick(send(webhooks), "result", "outside") == ("done", ["pay"])
    assert "wrote to another connection" in send(webhooks, "second")["error"]["message"]
    assert "wrote to another session" in send(webhooks, "later")["error"]["message"]
    assert "a rollback would undo" in send(webhooks, "own")["error"]["message"]
    assert count_audits(other) == 8


def test_async_sqlalchemy_watches_only_the_running_handler(tmp_path, other):
    engine, second = (create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/{name}.db") for name in ("app", "other"))
    webhooks = sqlalchemy.AsyncHandlers(secret=SECRET, sessions=async_sessionmaker(engine), strict=True)
    is_inside, has_written, has_ended, background = asyncio.Event(), asyncio.Event(), asyncio.Event(), []

    async def write(after=None):
        if after:
            await after.wait()
        async with second.begin() as connection:
            return (await connection.execute(sa.insert(Audit))).rowcount

    @webhooks.each("shop", "*")
    async def pay(event, session):
        if event.id == "beside":
            await asyncio.gather(write(), return_exceptions=True)
            return
        is_inside.set()
        await has_written.wait()
        assert await outside(write) == 1
        background.append(asyncio.create_task(write(has_ended)))

    async def main():
        await webhooks.migrate()
        request = asyncio.create_task(send_async(webhooks))
        await write(is_inside)
        has_written.set()
        answers = [await request, await send_async(webhooks, "beside")]
        has_ended.set()
        await asyncio.gather(*background)
        await asyncio.gather(engine.dispose(), second.dispose())
        return answers

    assert [pick(answer, "result", "outside") for answer in asyncio.run(main())] == [("done", ["pay"]), ("failed", [])]
    assert count_audits(other) == 3
