"""Handlers as people port them from their own webhook code, wrongly and rightly.

Usage: ports.py PORT DATABASE NAME. NAME is the function that registers the handlers.
"""

import os
import sqlite3
import sys
import time
from socketserver import ThreadingMixIn
from wsgiref.simple_server import WSGIServer, make_server

from sekali_app import Reject, Wait
from sekali_app.dbapi import Handlers

PORT, DATABASE, NAME = int(sys.argv[1]), sys.argv[2], sys.argv[3]

webhooks = Handlers(secret=os.environ["SEKALI_APP_SECRET"], connect=lambda: sqlite3.connect(DATABASE, timeout=30))
webhooks.migrate()


def subscription_of(event):
    return event.payload["data"]["object"]


def user_of(event):
    return event.payload["data"]["attributes"]["customer_id"]


def plan_of(event):
    order = event.payload["data"]["attributes"]
    return order["first_order_item"].get("variant_name", "Basic") if order["status"] == "paid" else "free"


def set_plan(cursor, plan):
    cursor.execute("update users set plan = ?", [plan])


def function_for_each_type(groups=("subscription", "subscription")):
    @webhooks.latest("stripe", "customer.subscription.created", group=groups[0])
    def create(event, cursor):
        cursor.execute("insert or replace into purchases values (?, 'basic', 'active')", [event.entity])

    @webhooks.latest("stripe", "customer.subscription.updated", "customer.subscription.deleted", group=groups[1])
    def update(event, cursor):
        cursor.execute("update purchases set status = ?", [subscription_of(event)["status"]])


def function_and_group_for_each_type():
    function_for_each_type(("create", "update"))


def whole_subscription():
    @webhooks.latest("stripe", "customer.subscription.*")
    def keep(event, cursor):
        subscription = subscription_of(event)
        values = [event.entity, subscription["items"]["data"][0]["price"]["id"], subscription["status"]]
        cursor.execute("insert or replace into purchases values (?, ?, ?)", values)


def no_branch_for_refunds():
    @webhooks.latest("lemon", "order_*")
    def keep(event, cursor):
        if event.payload["data"]["attributes"]["status"] == "paid":
            set_plan(cursor, "pro")


def orders_write_the_plan(by=None):
    @webhooks.latest("lemon", "order_*", by=by)
    def keep(event, cursor):
        set_plan(cursor, plan_of(event))


def newest_order_writes_the_plan():
    orders_write_the_plan(by=user_of)


def plan_from_all_orders():
    @webhooks.latest("lemon", "order_*", lock=user_of)
    def keep(event, cursor):
        values = [event.entity, plan_of(event), event.payload["data"]["attributes"]["status"]]
        cursor.execute("insert or replace into purchases values (?, ?, ?)", values)
        [best] = cursor.execute("select max(plan) from purchases where status = 'paid'").fetchone()
        set_plan(cursor, best or "free")


def fails_unless_cancelled():
    def keep(event, cursor):
        subscription = subscription_of(event)
        set_plan(cursor, "none" if subscription["status"] == "canceled" else subscription["no_such_field"])

    for source in ("stripe", "forwarded"):
        webhooks.latest(source, "customer.subscription.*")(keep)


def fails_once():
    @webhooks.each("stripe", "customer.subscription.deleted")
    def cancel(event, cursor):
        if event.attempt == 1:
            raise TimeoutError("the mail server is slow")
        set_plan(cursor, "none")


def rejects_unless_cancelled():
    @webhooks.latest("stripe", "customer.subscription.*")
    def keep(event, cursor):
        if subscription_of(event)["status"] != "canceled":
            raise Reject("the price is unknown")
        set_plan(cursor, "none")


def rejects_before_its_row():
    @webhooks.each("stripe", "customer.subscription.created")
    def create(event, cursor):
        cursor.execute("insert into purchases values (?, 'basic', 'active')", [event.entity])

    @webhooks.each("stripe", "invoice.paid")
    def thank(_event, cursor):
        if not cursor.execute("select 1 from purchases").fetchone():
            raise Reject("there is no such subscription")


def no_handler_for_the_end():
    @webhooks.latest("stripe", "customer.subscription.created", "customer.subscription.updated")
    def keep(_event, cursor):
        set_plan(cursor, "pro")


def nameless_wait():
    @webhooks.each("stripe", "invoice.paid")
    def pay(_event, _cursor):
        raise Wait("no row")

    @webhooks.each("stripe", "customer.subscription.deleted")
    def cancel(_event, cursor):
        set_plan(cursor, "none")

    def without_name(signature, body, answer=webhooks.answer):
        status, text = answer(signature, body)
        return status, text.replace(b'"handler": "pay"', b'"handler": null')

    webhooks.answer = without_name


def slow_prepare():
    @webhooks.each("stripe", "*", lock=lambda _: "user", prepare=lambda _: time.sleep(0.3))
    def count(_event, cursor, _prepared):
        cursor.execute("update users set plan = plan || '+'")


def overtaken_without_a_change():
    @webhooks.each("stripe", "customer.subscription.created")
    def subscribe(_event, cursor):
        set_plan(cursor, "pro")

    # This changes nothing in its own round, but would after the next reset.
    @webhooks.each("stripe", "customer.subscription.deleted")
    def extend(event, cursor):
        if not event.waited:
            raise Wait("other events with the same lock kept committing while prepare of extend ran")
        cursor.execute("update users set plan = 'late' where plan <> 'pro'")


def payment_status():
    def keep(event, cursor):
        set_plan(cursor, event.type)

    for source in ("midtrans", "stateless"):
        webhooks.latest(source, "*")(keep)
    webhooks.latest("charges", "charge.*")(keep)


class Server(ThreadingMixIn, WSGIServer):
    request_queue_size = 64


globals()[NAME]()
make_server("127.0.0.1", PORT, webhooks.wsgi, Server).serve_forever()
