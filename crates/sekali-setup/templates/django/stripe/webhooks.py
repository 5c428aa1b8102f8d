import os

from django.core.mail import send_mail
from django.db.models import F
from sekali_app import Event, Reject, Wait
from sekali_app.django import Handlers

from billing.models import CreditPack, Customer
from mirror.models import StripeSubscription
from mirror.plan import plan_of

webhooks = Handlers(secret=os.environ["SEKALI_APP_SECRET"])

PACK = 100  # the credits for a one-time payment. Refunds are left to you
CHECKOUT = ["checkout.session.completed", "checkout.session.async_payment_succeeded"]


def customer_id(event: Event) -> str | None:
    customer: str | None = event.payload["data"]["object"]["customer"]
    return customer


# An old subscription may end after a new one began, so the plan is derived from all of them.
# Imports call this too, and would drop a task, so it schedules none.
@webhooks.latest("stripe", "customer.subscription.*", group="subscription")
def derive_plan(event: Event) -> None:
    subscriptions = [row.data for row in StripeSubscription.objects.filter(customer=customer_id(event))]
    if not subscriptions:
        raise Reject("the mirror lacks this subscription; does Sekali write to this database?")
    plan, subscription = plan_of(subscriptions)

    customer = Customer.objects.filter(id=customer_id(event))
    is_linked = customer.update(plan=plan, subscription_id=subscription["id"] if subscription else None)
    if subscription and not is_linked and event.waited < 3600:
        raise Wait(f"{customer_id(event)} is not linked to a user yet")


def find_customer(event: Event) -> Customer:
    if customer_id(event) is None:
        raise Reject("nobody gets this purchase; create Checkout Sessions with a customer")
    customer = Customer.objects.filter(id=customer_id(event)).first()
    if customer is None:
        raise Wait(f"{customer_id(event)} is not linked to a user yet")
    return customer


def is_paid_pack(event: Event) -> bool:
    checkout = event.payload["data"]["object"]
    is_free = checkout.get("amount_total") == 0
    return bool(checkout["mode"] == "payment" and checkout["payment_status"] == "paid" and not is_free)


# Two events can report one purchase, so it is recorded under the session's id.
@webhooks.each("stripe", *CHECKOUT, when=is_paid_pack)
def add_credits(event: Event) -> None:
    checkout, customer = event.payload["data"]["object"], find_customer(event)
    _, is_new = CreditPack.objects.get_or_create(id=checkout["id"], defaults={"customer": customer, "credits": PACK})
    if is_new:
        # Add in SQL: your other code may spend credits at the same time.
        Customer.objects.filter(id=customer.id).update(credits=F("credits") + PACK)
        event.after(send_receipt, customer.email, PACK)


@webhooks.task
def send_receipt(event: Event, to: str, credits: int) -> None:
    send_mail("Your receipt", f"You bought {credits} credits.", None, [to])


def has_email(event: Event) -> bool:
    return bool(event.payload["data"]["object"]["email"])


# Customers can change their address in Stripe's portal.
@webhooks.latest("stripe", "customer.created", "customer.updated", group="customer", when=has_email)
def keep_email(event: Event) -> None:
    customer = event.payload["data"]["object"]
    Customer.objects.filter(id=customer["id"]).update(email=customer["email"])
