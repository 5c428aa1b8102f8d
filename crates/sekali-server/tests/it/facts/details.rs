//! Detail codes tell apart the cases of one reason, and never outlive the state that they explain.

use serde_json::{Value, json};

use crate::support::{Server, TestStore, assert_has, hook, on_each_store};

const TOTALS: &str = "
[[source]]
id = 'orders'
scheme = 'timestamped'
secrets = ['env:ORDERS_SECRET']
wait_for_row = '0s'
map = { event_id = '/order', entity_id = '/order', version = '/version' }
[[source.effect]]
kind = 'update'
table = 'totals'
key.id = '/order'
columns.total = '/total'
";

on_each_store! {
    a_wait_that_ran_out_differs_from_a_refused_row;
}

/// Returns an event's reason and detail.
fn codes(server: &Server, id: &str) -> Value {
    let shown = server.run(&["events", "show", id, "--json"]).stdout;
    let event = &serde_json::from_slice::<Value>(&shown).unwrap()["event"];
    json!([event["reason"], event["status_detail"]])
}

fn a_wait_that_ran_out_differs_from_a_refused_row(store: &TestStore) {
    store.run("create table totals (id varchar(20) primary key, total integer check (total >= 0))");
    store.run("insert into totals values ('refused', 1)");
    let server = store.receiver(TOTALS, "").serve();
    for id in ["refused", "redriven", "old", "erased"] {
        let body = json!({ "order": id, "version": 1, "total": -5 });
        assert_eq!(hook(id, body.to_string()).send(&server).status, 202);
    }
    store.wait_applied();
    assert_eq!(codes(&server, "refused"), json!(["constraint", null]));
    assert_eq!(
        codes(&server, "old"),
        json!(["constraint", "wait_timed_out"])
    );
    assert_has(
        &server.start.succeeds(&["events", "list"]),
        "constraint (wait_timed_out)",
    );

    store.run("insert into totals values ('redriven', 1)");
    server.start.succeeds(&["events", "redrive", "redriven"]);
    store.wait_applied();
    assert_eq!(codes(&server, "redriven"), json!(["constraint", null]));
    assert_eq!(
        store.query("select count(status_detail) from webhook_inbox"),
        "2"
    );

    // Another attempt ends with the same reason, and leaves the detail.
    store.run("update webhook_inbox set processed_at = processed_at + 1 where event_id = 'old'");
    assert_eq!(codes(&server, "old"), json!(["constraint", null]));
    // Erasing hides the event's id.
    let seq = store.query("select seq from webhook_inbox where event_id = 'erased'");
    server
        .start
        .succeeds(&["events", "erase", "erased", "--yes"]);
    assert_eq!(
        codes(&server, &format!("#{seq}")),
        json!(["erased_by_operator", null])
    );
}
