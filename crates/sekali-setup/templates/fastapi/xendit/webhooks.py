import os
from decimal import Decimal

from sekali_app import Event
from sekali_app.sqlalchemy import Handlers
from sqlalchemy import create_engine
from sqlalchemy.orm import Session, sessionmaker

from shop.orders import pay_order

engine = create_engine(os.environ["DATABASE_URL"])
sessions = sessionmaker(engine)  # or that of your application
webhooks = Handlers(secret=os.environ["SEKALI_APP_SECRET"], sessions=sessions)


# A failed or expired attempt has no handler, so it changes nothing. Refunds and chargebacks are left to you.
@webhooks.each("xendit", "PAID", "SETTLED", lock=lambda event: event.payload["external_id"])
def pay_invoice(event: Event, session: Session) -> None:
    invoice = event.payload
    pay_order(session, invoice["external_id"], invoice["id"], Decimal(invoice["paid_amount"]), invoice["currency"])


def has_succeeded(event: Event) -> bool:
    return bool(event.payload["data"]["status"] == "SUCCEEDED")


@webhooks.each("xendit", "payment.capture", when=has_succeeded, lock=lambda e: e.payload["data"]["reference_id"])
def pay_request(event: Event, session: Session) -> None:
    payment = event.payload["data"]
    # A partial capture is less than was requested.
    amount = Decimal(payment["captures"][0]["capture_amount"] if payment.get("captures") else payment["request_amount"])
    pay_order(session, payment["reference_id"], payment["payment_id"], amount, payment["currency"])
