import os

from sekali_app import Event, Reject, Wait
from sekali_app.sqlalchemy import Handlers
from sqlalchemy import create_engine, select, update
from sqlalchemy.orm import Session, sessionmaker

from billing.mirror import StripeSubscription
from billing.models import CreditPack, Customer
from billing.plan import plan_of

engine = create_engine(os.environ["DATABASE_URL"])
sessions = sessionmaker(engine)  # or that of your application
webhooks = Handlers(secret=os.environ["SEKALI_APP_SECRET"], sessions=sessions)

PACK = 100  # the credits for a one-time payment. Refunds are left to you
CHECKOUT = ["checkout.session.completed", "checkout.session.async_payment_succeeded"]


def customer_id(event: Event) -> str | None:
    customer: str | None = event.payload["data"]["object"]["customer"]
    return customer


# An old subscription may end after a new one began, so the plan is derived from all of them.
# Imports call this too, and would drop a task, so it schedules none.
@webhooks.latest("stripe", "customer.subscription.*", group="subscription")
def derive_plan(event: Event, session: Session) -> None:
    subscriptions = list(session.scalars(select(StripeSubscription.data).filter_by(customer=customer_id(event))))
    if not subscriptions:
        raise Reject("the mirror lacks this subscription; does Sekali write to this database?")
    plan, subscription = plan_of(subscriptions)

    customer = session.get(Customer, customer_id(event))
    if customer:
        customer.plan = plan
        customer.subscription_id = subscription["id"] if subscription else None
    elif subscription and event.waited < 3600:
        raise Wait(f"{customer_id(event)} is not linked to a user yet")


def find_customer(event: Event, session: Session) -> Customer:
    if customer_id(event) is None:
        raise Reject("nobody gets this purchase; create Checkout Sessions with a customer")
    customer = session.get(Customer, customer_id(event))
    if customer is None:
        raise Wait(f"{customer_id(event)} is not linked to a user yet")
    return customer


def is_paid_pack(event: Event) -> bool:
    checkout = event.payload["data"]["object"]
    is_free = checkout.get("amount_total") == 0
    return bool(checkout["mode"] == "payment" and checkout["payment_status"] == "paid" and not is_free)


# Two events can report one purchase, so it is recorded under the session's id.
@webhooks.each("stripe", *CHECKOUT, when=is_paid_pack)
def add_credits(event: Event, session: Session) -> None:
    checkout, customer = event.payload["data"]["object"], find_customer(event, session)
    if session.get(CreditPack, checkout["id"]) is None:
        session.add(CreditPack(id=checkout["id"], customer_id=customer.id, credits=PACK))
        # Add in SQL: your other code may spend credits at the same time.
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
