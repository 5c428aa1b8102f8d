from django.core import mail
from django.test import TestCase
from sekali_app import Wait
from sekali_app.testing import deliver

from billing.models import Customer
from mirror.models import StripeSubscription
from webhooks import webhooks


def subscribe(id: str, price: str, status: str, customer: str = "cus_1") -> str:
    """Mirrors a subscription as Sekali would, delivers its event, and returns the customer's plan."""
    items = {"data": [{"price": {"id": price}}]}
    data = {"id": id, "customer": customer, "status": status, "created": 1, "items": items}
    StripeSubscription(id=id, customer=customer, data=data).save()
    deliver(webhooks, "stripe", "customer.subscription.updated", {"data": {"object": data}}, entity=id)
    return Customer.objects.get().plan


def check_out(type: str, id: str, status: str, mode: str = "payment", cents: int = 500) -> int:
    """Delivers a Checkout Session, and returns the customer's credits."""
    checkout = {"id": id, "customer": "cus_1", "mode": mode, "payment_status": status, "amount_total": cents}
    deliver(webhooks, "stripe", f"checkout.session.{type}", {"data": {"object": checkout}})
    return Customer.objects.get().credits


class Stripe(TestCase):
    def setUp(self) -> None:
        Customer.objects.create(id="cus_1", email="buyer@example.com")

    def test_the_end_of_an_old_subscription_leaves_the_plan_of_the_new_one(self) -> None:
        self.assertEqual(subscribe("sub_old", "price_Pro", "active"), "pro")
        self.assertEqual(subscribe("sub_new", "price_Basic", "active"), "pro")
        self.assertEqual(subscribe("sub_old", "price_Pro", "canceled"), "basic")
        self.assertRaises(Wait, subscribe, "sub_other", "price_Pro", "active", "cus_unknown")

    def test_only_a_paid_pack_counts_and_only_once(self) -> None:
        self.assertEqual(check_out("completed", "cs_1", "paid", "subscription"), 0)
        self.assertEqual(check_out("completed", "cs_2", "unpaid"), 0)
        self.assertEqual(check_out("completed", "cs_3", "no_payment_required"), 0)
        self.assertEqual(check_out("completed", "cs_4", "paid", cents=0), 0)
        self.assertEqual(check_out("async_payment_succeeded", "cs_2", "paid"), 100)
        self.assertEqual(check_out("completed", "cs_2", "paid"), 100)
        self.assertEqual([message.to for message in mail.outbox], [["buyer@example.com"]])
