//! Every thin type can be used, or `check` says why not.

use serde_json::{Value, json};

use super::thin::thin;
use super::{Api, ApiShop, FETCH, SECRETS, ledger, upsert};
use crate::handlers::order::send_as_stripe;
use crate::support::{TestStore, assert_has};

fn rows_from(event_type: &str) -> String {
    upsert(
        &format!("['{event_type}']"),
        "/data/object/id",
        "/data/object/status",
    )
}

fn event(event_type: &str, object: Option<(&str, &str)>) -> Value {
    let mut event = thin(event_type, "updated");
    event["type"] = event_type.into();
    event["related_object"] =
        json!(object.map(
            |(kind, id)| json!({ "id": id, "type": kind, "url": format!("/v1/{kind}s/{id}") })
        ));
    event
}

#[test]
fn types_without_a_twin_an_object_or_an_import_run() {
    let store = TestStore::sqlite();
    let effects = [
        rows_from("customer.subscription.past_due"),
        rows_from("payout.paid"),
        ledger("account.application.deauthorized", "event:type") + "accept_fetched = true\n",
        ledger("v1.invoice.upcoming", "event:type"),
        ledger("v1.payout.failed", "/related_object/id"),
    ];
    let shop = ApiShop::start(
        &store,
        "stripe",
        &format!("{SECRETS}{FETCH}{}", effects.concat()),
    );
    let printed = shop.succeeds("check");
    assert!(
        !printed.contains("[thin_type]") && !printed.contains("[unknown_type]"),
        "{printed}"
    );

    shop.api.set(
        "/v1/subscriptions/sub_1",
        json!({ "id": "sub_1", "object": "subscription", "status": "past_due" }),
    );
    shop.api.set(
        "/v1/payouts/po_1",
        json!({ "id": "po_1", "object": "payout", "status": "paid" }),
    );
    for event in [
        event(
            "v1.customer.subscription.past_due",
            Some(("subscription", "sub_1")),
        ),
        event("v1.payout.paid", Some(("payout", "po_1"))),
        event("v1.account.application.deauthorized", None),
        event("v1.invoice.upcoming", None),
        event("v1.payout.failed", Some(("payout", "po_2"))),
    ] {
        send_as_stripe(&shop.server, &event);
        send_as_stripe(&shop.server, &event);
    }
    assert_eq!(shop.rows(), "po_1|paid sub_1|past_due");
    assert_eq!(
        shop.ledger(),
        "account.application.deauthorized po_2 v1.invoice.upcoming"
    );
}

#[test]
fn check_names_the_spelling_and_what_cannot_be_fetched() {
    let (store, api) = (TestStore::sqlite(), Api::start());
    for (event_type, advice) in [
        (
            "v1.customer.subscription.past_due",
            "write customer.subscription.past_due",
        ),
        ("v1.payout.paid", "write payout.paid"),
        ("person.updated", "cannot fetch the person"),
        ("invoice.upcoming", "that thin event has no object"),
    ] {
        let start = api.receiver(
            &store,
            "stripe",
            &format!("{SECRETS}{FETCH}{}", rows_from(event_type)),
        );
        assert_has(&start.fails(&["check", "--strict=all"]), advice);
    }
}

#[test]
fn a_type_that_is_newer_than_the_preset_only_gives_a_warning_in_test() {
    let (store, api) = (TestStore::sqlite(), Api::start());
    let mut event = super::thin::full("evt_1", "Ada");
    event["type"] = "customer.teleported".into();
    let effect = upsert(
        "['customer.teleported']",
        "/data/object/id",
        "/data/object/name",
    );
    let start = api
        .receiver(&store, "stripe", &format!("{SECRETS}{effect}"))
        .file("event.json", event.to_string());
    let printed = start.succeeds(&["test", "--database", "sqlite:test.db", "event.json"]);
    assert_has(
        &printed,
        "may have added since this release: customer.teleported",
    );
}
