from sqlalchemy import String
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column


class Base(DeclarativeBase):
    pass


class Customer(Base):
    """A user's plan and credits. Link it to your user, and create it together with the customer at Stripe."""

    __tablename__ = "customers"
    id: Mapped[str] = mapped_column(String(255), primary_key=True)  # cus_…
    email: Mapped[str] = mapped_column(String(255))
    plan: Mapped[str] = mapped_column(String(32), default="free")
    credits: Mapped[int] = mapped_column(default=0)  # negative if spent credits were refunded


class CreditGrant(Base):
    """The credits that are booked for a purchase. Never delete a row, or its purchase is granted again."""

    __tablename__ = "credit_grants"
    id: Mapped[str] = mapped_column(String(255), primary_key=True)  # cs_… or in_…
    credits: Mapped[int]
