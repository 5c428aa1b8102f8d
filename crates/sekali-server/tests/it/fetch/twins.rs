//! Of a thin event and its full twin, only one runs.

use serde_json::{Value, json};

use super::ApiShop;
use super::thin::{full, set_name, start, thin};
use crate::handlers::order::send_as_stripe;
use crate::support::{TestStore, at_once, eventually, on_each_store};

on_each_store! {
    whichever_twin_comes_second_runs_nothing;
    twins_that_come_together_run_once;
}

/// Returns the thin event `thin_N` and the full one `full_N`.
/// Only the retrieved event names its twin.
fn twins(shop: &ApiShop<'_>, number: usize) -> [Value; 2] {
    let (thin_id, full_id) = (format!("thin_{number}"), format!("full_{number}"));
    set_name(shop, "Ada");
    shop.api.set(
        &format!("/v2/core/events/{thin_id}"),
        json!({ "snapshot_event": full_id }),
    );
    [thin(&thin_id, "updated"), full(&full_id, "Ada")]
}

fn deliver(shop: &ApiShop<'_>, event: &Value) {
    send_as_stripe(&shop.server, event);
    shop.store.wait_applied();
}

fn whichever_twin_comes_second_runs_nothing(store: &TestStore) {
    let shop = start(store);
    let [before_switch, thin_first, full_first, redriven] =
        [1, 2, 3, 4].map(|number| twins(&shop, number));

    shop.set_fetch(false);
    deliver(&shop, &before_switch[1]);
    shop.set_fetch(true);
    deliver(&shop, &redriven[1]);
    shop.succeeds("events redrive full_4");
    for event in [
        &before_switch[0],
        &thin_first[0],
        &thin_first[1],
        &full_first[1],
        &full_first[0],
        &redriven[0],
    ] {
        deliver(&shop, event);
    }
    assert_eq!(shop.ledger(), "full_1 full_4 thin_2 thin_3");
    shop.assert_well();

    // Nothing depends on the provider's memory, or on `fetch`.
    shop.api
        .state()
        .answers
        .retain(|route, _| !route.contains("/events/"));
    shop.succeeds("events replay --type notice --force --yes --because test --wait");
    shop.prints("events redrive --all");
    shop.prints("events redrive --unusable");
    shop.succeeds("rebuild objects --yes");
    shop.set_fetch(false);
    deliver(&shop, &thin_first[1]);
    deliver(&shop, &full_first[1]);
    assert_eq!(shop.ledger(), "full_1 full_4 thin_2 thin_3");
}

fn twins_that_come_together_run_once(store: &TestStore) {
    let shop = start(store);
    let events = Vec::from_iter((0..10).flat_map(|number| twins(&shop, number)));
    let server = &shop.server;
    at_once(events.len(), |index| send_as_stripe(server, &events[index]));
    assert_eq!(
        shop.ledger(),
        Vec::from_iter((0..10).map(|number| format!("thin_{number}"))).join(" ")
    );
    shop.assert_well();
}

#[test]
fn a_twin_that_still_waits_counts() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    let [thin_event, full_event] = twins(&shop, 1);
    shop.api.hold(|| send_as_stripe(&shop.server, &thin_event));
    send_as_stripe(&shop.server, &full_event);
    shop.api.release();
    assert_eq!(shop.ledger(), "thin_1");

    // The full one fails, and waits for its retry.
    let [thin_event, full_event] = twins(&shop, 2);
    shop.change("base = '20ms', cap = '20ms'", "base = '1h', cap = '1h'");
    shop.set_fetch(false);
    store.run(
        "create trigger refuse before insert on ledger begin select raise(abort, 'not now'); end",
    );
    send_as_stripe(&shop.server, &full_event);
    eventually("it has failed", || {
        shop.count("webhook_inbox where event_id = 'full_2' and error_message is not null") == 1
    });
    shop.set_fetch(true);
    store.run("drop trigger refuse");
    send_as_stripe(&shop.server, &thin_event);
    eventually("the twin is found", || {
        shop.count("webhook_inbox where event_id = 'thin_2'") == 1
    });
    shop.prints("events redrive full_2");
    assert_eq!(shop.ledger(), "full_2 thin_1");
}

#[test]
fn a_webhook_that_names_its_twin_needs_no_retrieval() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    let [mut thin_event, full_event] = twins(&shop, 1);
    thin_event["snapshot_event"] = full_event["id"].clone();
    deliver(&shop, &thin_event);
    deliver(&shop, &full_event);
    assert_eq!(shop.api.take_requests(), ["GET /v1/customers/cus_1"]);
    assert_eq!(shop.ledger() + &shop.dead_letters(), "thin_1");
}
