from django.core import mail
from django.test import TestCase
from sekali_app import Reject, Wait
from sekali_app.testing import deliver

from billing.models import Customer
from webhooks import webhooks


def subscribe(id: str, price: str, status: str, customer: str = "cus_1") -> str:
    """Delivers a subscription's new state, and returns the customer's plan."""
    subscription = {"id": id, "customer": customer, "status": status, "items": {"data": [{"price": {"id": price}}]}}
    deliver(webhooks, "stripe", "customer.subscription.updated", {"data": {"object": subscription}}, entity=id)
    return Customer.objects.get().plan


def check_out(type: str, id: str, status: str, mode: str = "payment") -> int:
    """Delivers a Checkout Session, and returns the customer's credits."""
    checkout = {"id": id, "customer": "cus_1", "mode": mode, "payment_status": status}
    deliver(webhooks, "stripe", f"checkout.session.{type}", {"data": {"object": checkout}})
    return Customer.objects.get().credits


class Stripe(TestCase):
    def setUp(self) -> None:
        Customer.objects.create(id="cus_1", email="buyer@example.com")

    def test_the_best_subscription_in_force_decides_the_plan(self) -> None:
        self.assertEqual(subscribe("sub_old", "price_Pro", "active"), "pro")
        self.assertEqual(subscribe("sub_new", "price_Basic", "active"), "pro")
        self.assertEqual(subscribe("sub_old", "price_Pro", "canceled"), "basic")
        self.assertEqual(subscribe("sub_new", "price_Basic", "unpaid"), "free")
        self.assertRaises(Reject, subscribe, "sub_other", "price_Unknown", "active")
        self.assertRaises(Wait, subscribe, "sub_other", "price_Pro", "active", "cus_unknown")

    def test_only_a_paid_pack_counts_and_only_once(self) -> None:
        self.assertEqual(check_out("completed", "cs_1", "paid", "subscription"), 0)
        self.assertEqual(check_out("completed", "cs_2", "unpaid"), 0)
        self.assertEqual(check_out("async_payment_succeeded", "cs_2", "paid"), 100)
        self.assertEqual(check_out("completed", "cs_2", "paid"), 100)
        self.assertEqual([message.to for message in mail.outbox], [["buyer@example.com"]])
