import base64
import sqlite3
import subprocess
import sys
from datetime import datetime, timezone

import pytest
from sekali_app import Reject, Response, Wait
from sekali_app.dbapi import Handlers
from sekali_app.testing import deliver

SECRET = "fake-app-secret-for-tests"


@pytest.fixture
def webhooks(tmp_path):
    webhooks = Handlers(secret=SECRET, connect=lambda: sqlite3.connect(tmp_path / "app.db"))
    webhooks.migrate()
    return webhooks


def on(day):
    return datetime(2026, 1, day, tzinfo=timezone.utc)


def count(event, cursor):
    pass


def keep(event, cursor):
    pass


@pytest.mark.parametrize("secret", ["", " ", None, [], [SECRET, ""]])
def test_an_empty_secret_is_refused(secret):
    with pytest.raises(ValueError, match="the secret is empty"):
        Handlers(secret=secret, connect=sqlite3.connect)


def test_a_late_event_runs_only_each(webhooks):
    webhooks.each("shop", "order.*")(count)
    webhooks.latest("shop", "order.*")(keep)
    assert deliver(webhooks, "shop", "order.paid", {}, time=on(2)).ran == ["count", "keep"]
    late = deliver(webhooks, "shop", "order.created", {}, time=on(1))
    assert (late.ran, late.late) == (["count"], ["keep"])
    assert deliver(webhooks, "shop", "order.created", {"n": 2}, time=on(1), entity="other").late == []


def test_groups_have_their_own_order(webhooks):
    webhooks.latest("shop", "address", group="address")(count)
    webhooks.latest("shop", "status", group="status")(keep)
    deliver(webhooks, "shop", "status", {}, version=2)
    assert deliver(webhooks, "shop", "address", {}, version=1).ran == ["count"]


def test_an_unclear_order_is_refused(webhooks):
    webhooks.latest("shop", "a")(count)
    with pytest.raises(ValueError, match="count and keep need a group"):
        webhooks.latest("shop", "b")(keep)
    with pytest.raises(ValueError, match="two handlers of shop are named count"):
        webhooks.latest("shop", "b", group="other")(count)
    webhooks.latest("other", "a", group="one")(count)
    with pytest.raises(ValueError, match="both need a by"):
        webhooks.latest("other", "b", group="one", by=lambda event: event.id)(keep)


def test_an_own_key_keeps_the_order_of_each_entity(webhooks):
    webhooks.latest("shop", "*", by=lambda event: "user")(keep)
    steps = [("a", 2), ("b", 1), ("a", 1)]
    outcomes = [deliver(webhooks, "shop", "set", step, entity=step[0], version=step[1]) for step in steps]
    assert [outcome.late for outcome in outcomes] == [[], [], ["keep"]]


def test_a_rollback_in_a_handler_is_not_retried(webhooks):
    webhooks.each("shop", "*")(lambda event, cursor: cursor.execute("rollback"))
    with pytest.raises(Reject, match="later writes may be stored"):
        deliver(webhooks, "shop", "paid", {})


def test_a_returned_failure_does_not_commit(webhooks):
    webhooks.each("shop", "*")(lambda event, cursor: Response(event.payload))
    for status, forward in [(404, False), (500, True)]:
        with pytest.raises(ValueError, match=f"returned the status {status}"):
            deliver(webhooks, "shop", "paid", status, forward=forward)
    assert deliver(webhooks, "shop", "paid", 404, forward=True).response["status"] == 404


def test_a_duplicate_is_not_prepared_and_names_new_handlers(webhooks):
    calls = []
    assert deliver(webhooks, "shop", "paid", {}).ran == []
    webhooks.each("shop", "paid", prepare=lambda event: calls.append(1) or 7)(lambda event, cursor, n: calls.append(n))
    assert not deliver(webhooks, "shop", "paid", {}).duplicate
    webhooks.each("shop", "paid")(count)
    again = deliver(webhooks, "shop", "paid", {})
    assert (again.duplicate, again.ran, again.missed, calls) == (True, [], ["count"], [1, 7])


def test_only_an_unmarked_after_runs_again(webhooks):
    calls = []

    @webhooks.after("shop", "*")
    def flaky(event):
        calls.append("flaky")
        if len(calls) == 1:
            raise Wait("not yet")

    webhooks.after("shop", "*")(lambda event: calls.append("steady"))
    with pytest.raises(Wait):
        deliver(webhooks, "shop", "paid", {})
    deliver(webhooks, "shop", "paid", {})
    deliver(webhooks, "shop", "paid", {})
    assert calls == ["flaky", "steady", "flaky"]


def test_a_response_is_stored(webhooks):
    answers = iter([Response(201, "first"), "second"])
    webhooks.each("shop", "*")(lambda event, cursor: next(answers))
    for _ in range(2):
        response = deliver(webhooks, "shop", "paid", {}, forward=True).response
        assert (response["status"], base64.b64decode(response["body"])) == (201, b"first")


def test_a_function_that_would_not_run_is_refused(webhooks):
    async def later(event, cursor):
        pass

    with pytest.raises(TypeError, match="later is async"):
        webhooks.each("shop", "*")(later)
    webhooks.each("shop", "*")(lambda event, cursor: (yield))
    with pytest.raises(TypeError, match="without having run"):
        deliver(webhooks, "shop", "paid", {})


def test_the_command_migrates_and_prunes(tmp_path):
    def command(*arguments):
        return subprocess.check_output([sys.executable, "-m", "sekali_app", *arguments], cwd=tmp_path, text=True)

    code = "import sqlite3, sekali_app.dbapi\n"
    code += "webhooks = sekali_app.dbapi.Handlers(secret='fake', connect=lambda: sqlite3.connect('a'))"
    (tmp_path / "hooks.py").write_text(code)
    command("migrate", "hooks:webhooks")
    with sqlite3.connect(tmp_path / "a") as database:
        for days in (399, 401):
            database.execute(f"insert into sekali_receipts values ({days}, '', unixepoch() - {days} * 86400, '')")
    assert command("prune", "hooks:webhooks") == "receipts deleted: 1\n"
    assert command("prune", "hooks:webhooks", "--days", "1") == "receipts deleted: 1\n"
    assert "create table if not exists sekali_positions" in command("schema", "mysql")
