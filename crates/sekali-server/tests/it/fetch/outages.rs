//! Notices outlast a failing API and a killed node.

use super::ApiShop;
use super::thin::{customers, set_name, start, thin, update};
use crate::handlers::order::send_as_stripe;
use crate::handlers::post;
use crate::support::{Kind, TestStore, assert_has, at_once, eventually};

const OTHER_SOURCE: &str =
    "[[source]]\nid = 'other'\nunsigned = true\nmap.event_id = '/id'\nmap.event_type = '/type'\n";

#[test]
fn notices_wait_for_the_api_while_other_sources_go_on() {
    let store = TestStore::sqlite();
    let config = format!(
        "{}{OTHER_SOURCE}{}[worker]\ncount = 1\n",
        customers(),
        super::ledger("paid", "/id")
    );
    let shop = ApiShop::start(&store, "stripe", &config);
    shop.api.state().failure = Some(503);
    update(&shop, "evt_1", "Ada");
    shop.wait_for_status("answered 503");
    shop.api.state().failure = Some(401);
    shop.wait_for_status("api.key is wrong");

    shop.api.hold(|| {});
    post(
        &shop.server,
        "other",
        &serde_json::json!({ "id": "other", "type": "paid" }),
    );
    eventually("the other source goes on", || {
        store.query("select id from ledger") == "other"
    });
    let during_a_retry = shop.prints("status");
    shop.api.state().failure = None;
    shop.api.release();
    assert_eq!(shop.ledger(), "evt_1 other");
    shop.assert_well();
    assert_has(&during_a_retry, "api.key is wrong");
}

#[test]
fn a_fetch_is_repeated_after_a_stop_and_after_a_kill() {
    let store = TestStore::sqlite();
    let mut shop = ApiShop::start(
        &store,
        "stripe",
        &format!("{}[worker]\nlease = '3s'\n", customers()),
    );
    for signal in ["KILL", "TERM"] {
        shop.api.hold(|| update(&shop, signal, signal));
        shop.server.signal(signal);
        shop.shop.server.wait_ended();
        shop.api.release();
        shop.shop.server.restart();
        assert_eq!(shop.rows(), format!("cus_1|{signal}"));
    }
    assert_eq!(shop.ledger(), "KILL TERM");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn two_nodes_run_each_event_once_on_postgres() {
    let store = TestStore::on(Kind::Postgres);
    let shop = start(&store);
    let second = shop.api.receiver(&store, "stripe", &customers()).serve();
    let ids = Vec::from_iter((10..40).map(|number| format!("evt_{number}")));
    for id in &ids {
        set_name(&shop, id);
        let event = thin(id, "updated");
        at_once(2, |node| {
            send_as_stripe([&shop.server, &second][node], &event)
        });
    }
    assert_eq!(shop.ledger(), ids.join(" "));
    assert_eq!(shop.rows(), "cus_1|evt_39");
    shop.assert_well();
}

#[test]
fn a_thin_event_that_waits_when_fetch_is_switched_off_can_be_redriven() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    shop.api.state().failure = Some(401);
    update(&shop, "evt_1", "Ada");
    shop.wait_for_status("answered 401");
    shop.set_fetch(false);
    assert_eq!(shop.dead_letters(), "not_confirmed");
    assert_has(&shop.succeeds("events show #1"), "set fetch = true again");
    shop.api.state().failure = None;
    shop.set_fetch(true);
    shop.succeeds("events redrive --all");
    assert_eq!(shop.rows(), "cus_1|Ada");
}
