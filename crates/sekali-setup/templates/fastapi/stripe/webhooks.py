import os

from sekali_app import Event, Reject
from sekali_app.sqlalchemy import Handlers
from sqlalchemy import create_engine, update
from sqlalchemy.orm import Session, sessionmaker

from billing.models import CreditGrant, Customer
from billing.rules import plan_of, purchases_of

engine = create_engine(os.environ["DATABASE_URL"])
sessions = sessionmaker(engine)  # or that of your application

# On the page after Checkout, and when you link an account late, call webhooks.refresh("stripe", customer.id).
# If that fails, go on: the payment's webhook does the same work.
webhooks = Handlers(secret=os.environ["SEKALI_APP_SECRET"], url=os.environ.get("SEKALI_URL"), sessions=sessions)

CHECKOUT = ["checkout.session.completed", "checkout.session.async_payment_succeeded"]


def start_time() -> int:
    start = os.environ.get("BILLING_START", "")
    if not start.isdigit() or len(start) > 10:
        raise RuntimeError("set BILLING_START to the Unix time, in seconds, from which purchases give credits")
    return int(start)


# Gets the customer's whole state after each change of plan or money, and returns what it has changed.
@webhooks.latest("stripe", "sekali.customer")
def update_account(event: Event, session: Session) -> list[str]:
    state, start = event.payload, start_time()
    customer = session.get(Customer, state["customer"]["id"])
    if customer is None:
        return []  # `refresh` catches up when the account is linked

    changes = []
    plan = plan_of(state)
    if plan != customer.plan:
        changes.append(f"plan: {customer.plan} -> {plan}")
        customer.plan = plan

    for purchase in purchases_of(state, start):
        grant = session.get(CreditGrant, purchase.id)
        is_new = grant is None
        if grant is None:
            # Your earlier code has granted an old purchase, so only its later changes move credits.
            grant = CreditGrant(id=purchase.id, credits=purchase.credits if purchase.is_old else 0)
            session.add(grant)
        difference = purchase.credits - grant.credits
        if difference != 0:
            grant.credits = purchase.credits
            # Add in SQL, since your other code may spend credits now.
            session.execute(update(Customer).filter_by(id=customer.id).values(credits=Customer.credits + difference))
            changes.append(f"credits: {difference:+} for {purchase.id}")
            if is_new:
                event.after(send_receipt, customer.email, difference)
    return changes


@webhooks.task
def send_receipt(event: Event, to: str, credits: int) -> None:
    print(f"to {to}: You bought {credits} credits.")  # call your mailer, with event.key as its idempotency key


def is_guest_purchase(event: Event) -> bool:
    checkout = event.payload["data"]["object"]
    return bool(checkout["mode"] == "payment" and checkout["payment_status"] != "unpaid" and not checkout["customer"])


# A purchase without a customer is in no state, so it becomes a dead letter.
@webhooks.each("stripe", *CHECKOUT, when=is_guest_purchase)
def reject_guest(event: Event, session: Session) -> None:
    raise Reject("nobody gets this purchase; create Checkout Sessions with a customer")
