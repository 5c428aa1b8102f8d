from decimal import Decimal

from sqlalchemy import ForeignKey, Numeric, String
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column


class Base(DeclarativeBase):
    pass


class Product(Base):
    __tablename__ = "products"
    id: Mapped[str] = mapped_column(String(255), primary_key=True)
    stock: Mapped[int]


class Order(Base):
    """Create it before the payment, and give its id to the gateway."""

    __tablename__ = "orders"
    id: Mapped[str] = mapped_column(String(255), primary_key=True)
    product_id: Mapped[str] = mapped_column(ForeignKey("products.id"))
    quantity: Mapped[int]
    total: Mapped[Decimal] = mapped_column(Numeric(14, 2))
    currency: Mapped[str] = mapped_column(String(3))
    status: Mapped[str] = mapped_column(String(32), default="pending")


class Payment(Base):
    """An order with two of these was paid twice, and needs a refund."""

    __tablename__ = "payments"
    id: Mapped[str] = mapped_column(String(255), primary_key=True)  # the gateway's
    order_id: Mapped[str] = mapped_column(ForeignKey("orders.id"))
