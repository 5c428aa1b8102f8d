import json

import pytest
from support import digest, pick, send


def writer(name):
    def write(event, cursor):
        cursor.execute("insert into ledger values (?)", [f"{name} {event.id} {event.key[:4]}"])

    write.__name__ = name
    return write


def receipt(sql, id="one"):
    return json.loads(sql(f"select outcome from sekali_receipts where id = '{digest(id, '')}'")[0])


@pytest.mark.parametrize("fields", [{"action": "erase"}, {"sekali": 2}, {"sekali": 3, "action": "inspect"}])
def test_an_unknown_request_is_refused(webhooks, fields):
    assert "upgrade" in send(webhooks, **fields)["error"]["message"]


def test_handlers_are_listed_with_any_result(webhooks):
    webhooks.each("shop", "paid", "sent.*")(lambda event, cursor: 1 / 0)
    assert "handlers" not in send(webhooks)
    listed = [{"name": "<lambda>", "kind": "each", "source": "shop", "types": ["paid", "sent.*"]}]
    assert pick(send(webhooks, wants_handlers=True), "result", "handlers", "strict") == ("failed", listed, True)


def test_only_runs_a_missed_handler_once(webhooks, sql):
    calls = []
    webhooks.each("shop", "*")(writer("pay"))
    webhooks.each("shop", "*", when=lambda event: False)(writer("never"))
    send(webhooks)
    webhooks.each("shop", "*", prepare=lambda event: calls.append("prepare"))(lambda event, cursor, _: calls.append(1))
    webhooks.each("shop", "*")(writer("other"))
    webhooks.after("shop", "*")(calls.append)
    inspected = pick(send(webhooks, action="inspect"), "duplicate", "ran", "missed", "skipped", "pending")
    assert inspected == (True, ["pay"], ["<lambda>", "other"], ["never"], [])
    assert pick(send(webhooks, action="only", handler="<lambda>"), "duplicate", "ran") == (False, ["<lambda>"])
    for name in ("<lambda>", "pay", "never", "unknown"):
        assert send(webhooks, action="only", handler=name)["duplicate"]
    for fields in ({"action": "inspect"}, {"action": "only", "handler": "other"}):
        assert pick(send(webhooks, "unhandled", **fields), "result", "duplicate", "ran") == ("done", False, [])
    assert receipt(sql) == {"ran": ["pay", "<lambda>"], "late": [], "response": None}
    assert calls == ["prepare", 1]
    assert sql("select count(*) from ledger union all select count(*) from sekali_receipts") == [1, 2]


def test_only_keeps_the_order_and_reports_a_failing_condition(webhooks, sql):
    webhooks.each("shop", "*")(writer("pay"))
    for id in "ab":
        send(webhooks, id)
    webhooks.latest("shop", "*")(writer("keep"))
    webhooks.each("shop", "*", when=lambda event: 1 / 0)(writer("broken"))
    answers = [send(webhooks, id, action="only", handler="keep") for id in "ba"]
    assert [pick(answer, "ran", "late") for answer in answers] == [(["keep"], []), ([], ["keep"])]
    assert pick(receipt(sql, "a"), "ran", "late") == (["pay"], ["keep"])
    assert send(webhooks, "a", action="inspect")["missed"] == ["broken"]
    assert send(webhooks, "a", action="only", handler="broken")["result"] == "failed"


def test_a_forced_replay_adds_its_handlers_to_the_first_receipt(webhooks, sql):
    webhooks.each("shop", "*")(writer("pay"))
    send(webhooks)
    webhooks.each("shop", "*")(writer("bonus"))
    for id in ("one", "first forced"):
        assert send(webhooks, id, repeat="forced")["ran"] == ["pay", "bonus"]
        assert send(webhooks, id, action="only", handler="bonus")["duplicate"]
    assert (receipt(sql)["ran"], receipt(sql, "first forced")) == (["pay", "bonus"], {})
    assert sql("select count(*) from ledger") == [5]


def test_a_rollback_leaves_nothing(webhooks, sql):
    calls = []
    task = webhooks.task(lambda event: calls.append("task"))
    webhooks.latest("shop", "*", lock=lambda event: 1)(writer("keep"))
    webhooks.each("shop", "*")(lambda event, cursor: event.after(task))
    webhooks.after("shop", "*")(calls.append)
    assert pick(send(webhooks, action="rollback"), "result", "ran") == ("done", ["keep", "<lambda>"])
    assert calls == sql("select * from ledger") == sql("select id from sekali_receipts") == []
    assert sql("select id from sekali_positions") == []
