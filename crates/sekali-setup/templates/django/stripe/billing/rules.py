"""What a customer's state at Stripe is worth. These functions read no database, so they are easy to test."""

from collections.abc import Iterator
from typing import Any, NamedTuple

from sekali_app import Reject

Json = dict[str, Any]  # as Stripe's API sends it


class Offer(NamedTuple):
    plan: str | None
    credits: int  # for each unit that is bought or renewed


# Your prices, the best plan first. A changed number also changes past purchases,
# so give a new offer a new price, and keep the retired one here. The tests use these three.
PRICES = {
    "price_Pro": Offer("pro", 500),
    "price_Basic": Offer("basic", 0),
    "price_Pack": Offer(None, 100),
}
IN_FORCE = ["trialing", "active", "past_due"]  # past_due: Stripe still retries the payment
# Disputes that hold no money. Those with "warning" are inquiries.
HARMLESS = ["won", "prevented", "warning_needs_response", "warning_under_review", "warning_closed"]


class Purchase(NamedTuple):
    id: str
    credits: int  # what it is worth now
    is_old: bool  # created before the start time


def offer_of(price: str) -> Offer:
    if price not in PRICES:
        raise Reject(f"add {price} to PRICES")
    return PRICES[price]


def plan_of(state: Json) -> str:
    """Returns the best plan in force."""
    if state["customer"].get("deleted"):
        return "free"
    in_force = [subscription for subscription in state["subscriptions"] if subscription["status"] in IN_FORCE]
    offers = [offer_of(item["price"]["id"]) for subscription in in_force for item in subscription["items"]["data"]]
    return next((offer.plan for offer in PRICES.values() if offer.plan and offer in offers), "free")


def purchases_of(state: Json, start: int) -> list[Purchase]:
    """Returns what each paid purchase is worth now."""
    purchases = []
    for sale, lines, payments in sales_of(state):
        bought = sum(offer_of(price).credits * quantity for price, quantity in lines)
        purchases.append(Purchase(sale["id"], credits_kept(bought, payments, state), sale["created"] < start))
    return purchases


def sales_of(state: Json) -> Iterator[tuple[Json, list[tuple[str, int]], list[str | None]]]:
    """Yields each paid sale, its prices with their quantities, and the ids of its payments.

    One sale can have both a Checkout Session and an invoice. So a session counts only for a one-time payment,
    and an invoice only for a subscription. A sale that a coupon makes free counts too.
    """
    for session in state["checkout_sessions"]:
        if session["mode"] == "payment" and session["status"] == "complete" and session["payment_status"] != "unpaid":
            lines = [(line["price"]["id"], line["quantity"] or 0) for line in session["line_items"]["data"]]
            yield session, lines, [session["payment_intent"]]

    for invoice in state["invoices"]:
        if invoice["status"] == "paid" and (invoice.get("parent") or {}).get("subscription_details"):
            full = filter(is_full_line, invoice["lines"]["data"])
            lines = [(line["pricing"]["price_details"]["price"], line["quantity"] or 0) for line in full]
            paid = [part["payment"] for part in invoice["payments"]["data"] if part["status"] == "paid"]
            yield invoice, lines, [payment.get("payment_intent") or payment.get("charge") for payment in paid]


def is_full_line(line: Json) -> bool:
    """A trial's line has no amount, and a change of plan is prorated. Neither gives credits."""
    parent = line.get("parent") or {}
    details = parent.get("subscription_item_details") or parent.get("invoice_item_details") or {}
    return bool(line["amount"] > 0 and line["pricing"] and not details.get("proration"))


def credits_kept(bought: int, payments: list[str | None], state: Json) -> int:
    """Takes off the share that is refunded or disputed. 100 credits with 1 of 3 dollars refunded are worth 66."""
    paid = returned = 0
    for charge in state["charges"]:
        if charge["status"] == "succeeded" and (charge["payment_intent"] or charge["id"]) in payments:
            disputes = [d for d in state["disputes"] if d["charge"] == charge["id"] and d["status"] not in HARMLESS]
            paid += charge["amount"]
            returned += min(charge["amount"], charge["amount_refunded"] + sum(d["amount"] for d in disputes))
    # Without a charge, the sale was free, or is so new that only the next state lists its charge.
    return bought * (paid - returned) // paid if paid else bought
