"""The conformance application in Python. README.md describes it."""

import asyncio
import os
import sqlite3
import time
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlsplit

from sekali_app import RefreshError, Reject, Wait, outside

STACK, PORT, URL = os.environ["STACK"], int(os.environ["PORT"]), urlsplit(os.environ["DATABASE_URL"])
SETTINGS = {"secret": os.environ["SEKALI_APP_SECRET"], "url": os.getenv("SEKALI_URL"), "once_table": "webhook_once"}
SETTINGS |= {"strict": False} if Path("not-strict").exists() else {}
LOGIN = {"host": URL.hostname, "port": URL.port, "user": URL.username, "password": URL.password or ""}
IS_ASYNC = STACK == "sqlalchemy-async"


def checkout(customer):
    """The page after Checkout."""
    try:
        return "; ".join(webhooks.refresh("shop", customer, timeout=60))
    except RefreshError as error:
        return str(error)


async def async_checkout(customer):
    try:
        return "; ".join(await webhooks.refresh("shop", customer, timeout=60))
    except RefreshError as error:
        return str(error)


def django_stack():
    import django
    import pymysql
    from django.conf import settings
    from django.core.management import call_command
    from django.db import connection, connections, transaction
    from django.http import HttpResponse
    from django.urls import path

    from sekali_app.django import Handlers

    pymysql.install_as_MySQLdb()
    database = {name.upper(): value for name, value in LOGIN.items()}
    engine = {"sqlite": "sqlite3", "postgres": "postgresql", "mysql": "mysql"}[URL.scheme]
    database |= {"ENGINE": f"django.db.backends.{engine}", "ATOMIC_REQUESTS": True}
    database["NAME"] = URL.path if engine == "sqlite3" else URL.path[1:]
    settings.configure(
        ALLOWED_HOSTS=["*"],
        DATABASES={"default": database, "second": dict(database)},
        INSTALLED_APPS=["sekali_app.django"],
        MIDDLEWARE=["django.middleware.csrf.CsrfViewMiddleware"],
        ROOT_URLCONF=__name__,
        SECRET_KEY="fake-key",
    )
    django.setup()
    webhooks = Handlers(**SETTINGS)
    page = transaction.non_atomic_requests(lambda _, customer: HttpResponse(checkout(customer)))
    globals()["urlpatterns"] = [path("sekali", webhooks.view), path("checkout/<customer>", page)]

    def sql(text):
        with connection.cursor() as cursor:
            cursor.execute(text)
            return cursor.fetchone()[0] if cursor.description else cursor.rowcount

    def beside(text):
        with connections["second"].cursor() as cursor:
            cursor.execute(text)

    def undo(function):
        with transaction.atomic():
            function()
            transaction.set_rollback(True)

    def serve():
        call_command("migrate", verbosity=0)
        call_command("runserver", f"127.0.0.1:{PORT}", use_reloader=False, skip_checks=True)

    return webhooks, SimpleNamespace(sql=sql, beside=beside, undo=undo, serve=serve)


def sqlalchemy_url(drivers):
    return f"{drivers[URL.scheme]}://{URL.netloc or '/'}{URL.path}"


def value_of(result):
    return result.scalar() if result.returns_rows else result.rowcount


def sqlalchemy_stack():
    import sqlalchemy as sa
    from flask import Flask
    from sqlalchemy.orm import sessionmaker

    from sekali_app.sqlalchemy import Handlers, add_tables

    url = sqlalchemy_url({"sqlite": "sqlite", "postgres": "postgresql+pg8000", "mysql": "mysql+pymysql"})
    engine, second, metadata = sa.create_engine(url), sa.create_engine(url), sa.MetaData()
    add_tables(metadata)
    metadata.create_all(engine)
    webhooks, app = Handlers(sessions=sessionmaker(engine), **SETTINGS), Flask(__name__)
    app.post("/sekali")(lambda: webhooks.wsgi)
    app.get("/checkout/<customer>")(checkout)

    def sql(text, session):
        return value_of(session.execute(sa.text(text)))

    def beside(text):
        with second.begin() as connection:
            connection.execute(sa.text(text))

    def undo(function, session):
        savepoint = session.begin_nested()
        function()
        savepoint.rollback()

    return webhooks, SimpleNamespace(sql=sql, beside=beside, undo=undo, serve=lambda: app.run(port=PORT))


def fastapi_server(webhooks):
    import uvicorn
    from fastapi import FastAPI
    from fastapi.responses import PlainTextResponse

    app = FastAPI()
    app.add_route("/sekali", webhooks.asgi, methods=["POST"])
    app.get("/checkout/{customer}", response_class=PlainTextResponse)(async_checkout if IS_ASYNC else checkout)
    return uvicorn.Server(uvicorn.Config(app, port=PORT, log_level="warning"))


def async_stack():
    import sqlalchemy as sa
    from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

    from sekali_app.sqlalchemy import AsyncHandlers

    url = sqlalchemy_url({"sqlite": "sqlite+aiosqlite", "postgres": "postgresql+asyncpg", "mysql": "mysql+aiomysql"})
    webhooks = AsyncHandlers(sessions=async_sessionmaker(create_async_engine(url)), **SETTINGS)
    second = create_async_engine(url)

    async def sql(text, session):
        return value_of(await session.execute(sa.text(text)))

    async def beside(text):
        async with second.begin() as connection:
            await connection.execute(sa.text(text))

    async def undo(function, session):
        savepoint = await session.begin_nested()
        function()
        await savepoint.rollback()

    async def serve():
        await webhooks.migrate()
        await fastapi_server(webhooks).serve()

    return webhooks, SimpleNamespace(sql=sql, beside=beside, undo=undo, serve=lambda: asyncio.run(serve()))


def dbapi_stack():
    from sekali_app.dbapi import Handlers

    def connect():
        if URL.scheme == "sqlite":
            return sqlite3.connect(URL.path)
        if URL.scheme == "mysql":
            return __import__("pymysql").connect(database=URL.path[1:], autocommit=True, **LOGIN)
        # At this level, two events that update one row fail with 40001.
        options = r"-c default_transaction_isolation=repeatable\ read"
        return __import__("psycopg").connect(dbname=URL.path[1:], autocommit=True, options=options, **LOGIN)

    def sql(text, cursor):
        cursor.execute(text)
        return cursor.fetchone()[0] if cursor.description else cursor.rowcount

    def undo(function, cursor):
        cursor.execute("savepoint undone")
        function()
        cursor.execute("rollback to savepoint undone")

    webhooks = Handlers(connect=connect, **SETTINGS)
    webhooks.migrate()
    return webhooks, SimpleNamespace(sql=sql, beside=lambda text: None, undo=undo, serve=fastapi_server(webhooks).run)


stacks = {"django": django_stack, "sqlalchemy": sqlalchemy_stack, "sqlalchemy-async": async_stack, "dbapi": dbapi_stack}
webhooks, stack = stacks[STACK]()


def in_stack(function):
    """Makes a coroutine that never suspends a plain function, unless the stack is asynchronous."""

    def run(*arguments):
        try:
            function(*arguments).send(None)
        except StopIteration as end:
            return end.value

    run.__name__ = function.__name__
    return function if IS_ASYNC else run


async def result_of(value):
    return await value if IS_ASYNC else value


def transaction_in(rest):
    """`rest` is what a handler gets after the event: the transaction, if the stack has one, and what was prepared."""
    return () if STACK == "django" else rest[:1]


async def sql(text, rest):
    """Returns the first value that the statement has read, or the number of rows that it has changed."""
    return await result_of(stack.sql(text, *transaction_in(rest)))


async def pause(point, event):
    hold, reached = Path(f"hold-{point}-{event.id}"), Path(f"at-{point}-{event.id}")
    if not hold.exists() or reached.exists():
        return
    reached.touch()
    while hold.exists():
        await asyncio.sleep(0.01) if IS_ASYNC else time.sleep(0.01)


@in_stack
async def prepare(event):
    await pause("prepare", event)
    return event.attempt


@in_stack
async def credit(event, *rest):
    payload, then = event.payload, event.payload.get("then")
    write_ledger = f"insert into ledger values ('{event.id}')"
    await sql(write_ledger, rest)
    if not await sql(f"update balances set amount = amount + {payload['amount']} where id = '{event.entity}'", rest):
        raise Wait("the balance is not there yet")
    await pause("inside", event)
    if then == "catch" and event.attempt == 1:
        with suppress(Exception):
            await sql("select * from no_such_table", rest)
    elif then in ("cross", "cross and catch"):
        try:
            await sql(f"update balances set amount = amount + 1 where id = '{payload['other']}'", rest)
        except Exception:
            if then == "cross":
                raise
            with suppress(Exception):
                await sql(write_ledger, rest)
    elif then == "commit":
        await sql("commit", rest)
        raise ValueError("after the commit")
    elif then == "rollback":
        await sql("rollback", rest)
        await sql(write_ledger, rest)
    elif then in ("fail", "reject") and Path("broken").exists():
        raise {"fail": ValueError, "reject": Reject}[then]("it is broken")
    return {"attempt": rest[-1]}


@in_stack
async def keep(event, *rest):
    await sql(f"update states set state = '{event.payload['state']}' where id = '{event.entity}'", rest)
    call_mail(event, "mails")
    await pause("inside", event)


@in_stack
async def keep_plan(event, *rest):
    await sql(f"update states set state = '{event.payload['state']}' where id = '{event.payload['owner']}'", rest)


@in_stack
async def notify(event):
    await pause("after", event)
    if Path("broken-after").exists():
        raise OSError("no mail today")
    with open("notified", "a") as file:
        file.write(f"{event.id}\n")


@in_stack
async def save(event, *rest):
    then, write_beside = event.payload.get("then"), f"insert into ledger values ('beside {event.id}')"
    amount = await sql(f"select amount from balances where id = '{event.entity}'", rest)
    await pause("inside", event)
    await sql(f"update balances set amount = {amount + event.payload['amount']} where id = '{event.entity}'", rest)
    await sql(f"insert into ledger values ('{event.id}')", rest)
    call_mail(event, "mails")
    if then == "beside":
        with suppress(Exception):
            await result_of(stack.beside(write_beside))
    elif then == "outside":
        await result_of(outside(lambda: stack.beside(write_beside)))
    elif then == "undo":
        await result_of(stack.undo(lambda: event.after(mail, "undone"), *transaction_in(rest)))
    if Path("broken").exists():
        raise ValueError("it is broken")


@in_stack
async def bonus(event, *rest):
    await sql(f"insert into ledger values ('bonus {event.id}')", rest)
    await pause("bonus", event)
    call_mail(event, "bonus_mails")


@in_stack
async def mail(event, text):
    await pause("task", event)
    if Path("broken-task").exists() and text != "safe":
        raise OSError("no mail today")
    with open("mailed", "a") as file:
        file.write(f"{event.id} {text} {event.key}\n")


@in_stack
async def record(event, *rest):
    await sql(f"insert into ledger values ('{event.id}')", rest)


@in_stack
async def attach(event, *rest):
    if await sql(f"update balances set amount = amount + {event.payload['amount']} where id = '{event.entity}'", rest):
        return
    if event.waited < event.json["patience"]:
        raise Wait("the balance is not there yet")
    await pause("gave-up", event)


@in_stack
async def fetch_remote(event):
    text = Path(f"remote-{event.payload['owner']}").read_text()
    with open("prepared", "a") as file:
        file.write(f"{event.id}\n")
    count = Path("prepared").read_text().splitlines().count(event.id)
    await pause(f"fetch{count}", event)
    return text


@in_stack
async def refresh(event, *rest):
    await pause("inside", event)
    await sql(f"update states set state = '{rest[-1]}' where id = '{event.payload['owner']}'", rest)
    await sql(f"insert into ledger values ('{event.id}')", rest)


@in_stack
async def add(event, *rest):
    owner = event.payload["owner"]
    if event.payload["then"] == "open":
        await sql(f"insert into balances values ('{owner}', 0)", rest)
    amount = await sql(f"select max(amount) from balances where id = '{owner}'", rest)
    if amount is None:
        raise Wait("the balance is not there yet")
    await pause("inside", event)
    await sql(f"update balances set amount = {amount + event.payload['amount']} where id = '{owner}'", rest)


@in_stack
async def derive(event, *rest):
    name = event.payload["customer"]["name"]
    if Path("broken").exists():
        raise RuntimeError("it is broken")
    await sql(f"insert into ledger values ('{event.entity}')", rest)
    if not await sql(f"update states set state = '{name}' where id = '{event.entity}' and state <> '{name}'", rest):
        return []
    event.after(mail, name)
    return [f"name: {name}"]


def call_mail(event, field):
    for text in event.payload.get(field) or []:
        event.after(mail, text)


def is_wanted(event):
    return event.payload.get("state") != "ignored"


if not Path("without-mail").exists():
    webhooks.task(mail)
for source in ("shop", "sync"):
    webhooks.each(source, "pay", prepare=prepare)(credit)
    webhooks.latest(source, "state.*", group="state", when=is_wanted, prepare=prepare)(keep)
    webhooks.latest(source, "plan", group="plan", by=lambda event: event.payload["owner"], prepare=prepare)(keep_plan)
    webhooks.after(source, "pay")(notify)
    if not Path("without-save").exists():
        webhooks.each(source, "save", lock=lambda event: event.payload.get("owner"))(save)
    if Path("with-bonus").exists():
        webhooks.each(source, "save", lock=lambda event: event.payload.get("second_owner"))(bonus)
    webhooks.each(source, "invoice")(record)
    webhooks.each(source, "invoice")(attach)
    webhooks.each(source, "refresh", lock=lambda event: event.payload.get("owner"), prepare=fetch_remote)(refresh)
    webhooks.each(source, "add", prepare=fetch_remote)(add)
webhooks.latest("shop", "sekali.customer", group="account")(derive)
stack.serve()
