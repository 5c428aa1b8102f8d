"""`event.waited`, and `prepare` together with `lock`."""

import itertools
import sqlite3

import pytest
from sekali_app.testing import deliver
from support import pick, send


def test_waited_is_in_seconds_and_zero_if_the_head_lacks_it(webhooks):
    seen = []
    webhooks.each("shop", "*")(lambda event, cursor: seen.append(event.waited))
    send(webhooks, "one")
    send(webhooks, "two", waited_ms=1500)
    deliver(webhooks, "shop", "paid", 1)
    deliver(webhooks, "shop", "paid", 2, waited=3600)
    deliver(webhooks, "shop", "paid", 3, waited=0.25)
    assert seen == [0, 1.5, 0, 3600, 0.25]
    assert {type(value) for value in seen} == {float}


@pytest.fixture(params=["new lock", "used lock"])
def overtake(webhooks, request):
    """Sends the event "slow". During each run of its `prepare`, the next of `others` is handled.

    Returns the answer, and what each handler saved: its event, and the number of the `prepare` whose result it got.
    """
    if request.param == "used lock":
        webhooks.each("shop", "earlier", lock=lambda event: "ann")(lambda event, cursor: None)
        send(webhooks, "earlier", type="earlier")

    def run(*others, **fields):
        saved, numbers, left = [], itertools.count(1), list(others)

        def fetch(event):
            number = next(numbers)
            if event.attempt == 1 and left:
                send(webhooks, *left.pop(0), attempt=2)
            return number

        @webhooks.each("shop", "paid", prepare=fetch, lock=lambda event: event.payload)
        def save(event, cursor, number):
            saved.append(f"{event.id} {number}")

        return send(webhooks, "slow", "ann", **fields), saved

    return run


def test_another_key_does_not_repeat_prepare(overtake):
    assert overtake(("other", "bob"))[1] == ["other 2", "slow 1"]


@pytest.mark.parametrize("fields", [{}, {"action": "rollback"}])
def test_a_commit_under_the_same_key_repeats_prepare(overtake, fields):
    answer, saved = overtake(("other", "ann"), **fields)
    assert (answer["result"], saved) == ("done", ["other 2", "slow 3"])


def test_the_second_time_the_event_waits_and_no_handler_is_to_blame(overtake, webhooks, caplog):
    answer, saved = overtake(("other", "ann"), ("third", "ann"))
    message = "other events with the same lock kept committing while prepare of save ran"
    assert (answer["result"], saved, caplog.records) == ("wait", ["other 2", "third 4"], [])
    assert pick(answer["error"], "handler", "message") == (None, message)
    assert pick(send(webhooks, "slow", "ann"), "ran", "duplicate") == (["save"], False)


@pytest.mark.parametrize("ids, expected", [(["slow"], ["slow 2"]), (["other", "slow"], ["other 2", "slow 4"])])
def test_the_commit_of_a_twin_makes_a_duplicate(overtake, ids, expected):
    answer, saved = overtake(*[(id, "ann") for id in ids])
    assert (answer["result"], answer["duplicate"], saved) == ("done", True, expected)


def test_a_conflict_does_not_repeat_prepare(webhooks):
    log = []

    @webhooks.each("shop", "*", prepare=lambda event: log.append("prepare"), lock=lambda event: "ann")
    def save(event, cursor, _):
        log.append("save")
        if log.count("save") == 1:
            raise sqlite3.OperationalError("database is locked")

    assert (send(webhooks)["result"], log) == ("done", ["prepare", "save", "save"])


def test_the_lock_of_a_handler_without_prepare_is_not_watched(webhooks):
    results = []

    def fetch(event):
        results.append(send(webhooks, f"other {len(results)}", type="sent")["result"])

    @webhooks.each("shop", "paid", prepare=fetch)
    def save(event, cursor, _):
        pass

    webhooks.each("shop", "*", lock=lambda event: "ann")(lambda event, cursor: None)
    assert (send(webhooks)["result"], results) == ("done", ["done"])
