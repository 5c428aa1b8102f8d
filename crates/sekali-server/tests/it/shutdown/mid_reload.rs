//! A stop that interrupts a reload waits for the work of both engines.

use crate::support::{Database, Kind, Start, eventually, hook};

const CONFIG: &str = "
[worker]
count = 1

[[source]]
id = 'orders'
scheme = 'timestamped'
secrets = ['env:ORDERS_SECRET']
map = { event_id = '/event', event_type = '/type', entity_id = '/id', version = '/seconds' }
[[source.effect]]
kind = 'sql'
order = 'none'
statements = ['select pg_sleep(cast(:seconds as int))', 'insert into visits values (:id)']
parameters = { id = '/id', seconds = '/seconds' }
";

/// A reload has to record this effect's columns.
const NEW_EFFECT: &str = "
[[source.effect]]
kind = 'upsert'
when = ['note']
table = 'notes'
key = { id = '/id' }
columns = { last_event = '/event' }
";

/// The second event fails, so its worker needs a further transaction to record that.
const TABLES: &str = "
create table if not exists visits (id text check (id <> 'second'));
create table if not exists notes (id text primary key, last_event text);
";

#[test]
#[ignore = "needs PostgreSQL"]
fn a_stop_during_a_reload_leaves_no_event_leased() {
    let database = Database::borrow(Kind::Postgres, &["receiver"]);
    let url = database.url("receiver");
    let mut server = Start::new(CONFIG)
        .store(&format!("url = '{url}'\nallow_unsafe_durability = true"))
        .file("schema.sql", TABLES)
        .serve();
    let send = |id: &str, seconds: u32| {
        let body =
            format!(r#"{{"event": "{id}", "type": "visit", "id": "{id}", "seconds": {seconds}}}"#);
        assert_eq!(hook(id, body).send(&server).status, 202);
    };
    let is_running = |id: &str| {
        let sleeping = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'";
        let done = format!(
            "select count(*) from webhook_inbox where event_id = '{id}' \
             and processing_status in ('processed', 'dead_letter')"
        );
        database.count(&done) == 1 || database.count(sleeping) > 0
    };

    // The old engine's only worker is busy, so the new engine takes the second event.
    // The lock holds the reload up just after that engine has started.
    let lock = database.lock("webhook_ordered_names");
    send("first", 2);
    eventually("the first event runs", || is_running("first"));
    send("second", 4);
    let file = server.start.read("sekali.toml");
    let file = file.replace(
        "[[source.effect]]",
        &format!("{NEW_EFFECT}[[source.effect]]"),
    );
    std::fs::write(server.folder().join("sekali.toml"), file).unwrap();
    server.signal("HUP");
    eventually("the first event is done", || {
        database.count("select count(*) from visits") > 0
    });
    eventually("the second event runs", || is_running("second"));

    server.terminate();
    server.wait_for_log("server.stopping");
    drop(lock);
    assert!(server.wait_ended().success());
    let failed = "select count(*) from webhook_inbox where status_reason = 'constraint'";
    assert_eq!(database.count(failed), 1, "{}", server.log());
}
