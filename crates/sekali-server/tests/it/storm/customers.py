"""Derives an account from a customer's state. The file `fault` names a fault to have."""

import os
import sqlite3
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from sekali_app import Event
from sekali_app.dbapi import Handlers

SOURCE = os.environ["SOURCE"]
DATABASE = os.environ["DATABASE_URL"].removeprefix("sqlite:")
webhooks = Handlers(secret=os.environ["SEKALI_APP_SECRET"], connect=lambda: sqlite3.connect(DATABASE, timeout=60))


def at_stripe(state: dict[str, Any]) -> tuple[str, dict[str, int]]:
    """Returns the plan, and what each purchase is worth now."""

    def worth(session: dict[str, Any]) -> int:
        packs = sum(item["quantity"] for item in session["line_items"]["data"] if item["price"]["id"] == "price_Pack")
        charge = next(charge for charge in state["charges"] if charge["payment_intent"] == session["payment_intent"])
        if any(dispute["charge"] == charge["id"] and dispute["status"] != "won" for dispute in state["disputes"]):
            return 0
        return int(100 * packs * (1 - charge["amount_refunded"] / charge["amount"]))

    active = [subscription for subscription in state["subscriptions"] if subscription["status"] == "active"]
    plans = [subscription["items"]["data"][0]["price"]["lookup_key"] for subscription in active]
    sessions = [session for session in state["checkout_sessions"] if session["mode"] == "payment"]
    return max(plans, default="free"), {session["id"]: worth(session) for session in sessions}


def at_paddle(state: dict[str, Any]) -> tuple[str, dict[str, int]]:
    """Returns the plan, and what each purchase is worth now."""

    def worth(transaction: dict[str, Any]) -> int:
        taken_back = sum(
            int(adjustment["totals"]["total"])
            for adjustment in state["adjustments"]
            if adjustment["transaction_id"] == transaction["id"]
            and adjustment["status"] == "approved"
            and adjustment["action"] in ("refund", "chargeback")
        )
        return int(100 * (1 - taken_back / int(transaction["details"]["totals"]["total"])))

    is_active = any(subscription["status"] == "active" for subscription in state["subscriptions"])
    packs = [one for one in state["transactions"] if one["status"] == "completed" and not one["subscription_id"]]
    return "basic" if is_active else "free", {transaction["id"]: worth(transaction) for transaction in packs}


@webhooks.latest(SOURCE, "sekali.customer")
def derive(event: Event, cursor: sqlite3.Cursor) -> list[str]:
    fault = Path("fault").read_text()
    if fault == "fails":
        raise RuntimeError("planted")

    plan, purchases = {"stripe": at_stripe, "paddle": at_paddle}[SOURCE](event.json)
    changes = []
    for purchase, credits in purchases.items():
        booked = cursor.execute("select credits from grants where id = ?", [purchase]).fetchone()
        if booked and fault == "never-corrects":
            continue
        difference = credits - (booked[0] if booked and fault != "no-ledger" else 0)
        cursor.execute("replace into grants values (?, ?)", [purchase, credits])
        cursor.execute("update accounts set credits = credits + ? where id = ?", [difference, event.entity])
        changes += [f"credits: {difference:+}"] if difference else []

    cursor.execute("update accounts set plan = ? where id = ?", [plan, event.entity])
    return changes


class Route(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        status, answer = webhooks.answer(self.headers["Sekali-Signature"], body)
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)


webhooks.migrate()
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Route).serve_forever()
