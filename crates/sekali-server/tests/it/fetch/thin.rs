//! Stripe's thin events.

use serde_json::{Value, json};

use super::{Api, ApiShop, FETCH, ONE_RETRY, SECRETS, ledger, upsert};
use crate::handlers::order::send_as_stripe;
use crate::support::{TestStore, assert_has, now, now_ms, on_each_store};

on_each_store! {
    a_thin_event_writes_what_a_full_one_would;
}

/// Returns the settings of a source that keeps customers, and records each `customer.updated` in
/// the ledger.
pub(super) fn customers() -> String {
    let upsert = upsert(
        "['customer.created', 'customer.updated']",
        "/data/object/id",
        "/data/object/name",
    );
    let ledger = ledger("customer.updated", "event:id");
    format!(
        "{SECRETS}{FETCH}{ONE_RETRY}{upsert}{ledger}accept_fetched = true\n\
         [[source.effect]]\nkind = 'delete'\nwhen = ['customer.deleted']\ntable = 'objects'\nkey.id = '/data/object/id'\n"
    )
}

pub(super) fn start(store: &TestStore) -> ApiShop<'_> {
    ApiShop::start(store, "stripe", &customers())
}

fn customer(name: &str) -> Value {
    json!({ "id": "cus_1", "object": "customer", "name": name, "livemode": true, "created": 1_700_000_000 })
}

pub(super) fn set_name(shop: &ApiShop<'_>, name: &str) {
    shop.api.set("/v1/customers/cus_1", customer(name));
}

pub(super) fn thin(id: &str, change: &str) -> Value {
    json!({
        "id": id, "object": "v2.core.event", "type": format!("v1.customer.{change}"), "livemode": true, "context": null,
        "created": jiff::Timestamp::from_millisecond(now_ms()).unwrap().to_string(),
        "related_object": { "id": "cus_1", "type": "customer", "url": "/v1/customers/cus_1" },
    })
}

pub(super) fn full(id: &str, name: &str) -> Value {
    json!({
        "id": id, "object": "event", "type": "customer.updated", "livemode": true, "created": now(), "api_version": "2025-01-27",
        "data": { "object": customer(name) },
    })
}

/// Renames the customer, and sends its thin event.
pub(super) fn update(shop: &ApiShop<'_>, event_id: &str, name: &str) {
    set_name(shop, name);
    send_as_stripe(&shop.server, &thin(event_id, "updated"));
}

/// Takes the requests since the last call, without those for twins.
fn object_requests(shop: &ApiShop<'_>) -> Vec<String> {
    let mut requests = shop.api.take_requests();
    requests.retain(|request| !request.starts_with("GET /v2/core/events/"));
    requests
}

fn a_thin_event_writes_what_a_full_one_would(store: &TestStore) {
    let shop = start(store);
    let (older, newer) = (thin("evt_1", "created"), thin("evt_2", "updated"));
    // The order is that of the reads.
    for (event, name) in [(&newer, "Ada"), (&older, "Bea")] {
        set_name(&shop, name);
        for _ in 0..2 {
            send_as_stripe(&shop.server, event);
            assert_eq!(shop.rows(), format!("cus_1|{name}"));
        }
    }
    assert_eq!(object_requests(&shop), ["GET /v1/customers/cus_1"; 2]);
    send_as_stripe(&shop.server, &thin("evt_3", "deleted"));
    assert_eq!(shop.rows(), "");
    assert!(object_requests(&shop).is_empty());
    assert_eq!(shop.events(), "evt_1 evt_2 evt_3");
    assert_eq!(shop.ledger(), "evt_2");
    shop.assert_well();
}

#[test]
fn an_answer_that_says_deleted_never_upserts_and_a_404_deletes_nothing() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    update(&shop, "evt_1", "Ada");
    store.wait_applied();
    shop.api.state().answers.clear();
    send_as_stripe(&shop.server, &thin("evt_2", "updated"));
    assert_eq!(shop.dead_letters(), "not_confirmed");
    assert_eq!(shop.rows(), "cus_1|Ada");
    shop.api.set(
        "/v1/customers/cus_1",
        json!({ "id": "cus_1", "object": "customer", "deleted": true }),
    );
    shop.succeeds("events redrive --all");
    assert_eq!(shop.rows(), "");
    send_as_stripe(&shop.server, &thin("evt_3", "created"));
    assert_eq!(shop.rows(), "");
    shop.assert_well();
}

#[test]
fn a_payload_does_not_choose_the_address() {
    let store = TestStore::sqlite();
    let (shop, other) = (start(&store), Api::start());
    let foreign = format!("https://localhost:{}/v1/customers/cus_1", other.port);
    let related = [
        ("cus_1", &*foreign),
        ("cus_1", "/v1/balance"),
        ("a/b?c", "/v1/customers/a/b?c"),
    ];
    for (number, (id, url)) in related.into_iter().enumerate() {
        let mut event = thin(&format!("evt_{number}"), "updated");
        event["related_object"] = json!({ "id": id, "type": "customer", "url": url });
        send_as_stripe(&shop.server, &event);
    }
    assert_eq!(shop.dead_letters(), ["not_confirmed"; 3].join(" "));
    assert_eq!(shop.api.take_requests(), ["GET /v1/customers/a%2Fb%3Fc"; 2]);
    assert!(other.take_requests().is_empty());
}

#[test]
fn the_context_is_the_tenant() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    set_name(&shop, "Ada");
    let mut event = thin("evt_1", "updated");
    event["context"] = "acct_1".into();
    send_as_stripe(&shop.server, &event);
    assert_eq!(
        shop.settled("select scope from webhook_inbox"),
        "acct_1 acct_1"
    );
    assert_eq!(
        shop.api.take_requests(),
        [
            "GET /v1/customers/cus_1 acct_1",
            "GET /v2/core/events/evt_1 acct_1"
        ]
    );
}

#[test]
fn nothing_is_fetched_for_a_type_without_an_effect() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    update(&shop, "evt_1", "Ada");
    for (event_type, kind) in [
        ("v1.invoice.paid", "invoice"),
        ("v2.core.event_destination.ping", "event_destination"),
    ] {
        let mut event = thin(kind, "updated");
        event["type"] = event_type.into();
        event["related_object"] =
            json!({ "id": "x", "type": kind, "url": format!("/v1/{kind}s/x") });
        send_as_stripe(&shop.server, &event);
    }
    shop.assert_well();
    assert_eq!(object_requests(&shop).len(), 1);
}

#[test]
fn an_event_during_a_fetch_needs_another() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    shop.api.hold(|| update(&shop, "evt_1", "Ada"));
    update(&shop, "evt_2", "Bea");
    shop.api.release();
    assert_eq!(shop.rows(), "cus_1|Bea");
    assert_eq!(shop.ledger(), "evt_1 evt_2");

    shop.api.hold(|| update(&shop, "evt_3", "Cy"));
    send_as_stripe(&shop.server, &thin("evt_4", "deleted"));
    shop.api.release();
    assert_eq!(shop.rows(), "");
}

#[test]
fn check_refuses_what_would_miss_or_repeat_thin_events() {
    let (store, api) = (TestStore::sqlite(), Api::start());
    for (from, to, advice) in [
        ("accept_fetched = true", "", "accept_fetched = true"),
        (
            "'customer.created'",
            "'v1.customer.created'",
            "write customer.created",
        ),
        (FETCH, "fetch = true\nmode = 'sync'\n", "sync"),
    ] {
        let start = api.receiver(&store, "stripe", &customers().replace(from, to));
        assert_has(&start.fails(&["check"]), advice);
    }
}
