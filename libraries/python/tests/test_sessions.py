import asyncio

import pytest
import sqlalchemy as sa
from sekali_app import _pool, sqlalchemy
from sekali_app.testing import deliver
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, mapped_column, scoped_session, sessionmaker
from support import SECRET, send, send_async


class Base(DeclarativeBase):
    pass


class Entry(Base):
    __tablename__ = "ledger"
    entry = mapped_column(sa.Text, primary_key=True)


@pytest.fixture
def scoped(sql, tmp_path):
    sql("insert into ledger values ('stored')")
    sessions = scoped_session(sessionmaker(sa.create_engine(f"sqlite:///{tmp_path}/app.db")))
    webhooks = sqlalchemy.Handlers(secret=SECRET, sessions=sessions)
    webhooks.migrate()
    yield webhooks, sessions
    sessions.remove()


def test_what_before_request_has_read_stays_usable(scoped, sql):
    webhooks, sessions = scoped
    loaded = sessions.get(Entry, "stored")

    def read(event):
        return sessions.scalar(sa.select(Entry.entry))

    task = webhooks.task(read)

    @webhooks.each("shop", "*", when=read, lock=read, prepare=read)
    def pay(event, session, entry):
        loaded.entry = f"{entry} and paid"
        event.after(task)

    assert send(webhooks)["tasks"] == ["read"]
    assert sql("select * from ledger") == [loaded.entry] == ["stored and paid"]


@pytest.mark.parametrize("how", ["pending", "changed", "flushed", "statement", "driver"])
def test_what_before_request_has_written_is_left_alone(scoped, sql, how):
    webhooks, sessions = scoped
    webhooks.each("shop", "*")(lambda event, session: None)
    if how == "changed":
        sessions.get(Entry, "stored").entry = "new"
    elif how == "statement":
        sessions.execute(sa.text("insert into ledger values ('new')"))
    elif how == "driver":
        sessions.connection().connection.execute("insert into ledger values ('new')")
    else:
        sessions.add(Entry(entry="new"))
    if how == "flushed":
        sessions.flush()
    answer = send(webhooks)
    assert (answer["result"], "before_request" in answer["error"]["message"]) == ("unavailable", True)
    assert sql("select * from ledger") == ["stored"]
    sessions.commit()
    assert "new" in sql("select * from ledger")


def test_ending_a_read_keeps_the_transaction_of_a_test(scoped):
    with scoped[1].get_bind().connect() as connection:
        connection.execute(sa.insert(Entry).values(entry="fixture"))
        sessions = scoped_session(sessionmaker(connection))
        webhooks = sqlalchemy.Handlers(secret=SECRET, sessions=sessions, strict=True)
        webhooks.each("shop", "*")(lambda event, session: session.add(Entry(entry="paid")))
        sessions.get(Entry, "fixture")
        deliver(webhooks, "shop", "paid", {})
        assert set(connection.scalars(sa.select(Entry.entry))) == {"stored", "fixture", "paid"}


POOL = {"pool_size": 2, "max_overflow": 1}


def test_all_handlers_of_an_engine_share_half_of_its_pool(tmp_path, monkeypatch):
    monkeypatch.setattr(_pool, "WAIT_SECONDS", 0.01)
    engine, answers = sa.create_engine(f"sqlite:///{tmp_path}/app.db", **POOL), []
    first, second = (sqlalchemy.Handlers(secret=SECRET, sessions=sessionmaker(engine)) for _ in range(2))
    first.migrate()
    first.each("shop", "*")(lambda event, session: answers.append(send(second, "two")))
    answers += [send(first), send(second, "two")]
    assert [answer["result"] for answer in answers] == ["unavailable", "done", "done"]
    assert "half of the connection pool" in answers[0]["error"]["message"]


def test_async_handlers_wait_for_their_half_of_the_pool(tmp_path, monkeypatch):
    engine, used = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/app.db", **POOL), []
    webhooks = sqlalchemy.AsyncHandlers(secret=SECRET, sessions=async_sessionmaker(engine))

    @webhooks.each("shop", "*")
    async def pay(event, session):
        used.append(engine.pool.checkedout())
        if event.id == "holder":
            monkeypatch.setattr(_pool, "WAIT_SECONDS", 0.01)
            used.append((await send_async(webhooks, "waiter"))["result"])

    async def main():
        await webhooks.migrate()
        await asyncio.gather(*(send_async(webhooks, id) for id in "abcd"))
        await send_async(webhooks, "holder")
        await engine.dispose()

    asyncio.run(main())
    assert used == [1, 1, 1, 1, 1, "unavailable"]
