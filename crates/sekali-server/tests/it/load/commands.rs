//! Commands work on a page of events with each statement, and read each event only a few times.
//!
//! `bench/run commands` has their times.

use sekali_model::limits::NEVER_MS;
use sekali_testkit::proxy::Proxy;
use serde_json::{Value, json};

use crate::support::{Kind, Shop, Start, TestStore, assert_has, eventually, hook, on_each_server};

on_each_server! {
    no_command_takes_a_statement_for_each_event;
    dead_messages_are_changed_in_pages;
}

/// Half of them create an order, and the others pay it.
const EVENTS: usize = 2000;
const ORDERS: usize = EVENTS / 2;

const SOURCE: &str = r#"
[worker]
apply_budget = "1h"

[[source]]
id = "orders"
scheme = "timestamped"
secrets = ["env:ORDERS_SECRET"]
batch = ["/*"]
map = { event_id = "/id", event_type = "/type", entity_id = "/code", version = "/version", customer_id = "/email" }

[[source.effect]]
kind = "upsert"
when = ["order.*"]
table = "orders"
key.code = "/code"
columns.status = "/type"

[[source.effect]]
kind = "upsert"
when = ["product.created"]
table = "products"
key.code = "/code"
columns.name = "/name"
"#;
const MESSAGES: &str = r#"
[[source.effect]]
kind = "message"
when = ["order.*"]
to = "archive"

[[destination]]
id = "archive"
kind = "file"
path = "archive.jsonl"
"#;
const TABLES: &str =
    "create table if not exists orders (code varchar(20) primary key, status text);
    create table if not exists products (code varchar(20) primary key, name text)";

fn no_command_takes_a_statement_for_each_event(kind: Kind) {
    let store = TestStore::on(kind);
    let (proxy, url) = store.recorded();
    let start = Start::new(SOURCE).store(&store.settings.replace(&store.url, &url));
    let mut shop = Shop::serve(&store, start.file("schema.sql", TABLES));
    send_events(&shop, &store);

    let replay = "events replay --type order.paid --force --yes --because test --per-second 10000";
    counted(&shop, &proxy, &format!("{replay} --wait"));
    let replayed = "webhook_attempts where status = 'processed' and attempt > 0";
    assert!(shop.count(replayed) >= EVENTS + ORDERS);

    // Only the commands' own reads count from here on.
    shop.server.terminate();
    shop.server.wait_ended();
    store.run("update orders set status = 'wrong'");
    store.run("update webhook_inbox set received_at = 1000");
    if kind == Kind::Postgres {
        store.run("vacuum analyze");
    }

    // Each command has the most entries of the inbox's key that it may read for an event.
    for (command, says, most_reads) in [
        ("rebuild products --dry-run", "products", 5),
        ("rebuild orders --dry-run", "1000", 10),
        ("rebuild orders --yes", "1000", 10),
        ("entities search buyer7@example.test", "o-7", 4),
        (
            "entities erase orders --customer buyer7@example.test --yes",
            "rased",
            6,
        ),
        (
            "entities erase --matching 9@example.test --partial --yes",
            "rased",
            7,
        ),
        // A prune also looks up the event of each body and attempt.
        ("prune", "", 8),
    ] {
        let before = inbox_reads(&store);
        assert_has(&counted(&shop, &proxy, command), says);
        let reads = (inbox_reads(&store) - before).div_ceil(EVENTS);
        assert!(
            reads <= most_reads,
            "{command}: {reads} reads of each event"
        );
    }
    assert_eq!(shop.count("orders where status = 'wrong'"), 0);
    assert_eq!(shop.count("webhook_payloads"), 0);
}

fn dead_messages_are_changed_in_pages(kind: Kind) {
    let store = TestStore::on(kind);
    let (proxy, url) = store.recorded();
    let start = Start::new(&format!("{SOURCE}{MESSAGES}"));
    let start = start.store(&store.settings.replace(&store.url, &url));
    let mut shop = Shop::serve(&store, start.file("schema.sql", TABLES));
    send_events(&shop, &store);
    eventually("the messages are sent", || {
        shop.count("webhook_outbox where processing_status = 'processed'") == EVENTS
    });
    shop.server.terminate();
    shop.server.wait_ended();

    // The first message of each order becomes a dead letter, after the second was sent.
    let first_ones = "inbox_seq in (select seq from webhook_inbox where source_version = 0)";
    for (command, result) in [
        ("messages redrive --all", "'received' and stale = 1"),
        ("events redrive --result failed", "'received' and stale = 1"),
        ("messages discard --all", "'discarded' and stale = 0"),
    ] {
        store.run(&format!(
            "update webhook_outbox set processing_status = 'dead_letter', next_attempt_at = {NEVER_MS}, \
             stale = 0 where {first_ones}"
        ));
        proxy.take_transcript();
        shop.succeeds(command);
        let round_trips = proxy.take_transcript().round_trips;
        assert!(round_trips < ORDERS / 2, "{command}: {round_trips}");

        let changed = format!("webhook_outbox where processing_status = {result}");
        assert_eq!(shop.count(&changed), ORDERS, "{command}");
    }
}

fn send_events(shop: &Shop<'_>, store: &TestStore) {
    let events = Vec::from_iter((0..EVENTS).map(event));
    for batch in events.chunks(200) {
        let reply = hook("any", json!(batch).to_string()).send(&shop.server);
        assert_eq!(reply.says(), "202 accepted");
    }
    store.wait_applied();
}

fn event(number: usize) -> Value {
    let (order, version) = (number / 2, number % 2);
    let event_type = ["order.created", "order.paid"][version];
    json!({
        "id": format!("e-{number}"),
        "type": event_type,
        "code": format!("o-{order}"),
        "version": version,
        "email": format!("buyer{order}@example.test"),
    })
}

/// Runs a command, asserts that it takes fewer statements than there are orders, and returns
/// what it has printed.
#[track_caller]
fn counted(shop: &Shop<'_>, proxy: &Proxy, command: &str) -> String {
    proxy.take_transcript();
    let printed = shop.succeeds(command);
    let statements = proxy.take_transcript().statements.len();
    assert!(statements < ORDERS, "{command}: {statements} statements");
    printed
}

/// Returns how many entries of the inbox's primary key were read so far.
/// Only PostgreSQL counts that for each database.
fn inbox_reads(store: &TestStore) -> usize {
    if store.kind != Some(Kind::Postgres) {
        return 0;
    }
    // A session reports its counts when it ends.
    let sessions = "select count(*) from pg_stat_activity where datname = current_database() and application_name = 'sekali'";
    eventually("the sessions have ended", || store.query(sessions) == "0");
    let reads =
        "select idx_tup_read from pg_stat_user_indexes where indexrelname = 'webhook_inbox_pkey'";
    store.query(reads).parse().unwrap()
}
