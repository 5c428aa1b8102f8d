//! A mapped field that a sender stops sending is a problem until it returns.

use serde_json::{Value, json};

use crate::alerts::{ALERTS, types};
use crate::support::{Server, TestStore, assert_has, eventually, hook, on_each_store};

const CONFIG: &str = r#"
[[source]]
id = "orders"
scheme = "timestamped"
secrets = ["env:ORDERS_SECRET"]
map = { event_id = "/id", event_type = "/type", entity_id = "/id", version = "/version" }

[[source.effect]]
kind = "upsert"
table = "buyers"
key = { id = "/id" }
columns.email = { from = "/email", missing = "null" }
columns.name = { from = ["/name", "/full_name"], missing = "null" }
columns.city = { from = "/address/city", missing = "null" }
"#;

const SCHEMA: &str = "create table if not exists buyers (id varchar(64) primary key, email text, name text, city text);";

fn send(server: &Server, event_type: &str, numbers: std::ops::Range<u32>, fields: &Value) {
    for number in numbers {
        let id = format!("{event_type}-{number}");
        let mut body = fields.clone();
        body["id"] = json!(id);
        body["type"] = json!(event_type);
        body["version"] = json!(1);
        assert_eq!(hook(&id, body.to_string()).send(server).status, 202);
    }
}

/// Waits until a round has covered all events, and returns the output of `sekali status`.
fn status(store: &TestStore, server: &Server) -> String {
    let covered = "select count(*) from webhook_cursors where name = 'webhook_fields' and last_id = (select max(seq) from webhook_inbox)";
    eventually("the events are checked", || store.query(covered) == "1");
    String::from_utf8(server.run(&["status"]).stdout).unwrap()
}

fn a_missing_field_is_a_problem_until_it_returns_or_is_unmapped(store: &TestStore) {
    const MISSING: &str = "1 problem\n- source orders no longer sends /email\n";
    let old =
        json!({ "email": "ada@example.com", "name": "Ada", "address": { "city": "Bandung" } });
    // Neither a fallback nor a null is missing.
    let new = json!({ "full_name": "Ada", "address": null });
    let watching = format!("{CONFIG}{ALERTS}");

    // The first round learns from events that were stored without a watcher.
    let mut server = store.receiver(CONFIG, SCHEMA).serve();
    send(&server, "paid", 0..20, &old);
    send(&server, "paid", 20..25, &new);
    // A busier type that still has the field hides nothing.
    send(&server, "created", 0..50, &old);
    server.terminate();
    server.wait_ended();
    server = store.receiver(&watching, SCHEMA).serve();
    assert_has(&status(store, &server), MISSING);
    eventually("the alert is sent", || {
        types(&server) == ["field_missing.raised"]
    });

    server.terminate();
    server.wait_ended();
    server.restart();
    send(&server, "paid", 25..50, &new);
    assert_has(&status(store, &server), MISSING);
    send(&server, "paid", 50..70, &old);
    assert_has(&status(store, &server), "All is well");
    send(&server, "paid", 70..75, &new);
    send(&server, "created", 50..55, &new);
    assert_has(&status(store, &server), MISSING);

    server.terminate();
    server.wait_ended();
    server = store
        .receiver(&watching.replace("/email", "/mail"), SCHEMA)
        .serve();
    eventually("the old path is forgotten", || {
        server.run(&["status"]).status.success()
    });
}

on_each_store! {
    a_missing_field_is_a_problem_until_it_returns_or_is_unmapped;
}
