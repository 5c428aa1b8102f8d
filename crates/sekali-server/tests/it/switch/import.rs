//! `sekali import-keys`, with each database as the handler's and as the store.

use serde_json::{Value, json};

use super::{Kind, TestStore, guide_block, read_sql};
use crate::support::{Start, assert_has, hook, on_each_store};

on_each_store! {
    completed_keys_keep_their_answers;
    a_dry_run_fails_if_the_real_run_would;
    keys_keep_their_tenants;
    queries_only_read;
}

const CONFIG: &str = r#"
[[source]]
id = "orders"
mode = "sync"
scheme = "timestamped"
secrets = ["env:ORDERS_SECRET"]
map.event_id = "/id"
"#;

fn import<'a>(options: &[&'a str]) -> Vec<&'a str> {
    [["import-keys", "orders"].as_slice(), options].concat()
}

fn migrated(start: Start) -> Start {
    start.succeeds(&["migrate"]);
    start
}

fn origin(start: &Start, id: &str) -> Value {
    let output = start
        .command(&["events", "show", id, "--json"])
        .output()
        .unwrap();
    serde_json::from_slice::<Value>(&output.stdout).unwrap()["event"]["origin"].take()
}

fn a_dry_run_fails_if_the_real_run_would(store: &TestStore) {
    let start = store.receiver(CONFIG, "");
    let real = import(&["--query=select 'evt_1' as event_id"]);
    let dry = [&real[..], &["--dry-run"]].concat();
    // An empty SQLite file gets its tables from any command.
    if store.kind.is_some() {
        assert_has(&start.fails(&dry), "`sekali migrate`");
        assert_has(&start.fails(&real), "`sekali migrate`");
    }

    let start = migrated(start);
    assert_has(&start.succeeds(&dry), "1 completed");
    assert_eq!(store.query("select count(*) from webhook_inbox"), "0");

    store.run("alter table webhook_inbox rename column http_status to renamed");
    assert_has(&start.fails(&dry), "http_status");
    assert_has(&start.fails(&real), "http_status");
}

fn completed_keys_keep_their_answers(store: &TestStore) {
    store.run(&read_sql("php/before.sql"));
    store.run(
        r#"insert into webhook_idempotency_keys values
        ('done', 'paid', 'completed', 201, '{"receipt": 7}'), ('bare', 'paid', 'completed', null, null),
        ('failed', 'paid', 'failed', 500, '{}'), ('stuck', 'paid', 'processing', null, null),
        ('busy', 'paid', 'completed', 503, '{}')"#,
    );
    let start = migrated(store.receiver(CONFIG, ""));
    let table = "--table=webhook_idempotency_keys";
    assert_has(
        &start.succeeds(&import(&[table, "--dry-run"])),
        "2 completed, 3 failed",
    );
    assert_has(
        &start.succeeds(&import(&[table])),
        "2 imported, 0 already stored, 3 skipped",
    );
    assert_has(
        &start.succeeds(&import(&[table])),
        "0 imported, 2 already stored",
    );
    assert_eq!(origin(&start, "done"), "imported");

    store.run("insert into webhook_idempotency_keys values ('odd', 'paid', 'settled', null, null)");
    assert_has(&start.fails(&import(&[table])), "\"settled\" is unknown");
    assert_has(
        &start.succeeds(&import(&[table, "--completed=completed,settled"])),
        "1 imported, 2 already stored",
    );

    let server = start.serve();
    let send = |id: &str, amount: u32| {
        hook(id, json!({"id": id, "amount": amount}).to_string()).send(&server)
    };
    for amount in [1, 2] {
        let reply = send("done", amount);
        assert_eq!((reply.status, reply.json()), (201, json!({"receipt": 7})));
        assert_eq!(reply.header("content-type"), Some("application/json"));
        assert_eq!(send("bare", amount).status, 200);
    }
    for id in ["failed", "stuck", "busy"] {
        assert_eq!(send(id, 1).status, 200);
        assert_eq!(origin(&server.start, id), "webhook");
    }
}

fn keys_keep_their_tenants(store: &TestStore) {
    const ID: &str = "00000000-0000-4000-8000-00000000000a";
    let uuid = if store.kind == Some(Kind::MYSQL) {
        "char(36)"
    } else {
        "uuid"
    };
    store.run(&format!(
        "create table seen (event_id {uuid}, tenant_id bigint, processed boolean);
        insert into seen values ('{ID}', 1, true), ('{ID}', 2, false)"
    ));
    let table = import(&["--table=seen"]);
    assert_has(
        &migrated(store.receiver(CONFIG, "")).fails(&table),
        "the rows have tenants",
    );

    let config = CONFIG.replace("mode = \"sync\"", "map.scope = \"/shop\"");
    let server = store.receiver(&config, "").serve();
    assert_has(&server.start.succeeds(&table), "1 imported");
    let ids = "--query=select event_id from seen";
    assert_has(&server.start.fails(&import(&[ids])), "--tenant");
    assert_has(
        &server.start.succeeds(&import(&[ids, "--tenant=3"])),
        "1 imported",
    );
    for (shop, outcome) in [("1", "duplicate"), ("2", "accepted"), ("3", "duplicate")] {
        let reply = hook(ID, json!({"id": ID, "shop": shop}).to_string()).send(&server);
        assert_eq!(reply.outcome(), outcome, "shop {shop}");
    }
}

fn queries_only_read(store: &TestStore) {
    // More rows than the import buffers, so that it writes while it still reads.
    let rows: Vec<_> = (0..1200).map(|id| format!("({id})")).collect();
    store.run(&format!(
        "create table seen (event_id integer); insert into seen values {}",
        rows.join(",")
    ));
    let start = migrated(store.receiver(CONFIG, ""));
    for sql in [
        "delete from seen",
        "drop table seen",
        "commit; delete from seen",
    ] {
        assert_has(
            &start.fails(&import(&["--query", sql])),
            "could not read the keys",
        );
    }
    assert_has(
        &start.fails(&import(&["--query=select 1 as other"])),
        "no column event_id",
    );
    assert_has(&start.succeeds(&import(&["--table=seen"])), "1200 imported");
    assert_eq!(origin(&start, "1199"), "imported");
}

#[test]
#[ignore = "needs PHP and MariaDB"]
fn the_laravel_query_skips_failed_calls_on_mariadb() {
    let database = TestStore::on(Kind::MARIADB);
    database.run(
        r#"create table webhook_calls (name varchar(255), payload json, exception text);
        insert into webhook_calls values ('default', '{"id":"a"}', null), ('default', '{"id":"a"}', null),
        ('default', '{"id":"b"}', 'failed'), ('other', '{"id":"c"}', null)"#,
    );
    let start = migrated(Start::new(CONFIG));
    let arguments = import(&[
        "--from",
        &database.url,
        "--query",
        guide_block("webhook_calls"),
    ]);
    assert_has(&start.succeeds(&arguments), "2 rows: 1 imported");
    assert_eq!(origin(&start, "a"), "imported");
}
