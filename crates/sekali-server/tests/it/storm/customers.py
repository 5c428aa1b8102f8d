"""Derives an account from a Stripe customer's state. The file `fault` names a fault to have."""

import os
import sqlite3
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from sekali_app import Event
from sekali_app.dbapi import Handlers

DATABASE = os.environ["DATABASE_URL"].removeprefix("sqlite:")
webhooks = Handlers(secret=os.environ["SEKALI_APP_SECRET"], connect=lambda: sqlite3.connect(DATABASE, timeout=60))


def worth(session: dict[str, Any], state: dict[str, Any]) -> int:
    packs: int = sum(item["quantity"] for item in session["line_items"]["data"] if item["price"]["id"] == "price_Pack")
    charge = next(charge for charge in state["charges"] if charge["payment_intent"] == session["payment_intent"])
    if any(dispute["charge"] == charge["id"] and dispute["status"] != "won" for dispute in state["disputes"]):
        return 0
    return int(100 * packs * (1 - charge["amount_refunded"] / charge["amount"]))


@webhooks.latest("stripe", "sekali.customer")
def derive(event: Event, cursor: sqlite3.Cursor) -> list[str]:
    state, fault = event.json, Path("fault").read_text()
    if fault == "fails":
        raise RuntimeError("planted")

    changes = []
    for session in (session for session in state["checkout_sessions"] if session["mode"] == "payment"):
        booked = cursor.execute("select credits from grants where id = ?", [session["id"]]).fetchone()
        if booked and fault == "never-corrects":
            continue
        credits = worth(session, state)
        difference = credits - (booked[0] if booked and fault != "no-ledger" else 0)
        cursor.execute("replace into grants values (?, ?)", [session["id"], credits])
        cursor.execute("update accounts set credits = credits + ? where id = ?", [difference, event.entity])
        changes += [f"credits: {difference:+}"] if difference else []

    active = [subscription for subscription in state["subscriptions"] if subscription["status"] == "active"]
    plans = [subscription["items"]["data"][0]["price"]["lookup_key"] for subscription in active]
    cursor.execute("update accounts set plan = ? where id = ?", [max(plans, default="free"), event.entity])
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
