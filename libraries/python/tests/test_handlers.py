import base64
import json
import sqlite3
import subprocess
import sys
from datetime import datetime, timezone
from decimal import Decimal
from uuid import UUID

import pytest
from sekali_app import Reject, Response, Wait
from sekali_app.dbapi import Handlers
from sekali_app.testing import deliver
from support import SECRET, digest, pick, send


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


def test_prune_deletes_only_the_locks_without_a_token(webhooks, sql):
    numbers = "with recursive n(i) as (select 1 union all select i + 1 from n where i < 600)"
    sql(f"{numbers} insert into sekali_positions select i, '', '', '', '' from n")
    sql("insert into sekali_positions values ('lock', 'token', '', '', ''), ('position', '', 'entity', '1', '1')")
    assert webhooks.prune() == 0
    assert sql("select id from sekali_positions order by id") == ["lock", "position"]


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


def test_a_skipped_event_leaves_the_order_alone(webhooks):
    webhooks.latest("shop", "*", when=lambda event: event.payload["is_wanted"])(keep)
    webhooks.after("shop", "*", when=lambda event: False)(lambda event: 1 / 0)
    newer = deliver(webhooks, "shop", "set", {"is_wanted": False}, time=on(2))
    assert (newer.ran, newer.skipped) == ([], ["keep", "<lambda>"])
    assert deliver(webhooks, "shop", "set", {"is_wanted": True}, time=on(1)).ran == ["keep"]


def test_each_registration_of_a_function_has_its_own_condition(webhooks):
    webhooks.each("shop", "*", when=lambda event: event.payload > 5)(count)
    webhooks.each("shop", "paid", when=lambda event: event.payload % 2)(count)
    events = [("paid", 1), ("paid", 7), ("paid", 2), ("sent", 1)]
    assert [deliver(webhooks, "shop", *event).ran for event in events] == [["count"], ["count"], [], []]
    with pytest.raises(ValueError, match="only its types and when= may differ"):
        webhooks.each("shop", "sent", lock=lambda event: 1)(count)


@pytest.mark.parametrize("option", ["when", "lock", "by"])
def test_an_option_that_would_not_run_is_refused(webhooks, option):
    async def later(event):
        return False

    with pytest.raises(TypeError, match=f"the {option}= of keep is async"):
        webhooks.latest("shop", "*", **{option: later})(keep)
    webhooks.latest("shop", "*", **{option: lambda event: later(event)})(keep)
    answer = send(webhooks)
    assert (answer["result"], answer["error"]["handler"]) == ("failed", "keep")
    assert "without having run" in answer["error"]["message"]


def test_a_failing_condition_counts_only_for_what_has_not_run(webhooks):
    rows = {"one": True}
    webhooks.each("shop", "*", when=lambda event: rows[event.id])(lambda event, cursor: rows.clear())
    send(webhooks)
    assert pick(send(webhooks), "result", "duplicate") == ("done", True)
    assert send(webhooks, "two")["error"]["type"] == "KeyError"
    webhooks.after("shop", "*", when=lambda event: rows[event.id])(count)
    assert pick(send(webhooks)["error"], "handler", "type") == ("count", "KeyError")


def test_a_lock_is_a_row_that_is_written_before_the_receipt(webhooks, sql):
    sql(
        "create trigger note after insert on sekali_receipts begin "
        "insert into ledger select count(*) || ' ' || new.id from sekali_positions; end"
    )
    keys = {"a": None, "b": 7, "c": "7", "d": UUID(int=7), "empty": "", "flag": True, "fraction": 7.0}
    webhooks.each("shop", "*", lock=lambda event: keys[event.id])(count)
    answers = [send(webhooks, id) for id in keys]
    assert [entry[0] for entry in sql("select entry from ledger order by rowid")] == ["0", "1", "1", "2"]
    assert set(sql("select id from sekali_positions")) == {digest("lock", "7"), digest("lock", str(UUID(int=7)))}
    assert all("lock= must return" in answer["error"]["message"] for answer in answers[4:])


def test_json_is_the_payload_with_plain_numbers(webhooks):
    events = []
    webhooks.each("shop", "*")(lambda event, cursor: events.append(event))
    payload = {"off": [25.5], "id": 9007199254740993}
    send(webhooks, "json", payload)
    send(webhooks, "form", "off=25.5", document=payload)
    assert [json.dumps(event.json) for event in events] == [json.dumps(payload)] * 2
    assert isinstance(events[0].payload["off"][0], Decimal)
