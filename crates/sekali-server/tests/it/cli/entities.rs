//! `entities`: listing, looking up and resetting entities.

use super::beside;
use crate::support::{ORDERS, Server, hook, order};

fn deliver(server: &Server, id: &str, version: i64) {
    let reply = hook(id, order("o-1", version, id)).send(server);
    assert_eq!(reply.says(), "202 accepted");
    server.wait_applied();
}

#[test]
fn show_prints_the_position_and_gaps_of_an_entity() {
    let server = Server::start(ORDERS);
    deliver(&server, "e1", 1);
    deliver(&server, "e5", 5);
    let show = ["entities", "show", "orders", "", "o-1"];
    let entity = beside(&server, &[&show[..], &["--json"]].concat()).json();
    assert_eq!(entity["version"], 5);
    assert_eq!(entity["last_event_id"], "e5");
    assert_eq!(entity["deleted"], false);
    assert_eq!(entity["events"].as_array().unwrap().len(), 2);
    assert_eq!(entity["gaps"][0]["from"], 2, "{entity}");
    assert_eq!(entity["gaps"][0]["to"], 4, "{entity}");
    let told = beside(&server, &show);
    told.assert(0, "position    version 5");
    told.assert(0, "versions 2 to 4");
    beside(&server, &["entities", "show", "orders", "", "o-2"]).assert(3, "o-2");
    beside(&server, &["entities", "show", "orders"]).assert(2, "");
}

#[test]
fn reset_lets_a_restored_producer_begin_again() {
    let server = Server::start(ORDERS);
    deliver(&server, "before", 9);
    deliver(&server, "ignored", 1);
    assert_eq!(server.status("ignored"), "ignored_out_of_order");
    let reset = ["entities", "reset", "orders", "", "o-1"];
    beside(&server, &reset).assert(1, "--yes");
    beside(&server, &[&reset[..], &["--yes"]].concat()).assert(0, "was reset");
    deliver(&server, "after", 2);
    assert_eq!(server.status("after"), "processed");
    assert_eq!(server.column("select status from orders", &[]), ["after"]);
    let audited = "select count(*) from webhook_attempts where reason = 'entity_reset'";
    assert_eq!(server.count(audited, &[]), 1);
    let unknown = ["entities", "reset", "orders", "", "o-2", "--yes"];
    beside(&server, &unknown).assert(3, "o-2");
}

/// Starts a server with orders and refunds, an order and a refund of one id among them.
fn with_types() -> Server {
    let typed = "event_type = \"/type\"\nentity_type = \"/kind\"\n";
    let server = Server::start(&ORDERS.replace("event_type = \"/type\"\n", typed));
    for (event, kind, id, version) in [
        ("e1", "order", "o-1", 1),
        ("e2", "refund", "o-1", 2),
        ("e3", "order", "o-2", 1),
    ] {
        let typed = format!("{{\"kind\":\"{kind}\",");
        let body = order(id, version, "paid").replacen('{', &typed, 1);
        assert_eq!(hook(event, body).send(&server).says(), "202 accepted");
        server.wait_applied();
    }
    server
}

#[test]
fn list_goes_through_the_entities_of_a_source() {
    let server = with_types();
    let list = |more: &[&str]| {
        let arguments = [&["entities", "list", "orders", "--json"][..], more].concat();
        let rows = beside(&server, &arguments).json();
        let text = |row: &serde_json::Value, name: &str| row[name].as_str().unwrap().to_owned();
        rows.as_array()
            .unwrap()
            .iter()
            .map(|row| text(row, "entity_type") + " " + &text(row, "entity_id"))
            .collect::<Vec<_>>()
    };
    assert_eq!(list(&[]), ["order o-1", "order o-2", "refund o-1"]);
    assert_eq!(list(&["--type", "refund"]), ["refund o-1"]);
    let behind = ["--after", "order", "o-1"];
    assert_eq!(list(&behind), ["order o-2", "refund o-1"]);
    let first = beside(&server, &["entities", "list", "orders", "--limit", "1"]);
    first.assert(0, "there may be more: --after order o-1");
}

#[test]
fn an_entity_is_found_by_its_id_if_that_is_unambiguous() {
    let server = with_types();
    let show = |entity: &[&str]| {
        beside(
            &server,
            &[&["entities", "show", "orders"][..], entity].concat(),
        )
    };
    show(&["o-2"]).assert(0, "Entity order o-2 of source orders");
    show(&["o-1"]).assert(1, "put one of these types before it: order, refund");
    show(&["refund", "o-1"]).assert(0, "position    version 2");
    show(&["invoice", "o-1"]).assert(3, "o-1 has another type: order, refund");
    show(&["o-9"]).assert(3, "the source has entities of the types order, refund");
    let events = beside(&server, &["events", "list", "--entity", "o-1", "--json"]).json();
    assert_eq!(events.as_array().unwrap().len(), 2, "{events}");
    beside(&server, &["events", "show", "e2"]).assert(0, "refund o-1");
}

#[test]
fn entities_without_types_are_found_by_their_ids() {
    let server = Server::start(ORDERS);
    deliver(&server, "e1", 1);
    let show = |entity: &[&str]| {
        beside(
            &server,
            &[&["entities", "show", "orders"][..], entity].concat(),
        )
    };
    show(&["o-1"]).assert(0, "position    version 1");
    show(&["order", "o-1"]).assert(3, "o-1 has no type: pass only the id");
    show(&["o-9"]).assert(3, "entity not found: o-9");
    let listed = beside(&server, &["entities", "list", "orders", "--limit", "1"]);
    listed.assert(0, "there may be more: --after '' o-1");
    let behind = ["entities", "list", "orders", "--after", "", "o-1", "--json"];
    assert_eq!(beside(&server, &behind).json(), serde_json::json!([]));
}
