import asyncio
import json
import socket
import sqlite3
import threading
import time
from base64 import b64decode
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import sqlalchemy as sa
from django.contrib.auth.models import Group
from django.db import connection, transaction
from sekali_app import RefreshError, Reject, Wait, dbapi, django, outside, sqlalchemy
from sekali_app._refresh import sign
from sekali_app.testing import deliver
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import scoped_session, sessionmaker
from support import SECRET, send, signed

STATE = {"type": "sekali.customer", "customer": "cus_1", "entity": "cus_1"}
LEDGER = sa.table("ledger", sa.column("entry"))


class Sekali(BaseHTTPRequestHandler):
    """Answers with a state. The customer's id chooses a fault."""

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        given, question = self.headers["Sekali-Signature"], json.loads(body)
        self.server.asked.append((self.path, question))
        if given != sign(SECRET, body, int(given[2:].partition(",")[0])):
            return self.reply(401, b'{"message": "the signature is wrong"}')

        customer = question["customer"]
        fields = {**STATE, "customer": customer, "tenant": question.get("tenant", "")}
        fields |= {"other": STATE, "event": {"type": "paid"}, "source": {"source": "other"}}.get(customer, {})
        signature, state = signed(customer, {"note": "x" * (5 << 20) if customer == "large" else ""}, **fields)
        if customer == "slow":
            return self.trickle()
        faults = {
            "down": (502, b'{"message": "the provider failed"}'),
            "old": (404, b'{"message": "There is no such source."}'),
            "moved": (307, b"", {"Location": "/refresh/elsewhere"}),
            "unsigned": (200, state),
            "altered": (200, state + b" ", {"Sekali-Signature": signature}),
        }
        return self.reply(*faults.get(customer, (200, state, {"Sekali-Signature": signature})))

    def reply(self, status, body, headers=None):
        self.send_response(status)
        for name, value in {"Content-Length": len(body), **(headers or {})}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def trickle(self):
        try:
            self.wfile.write(b"HTTP/1.1 200 OK\r\nSlow: ")
            while True:
                self.wfile.write(b"x")
                time.sleep(0.01)
        except OSError:
            self.server.has_hung_up.set()

    def log_message(self, *_):
        pass


@pytest.fixture
def sekali():
    with ThreadingHTTPServer(("127.0.0.1", 0), Sekali) as server:
        server.asked, server.has_hung_up = [], threading.Event()
        server.url = f"http://127.0.0.1:{server.server_port}/base/"
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


@pytest.fixture
def make(tmp_path, sekali):
    def make(handler=lambda event, _: ["plan: free -> pro"], **settings):
        defaults = {"secret": SECRET, "url": sekali.url, "connect": lambda: sqlite3.connect(tmp_path / "app.db")}
        webhooks = dbapi.Handlers(**defaults | settings)
        webhooks.migrate()
        webhooks.latest("shop", "sekali.customer")(handler)
        return webhooks

    return make


def changes_in(answer):
    return answer["response"] and json.loads(b64decode(answer["response"]["body"]))


def test_the_state_runs_once_and_its_copy_has_the_same_changes(make, sekali, sql):
    def derive(event, cursor):
        cursor.execute("insert into ledger values ('pro')")
        return ["plan: free -> pro"]

    webhooks = make(derive, secret=["fake-newer-secret", SECRET], destination="app")
    assert webhooks.refresh("shop", "cus_1", tenant="acct_1", timeout=30) == ["plan: free -> pro"]
    question = {"source": "shop", "customer": "cus_1", "timeout_ms": 30000, "tenant": "acct_1", "destination": "app"}
    assert sekali.asked == [("/base/refresh/shop", question)] * 2
    copy = send(webhooks, "cus_1", **STATE)
    assert (copy["duplicate"], changes_in(copy)) == (True, ["plan: free -> pro"])
    assert sql("select * from ledger") == ["pro"]


def test_a_state_may_have_megabytes(make):
    assert make(lambda event, _: [str(len(event.payload["note"]))]).refresh("shop", "large") == [str(5 << 20)]


@pytest.mark.parametrize(
    ("customer", "problem"),
    [
        ("down", "Sekali answered 502: the provider failed"),
        ("old", "answered 404: .* upgrade Sekali"),
        ("moved", "answered 307"),
        ("unsigned", "it is not signed"),
        ("altered", "the signature is wrong"),
        ("other", "not the state of this customer"),
        ("event", "not the state of this customer"),
        ("source", "not the state of this customer"),
    ],
)
def test_any_other_answer_runs_nothing(make, sekali, sql, customer, problem):
    with pytest.raises(RefreshError, match=f"could not refresh {customer} of shop: .*{problem}"):
        make().refresh("shop", customer)
    assert (len(sekali.asked), sql("select id from sekali_receipts")) == (1, [])


def test_the_time_limit_ends_an_answer_that_trickles(make, sekali):
    with pytest.raises(RefreshError, match="did not answer within 1 s"):
        make().refresh("shop", "slow", timeout=1)
    assert not sekali.asked or sekali.has_hung_up.wait(60)


def test_sekali_is_down(make):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with pytest.raises(RefreshError, match="Sekali cannot be reached"):
            make(url=f"http://127.0.0.1:{closed.getsockname()[1]}").refresh("shop", "cus_1")


@pytest.mark.parametrize("error", [Wait("later"), Reject("never"), KeyError("price")])
def test_a_failed_handler_leaves_the_work_to_the_copy(make, error):
    def derive(event, _):
        raise error

    with pytest.raises(RefreshError, match=f"derive raised {type(error).__name__}") as raised:
        make(derive).refresh("shop", "cus_1")
    assert raised.value.__cause__ is error
    assert not send(make(), "cus_1", **STATE)["duplicate"]


def test_a_wrong_call_asks_nothing(make, sekali):
    shared = sqlite3.connect(":memory:")
    shared.execute("begin")
    nested = dbapi.Handlers(secret=SECRET, url=sekali.url, connect=lambda: shared)
    nested.latest("shop", "*")(lambda event, _: None)
    webhooks = make(lambda event, _: outside(lambda: webhooks.refresh("shop", "cus_1")))
    for problem, call in {
        "`url` is not set": lambda: make(url="").refresh("shop", "cus_1"),
        "must begin with http": lambda: make(url="sekali:8686").refresh("shop", "cus_1"),
        "provider's id": lambda: webhooks.refresh("shop", None),
        "at most 60 seconds": lambda: webhooks.refresh("shop", "cus_1", timeout=10_000),
        "no handler for sekali.customer": lambda: webhooks.refresh("shoq", "cus_1"),
        "in a handler": lambda: deliver(webhooks, "shop", "sekali.customer", {"customer": {"id": "cus_1"}}),
        "in a transaction": lambda: nested.refresh("shop", "cus_1"),
    }.items():
        with pytest.raises(RefreshError, match=problem):
            call()
    assert sekali.asked == []


@pytest.mark.parametrize("wants_response", [False, True])
@pytest.mark.parametrize("value", [None, object(), {"email": "a@example.com"}, [{"id": 1}], "x" * 70_000], ids=type)
def test_only_a_list_of_strings_is_reported(make, value, wants_response):
    answer = send(make(lambda event, _: value), **STATE, wants_response=wants_response)
    assert (answer["result"], answer["response"]) == ("done", None)


def test_a_long_list_is_cut_and_a_preview_stores_nothing(make, sql):
    answer = send(make(lambda event, _: ["\0" * 999] * 998 + ["\ud800"]), **STATE, action="rollback")
    assert changes_in(answer) == ["\0" * 200] * 49 + ["and 950 more"]
    assert sql("select id from sekali_receipts") == []


def test_deliver_takes_each_state_as_a_new_read_of_its_customer(make):
    webhooks = make(lambda event, _: [event.entity])
    webhooks.each("shop", "*")(changes_of_another_kind)
    for _ in range(2):
        outcome = deliver(webhooks, "shop", "sekali.customer", {"customer": {"id": "cus_7"}})
        assert (outcome.duplicate, outcome.changes) == (False, ["cus_7"])


def changes_of_another_kind(event, _):
    return ["a@example.com"]


def with_django(sekali):
    webhooks = django.Handlers(secret=SECRET, url=sekali.url)
    webhooks.latest("shop", "sekali.customer")(lambda event: [Group.objects.create(name=event.entity).name])
    return webhooks


def test_django_names_the_remedy_for_atomic_requests(transactional_db, sekali, monkeypatch):
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", True)
    with transaction.atomic(), pytest.raises(RefreshError, match="non_atomic_requests"):
        with_django(sekali).refresh("shop", "cus_1")
    assert sekali.asked == []
    assert with_django(sekali).refresh("shop", "cus_1") == ["cus_1"]


def test_django_tells_the_transaction_of_a_test_from_that_of_a_view(db, sekali):
    with transaction.atomic(), pytest.raises(RefreshError, match="in a transaction"):
        with_django(sekali).refresh("shop", "cus_1")
    assert with_django(sekali).refresh("shop", "cus_1") == ["cus_1"]


@pytest.mark.parametrize("is_scoped", [False, True])
def test_sqlalchemy_lets_a_page_read_first_but_not_write(tmp_path, sekali, sql, is_scoped):
    sessions = sessionmaker(sa.create_engine(f"sqlite:///{tmp_path}/app.db"))
    sessions = scoped_session(sessions) if is_scoped else sessions
    webhooks = sqlalchemy.Handlers(secret=SECRET, url=sekali.url, sessions=sessions)
    webhooks.migrate()
    webhooks.latest("shop", "sekali.customer")(lambda event, _: ["changed"])
    with sessions() as session:
        session.execute(LEDGER.insert().values(entry="link"))
        with pytest.raises(RefreshError, match="in a transaction"):
            webhooks.refresh("shop", "cus_1")
        assert sekali.asked == []
        session.commit()
        assert session.scalars(LEDGER.select()).all() == ["link"]
        assert webhooks.refresh("shop", "cus_1") == ["changed"]


def test_async_sqlalchemy(tmp_path, sekali, sql):
    async def derive(event, session):
        await session.execute(LEDGER.insert().values(entry="pro"))
        return ["changed"]

    async def main():
        engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/app.db")
        webhooks = sqlalchemy.AsyncHandlers(secret=SECRET, url=sekali.url, sessions=async_sessionmaker(engine))
        await webhooks.migrate()
        webhooks.latest("shop", "sekali.customer")(derive)
        async with webhooks.sessions() as session:
            await session.execute(LEDGER.insert().values(entry="link"))
            with pytest.raises(RefreshError, match="in a transaction"):
                await webhooks.refresh("shop", "cus_1")
        with pytest.raises(RefreshError, match=r"did not answer within 0\.2 s"):
            await webhooks.refresh("shop", "slow", timeout=0.2)
        assert await webhooks.refresh("shop", "cus_1") == ["changed"]
        await engine.dispose()

    asyncio.run(main())
    assert sql("select * from ledger") == ["pro"]
