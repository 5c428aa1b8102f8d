import asyncio
from base64 import b64decode

import pytest
import sqlalchemy as sa
from django.contrib.auth.models import Group
from django.core.management import call_command
from django.db import transaction
from sekali_app import Wait, sqlalchemy
from sekali_app.django import Handlers
from sekali_app.testing import deliver, deliver_async
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import scoped_session, sessionmaker
from support import SECRET, send


def add_group(event):
    Group.objects.create(name=event.id)
    if event.type == "early":
        raise Wait("not yet")


def test_django_runs_in_the_transaction_of_a_test(db):
    webhooks = Handlers(secret=SECRET)
    webhooks.each("shop", "*")(add_group)
    with pytest.raises(Wait):
        deliver(webhooks, "shop", "early", {})
    for _ in range(2):
        deliver(webhooks, "shop", "paid", {}, id="one")
    assert [group.name for group in Group.objects.all()] == ["one"]


def test_django_refuses_a_request_in_another_transaction(transactional_db):
    webhooks = Handlers(secret=SECRET)
    webhooks.each("shop", "*")(add_group)
    with transaction.atomic():
        assert "a transaction is already open" in send(webhooks)["error"]["message"]
    assert send(webhooks)["ran"] == ["add_group"]


def test_django_has_a_current_migration_and_prunes(transactional_db, capsys):
    call_command("makemigrations", "sekali", "--check")
    call_command("sekali_prune")
    assert "receipts deleted: 0" in capsys.readouterr().out


def test_sqlalchemy_refuses_a_commit_in_a_handler():
    engine, metadata = sa.create_engine("sqlite://"), sa.MetaData()
    sqlalchemy.add_tables(metadata)
    metadata.create_all(engine)
    webhooks = sqlalchemy.Handlers(secret=SECRET, sessions=sessionmaker(engine))
    webhooks.each("shop", "*")(lambda event, session: session.commit())
    for _ in range(2):
        with pytest.raises(RuntimeError, match="a handler must not commit"):
            deliver(webhooks, "shop", "paid", {})


def test_a_scoped_session_may_be_read_outside_of_the_transaction():
    sessions = scoped_session(sessionmaker(sa.create_engine("sqlite://")))
    webhooks = sqlalchemy.Handlers(secret=SECRET, sessions=sessions)
    webhooks.migrate()

    def read(event):
        return sessions.scalar(sa.text("select 1"))

    webhooks.each("shop", "*", prepare=read)(lambda event, session, one: None)
    webhooks.after("shop", "*")(read)
    assert deliver(webhooks, "shop", "paid", {}).ran == ["<lambda>", "read"]


def test_sqlalchemy_refuses_autocommit():
    sessions = sessionmaker(sa.create_engine("sqlite://", isolation_level="AUTOCOMMIT"))
    with pytest.raises(RuntimeError, match="AUTOCOMMIT"):
        sqlalchemy.Handlers(secret=SECRET, sessions=sessions).migrate()


def test_async_handlers_are_awaited():
    async def main():
        engine = create_async_engine("sqlite+aiosqlite://")
        webhooks = sqlalchemy.AsyncHandlers(secret=SECRET, sessions=async_sessionmaker(engine))
        await webhooks.migrate()

        @webhooks.each("shop", "*")
        async def answer(event, session):
            return await session.scalar(sa.text("select 42"))

        outcome = await deliver_async(webhooks, "shop", "paid", {}, forward=True)
        await engine.dispose()
        return outcome

    assert b64decode(asyncio.run(main()).response["body"]) == b"42"
