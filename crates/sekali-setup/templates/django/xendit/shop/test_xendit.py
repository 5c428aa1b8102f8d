from django.test import TestCase
from sekali_app import Reject, Wait
from sekali_app.testing import deliver

from shop.models import Order, Product
from webhooks import webhooks


def notify(status: str, **changes: object) -> tuple[str, int]:
    """Delivers an invoice, and returns the order's status and the stock."""
    invoice = {"id": "invoice-1", "external_id": "order-1", "paid_amount": 50000, "currency": "IDR"}
    deliver(webhooks, "xendit", status, invoice | changes)
    return Order.objects.get().status, Product.objects.get().stock


class Xendit(TestCase):
    def test_an_order_is_paid_once_and_in_full(self) -> None:
        book = Product.objects.create(id="book", stock=10)
        Order.objects.create(id="order-1", product=book, quantity=2, total=50000, currency="IDR")
        self.assertRaises(Wait, notify, "PAID", external_id="order-2")
        self.assertRaises(Reject, notify, "PAID", paid_amount=49999.99)
        self.assertRaises(Reject, notify, "PAID", currency="USD")
        payment = {"reference_id": "order-1", "payment_id": "py-1", "status": "SUCCEEDED", "currency": "IDR"}
        partial = {"request_amount": 50000, "captures": [{"capture_amount": 40000}]}
        self.assertRaises(Reject, notify, "payment.capture", data={**payment, **partial})
        self.assertEqual(notify("EXPIRED", id="invoice-2"), ("pending", 10))
        self.assertEqual(notify("PAID"), ("paid", 8))
        self.assertEqual(notify("SETTLED"), ("paid", 8))
        self.assertEqual(notify("EXPIRED", id="invoice-3"), ("paid", 8))
