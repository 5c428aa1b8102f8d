from decimal import Decimal

from sekali_app import Reject, Wait
from sqlalchemy import update
from sqlalchemy.orm import Session

from shop.models import Order, Payment, Product


def pay_order(session: Session, order_id: str, payment_id: str, amount: Decimal, currency: str) -> None:
    """Records a payment. Only an order's first one moves the stock."""
    order = session.get(Order, order_id, with_for_update=True)
    if order is None:
        raise Wait(f"the order {order_id} is not there yet")
    if (amount, currency) != (order.total, order.currency):
        raise Reject(f"{amount} {currency} was paid, but {order_id} costs {order.total} {order.currency}")
    if session.get(Payment, payment_id) is None:
        session.add(Payment(id=payment_id, order_id=order_id))
    if order.status == "pending":
        order.status = "paid"
        # Subtract in SQL: other orders of this product run at the same time.
        session.execute(update(Product).filter_by(id=order.product_id).values(stock=Product.stock - order.quantity))
