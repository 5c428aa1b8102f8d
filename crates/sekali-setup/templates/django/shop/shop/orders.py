from decimal import Decimal

from django.db.models import F
from sekali_app import Reject, Wait

from shop.models import Order, Payment, Product


def pay_order(order_id: str, payment_id: str, amount: Decimal, currency: str) -> None:
    """Records a payment. Only an order's first one moves the stock."""
    order = Order.objects.filter(id=order_id).first()
    if order is None:
        raise Wait(f"the order {order_id} is not there yet")
    if (amount, currency) != (order.total, order.currency):
        raise Reject(f"{amount} {currency} was paid, but {order_id} costs {order.total} {order.currency}")
    Payment.objects.get_or_create(id=payment_id, defaults={"order": order})
    if Order.objects.filter(id=order_id, status="pending").update(status="paid"):
        # Subtract in SQL: other orders of this product run at the same time.
        Product.objects.filter(id=order.product_id).update(stock=F("stock") - order.quantity)
