//! With `store.compression`, bodies take less space, and everything that reads one still gets its
//! exact bytes.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;

use crate::support::{
    Application, Connection, Kind, ORDERS, Server, Start, TestStore, assert_has, eventually, hook,
    on_each_store, order,
};

on_each_store! {
    every_reader_gets_the_exact_bytes;
    a_node_without_the_setting_reads_what_another_compressed;
    a_damaged_body_is_neither_applied_nor_sent;
}

const TABLES: &str = "create table if not exists orders (entity_id varchar(99) primary key, status text, version bigint, last_event_id text)";
const ZSTD: &str = "compression = 'zstd'";

/// Returns an order of 8 KB, with white space that a parser would not keep.
fn large(entity: &str, version: i64, status: &str) -> String {
    let items = "{ \"name\" : \"Zoë's kettle\",\t\"price\": 1.50 },\r\n".repeat(170);
    let start = format!("{{\"items\": [{items} null], \"buyer\": \"{entity}@example.test\",");
    order(entity, version, status).replacen('{', &start, 1)
}

fn receiver(store: &TestStore, application: &Application, setting: &str, more: &str) -> Start {
    let config = format!(
        "{more}\n{ORDERS}\n[[source.effect]]\nkind = 'message'\nto = 'app'\n\n[[destination]]\nid = 'app'\nkind = 'http'\n \
        url = 'http://127.0.0.1:{}/'\nsecret = 'env:APP_SECRET'\nretry = {{ base = '100ms', cap = '100ms' }}",
        application.port()
    );
    Start::new(&config)
        .store(&format!("{}\n{setting}", store.settings))
        .file("schema.sql", TABLES)
        .env("APP_SECRET", "whsec_bm90LWEtcmVhbC1zZWNyZXQtZm9yLXRlc3Rz")
}

fn accept(server: &Server, id: &str, body: &str) {
    assert_eq!(hook(id, body).send(server).says(), "202 accepted");
}

fn bodies(application: &Application) -> Vec<String> {
    let asked = application.asked();
    asked.iter().map(|asked| asked["body"].clone()).collect()
}

/// Lists how each body is stored.
fn forms(store: &TestStore) -> String {
    store.query("select coalesce(encoding, 'raw') from webhook_payloads order by seq")
}

fn every_reader_gets_the_exact_bytes(store: &TestStore) {
    // The first attempt may come from memory. The second one is read.
    let is_first = AtomicBool::new(true);
    let application = Application::answering(0, move |_| {
        if is_first.swap(false, Ordering::SeqCst) {
            500
        } else {
            204
        }
    });
    let server = receiver(
        store,
        &application,
        ZSTD,
        "[admin]\n listen = '127.0.0.1:0'",
    )
    .serve();
    let body = large("o-1", 1, "paid");
    accept(&server, "e-1", &body);
    eventually("it is sent twice", || application.asked().len() == 2);
    let stored = "select encoding, raw_bytes from webhook_payloads where length(body) < 400";
    assert_eq!(store.query(stored), format!("zstd|{}", body.len()));

    server.start.succeeds(&[
        "events",
        "replay",
        "--id",
        "e-1",
        "--yes",
        "--to",
        "app",
        "--because",
        "a test",
    ]);
    eventually("it is replayed", || application.asked().len() == 3);
    assert_eq!(bodies(&application), [&*body; 3]);

    let exported = server.run(&[
        "events",
        "export",
        "--source",
        "orders",
        "--where",
        ".buyer == \"o-1@example.test\"",
    ]);
    let exported: Value = serde_json::from_slice(&exported.stdout).unwrap();
    assert_eq!(
        exported["body"],
        serde_json::from_str::<Value>(&body).unwrap()
    );
    assert_has(
        &server.start.succeeds(&["events", "show", "e-1", "--body"]),
        "o-1@example.test",
    );

    let token = server.run(&["token", "create", "ada", "--role", "operator"]);
    let bearer = format!("Bearer {}", String::from_utf8_lossy(&token.stdout).trim());
    let console = Connection::open(&server.admin_address());
    let shown = console.ask(
        "GET /api/v1/events/e-1?body=true",
        &[("Authorization", &bearer)],
        "",
    );
    assert_has(&shown.text(), "o-1@example.test");

    let duplicate = hook("e-1", body.replace('\t', " ")).send(&server);
    assert_eq!(duplicate.says(), "200 duplicate");
    let variant = hook("e-1", large("o-1", 1, "refunded")).send(&server);
    assert_has(&variant.says(), "rejected_inconsistent_duplicate");

    store.run("update orders set status = 'overwritten'");
    server.start.succeeds(&["rebuild", "orders", "--yes"]);
    assert_eq!(store.query("select status from orders"), "paid");

    server.reload();
    accept(&server, "e-2", &large("o-2", 1, "paid"));
    assert_eq!(forms(store), "zstd\nzstd");
    let found = server
        .start
        .succeeds(&["entities", "search", "O-2@example.test"]);
    assert_has(&found, "o-2");
    assert!(!found.contains("o-1"), "{found}");

    eventually("all are sent", || application.asked().len() == 4);
    let short = receiver(store, &application, ZSTD, "[retention]\npayloads = '1ms'");
    eventually("both are pruned", || {
        short.succeeds(&["prune"]);
        forms(store).is_empty()
    });
}

fn a_node_without_the_setting_reads_what_another_compressed(store: &TestStore) {
    let application = Application::answering(0, |_| 204);
    let sent = [
        large("o-1", 1, "paid"),
        order("o-2", 1, "short"),
        large("o-3", 1, "plain"),
    ];
    let first = receiver(store, &application, ZSTD, "[worker]\ncount = 0").serve();
    accept(&first, "e-1", &sent[0]);
    accept(&first, "e-2", &sent[1]);
    drop(first);
    let second = receiver(store, &application, "", "").serve();
    accept(&second, "e-3", &sent[2]);
    eventually("all are sent", || application.asked().len() == 3);
    assert!(sent.iter().all(|body| bodies(&application).contains(body)));
    assert_eq!(
        store.query("select status from orders order by entity_id"),
        "paid\nshort\nplain"
    );
    assert_eq!(forms(store), "zstd\nraw\nraw");
}

fn a_damaged_body_is_neither_applied_nor_sent(store: &TestStore) {
    let application = Application::answering(0, |_| 500);
    let server = receiver(store, &application, ZSTD, "").serve();
    let body = large("o-1", 1, "paid");
    accept(&server, "e-1", &body);
    eventually("it is sent", || !application.asked().is_empty());
    store.run(match store.kind {
        None => "drop trigger webhook_payloads_append_only",
        Some(Kind::Postgres) => "drop trigger webhook_payloads_append_only on webhook_payloads",
        Some(Kind::MySql(_)) => "do 0",
    });
    store.run("update webhook_payloads set body = substr(body, 1, 60)");
    let reason = |table: &str| {
        store.query(&format!(
            "select processing_status, status_reason from {table}"
        ))
    };
    eventually("the message is given up", || {
        reason("webhook_outbox") == "dead_letter|payload_damaged"
    });
    assert!(bodies(&application).iter().all(|sent| *sent == body));

    assert_has(
        &server.start.fails(&["events", "export"]),
        "skipped e-1 (#1)",
    );
    server
        .start
        .succeeds(&["events", "replay", "e-1", "--force", "--yes"]);
    eventually("the replay fails", || {
        store.query("select count(*) from webhook_attempts where reason = 'payload_damaged'") == "1"
    });
}

#[test]
#[ignore = "needs PostgreSQL"]
fn bodies_without_the_setting_are_compressed_with_lz4_on_postgres() {
    let (store, application) = (
        TestStore::on(Kind::Postgres),
        Application::answering(0, |_| 204),
    );
    let server = receiver(&store, &application, "", "").serve();
    accept(&server, "e-1", &large("o-1", 1, "paid"));
    let stored = "select pg_column_compression(body), convert_from(body, 'UTF8')::json ->> 'status' from webhook_payloads";
    assert_eq!(store.query(stored), "lz4|paid");
}

#[test]
fn init_turns_it_on() {
    let start = Start::new("");
    std::fs::remove_file(start.folder.path().join("sekali.toml")).unwrap();
    start.succeeds(&["init", "--preset", "github"]);
    assert_has(&start.read("sekali.toml"), "compression = \"zstd\"");
}
