import pytest
from sekali_app import Wait
from sekali_app.testing import deliver
from sqlalchemy import create_engine

from billing.mirror import StripeSubscription
from billing.models import Base, Customer
from webhooks import sessions, webhooks


@pytest.fixture(autouse=True)
def database() -> None:
    engine = create_engine("sqlite://")
    sessions.configure(bind=engine)
    Base.metadata.create_all(engine)
    webhooks.migrate()
    with sessions.begin() as session:
        session.add(Customer(id="cus_1", email="buyer@example.com"))


def subscribe(id: str, price: str, status: str, customer: str = "cus_1") -> str:
    """Mirrors a subscription as Sekali would, delivers its event, and returns the customer's plan."""
    items = {"data": [{"price": {"id": price}}]}
    data = {"id": id, "customer": customer, "status": status, "created": 1, "items": items}
    with sessions.begin() as session:
        session.merge(StripeSubscription(id=id, customer=customer, data=data))
    deliver(webhooks, "stripe", "customer.subscription.updated", {"data": {"object": data}}, entity=id)
    with sessions() as session:
        return session.get_one(Customer, "cus_1").plan


def check_out(type: str, id: str, status: str, mode: str = "payment", cents: int = 500) -> tuple[int, list[str]]:
    """Delivers a Checkout Session, and returns the customer's credits and the tasks that ran."""
    checkout = {"id": id, "customer": "cus_1", "mode": mode, "payment_status": status, "amount_total": cents}
    outcome = deliver(webhooks, "stripe", f"checkout.session.{type}", {"data": {"object": checkout}})
    with sessions() as session:
        return session.get_one(Customer, "cus_1").credits, outcome.tasks


def test_the_end_of_an_old_subscription_leaves_the_plan_of_the_new_one() -> None:
    assert subscribe("sub_old", "price_Pro", "active") == "pro"
    assert subscribe("sub_new", "price_Basic", "active") == "pro"
    assert subscribe("sub_old", "price_Pro", "canceled") == "basic"
    with pytest.raises(Wait):
        subscribe("sub_other", "price_Pro", "active", "cus_unknown")


def test_only_a_paid_pack_counts_and_only_once() -> None:
    assert check_out("completed", "cs_1", "paid", "subscription") == (0, [])
    assert check_out("completed", "cs_2", "unpaid") == (0, [])
    assert check_out("completed", "cs_3", "no_payment_required") == (0, [])
    assert check_out("completed", "cs_4", "paid", cents=0) == (0, [])
    assert check_out("async_payment_succeeded", "cs_2", "paid") == (100, ["send_receipt"])
    assert check_out("completed", "cs_2", "paid") == (100, [])
