//! A bulk redrive takes several transactions, and a worker runs beside it.

use serde_json::json;

use crate::support::{Connection, TestStore, eventually, hook, on_each_store};

/// Counts the events that follow their predecessor. No order protects the row, so two workers could pass each other.
const COUNTER: &str = "
[worker]
count = 1
[[source]]
id = 'counter'
scheme = 'timestamped'
secrets = ['env:ORDERS_SECRET']
map = { event_id = '/id', entity_id = '/entity' }
retry = { max_attempts = 1 }
[[source.effect]]
kind = 'sql'
statements = ['update counter set reached = :n where reached + 1 = :n']
parameters = { n = { from = '/n', type = 'integer' } }
";

/// More than two batches.
const EVENTS: usize = 401;

on_each_store! {
    dead_letters_are_applied_oldest_first;
}

fn dead_letters_are_applied_oldest_first(store: &TestStore) {
    store.run("create table counter (reached integer); insert into counter values (0)");
    let server = store.receiver(COUNTER, "").serve();
    store.run("alter table counter rename to hidden");
    let mut connection = Connection::open(server.address());
    for n in 1..=EVENTS {
        let id = format!("e{n}");
        let body = json!({ "id": id, "entity": "one", "n": n }).to_string();
        let reply = hook(&id, body).to("counter").send_on(&mut connection);
        assert_eq!(reply.expect("an answer").says(), "202 accepted");
    }
    let dead = "select count(*) from webhook_inbox where processing_status = 'dead_letter'";
    let all = EVENTS.to_string();
    eventually("all are dead letters", || store.query(dead) == all);

    store.run("alter table hidden rename to counter");
    server.start.succeeds(&["events", "redrive", "--all"]);
    store.wait_applied();
    assert_eq!(store.query("select reached from counter"), all);
}
