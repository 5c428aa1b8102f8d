"""The actions `import` and `latest`, with synchronous and asynchronous handlers."""

import asyncio

import pytest
from sekali_app.sqlalchemy import AsyncHandlers
from sqlalchemy import NullPool
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from support import SECRET, digest, pick, send, send_async

FETCHED = {"headers": {"sekali-origin": "fetch"}}
IMPORT = {"action": "import", "repeat": "import", "latest_only": True, "headers": {"sekali-origin": "import"}}
LATEST = {"action": "latest", "repeat": "latest", "latest_only": True, **FETCHED}


class Shop:
    """Has a handler of each kind. `log` shows its mails, and whether the options of the other handlers were called."""

    def __init__(self, webhooks):
        self.webhooks, self.log = webhooks, []

        def option(event):
            self.log.append("option")
            return "key"

        @webhooks.task
        def mail(event):
            if event.attempt == 1 and event.payload == "flaky":
                raise OSError("no mail today")
            self.log.append(f"mail {event.id}")

        @webhooks.latest("shop", "paid", "changed")
        def keep(event, _):
            event.after(mail)

        @webhooks.each("shop", "paid", when=option, lock=option, prepare=option)
        def pay(event, *_):
            pass

        @webhooks.after("shop", "paid", "sent", when=option)
        @webhooks.after("shop", "pa*", when=option)
        def notify(event):
            pass

    def send(self, *arguments, **fields):
        if self.webhooks.is_async:
            return asyncio.run(send_async(self.webhooks, *arguments, **fields))
        return send(self.webhooks, *arguments, **fields)


@pytest.fixture(params=["sync", "async"])
def shop(request, webhooks, tmp_path):
    if request.param == "sync":
        return Shop(webhooks)
    engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/app.db", poolclass=NullPool)
    return Shop(AsyncHandlers(secret=SECRET, sessions=async_sessionmaker(engine)))


def test_an_import_runs_only_latest_handlers_and_drops_their_calls(shop, sql):
    assert pick(shop.send("probe", type="test", **IMPORT), "result", "ran") == ("done", [])
    for is_duplicate in (False, True):
        answer = shop.send("b", **IMPORT)
        assert pick(answer, "result", "duplicate", "ran") == ("done", is_duplicate, ["keep"])
        assert "withheld" not in answer
    assert (shop.log, sql("select id from sekali_receipts")) == ([], [digest("b", "import")])
    assert pick(shop.send("a"), "ran", "late") == (["pay", "notify"], ["keep"])


def test_latest_withholds_the_other_handlers_until_an_ordinary_request(shop):
    for is_duplicate in (False, True):
        answer = shop.send("a", **LATEST)
        assert pick(answer, "duplicate", "ran", "withheld") == (is_duplicate, ["keep"], ["pay", "notify"])
    assert shop.log == ["mail a"]
    assert pick(shop.send("a", **FETCHED), "ran", "tasks") == (["keep", "pay", "notify"], [])
    assert pick(shop.send("b", type="sent", **LATEST), "result", "withheld") == ("done", ["notify"])
    for fields in ({"type": "changed"}, {"source": "other"}):
        assert "withheld" not in shop.send("c", **LATEST, **fields)


def test_an_ordinary_request_runs_the_call_that_latest_left(shop):
    assert shop.send("a", "flaky", **LATEST)["result"] == "failed"
    shop.send("b")
    assert pick(shop.send("a", "flaky", attempt=2, **FETCHED), "late", "tasks") == (["keep"], ["mail"])
