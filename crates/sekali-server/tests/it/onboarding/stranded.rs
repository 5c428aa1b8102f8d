//! An event needs only what a matching effect needs, and one that lacked it can be redriven.

use serde_json::json;

use super::init::stripe;
use super::{send, with_preset};
use crate::support::{Server, TestStore, assert_has, eventually, hook, on_each_store};

on_each_store! {
    unusable_events_are_read_again_after_a_correction;
}

const MESSAGE: &str = "[[source.effect]]\nkind = 'message'\nto = 'lines'\n[[destination]]\nid = 'lines'\nkind = 'file'\npath = 'out.jsonl'\n";

fn wait_for_messages(server: &Server, count: usize) {
    let lines = || std::fs::read_to_string(server.folder().join("out.jsonl")).unwrap_or_default();
    eventually("the messages are written", || {
        lines().lines().count() == count
    });
}

#[test]
fn a_message_needs_no_entity() {
    let upsert = "[[source.effect]]\nkind = 'upsert'\nwhen = ['customer.*']\n# accept: mixed_objects\ntable = 'customers'\nkey.id = '/data/object/id'\n";
    let server = with_preset("stripe", &format!("{upsert}{MESSAGE}"))
        .file("schema.sql", "create table customers (id text primary key)")
        .serve();
    for (number, kind) in (1..).zip(["invoice.upcoming", "balance.available", "customer.updated"]) {
        send(
            &server,
            "stripe",
            stripe(number, kind, &json!({ "object": "other" })).to_string(),
            &[],
        );
    }
    wait_for_messages(&server, 2);
    assert_eq!(server.status("evt_3"), "dead_letter");
}

#[test]
fn only_a_sender_of_json_must_send_json() {
    let binary = [
        "--header=Content-Type:application/octet-stream",
        "--header=ce-id:1",
        "--header=ce-source:/a",
        "--header=ce-type:made",
    ];
    for (preset, settings, body, headers) in [
        (
            "websub",
            "settings.topics = '*'\n",
            &b"<feed><entry/></feed>"[..],
            &["--header=Content-Type:application/atom+xml"][..],
        ),
        ("cloudevents", "", b"\xff\0\x01", &binary),
    ] {
        let server = with_preset(preset, &format!("{settings}{MESSAGE}")).serve();
        send(&server, preset, body, headers);
        wait_for_messages(&server, 1);
    }
    let server = with_preset("stripe", MESSAGE).serve();
    send(
        &server,
        "stripe",
        "<feed/>",
        &["--header=Content-Type:application/atom+xml"],
    );
    assert_eq!(
        server.column("select status_reason from webhook_inbox", &[]),
        ["body_not_json"]
    );
}

fn unusable_events_are_read_again_after_a_correction(store: &TestStore) {
    let config = "
[[source]]
id = 'orders'
scheme = 'timestamped'
secrets = ['env:ORDERS_SECRET']
unusable = 'store'
map = { event_id = '/id', entity_id = '/order', version = '/v' }
[[source.effect]]
kind = 'upsert'
table = 'orders'
key.id = 'event:entity_id'
columns.note = '/note'
";
    let server = store
        .receiver(
            config,
            "create table if not exists orders (id varchar(9) primary key, note text)",
        )
        .serve();
    let deliver = |id: &str, body: serde_json::Value| {
        let says = hook(id, body.to_string()).send(&server).says();
        store.wait_applied();
        says
    };
    deliver(
        "e1",
        json!({ "id": "e1", "order": "a", "v": 2, "note": "new" }),
    );
    let late = json!({ "id": "e2", "order_id": "a", "v": 1, "note": "old" });
    deliver("e2", late.clone());
    deliver(
        "e3",
        json!({ "id": "e3", "order_id": "b", "v": 1, "note": "first" }),
    );
    deliver(
        "e4",
        json!({ "id": "e4", "uuid": "e1", "order_id": "a", "v": 3, "note": "copy" }),
    );
    deliver("e5", json!({ "id": "e5", "v": 1, "note": "nobody's" }));
    assert_has(&server.start.fails(&["events", "redrive", "e3"]), "/order");

    let corrected = server
        .start
        .read("sekali.toml")
        .replace("'/order'", "['/order', '/order_id']")
        .replace("= '/id'", "= ['/uuid', '/id']");
    std::fs::write(server.folder().join("sekali.toml"), corrected).unwrap();
    server.reload();
    assert_has(
        &server
            .start
            .fails(&["events", "redrive", "--status", "dead_letter"]),
        "--unusable",
    );
    let states = || {
        store.wait_applied();
        store
            .query("select processing_status from webhook_inbox order by seq")
            .replace('\n', " ")
    };
    assert_eq!(
        states(),
        "processed dead_letter dead_letter dead_letter dead_letter"
    );
    server.start.succeeds(&["events", "redrive", "e3"]);
    let said = server.start.succeeds(&["events", "redrive", "--unusable"]);
    assert_has(&said, "is a duplicate");
    assert_has(&said, "1 of them remain");
    assert_eq!(
        states(),
        "processed ignored_out_of_order processed discarded dead_letter"
    );
    assert_eq!(deliver("e2", late), "200 duplicate");
    server.start.succeeds(&["rebuild", "orders", "--yes"]);
    assert_eq!(
        store.query("select id, note from orders order by id"),
        "a|new\nb|first"
    );
}
