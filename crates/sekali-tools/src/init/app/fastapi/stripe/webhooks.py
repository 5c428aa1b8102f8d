import os

from sekali_app import Event, Reject, Wait
from sekali_app.sqlalchemy import Handlers
from sqlalchemy import create_engine, select, update
from sqlalchemy.orm import Session, sessionmaker

from billing.models import CreditPack, Customer, Subscription

engine = create_engine(os.environ["DATABASE_URL"])
sessions = sessionmaker(engine)  # or that of your application
webhooks = Handlers(secret=os.environ["SEKALI_APP_SECRET"], sessions=sessions, strict=True)

PLANS = {"price_Pro": "pro", "price_Basic": "basic"}  # your prices, the best plan first
IN_FORCE = ["trialing", "active", "past_due"]  # past_due: Stripe still retries the payment
PACK = 100  # the credits for a one-time payment. Refunds are left to you
CHECKOUT = ["checkout.session.completed", "checkout.session.async_payment_succeeded"]


def customer_id(event: Event) -> str | None:
    customer: str | None = event.payload["data"]["object"]["customer"]
    return customer


def find_customer(event: Event, session: Session) -> Customer:
    if customer_id(event) is None:
        raise Reject("nobody gets this purchase; create Checkout Sessions with a customer")
    customer = session.get(Customer, customer_id(event))
    if customer is None:
        raise Wait(f"{customer_id(event)} is not linked to a user yet")
    return customer


# An old subscription may end after a new one began, so the plan is derived from all of them.
@webhooks.latest("stripe", "customer.subscription.*", group="subscription", lock=customer_id)
def keep_plan(event: Event, session: Session) -> None:
    subscription, customer = event.payload["data"]["object"], find_customer(event, session)
    prices = [item["price"]["id"] for item in subscription["items"]["data"]]
    plan = next((PLANS[price] for price in PLANS if price in prices), None)
    if plan is None:
        raise Reject(f"add one of {prices} to PLANS")
    status = subscription["status"]
    session.merge(Subscription(id=subscription["id"], customer_id=customer.id, plan=plan, status=status))
    session.flush()

    in_force = select(Subscription.plan).filter_by(customer_id=customer.id).where(Subscription.status.in_(IN_FORCE))
    held = session.scalars(in_force).all()
    customer.plan = next((plan for plan in PLANS.values() if plan in held), "free")


def is_paid_pack(event: Event) -> bool:
    checkout = event.payload["data"]["object"]
    return bool(checkout["mode"] == "payment" and checkout["payment_status"] != "unpaid")


# Two events can report one purchase, so it is recorded under the session's id.
@webhooks.each("stripe", *CHECKOUT, when=is_paid_pack, lock=customer_id)
def add_credits(event: Event, session: Session) -> None:
    checkout, customer = event.payload["data"]["object"], find_customer(event, session)
    if session.get(CreditPack, checkout["id"]) is None:
        session.add(CreditPack(id=checkout["id"], customer_id=customer.id, credits=PACK))
        # Add in SQL: the code that spends credits does not take the lock.
        session.execute(update(Customer).filter_by(id=customer.id).values(credits=Customer.credits + PACK))
        event.after(send_receipt, customer.email, PACK)


@webhooks.task
def send_receipt(event: Event, to: str, credits: int) -> None:
    print(f"to {to}: You bought {credits} credits.")  # call your mailer, with event.key as its idempotency key


def has_email(event: Event) -> bool:
    return bool(event.payload["data"]["object"]["email"])


# Customers can change their address in Stripe's portal.
@webhooks.latest("stripe", "customer.created", "customer.updated", group="customer", when=has_email)
def keep_email(event: Event, session: Session) -> None:
    customer = event.payload["data"]["object"]
    session.execute(update(Customer).filter_by(id=customer["id"]).values(email=customer["email"]))
