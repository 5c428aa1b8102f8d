//! One event that does not match its effects is a problem, until it is replayed or dismissed.

use serde_json::{Value, json};

use super::ignored::{count, status};
use crate::support::{Server, TestStore, assert_has, hook, on_each_store};

const CONFIG: &str = r#"
[[source]]
id = "orders"
scheme = "timestamped"
secrets = ["env:ORDERS_SECRET"]
unusable = "store"
[source.map]
event_id = "header:X-Webhook-Id"
event_type = ["/type", "/code"]
entity_type = "literal:order"
entity_id = "/id"
version = "/v"
occurred_at = "/at"

[[source.effect]]
kind = "upsert"
when = ["buyer.*"]
condition = ".skip != true"
table = "buyers"
key.id = "/id"
columns.name = { from = "/data/name", missing = "keep" }
columns.city = { from = "/data/city", missing = "keep" }
columns.body = ""

[[source.effect]]
kind = "upsert"
when = ["payment"]
table = "payments"
key.id = "/id"
states = { state = "/status", order = ["open", "paid"], paid = ["paid"] }
columns.status = { from = "/status", missing = "keep" }
columns.seen = "event:occurred_at"
"#;

const SCHEMA: &str = "create table if not exists buyers (id varchar(64) primary key, name text, city text, body text);
    create table if not exists payments (id varchar(64) primary key, status text, seen text);";

fn send(server: &Server, id: &str, body: &Value) {
    assert_eq!(hook(id, body.to_string()).send(server).status, 202);
}

#[test]
fn other_forms_are_reported_but_not_partial_updates_deletions_or_pings() {
    let store = &TestStore::sqlite();
    let server = store.receiver(CONFIG, SCHEMA).serve();
    let (fields, form) = (
        Some("none of the mapped fields"),
        Some("no type in the usual place"),
    );
    let cases = [
        (
            json!({ "type": "buyer.moved", "data": { "city": "Bandung" } }),
            None,
        ),
        (
            json!({ "type": "buyer.moved", "data": { "city": null } }),
            None,
        ),
        (
            json!({ "type": "buyer.updated", "data": { "age": 3 } }),
            None,
        ),
        (json!({ "type": "buyer.deleted" }), None),
        (json!({ "type": "buyer.moved", "skip": true }), None),
        (json!({ "code": "unwanted", "status": "open" }), None),
        (json!({ "type": "unwanted" }), None),
        (json!({ "id": null, "hello": true }), None),
        (json!({ "type": "buyer.credited", "data": {} }), fields),
        (json!({ "type": "buyer.updated", "name": "Ada" }), fields),
        (json!({ "type": "payment" }), Some("no state")),
        (
            json!({ "type": "payment", "status": "paid" }),
            Some("no time"),
        ),
        (json!({ "paid": 5 }), form),
        (json!({ "code": "00" }), form),
        // This one is dismissed by now.
        (json!({ "paid": 6 }), None),
    ];
    for (number, (mut body, lack)) in cases.into_iter().enumerate() {
        body["v"] = json!(1);
        body.as_object_mut()
            .unwrap()
            .entry("id")
            .or_insert(json!(number));
        send(&server, &format!("e-{number}"), &body);
        store.wait_applied();
        if let Some(lack) = lack {
            assert_has(
                &status(&server),
                &format!("do not match its effects: 1 event had {lack} [events_mismatched]\n"),
            );
            server
                .start
                .succeeds(&["sources", "dismiss", "orders", "events_mismatched"]);
        }
        assert_eq!(status(&server), "All is well\n", "{body}");
    }
    send(
        &server,
        "no-entity",
        &json!({ "type": "buyer.moved", "v": 1 }),
    );
    send(
        &server,
        "no-time",
        &json!({ "type": "buyer.moved", "id": 99 }),
    );
    assert_has(&status(&server), "2 dead letters");
}

fn one_mismatch_among_many_events_is_a_problem_until_it_is_replayed(store: &TestStore) {
    let mut server = store.receiver(CONFIG, SCHEMA).serve();
    for number in 0..60 {
        let object = if number == 30 { "buyer" } else { "data" };
        let body =
            json!({ "type": "buyer.created", "id": number, "v": 1, object: { "name": "Ada" } });
        send(&server, &format!("e-{number}"), &body);
    }
    store.wait_applied();
    count(store, &mut server);
    assert_has(&status(&server), "newest events: e-30\n");
    server.start.succeeds(&["doctor"]);
    server.terminate();
    server.wait_ended();
    let corrected = CONFIG.replace(r#""/data/name""#, r#"["/data/name", "/buyer/name"]"#);
    server = store.receiver(&corrected, SCHEMA).serve();
    let replay = "events replay --source orders --force --yes --because form --wait";
    server.start.succeeds(&Vec::from_iter(replay.split(' ')));
    store.wait_applied();
    assert_eq!(
        store.query("select name from buyers where id = '30'"),
        "Ada"
    );
    assert_eq!(status(&server), "All is well\n");
}

#[test]
fn the_null_that_a_mismatched_event_wrote_needs_a_rebuild_after_the_replay() {
    let store = &TestStore::sqlite();
    let config = CONFIG.replace(r#"missing = "keep""#, r#"missing = "null""#);
    let mut server = store.receiver(&config, SCHEMA).serve();
    let body = json!({ "type": "buyer.created", "id": 1, "v": 1, "buyer": { "name": "Ada" } });
    send(&server, "e-1", &body);
    store.wait_applied();
    assert_has(&status(&server), "[events_mismatched]");
    server.terminate();
    server.wait_ended();

    let corrected = config.replace(r#""/data/name""#, r#"["/data/name", "/buyer/name"]"#);
    server = store.receiver(&corrected, SCHEMA).serve();
    let run = |line: &str| server.start.succeeds(&Vec::from_iter(line.split(' ')));
    run("events replay e-1 --force --yes --wait");
    assert_eq!(store.query("select count(name) from buyers"), "0");

    assert_has(&run("explain events_mismatched"), "rebuild TABLE --columns");
    run("rebuild buyers --columns name --yes");
    assert_eq!(store.query("select name from buyers"), "Ada");
    assert_eq!(status(&server), "All is well\n");
}

on_each_store! {
    one_mismatch_among_many_events_is_a_problem_until_it_is_replayed;
}
