//! An import must not hide a payment that was never handled.

use serde_json::{Value, json};

use super::{INVOICES, LEDGER, StripeShop};
use crate::support::{TestStore, assert_has, now, on_each_store};

const START: &str = "reconcile.start = '2024-01-01T00:00:00Z'\n";
const ONLY_PAID: &str = "when = ['invoice.paid']\n";

on_each_store! {
    it_is_a_problem_until_its_event_comes_or_it_is_dismissed;
}

pub(super) fn paid(age: i64) -> Value {
    json!({ "status": "paid", "status_transitions": { "paid_at": now() - age } })
}

fn it_is_a_problem_until_its_event_comes_or_it_is_dismissed(store: &TestStore) {
    let shop = StripeShop::start(store, 3, &[START, INVOICES, LEDGER, ONLY_PAID]);
    let [late, _lost] =
        ["in_1", "in_3"].map(|id| shop.stripe.change("invoice.paid", id, &paid(60), 60));
    shop.import(
        "--yes",
        &["invoice in_1: paid at the provider, never handled; no invoice.paid has reported it"],
    );
    assert_eq!(store.query("select id from invoices"), "in_2");
    assert_has(&shop.status(), "2 objects paid at the provider");
    shop.deliver(&late);
    assert_has(&shop.status(), "1 object paid at the provider");

    shop.succeeds("sources dismiss shop payment_unhandled");
    shop.import("--yes", &["0 left"]);
    assert!(!shop.status().contains("payment_unhandled"));
    assert_eq!(
        [
            shop.count("invoices where status = 'paid'"),
            shop.count("ledger")
        ],
        [3, 1]
    );
}

#[test]
fn its_event_is_reported_and_never_filled_in_even_if_its_row_is_right() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 1, &[START, INVOICES, LEDGER, ONLY_PAID]);
    shop.stripe.change("invoice.paid", "in_1", &paid(60), 60);
    shop.announce("invoice.updated", "in_1", json!({}));
    let printed = shop.succeeds("import shop --yes");
    assert_has(&printed, "1 event in the provider's log never arrived");
    assert_has(&printed, "If an earlier handler has applied some of them");
    assert_eq!(shop.count("webhook_inbox where origin = 'reconciled'"), 0);

    let mut commands = printed.split('`');
    let fill = commands
        .find(|part| part.starts_with("sekali reconcile"))
        .unwrap();
    shop.succeeds(fill.trim_start_matches("sekali "));
    store.wait_applied();
    assert_eq!(shop.count("ledger"), 1);
    shop.assert_nothing_to_write();

    shop.edit_config(
        "[store]",
        "[retention]\nkeys = '30d'\npayloads = '30d'\n[store]",
    );
    store.run("update webhook_inbox set received_at = received_at - 40 * 86400000, processed_at = processed_at - 40 * 86400000");
    shop.succeeds("prune");
    assert_eq!(shop.count("webhook_unhandled"), 0);
}

#[test]
fn an_event_from_before_the_payment_does_not_report_it() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(
        &store,
        1,
        &[INVOICES, LEDGER, "when = ['invoice.updated']\n"],
    );
    shop.announce("invoice.updated", "in_1", json!({}));
    let event = shop.stripe.change("invoice.updated", "in_1", &paid(-1), 0);
    shop.import("", &["never handled"]);
    shop.deliver(&event);
    shop.assert_nothing_to_write();
}

#[test]
fn an_old_object_that_a_webhook_showed_unpaid_was_paid_since() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 1, &[START, INVOICES, LEDGER, ONLY_PAID]);
    shop.announce("invoice.finalized", "in_1", json!({}));
    shop.change("in_1", "status", "paid");
    shop.import("", &["in_1: paid at the provider, never handled"]);
}

#[test]
fn a_ledger_may_await_another_object_than_the_rows() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(
        &store,
        1,
        &[START, INVOICES, LEDGER, "when = ['charge.succeeded']\n"],
    );
    shop.stripe.account().add(
        json!({ "object": "charge", "id": "ch_1", "status": "succeeded", "created": now() - 60 }),
    );
    shop.import("", &["ch_1: paid at the provider, never handled"]);
    shop.stripe.intercept(|request| {
        request
            .route
            .ends_with("charges")
            .then(|| super::stripe::reply(403, &json!({})))
    });
    shop.import("", &["could not list the charge objects", "in_1: missing"]);
}
