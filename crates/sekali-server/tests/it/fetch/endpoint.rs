//! The check of a source's endpoint at its provider.

use serde_json::{Value, json};

use super::thin::{customers, full, start, update};
use super::{ApiShop, FETCH, SECRETS, ledger};
use crate::handlers::order::send_as_stripe;
use crate::support::{TestStore, assert_has};

const URL: &str = "https://localhost:8443/hooks/shop";
const OTHER_URL: &str = "https://localhost:8443/hooks/shop2";
const SOUND: &str = "its endpoint at the provider is enabled";
const MISSING: &str = "has no endpoint";
const DISABLED: &str = "the endpoint is disabled";

fn page(endpoint: &Value) -> Value {
    json!({ "data": [endpoint], "has_more": false, "next_page_url": null, "meta": { "pagination": { "has_more": false } } })
}

fn stripe_endpoint() -> Value {
    json!({ "id": "we_1", "url": URL, "status": "enabled", "enabled_events": ["*"], "livemode": true, "api_version": "2025-01-27" })
}

/// Checks what `doctor` says about a sound answer, about each change of one value in it, and about
/// a refusal.
#[track_caller]
fn assert_findings(shop: &ApiShop<'_>, path: &str, sound: &Value, changes: &[(&str, Value, &str)]) {
    shop.store.wait_applied();
    shop.api.take_requests();
    for (pointer, value, finding) in [("", sound.clone(), SOUND)].iter().chain(changes) {
        let mut answer = sound.clone();
        *answer.pointer_mut(pointer).unwrap() = value.clone();
        shop.api.set(path, answer);
        assert_has(&shop.succeeds("doctor"), finding);
    }
    shop.api.state().failure = Some(403);
    assert_has(
        &shop.succeeds("doctor"),
        "note: the endpoint of source shop was not checked",
    );
    let mut requests = shop.api.take_requests();
    requests.dedup();
    assert_eq!(requests, [format!("GET {path}")]);
}

#[test]
fn at_stripe() {
    let store = TestStore::sqlite();
    let shop = ApiShop::start(&store, "stripe", &customers().replace(FETCH, ""));
    send_as_stripe(&shop.server, &full("evt_1", "Ada"));
    let changes = [
        ("/data", json!([]), MISSING),
        ("/data/0/url", json!(OTHER_URL), MISSING),
        (
            "/data/0/status",
            json!("disabled"),
            "sekali reconcile shop --fill",
        ),
        ("/data/0/livemode", json!(false), "in test mode"),
        (
            "/data/0/api_version",
            json!("2020-08-27"),
            "API version 2020-08-27",
        ),
        ("/data/0/api_version", Value::Null, SOUND),
        (
            "/data/0/enabled_events",
            json!(["customer.updated"]),
            "subscribe to customer.created, customer.deleted",
        ),
    ];
    assert_findings(
        &shop,
        "/v1/webhook_endpoints",
        &page(&stripe_endpoint()),
        &changes,
    );
}

#[test]
fn at_stripe_with_thin_events() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    update(&shop, "evt_1", "Ada");
    let types = ["customer.created", "customer.updated", "customer.deleted"];
    let endpoint = json!({
        "webhook_endpoint": { "url": URL }, "status": "enabled", "livemode": true, "enabled_events": types.map(|own| format!("v1.{own}")),
        "event_payload": "thin",
    });
    let changes = [
        ("/data/0/webhook_endpoint", Value::Null, MISSING),
        (
            "/data/0/status",
            json!("disabled"),
            "sekali reconcile shop --fill",
        ),
        ("/data/0/livemode", json!(false), "in test mode"),
        (
            "/data/0/enabled_events/2",
            json!("v1.invoice.paid"),
            "subscribe to v1.customer.deleted",
        ),
        // These are endpoints for full events.
        (
            "/data/0/event_payload",
            json!("snapshot"),
            "event_payload is snapshot, but this source needs thin",
        ),
        (
            "/data/0/enabled_events",
            json!(types),
            "subscribe to v1.customer.created",
        ),
    ];
    assert_findings(
        &shop,
        "/v2/core/event_destinations",
        &page(&endpoint),
        &changes,
    );
}

#[test]
fn a_pattern_needs_the_types_that_end_its_object() {
    let store = TestStore::sqlite();
    let effects = ledger("customer.subscription.*", "event:id");
    let shop = ApiShop::start(&store, "stripe", &format!("{SECRETS}{effects}"));
    let types = |last: &str| {
        json!([
            "customer.subscription.created",
            format!("customer.subscription.{last}")
        ])
    };
    let changes = [
        ("/data/0/enabled_events", types("deleted"), SOUND),
        (
            "/data/0/enabled_events",
            types("updated"),
            "subscribe to customer.subscription.deleted, so Sekali never learns",
        ),
    ];
    assert_findings(
        &shop,
        "/v1/webhook_endpoints",
        &page(&stripe_endpoint()),
        &changes,
    );
}

#[test]
fn at_paddle() {
    let store = TestStore::sqlite();
    let shop = ApiShop::start(
        &store,
        "paddle",
        &format!("{SECRETS}{}", ledger("transaction.*", "event:id")),
    );
    let endpoint = json!({
        "id": "ntfset_1", "destination": URL, "active": true, "traffic_source": "platform", "subscribed_events": [{ "name": "transaction.paid" }],
    });
    let changes = [
        ("/data/0/destination", json!(OTHER_URL), MISSING),
        ("/data/0/active", json!(false), DISABLED),
        ("/data/0/traffic_source", json!("simulation"), DISABLED),
        (
            "/data/0/subscribed_events/0/name",
            json!("price.created"),
            "subscribe to transaction.*",
        ),
    ];
    assert_findings(&shop, "/notification-settings", &page(&endpoint), &changes);
}

#[test]
fn at_github() {
    let store = TestStore::sqlite();
    let effects = ledger("issues.opened", "event:id") + &ledger("push", "/after");
    let shop = ApiShop::start(
        &store,
        "github",
        &format!("{SECRETS}api.settings.hook = 'repos/ada/shop/hooks/1'\n{effects}"),
    );
    let hook = json!({ "config": { "url": URL }, "active": true, "events": ["issues", "push"] });
    let changes = [
        ("/active", json!(false), DISABLED),
        ("/events", json!(["*"]), SOUND),
        ("/events", json!(["issues"]), "subscribe to push"),
        ("/events", json!(["push"]), "subscribe to issues"),
        ("/config/url", json!(OTHER_URL), SOUND),
    ];
    assert_findings(&shop, "/repos/ada/shop/hooks/1", &hook, &changes);
}

#[test]
fn a_schedule_reports_a_wrong_endpoint_until_it_is_dismissed_or_mended() {
    let store = TestStore::sqlite();
    let shop = ApiShop::start(
        &store,
        "stripe",
        &customers().replace(FETCH, "# no schedule\n"),
    );
    let set = |field: &str, value: Value| {
        let mut endpoint = stripe_endpoint();
        endpoint[field] = value;
        shop.api.set("/v1/webhook_endpoints", page(&endpoint));
    };
    shop.api
        .set("/v1/events", json!({ "data": [], "has_more": false }));
    set("enabled_events", json!(["customer.updated"]));
    shop.change("# no schedule", "reconcile.every = '1s'");
    shop.wait_for_status("does not subscribe");
    assert_has(&shop.fails("status --json"), "endpoint_wrong");
    shop.succeeds(&shop.remedy("reconcile"));
    shop.succeeds(&shop.remedy("sources dismiss"));
    shop.assert_well();
    set("status", json!("disabled"));
    shop.wait_for_status(DISABLED);
    shop.change("[server]", "[server]\npublic_url = 'https://localhost'");
    shop.wait_for_status("no endpoint with the URL https://localhost/hooks/shop");
    set("url", json!("https://localhost/hooks/shop"));
    shop.wait_for_status("All is well");
}

#[test]
fn a_corrected_endpoint_is_no_problem_long_before_the_next_scheduled_run() {
    let store = TestStore::sqlite();
    let shop = ApiShop::start(
        &store,
        "stripe",
        &customers().replace(FETCH, "# no schedule\n"),
    );
    let subscribe = |types: Value| {
        let mut endpoint = stripe_endpoint();
        endpoint["enabled_events"] = types;
        shop.api.set("/v1/webhook_endpoints", page(&endpoint));
    };
    shop.api
        .set("/v1/events", json!({ "data": [], "has_more": false }));
    subscribe(json!(["customer.updated"]));
    shop.change("# no schedule", "reconcile.every = '1h'");
    shop.wait_for_status("does not subscribe");

    // The server notices the correction by itself.
    subscribe(json!(["*"]));
    shop.wait_for_status("All is well");

    // The remedy's command notices it at once.
    subscribe(json!(["customer.updated"]));
    shop.succeeds("doctor");
    let remedy = shop.remedy("reconcile");
    subscribe(json!(["*"]));
    shop.succeeds(&remedy);
    shop.assert_well();
}
