import json
from pathlib import Path

import pytest
from sekali_app import Reject
from sekali_app.testing import deliver
from sqlalchemy import create_engine

from billing.models import Base, Customer
from billing.rules import Json, plan_of, purchases_of
from webhooks import sessions, webhooks

CASES = json.loads(Path(__file__).with_name("billing-cases.json").read_text())


@pytest.fixture(autouse=True)
def database() -> None:
    engine = create_engine("sqlite://")
    sessions.configure(bind=engine)
    Base.metadata.create_all(engine)
    webhooks.migrate()


def describe(state: Json) -> str:
    try:
        purchases = [f"{p.id} {p.credits}{' old' if p.is_old else ''}" for p in purchases_of(state, 1000)]
        return ", ".join([plan_of(state), *purchases])
    except Reject:
        return "rejected"


def test_the_rules() -> None:
    for case in CASES["rules"]:
        assert describe(case["state"]) == case["expected"], case["about"]


def test_each_difference_is_booked_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BILLING_START", "1000")
    with sessions.begin() as session:
        session.add(Customer(id="cus_1", email="buyer@example.com"))
    for step in CASES["history"]:
        outcome = deliver(webhooks, "stripe", "sekali.customer", step["state"])
        with sessions() as session:
            customer = session.get_one(Customer, "cus_1")
        found = [outcome.changes, f"{customer.plan} {customer.credits}", len(outcome.tasks)]
        assert found == [step["changes"], step["account"], step["receipts"]], step["about"]


def test_nothing_runs_without_a_start_time_in_seconds(monkeypatch: pytest.MonkeyPatch) -> None:
    for start in ["", "2027-01-01", "1798761600000"]:
        monkeypatch.setenv("BILLING_START", start)
        with pytest.raises(RuntimeError, match="BILLING_START"):
            deliver(webhooks, "stripe", "sekali.customer", CASES["history"][0]["state"])


def test_a_purchase_without_a_customer_is_rejected() -> None:
    checkout = {"mode": "payment", "payment_status": "paid", "customer": None}
    with pytest.raises(Reject):
        deliver(webhooks, "stripe", "checkout.session.completed", {"data": {"object": checkout}})
