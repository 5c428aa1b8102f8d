//! A bulk redrive takes several transactions, and a worker runs beside it.

use serde_json::json;

use crate::support::{Connection, TestStore, eventually, hook, on_each_store};

/// Adds up the numbers of the events.
const COUNTER: &str = "
[[source]]
id = 'counter'
scheme = 'timestamped'
secrets = ['env:ORDERS_SECRET']
map = { event_id = '/id', entity_id = '/entity' }
retry = { max_attempts = 1 }
[[source.effect]]
kind = 'sql'
order = 'none'
no_row = 'skip'
statements = ['update counter set total = total + :n']
parameters = { n = { from = '/n', type = 'integer' } }
";

/// More than two batches.
const EVENTS: usize = 401;

on_each_store! {
    dead_letters_are_queued_oldest_first: rule;
}

fn dead_letters_are_queued_oldest_first(store: &TestStore) {
    store.run("create table counter (total integer); insert into counter values (0)");
    let server = store.receiver(COUNTER, "").serve();
    store.run(&crate::support::break_writes(store.kind, "counter"));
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

    store.run(&crate::support::mend_writes(store.kind, "counter"));
    server.start.succeeds(&["events", "redrive", "--all"]);
    store.wait_applied();
    let queued = store.query(
        "select i.event_id from webhook_attempts a join webhook_inbox i on i.seq = a.inbox_seq where a.reason = 'redriven' order by a.id",
    );
    let oldest_first: Vec<String> = (1..=EVENTS).map(|n| format!("e{n}")).collect();
    assert_eq!(queued, oldest_first.join("\n"));
    let total = (1..=EVENTS).sum::<usize>().to_string();
    assert_eq!(store.query("select total from counter"), total);
}
