from sqlalchemy import ForeignKey, String
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column


class Base(DeclarativeBase):
    pass


class Customer(Base):
    """A user's plan and credits. Link it to your user, and create it together with the customer at Stripe."""

    __tablename__ = "customers"
    id: Mapped[str] = mapped_column(String(255), primary_key=True)  # cus_…
    email: Mapped[str] = mapped_column(String(255))
    plan: Mapped[str] = mapped_column(String(32), default="free")
    subscription_id: Mapped[str | None] = mapped_column(String(255))  # the one that pays for the plan
    credits: Mapped[int] = mapped_column(default=0)


class CreditPack(Base):
    __tablename__ = "credit_packs"
    id: Mapped[str] = mapped_column(String(255), primary_key=True)  # of the Checkout Session
    customer_id: Mapped[str] = mapped_column(ForeignKey("customers.id"))
    credits: Mapped[int]
