//! What must delete nothing, and never give "no differences".

use serde_json::json;

use super::stripe::reply;
use super::{CUSTOMERS, KEY, StripeShop};
use crate::support::{TestStore, assert_has};

fn imported(store: &TestStore) -> StripeShop<'_> {
    let shop = StripeShop::start(store, 6, &[CUSTOMERS]);
    shop.stripe.account().page_len = 2;
    shop.import("--yes", &["6 written"]);
    shop
}

#[track_caller]
fn assert_untouched(shop: &StripeShop<'_>) {
    assert_eq!(
        [shop.count("customers"), shop.count("webhook_inbox")],
        [6, 6]
    );
}

#[test]
fn a_wrong_key() {
    let store = TestStore::sqlite();
    let shop = imported(&store);
    std::fs::write(
        shop.server.folder().join("api.key"),
        format!("{KEY}_expired"),
    )
    .unwrap();
    let printed = shop.refusal("--yes");
    assert_has(&printed, "api.key is wrong");
    assert!(!printed.contains(KEY));
    assert_untouched(&shop);
}

#[test]
fn another_account_or_mode() {
    let store = TestStore::sqlite();
    let shop = imported(&store);
    shop.stripe.intercept(|request| {
        let foreign = json!({ "object": "customer", "id": "cus_foreign", "name": "Foreign", "livemode": false });
        Some(reply(if request.route == "GET /v1/customers" { 200 } else { 404 }, &json!({ "data": [foreign], "has_more": false })))
    });
    assert_has(
        &shop.refusal("--yes"),
        "may belong to another account or mode",
    );
    assert_has(
        &shop.refusal("--yes --trust-key"),
        "of the test mode, but source shop has live events",
    );
    assert_untouched(&shop);
}

#[test]
fn an_empty_account_is_no_failure_and_no_proof() {
    let store = TestStore::sqlite();
    StripeShop::start(&store, 0, &[CUSTOMERS]).import(
        "--yes",
        &["no rows were compared, since no object was listed"],
    );
}

#[test]
fn a_list_that_ends_early() {
    let store = TestStore::sqlite();
    let shop = imported(&store);
    let second_page = |status, body| {
        shop.stripe.intercept(move |request| {
            request
                .parameter("starting_after")
                .map(|_| reply(status, &body))
        })
    };
    second_page(200, json!({ "data": [], "has_more": false }));
    shop.import("--yes", &["the list may be incomplete"]);
    second_page(200, json!({ "data": [], "has_more": true }));
    assert_has(
        &shop.refusal("--yes"),
        "did not say how to request the next page",
    );
    second_page(200, json!({ "error": "oops" }));
    assert_has(&shop.refusal("--yes"), "without a list");
    second_page(404, json!({}));
    assert_has(&shop.refusal("--yes"), "404");
    assert_untouched(&shop);
}

#[test]
fn an_object_that_is_not_found() {
    let store = TestStore::sqlite();
    let shop = imported(&store);
    shop.change("cus_4", "account", "acct_other");
    shop.import(
        "--yes",
        &["cus_4: not at the provider", "0 written, 1 left"],
    );
    assert_untouched(&shop);
}

#[test]
fn a_limit_on_pages() {
    let store = TestStore::sqlite();
    let shop = imported(&store);
    store.run("update customers set name = 'Wrong' where id = 'cus_6'");
    shop.import(
        "--max-pages 2",
        &["4 customers", "repeat the command to continue"],
    );
    shop.import(
        "--max-pages 2",
        &[
            "continued the unfinished import",
            "6 customers",
            "1 difference: add --yes to write 1\n",
        ],
    );

    // A run that writes does not skip what another has only compared.
    shop.import("--max-pages 2", &["4 customers"]);
    shop.import("--yes", &["1 written"]);
    shop.assert_nothing_to_write();
}
