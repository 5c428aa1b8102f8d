import os

from django.core.mail import send_mail
from django.db.models import F
from sekali_app import Event, Reject, Wait
from sekali_app.django import Handlers

from billing.models import Account, CreditedInvoice
from mirror.models import StripeSubscription
from mirror.plan import plan_of

webhooks = Handlers(secret=os.environ["SEKALI_APP_SECRET"])


def customer_id(event: Event) -> str:
    return event.payload["data"]["object"]["customer"]


@webhooks.latest("stripe", "customer.subscription.*", group="subscription")
def derive_plan(event: Event) -> None:
    subscriptions = [row.data for row in StripeSubscription.objects.filter(customer=customer_id(event))]
    if not subscriptions:
        raise Reject("the mirror lacks this subscription; does Sekali write to this database?")
    plan, subscription = plan_of(subscriptions)

    account = Account.objects.filter(stripe_customer_id=customer_id(event))
    is_linked = account.update(plan=plan, subscription_id=subscription["id"] if subscription else None)
    if subscription and not is_linked and event.waited < 3600:
        raise Wait(f"{customer_id(event)} has no account yet")


@webhooks.each("stripe", "invoice.paid")
def add_credits(event: Event) -> None:
    invoice = event.payload["data"]["object"]
    if invoice["total"] <= 0:  # a free trial
        return
    account = Account.objects.filter(stripe_customer_id=customer_id(event)).first()
    if account is None:
        raise Wait(f"{customer_id(event)} has no account yet")
    _, is_new = CreditedInvoice.objects.get_or_create(id=invoice["id"])
    if is_new:
        Account.objects.filter(id=account.id).update(credits=F("credits") + 100)
        event.after(send_receipt, account.email)


@webhooks.task
def send_receipt(event: Event, to: str) -> None:
    send_mail("Your receipt", "You got 100 credits.", None, [to])
