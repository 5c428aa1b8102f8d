from django.test import TestCase
from sekali_app import Reject, Wait
from sekali_app.testing import deliver

from shop.models import Order, Product
from webhooks import webhooks


def notify(status: str, **changes: str) -> tuple[str, int]:
    """Delivers a notification, and returns the order's status and the stock."""
    payload = {"order_id": "order-1", "transaction_id": "t-1", "status_code": "200", "gross_amount": "50000.00"}
    deliver(webhooks, "midtrans", status, payload | changes)
    return Order.objects.get().status, Product.objects.get().stock


class Midtrans(TestCase):
    def test_an_order_is_paid_once_and_in_full(self) -> None:
        book = Product.objects.create(id="book", stock=10)
        Order.objects.create(id="order-1", product=book, quantity=2, total=50000, currency="IDR")
        self.assertRaises(Wait, notify, "settlement", order_id="order-2")
        self.assertRaises(Reject, notify, "settlement", gross_amount="49999.99")
        self.assertRaises(Reject, notify, "settlement", currency="USD")
        self.assertEqual(notify("capture", fraud_status="challenge"), ("pending", 10))
        self.assertEqual(notify("capture", fraud_status="accept"), ("paid", 8))
        self.assertEqual(notify("settlement"), ("paid", 8))
        self.assertEqual(notify("expire", transaction_id="t-2", status_code="202"), ("paid", 8))
