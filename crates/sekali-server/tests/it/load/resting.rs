//! An idle node skips its checks and its history, and still notices whatever begins or ends a
//! problem.

use std::thread::sleep;

use sekali_db::{Database, Store, StoreSettings};
use sekali_status::idle::IdleWatch;
use sekali_status::watch::traffic::TrafficRecorder;
use sekali_testkit::proxy::Proxy;
use sekali_testkit::wire::NamedTransaction;

use crate::alerts::{ALERTS, types};
use crate::support::steps::POLL;
use crate::support::{Kind, Server, TestStore, eventually, hook, now_ms, on_each_server};

on_each_server! {
    every_writer_ends_a_rest;
}

/// A source whose events are dead letters at once.
const FAILING: &str = r#"
[admin]
 listen = "127.0.0.1:0"

[[source]]
id = "orders"
scheme = "timestamped"
secrets = ["env:ORDERS_SECRET"]
map.event_id = "header:X-Webhook-Id"
effect = [{ kind = "sql", order = "none", statements = ["insert into strict values (null)"] }]
retry = { base = "10ms", cap = "10ms", max_attempts = 1 }
"#;
const TABLE: &str = "create table if not exists strict (never_null integer not null)";

/// The query for changes, with which a round begins.
const LOOK: &str = "look for changes";
const HEARTBEAT: &str = "write to the database";

fn serve(store: &TestStore, sources: &str) -> (Server, Proxy) {
    let (proxy, url) = store.recorded();
    let start = store.receiver(&format!("{sources}{ALERTS}"), TABLE);
    let config = start.read("sekali.toml").replace(&store.url, &url);
    let start = start.with_short_timings().with_named_transactions();
    (start.file("sekali.toml", config).serve(), proxy)
}

/// Waits until a node has had six chances for a round in a row, and has skipped them all.
fn wait_until_it_rests(proxy: &Proxy) {
    let is_at_rest = |named: &&NamedTransaction| [POLL, HEARTBEAT, LOOK].contains(&&*named.step);
    let mut latest = Vec::new();
    eventually("the node rests", || {
        let all = proxy.named_transactions();
        latest = all.iter().rev().take_while(is_at_rest).cloned().collect();
        latest.iter().filter(|named| named.step == LOOK).count() >= 6
    });
    let is_one_statement = |named: &NamedTransaction| named.statements.len() <= 1;
    assert!(latest.iter().all(is_one_statement), "{latest:#?}");
}

fn a_node_rests_beside_a_dead_letter_and_follows_a_command(kind: Kind) {
    let store = TestStore::on(kind);
    let (server, proxy) = serve(&store, FAILING);
    assert_eq!(hook("e-1", "{}").send(&server).says(), "202 accepted");
    eventually("the alert is sent", || {
        types(&server) == ["event_dead_letter.raised"]
    });
    wait_until_it_rests(&proxy);

    // This is no work for the node, and wakes nothing.
    server
        .start
        .succeeds(&["events", "dismiss", "e-1", "--because", "test"]);
    eventually("the alert is resolved", || {
        types(&server) == ["event_dead_letter.raised", "event_dead_letter.resolved"]
    });
    assert!(server.start.succeeds(&["status"]).contains("All is well"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_node_rests_beside_a_dead_letter_and_follows_a_command_on_postgres() {
    a_node_rests_beside_a_dead_letter_and_follows_a_command(Kind::Postgres);
}

#[test]
#[ignore = "needs MariaDB"]
fn a_node_rests_beside_a_dead_letter_and_follows_a_command_on_mariadb() {
    a_node_rests_beside_a_dead_letter_and_follows_a_command(Kind::MARIADB);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_problem_that_comes_with_time_alone_is_not_slept_through_on_postgres() {
    // The warning begins 14 days before the end, and so only after the node has become idle.
    let until = sekali_model::text::time(now_ms() + 14 * 86_400_000 + 30_000);
    let secret = format!("{{ from = \"env:ORDERS_SECRET\", until = {until:?} }}");
    let store = TestStore::on(Kind::Postgres);
    let (server, _proxy) = serve(&store, &FAILING.replace("\"env:ORDERS_SECRET\"", &secret));
    eventually("the alert is sent", || {
        types(&server) == ["secret_ending.raised"]
    });
}

/// What other processes write, each with the table that it is deleted from again.
/// `NOW` is the present time.
const WRITES: [(&str, &str); 9] = [
    (
        "webhook_nodes",
        "(id, seen_at, report) values ('other', NOW, '{}')",
    ),
    (
        "webhook_reconciliations",
        "(source, api_host, findings) values ('orders/import', 'host', '{}')",
    ),
    (
        "webhook_deliveries",
        "(received_at, source, outcome, http_status, duration_us) values (NOW, 'orders', 'rejected', 401, 1)",
    ),
    (
        "webhook_attempts",
        "(inbox_seq, attempt, started_at, duration_us, status, decisions) values (1, 1, NOW, 1, 'failed', '[]')",
    ),
    (
        "webhook_outages",
        "(kind, subject, first_at, node_id, last_at, refused) values ('deliveries_lost', 'orders', NOW, 'n', NOW, 1)",
    ),
    (
        "webhook_applications",
        "(destination, source, handlers, updated_at) values ('app', '', '{}', NOW)",
    ),
    (
        "webhook_incidents",
        "(source, updated_at) values ('orders', NOW)",
    ),
    (
        "webhook_cursors",
        "(name, last_id) values ('webhook_fields', 7)",
    ),
    (
        "webhook_unhandled",
        "(source, scope, entity_type, entity_id, after_seq, awaited, found_at) values ('orders', '', 'order', 'o', 0, '[]', NOW - 5000)",
    ),
];

fn every_writer_ends_a_rest(kind: Kind) {
    let database = TestStore::on(kind);
    database.receiver("", "").succeeds(&["migrate"]);
    let mut settings = StoreSettings::beside(Database::parse(&database.url).unwrap());
    settings.allow_unsafe_durability = true;
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let store = runtime.block_on(Store::open(settings)).unwrap();
    let skips = |watch: &mut IdleWatch| {
        let can_skip = runtime.block_on(watch.can_skip_round(&store));
        watch.end_round(true);
        can_skip
    };

    // Each write gets a watch of its own, since a watch needs some seconds to rest again.
    let mut watches = WRITES.map(|_| IdleWatch::default());
    assert!(!watches.iter_mut().any(skips));
    sleep(TrafficRecorder::SETTLE_TIME);
    assert!(!watches.iter_mut().any(skips));

    // A node that has crashed, and an object whose webhook may still come, are no change.
    let insert = |table: &str, row: &str, at_ms: i64| {
        database.run(&format!(
            "insert into {table} {}",
            row.replace("NOW", &at_ms.to_string())
        ));
    };
    for (index, at_ms) in [(0, now_ms() - 60_000), (8, now_ms() + 60_000)] {
        let (table, row) = WRITES[index];
        insert(table, row, at_ms);
        assert!(skips(&mut watches[0]), "{table}");
        database.run(&format!("delete from {table}"));
    }

    for ((table, row), watch) in WRITES.iter().zip(&mut watches) {
        assert!(skips(watch), "before {table}");
        insert(table, row, now_ms());
        assert!(!skips(watch), "{table}");
        database.run(&format!("delete from {table}"));
    }
}
