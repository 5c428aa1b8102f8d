//! Imports together with late and waiting events, rebuilds, erasures and pruning.

use serde_json::json;

use super::{CUSTOMERS, INVOICES, LEDGER, SUBSCRIPTIONS, StripeShop, stripe};
use crate::support::{TestStore, eventually, on_each_store};

on_each_store! {
    a_late_webhook_loses_only_its_row;
    a_rebuild_uses_the_imported_objects;
}

fn a_late_webhook_loses_only_its_row(store: &TestStore) {
    let ordered = LEDGER
        .replace("'none'", "'latest_wins'")
        .replace("'ledger'", "'ordered'");
    let shop = StripeShop::start(store, 1, &[CUSTOMERS, LEDGER, &ordered]);
    let rename = |name: &str, age| {
        shop.stripe
            .change("customer.updated", "cus_1", &json!({ "name": name }), age)
    };
    let [oldest, older, _lost] = [
        rename("Oldest", 90),
        rename("Older", 60),
        rename("Imported", 30),
    ];
    shop.import("--yes", &["1 written"]);
    shop.deliver(&older);
    assert_eq!(shop.count("ledger"), 2);
    shop.deliver(&oldest);
    assert_eq!(shop.count("ledger"), 3);
    assert_eq!(store.query("select name from customers"), "Imported");
    shop.deliver(&rename("Newer", 0));
    assert_eq!(store.query("select name from customers"), "Newer");
}

fn a_rebuild_uses_the_imported_objects(store: &TestStore) {
    let shop = StripeShop::start(store, 3, &[INVOICES, LEDGER]);
    shop.announce("invoice.finalized", "in_1", json!({}));
    shop.change("in_1", "status", "void");
    shop.import("--yes", &["never handled"]);
    shop.succeeds("sources dismiss shop payment_unhandled");
    let rows = || store.query("select id, status, last_event from invoices order by id");
    let before = rows();
    store.run("delete from invoices; delete from invoice_lines");
    shop.succeeds("rebuild invoices --yes");
    shop.succeeds("rebuild invoice_lines --yes");
    assert_eq!(rows(), before);
    shop.assert_nothing_to_write();
    shop.succeeds("events replay --source shop --force --yes --wait --because test");
    store.wait_applied();
    assert_eq!(shop.count("ledger where event_id not like 'evt%'"), 0);
    assert_eq!(rows(), before);
}

#[test]
fn a_list_that_lags_does_not_undo_a_webhook() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 1, &[CUSTOMERS]);
    shop.edit_config("lag = '0s', ", "");
    let stale = json!({ "data": [shop.stripe.account().object("cus_1")], "has_more": false });
    let (stripe, address) = (shop.stripe.clone(), shop.server.address().to_owned());
    shop.stripe.intercept(move |request| {
        (request.route == "GET /v1/customers").then(|| {
            assert!(stripe::send(
                &stripe.change("customer.updated", "cus_1", &json!({ "name": "New" }), 2),
                &address
            ));
            stripe::reply(200, &stale)
        })
    });
    shop.succeeds("import shop --yes");
    store.wait_applied();
    assert_eq!(store.query("select name from customers"), "New");
}

#[test]
fn an_event_that_waits_for_an_old_customer_runs_after_the_import() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 1, &[CUSTOMERS, SUBSCRIPTIONS, LEDGER]);
    let event = shop.stripe.change(
        "customer.subscription.updated",
        "sub_1",
        &json!({ "status": "past_due" }),
        60,
    );
    assert!(stripe::send(&event, shop.server.address()));
    eventually("it waits", || {
        shop.count("webhook_inbox where status_reason is not null") == 1
    });
    shop.change("sub_1", "status", "unpaid");
    shop.import("--yes", &["2 written"]);
    store.wait_applied();
    assert_eq!(store.query("select status from subscriptions"), "unpaid");
    assert_eq!(shop.count("ledger"), 1);
}

#[test]
fn an_erased_customer_does_not_return() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 2, &[CUSTOMERS, INVOICES]);
    shop.import("customer --yes", &[]);
    shop.succeeds("entities erase shop --customer cus_1 --yes");
    store.run("delete from customers where id = 'cus_1'");
    shop.import(
        "--yes --include-deleted",
        &[
            "skipped 1 of customer: it or its customer was erased",
            "skipped 1 of invoice",
        ],
    );
    assert_eq!(
        store.query("select id from customers union all select id from invoices"),
        "cus_2\nin_2"
    );
    assert_eq!(shop.count("webhook_inbox"), 3);
}
