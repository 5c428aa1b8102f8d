//! Without a log, an object shows that one of its events was lost.

use serde_json::{Value, json};

use super::{CUSTOMERS, INVOICES, LEDGER, SUBSCRIPTIONS, StripeShop, send};
use crate::support::{TestStore, assert_has, eventually, now, on_each_store};

pub(super) const START: &str = "reconcile.start = '2024-01-01T00:00:00Z'\n";
pub(super) const ONLY_PAID: &str = "when = ['invoice.paid']\n";
const PROBLEM: &str = "payment_unhandled";

on_each_store! {
    it_is_a_problem_until_its_event_comes_or_it_is_dismissed;
    an_event_of_the_wrong_environment_has_not_run;
    a_queued_event_is_not_lost_and_hides_no_other;
}

pub(super) fn paid(age: i64) -> Value {
    json!({ "status": "paid", "status_transitions": { "paid_at": now() - age } })
}

/// Starts a shop whose key may not read the log.
fn start<'s>(store: &'s TestStore, customers: usize, parts: &[&str]) -> StripeShop<'s> {
    let shop = StripeShop::start(store, customers, parts);
    shop.forbid("events");
    shop
}

fn add_charge(shop: &StripeShop<'_>, id: &str) {
    let charge = json!({ "object": "charge", "id": id, "status": "succeeded", "created": now() - 90, "amount": 900, "amount_refunded": 0 });
    shop.stripe.account().add(charge);
}

fn it_is_a_problem_until_its_event_comes_or_it_is_dismissed(store: &TestStore) {
    let shop = start(store, 0, &[START, INVOICES, LEDGER, ONLY_PAID]);
    let [late, _lost] = [1, 2].map(|number| {
        shop.stripe.account().add_customer(number, now() - 90);
        shop.stripe
            .change("invoice.paid", &format!("in_{number}"), &paid(60), 60)
    });
    shop.import(
        "--yes",
        &[
            "invoice in_1: changed, never handled; no invoice.paid",
            "not checked: the provider's log of events",
        ],
    );
    assert_eq!(shop.count("invoices where status = 'paid'"), 2);

    // The rows are right now.
    shop.import("--yes", &["2 differences: 0 written"]);
    for part in [
        "2 objects with a change",
        "may not have run",
        "in_1",
        "in_2",
    ] {
        assert_has(&shop.fails("status"), part);
    }
    shop.deliver(&late);
    assert_has(&shop.status(), "1 object with a change");

    shop.succeeds(&shop.remedy("sources dismiss"));
    shop.assert_nothing_to_write();
    assert!(!shop.status().contains(PROBLEM));
    assert_eq!(shop.count("ledger"), 1);
}

fn an_event_of_the_wrong_environment_has_not_run(store: &TestStore) {
    let shop = StripeShop::start(
        store,
        0,
        &["environment = 'test'\n", START, INVOICES, LEDGER, ONLY_PAID],
    );
    shop.stripe.account().add_customer(1, now() - 90);
    shop.announce("invoice.paid", "in_1", paid(60));
    shop.edit_config("environment = 'test'", "environment = 'live'");
    shop.server.reload();

    shop.import("--yes", &["an event was stored, but it ran nothing"]);
    assert_has(&shop.status(), "events replay EVENT --force");
    shop.succeeds("events replay --type invoice.paid --force --yes --because test --wait");
    assert_eq!(shop.count("ledger"), 1);
    assert!(!shop.status().contains(PROBLEM));
}

fn a_queued_event_is_not_lost_and_hides_no_other(store: &TestStore) {
    let both = "when = ['charge.succeeded', 'charge.refunded']\n";
    let shop = start(store, 0, &[START, LEDGER, both]);
    shop.stop_workers();
    let refunded = json!({ "amount_refunded": 900, "refunded": true });
    for (id, event_type, fields) in [
        ("ch_paid", "charge.succeeded", json!({})),
        ("ch_refunded", "charge.refunded", refunded),
    ] {
        add_charge(&shop, id);
        let event = shop.stripe.change(event_type, id, &fields, 60);
        assert!(send(&event, shop.server.address()));
    }

    let printed = shop.succeeds("import shop");
    assert_has(
        &printed,
        "ch_refunded: changed, never handled; no charge.succeeded has",
    );
    assert!(!printed.contains("ch_paid"), "{printed}");

    shop.start_workers();
    assert_eq!(shop.settled("select count(*) from ledger"), "2");
    assert_has(&shop.status(), "entities: ch_refunded\"");
}

#[test]
fn the_awaited_event_ends_the_problem_although_it_has_a_lower_number() {
    let store = TestStore::sqlite();
    let both = "when = ['charge.succeeded', 'charge.refunded']\n";
    let shop = start(&store, 0, &[START, LEDGER, both]);
    add_charge(&shop, "ch_1");
    shop.announce("charge.succeeded", "ch_1", json!({}));
    shop.announce("charge.refunded", "ch_1", json!({ "amount_refunded": 900 }));

    // This hides the payment, as if its transaction had not committed yet.
    store.run("update webhook_positions set entity_id = 'hidden' where seq = 1");
    shop.import("", &["ch_1: changed, never handled; no charge.succeeded"]);
    store.run("update webhook_positions set entity_id = 'ch_1'");
    assert_has(&shop.succeeds("status"), "All is well");
}

#[test]
fn a_refund_is_found_like_a_payment_and_a_dismissal_does_not_cover_the_next() {
    let store = TestStore::sqlite();
    let shop = start(
        &store,
        0,
        &[
            START,
            LEDGER,
            "when = ['charge.succeeded', 'charge.refunded']\n",
        ],
    );
    add_charge(&shop, "ch_1");
    shop.announce("charge.succeeded", "ch_1", json!({}));
    assert_eq!(shop.json("import shop")["found"], 0);

    for total in [300, 600] {
        shop.stripe.account().object("ch_1")["amount_refunded"] = total.into();
        shop.import("", &["ch_1: changed, never handled; no charge.refunded"]);
        shop.succeeds(&shop.remedy("sources dismiss"));
        assert_eq!(shop.json("import shop")["found"], 0);
    }
}

#[test]
fn a_refund_does_not_hide_its_lost_payment() {
    let store = TestStore::sqlite();
    let shop = start(
        &store,
        0,
        &[
            START,
            LEDGER,
            "when = ['charge.succeeded', 'charge.refunded']\n",
        ],
    );
    add_charge(&shop, "ch_1");
    shop.announce(
        "charge.refunded",
        "ch_1",
        json!({ "amount_refunded": 900, "refunded": true }),
    );
    shop.import("", &["ch_1: changed, never handled; no charge.succeeded"]);
}

#[test]
fn a_later_event_does_not_end_the_problem_of_a_cancellation() {
    let store = TestStore::sqlite();
    let shop = start(&store, 1, &[CUSTOMERS, SUBSCRIPTIONS, LEDGER]);
    shop.announce("customer.created", "cus_1", json!({}));
    shop.announce("customer.subscription.created", "sub_1", json!({}));
    shop.change("sub_1", "status", "canceled");
    shop.import(
        "--yes",
        &["sub_1: changed, never handled; no customer.subscription.deleted"],
    );
    shop.deliver(
        &shop
            .stripe
            .change("customer.subscription.updated", "sub_1", &json!({}), 0),
    );
    assert_has(&shop.status(), PROBLEM);

    shop.succeeds("rebuild subscriptions --yes");
    shop.succeeds("prune");
    assert_has(&shop.status(), PROBLEM);
    shop.succeeds("entities erase shop --customer cus_1 --yes");
    assert!(!shop.status().contains("sub_1"));
}

#[test]
fn old_objects_new_columns_edited_rows_and_unmapped_fields_raise_nothing() {
    let store = TestStore::sqlite();
    let shop = start(&store, 2, &[CUSTOMERS, INVOICES, LEDGER]);
    shop.announce(
        "customer.updated",
        "cus_1",
        json!({ "plan": "gold", "phone": "1" }),
    );
    shop.change("cus_1", "phone", "2");
    store.run("update customers set name = 'Edited'");
    shop.edit_config(
        "name = '/data/object/name'",
        "name = '/data/object/name', plan = { from = '/data/object/plan', missing = 'null' }",
    );
    shop.import("--yes", &["0 left"]);
    assert_eq!(
        store.query("select name, plan from customers where id = 'cus_1'"),
        "Name 1|gold"
    );
    assert_eq!(shop.count("webhook_unhandled"), 0);
}

#[test]
fn a_source_that_only_writes_rows_loses_nothing_but_rows() {
    let store = TestStore::sqlite();
    let shop = start(&store, 1, &[INVOICES]);
    shop.announce("invoice.finalized", "in_1", json!({}));
    shop.change("in_1", "status", "paid");
    shop.import("--yes", &["0 left", "this source only writes rows"]);
    assert_has(&shop.succeeds("status"), "All is well");
}

#[test]
fn a_webhook_on_its_way_is_not_lost() {
    let store = TestStore::sqlite();
    let shop = start(&store, 0, &[START, INVOICES, LEDGER, ONLY_PAID]);
    shop.stripe.account().add_customer(1, now() - 90);
    let event = shop.stripe.change("invoice.paid", "in_1", &paid(0), 0);
    shop.edit_config("lag = '0s'", "lag = '10s'");

    std::thread::scope(|scope| {
        let start = &shop.server.start;
        let import = scope.spawn(|| start.succeeds(&["import", "shop"]));
        eventually("the loss is noted", || shop.count("webhook_unhandled") == 1);
        assert!(!shop.status().contains(PROBLEM));
        shop.deliver(&event);
        let printed = import.join().unwrap();
        assert!(!printed.contains("never handled"), "{printed}");
    });
}

#[test]
fn a_ledger_may_await_another_object_than_the_rows() {
    let store = TestStore::sqlite();
    let shop = start(
        &store,
        1,
        &[START, INVOICES, LEDGER, "when = ['charge.succeeded']\n"],
    );
    add_charge(&shop, "ch_1");
    shop.import("", &["ch_1: changed, never handled"]);
    shop.forbid("charges");
    shop.import("", &["could not list the charge objects", "in_1: missing"]);
}

#[test]
fn a_problem_without_known_events_ends_with_its_event() {
    let store = TestStore::sqlite();
    let shop = start(&store, 1, &[START, INVOICES, LEDGER, ONLY_PAID]);
    store.run(&format!(
        "insert into webhook_unhandled (source, scope, entity_type, entity_id, after_seq, awaited, found_at) \
         values ('shop', '', 'invoice', 'in_1', 0, '[{{\"types\":[\"invoice.paid\"],\"digest\":0}}]', {})",
        now() * 1000
    ));
    assert_has(&shop.status(), PROBLEM);
    shop.announce("invoice.paid", "in_1", paid(60));
    assert!(!shop.status().contains(PROBLEM));

    shop.edit_config(
        "[store]",
        "[retention]\nkeys = '30d'\npayloads = '30d'\n[store]",
    );
    store.run("update webhook_inbox set received_at = received_at - 40 * 86400000, processed_at = processed_at - 40 * 86400000");
    shop.succeeds("prune");
    assert_eq!(shop.count("webhook_unhandled"), 0);
}

#[test]
fn another_type_of_the_same_state_does_not_run_the_ledger() {
    let store = TestStore::sqlite();
    let shop = start(&store, 0, &[START, INVOICES, LEDGER, ONLY_PAID]);
    shop.stripe.account().add_customer(1, now() - 90);
    shop.announce("invoice.payment_succeeded", "in_1", paid(60));
    shop.import(
        "",
        &["in_1: changed, never handled; no invoice.paid has run"],
    );
}
