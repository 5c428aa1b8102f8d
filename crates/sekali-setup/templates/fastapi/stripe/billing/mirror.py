from datetime import datetime
from typing import Any

from sqlalchemy import JSON, DateTime, String
from sqlalchemy.orm import Mapped, mapped_column

from billing.models import Base


class StripeSubscription(Base):
    """Sekali's copy of a subscription, also one that has ended. Only Sekali writes it."""

    __tablename__ = "stripe_subscriptions"
    id: Mapped[str] = mapped_column(String(255), primary_key=True)  # sub_…
    customer: Mapped[str | None] = mapped_column(String(255), index=True)
    price: Mapped[str | None] = mapped_column(String(255), index=True)
    product: Mapped[str | None] = mapped_column(String(255), index=True)
    status: Mapped[str | None] = mapped_column(String(255))
    quantity: Mapped[int | None]
    current_period_end: Mapped[datetime | None] = mapped_column(DateTime(timezone=True))
    cancel_at: Mapped[datetime | None] = mapped_column(DateTime(timezone=True))
    cancel_at_period_end: Mapped[bool | None]
    trial_end: Mapped[datetime | None] = mapped_column(DateTime(timezone=True))
    created: Mapped[datetime | None] = mapped_column(DateTime(timezone=True))
    data: Mapped[dict[str, Any]] = mapped_column(JSON)  # the whole object
