import os

from django.core.mail import send_mail
from django.db.models import F
from sekali_app import Event, Reject, Wait
from sekali_app.django import Handlers

from billing.models import CreditPack, Customer, Subscription

webhooks = Handlers(secret=os.environ["SEKALI_APP_SECRET"], strict=True)

PLANS = {"price_Pro": "pro", "price_Basic": "basic"}  # your prices, the best plan first
IN_FORCE = ["trialing", "active", "past_due"]  # past_due: Stripe still retries the payment
PACK = 100  # the credits for a one-time payment. Refunds are left to you
CHECKOUT = ["checkout.session.completed", "checkout.session.async_payment_succeeded"]


def customer_id(event: Event) -> str | None:
    customer: str | None = event.payload["data"]["object"]["customer"]
    return customer


def find_customer(event: Event) -> Customer:
    if customer_id(event) is None:
        raise Reject("nobody gets this purchase; create Checkout Sessions with a customer")
    customer = Customer.objects.filter(id=customer_id(event)).first()
    if customer is None:
        raise Wait(f"{customer_id(event)} is not linked to a user yet")
    return customer


# An old subscription may end after a new one began, so the plan is derived from all of them.
@webhooks.latest("stripe", "customer.subscription.*", group="subscription", lock=customer_id)
def keep_plan(event: Event) -> None:
    subscription, customer = event.payload["data"]["object"], find_customer(event)
    prices = [item["price"]["id"] for item in subscription["items"]["data"]]
    plan = next((PLANS[price] for price in PLANS if price in prices), None)
    if plan is None:
        raise Reject(f"add one of {prices} to PLANS")
    values = {"customer": customer, "plan": plan, "status": subscription["status"]}
    Subscription.objects.update_or_create(id=subscription["id"], defaults=values)

    held = Subscription.objects.filter(customer=customer, status__in=IN_FORCE).values_list("plan", flat=True)
    best = next((plan for plan in PLANS.values() if plan in held), "free")
    Customer.objects.filter(id=customer.id).update(plan=best)


def is_paid_pack(event: Event) -> bool:
    checkout = event.payload["data"]["object"]
    return bool(checkout["mode"] == "payment" and checkout["payment_status"] != "unpaid")


# Two events can report one purchase, so it is recorded under the session's id.
@webhooks.each("stripe", *CHECKOUT, when=is_paid_pack, lock=customer_id)
def add_credits(event: Event) -> None:
    checkout, customer = event.payload["data"]["object"], find_customer(event)
    _, is_new = CreditPack.objects.get_or_create(id=checkout["id"], defaults={"customer": customer, "credits": PACK})
    if is_new:
        # Add in SQL: the code that spends credits does not take the lock.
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
