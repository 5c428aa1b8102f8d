"""The view that the business wrote itself, with the imports that the guide's changes need.

It leaves out the signature check, which the switch does not depend on.
"""

import json
import os  # noqa: F401
from typing import Any

from django.db.models import F, QuerySet
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect  # noqa: F401
from django.views.decorators.csrf import csrf_exempt
from shop.models import Account

CHECKOUT = ["checkout.session.completed", "checkout.session.async_payment_succeeded"]
CENTS_PER_CREDIT = 10


def account_of(item: dict[str, Any]) -> QuerySet[Account]:
    return Account.objects.filter(stripe_customer_id=item["customer"])


def add_credits(item: dict[str, Any], count: int) -> None:
    account_of(item).update(credits=F("credits") + count)


def take_back_credits(item: dict[str, Any]) -> None:
    add_credits(item, -item["last_refund"] // CENTS_PER_CREDIT)


def set_plan(item: dict[str, Any]) -> None:
    account_of(item).update(plan="pro" if item["status"] == "active" else "free")


@csrf_exempt
def view(request: HttpRequest) -> HttpResponse:
    event = json.loads(request.body)
    kind, item = event["type"], event["data"]["object"]
    if kind in CHECKOUT and item["payment_status"] == "paid":
        add_credits(item, 100)
    elif kind == "invoice.paid":
        add_credits(item, 500)
    elif kind == "charge.refunded":
        take_back_credits(item)
    elif kind.startswith("customer.subscription."):
        set_plan(item)
    return HttpResponse()
