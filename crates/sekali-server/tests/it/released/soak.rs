//! A released node beside a new one, on one database.
//! `./soak released` runs these tests with each release since 0.1.1.

use std::ffi::OsString;
use std::process::Command;

use serde_json::{Value, json};

use super::databases::show;
use crate::facts::overtaken;
use crate::forwarded::APPLICATION_SECRET;
use crate::handlers::model::{Model, Route, settle};
use crate::handlers::operations::{SOURCE, event};
use crate::handlers::order::{STRIPE, send_as_stripe};
use crate::handlers::post;
use crate::support::steps::CHECK_ALERTS;
use crate::support::{Application, Kind, Server, Start, TestStore, assert_has, eventually, hook};

const CONFIG: &str = r#"
[[source]]
id = "orders"
scheme = "timestamped"
secrets = ["env:ORDERS_SECRET"]
map = { event_id = "/id", event_type = "/type", entity_id = "/entity", occurred_at = "/at", time_unit = "seconds" }

[[source.effect]]
kind = "upsert"
when = ["customer"]
table = "users"
key = { id = "/entity" }
columns = { name = { from = "/name", missing = "keep" }, plan = { from = "/plan", missing = "keep" } }

[[source.effect]]
kind = "delete"
when = ["deleted"]
table = "users"
key = { id = "/entity" }

[[source.effect]]
kind = "upsert"
when = ["subscription"]
table = "users"
key = { id = "/customer" }
columns = { plan = "/plan" }
"#;

const TABLE: &str =
    "create table if not exists users (id varchar(40) primary key, name text, plan text);";
const CUSTOMERS: usize = 60;

fn send(node: &Server, (kind, entity, at): (&str, &str, i64), mut body: Value) {
    let id = format!("{entity}-{at}");
    (body["id"], body["type"]) = (json!(id), json!(kind));
    (body["entity"], body["at"]) = (json!(entity), json!(1_790_000_000 + at));
    assert_eq!(hook(&id, body.to_string()).send(node).status, 202);
}

#[expect(
    clippy::disallowed_methods,
    reason = "the binary is named in the environment"
)]
fn released() -> OsString {
    std::env::var_os("SEKALI_RELEASED").expect("SEKALI_RELEASED names the binary")
}

fn old_node(store: &TestStore, config: &str) -> Server {
    let mut old = store
        .receiver(config, TABLE)
        .env("APP_SECRET", APPLICATION_SECRET);
    old.program = released();
    old.serve()
}

fn rows_stay_right(store: &TestStore) {
    let mut old = old_node(store, CONFIG);
    let plan = |customer: &str, plan: &str| json!({ "customer": customer, "plan": plan });
    send(&old, ("subscription", "s1", 5), plan("a", "newest"));
    send(&old, ("customer", "b", 5), plan("b", "newest"));
    store.wait_applied();

    // Each customer has these events. Either node admits and applies them, in any order.
    let story = [
        ("customer", json!({ "name": "first", "plan": "first" })),
        ("deleted", json!({})),
        ("customer", json!({ "name": "second" })),
        ("customer", json!({ "name": "newest" })),
        ("customer", json!({})),
    ];
    let new = store.receiver(CONFIG, TABLE).serve();
    let (mut rng, mut events) = (
        fastrand::Rng::with_seed(1),
        Vec::from_iter(0..CUSTOMERS * story.len()),
    );
    rng.shuffle(&mut events);
    for number in events {
        let (customer, at) = (format!("c{}", number % CUSTOMERS), number / CUSTOMERS);
        let node = if rng.bool() { &old } else { &new };
        send(
            node,
            (story[at].0, &customer, at as i64),
            story[at].1.clone(),
        );
    }
    store.wait_applied();
    for node in [&old, &new] {
        assert!(
            node.metric("sekali_apply_batch_len_count") > 10.0,
            "both nodes apply events"
        );
    }
    let right = "select count(*) from users where name = 'newest' and plan is null";
    assert_eq!(store.query(right), CUSTOMERS.to_string());

    old.terminate();
    old.wait_ended();
    send(
        &new,
        ("subscription", "s1", 4),
        plan("a", "from before the upgrade"),
    );
    send(
        &new,
        ("subscription", "s2", 4),
        plan("b", "older than the old node's"),
    );
    store.wait_applied();
    assert_eq!(
        store.query("select plan from users where id in ('a', 'b')"),
        "newest\nnewest"
    );
}

const PAYMENTS: &str = r#"
[[source.effect]]
kind = "upsert"
when = ["payment"]
table = "bills"
key = { id = "/bill" }
columns = { status = "/status", attempt = "/entity" }
states = { state = "/status", attempt = "/entity", order = ["OPEN", "PAID", "ENDED"], paid = ["PAID"], failed = ["ENDED"] }

[[source.effect]]
kind = "upsert"
when = ["payment"]
table = "bill_items"
each = "/items"
parent = { bill = "/bill" }
key = { name = "item:" }
"#;

fn payments_and_lists_stay_right(store: &TestStore) {
    let version = Command::new(released()).arg("--version").output().unwrap();
    if String::from_utf8_lossy(&version.stdout).contains("0.1.1") {
        return; // It has neither.
    }
    store.query("create table bills (id varchar(40) primary key, status text, attempt text)");
    store.query(
        "create table bill_items (bill varchar(40), name varchar(40), primary key (bill, name))",
    );
    let config = format!("{CONFIG}{PAYMENTS}");
    let mut old = old_node(store, &config);
    let pay = |node: &Server, bill: usize, at: usize, (attempt, status): (&str, &str)| {
        let body =
            json!({ "bill": format!("b{bill}"), "status": status, "items": ["always", status] });
        send(
            node,
            ("payment", &format!("{attempt}{bill}"), at as i64),
            body,
        );
    };
    pay(&old, CUSTOMERS, 0, ("x", "OPEN"));
    store.wait_applied();

    // The attempt x is paid and then voided, y is paid, and z expires.
    let story = [
        ("x", "PAID"),
        ("x", "ENDED"),
        ("y", "OPEN"),
        ("y", "PAID"),
        ("z", "ENDED"),
    ];
    let new = store.receiver(&config, TABLE).serve();
    let mut rng = fastrand::Rng::with_seed(1);
    let mut events = Vec::from_iter(0..CUSTOMERS * story.len());
    rng.shuffle(&mut events);
    for number in events {
        let at = number / CUSTOMERS;
        pay(
            if rng.bool() { &old } else { &new },
            number % CUSTOMERS,
            at,
            story[at],
        );
    }
    store.wait_applied();
    for node in [&old, &new] {
        let batches = node.metric("sekali_apply_batch_len_count");
        assert!(batches > 10.0, "both nodes apply events");
    }
    for right in [
        "bills where status = 'PAID' and attempt like 'y%'",
        "bill_items where name = 'ENDED'",
    ] {
        let count = store.query(&format!("select count(*) from {right}"));
        assert_eq!(count, CUSTOMERS.to_string(), "{right}");
    }
    let items = store.query("select count(*) from bill_items");
    assert_eq!(items, (2 * CUSTOMERS + 2).to_string());

    old.terminate();
    old.wait_ended();
    store.query("update bills set status = 'paid' where status = 'OPEN'");
    pay(&new, CUSTOMERS, 1, ("x", "ENDED"));
    store.wait_applied();
    let status = store.query(&format!(
        "select status from bills where id = 'b{CUSTOMERS}'"
    ));
    assert_eq!(status, "paid");
}

#[test]
#[ignore = "needs a released binary: ./soak runs it"]
fn payments_and_lists_stay_right_on_postgres() {
    payments_and_lists_stay_right(&TestStore::on(Kind::Postgres));
}

#[test]
#[ignore = "needs a released binary: ./soak runs it"]
fn payments_and_lists_stay_right_on_mariadb() {
    payments_and_lists_stay_right(&TestStore::on(Kind::MARIADB));
}

#[test]
#[ignore = "needs a released binary: ./soak runs it"]
fn rows_stay_right_on_postgres() {
    rows_stay_right(&TestStore::on(Kind::Postgres));
}

#[test]
#[ignore = "needs a released binary: ./soak runs it"]
fn rows_stay_right_on_mariadb() {
    rows_stay_right(&TestStore::on(Kind::MARIADB));
}

#[test]
#[ignore = "needs a released binary: ./soak runs it"]
fn an_old_node_sends_the_exact_bytes_that_a_node_with_compression_received() {
    for kind in [Kind::Postgres, Kind::MARIADB] {
        let (store, application) = (TestStore::on(kind), Application::answering(0, |_| 204));
        let config = format!(
            "{CONFIG}[[source.effect]]\nkind = 'message'\nto = 'app'\n[[destination]]\nid = 'app'\nkind = 'http'\n \
            url = 'http://127.0.0.1:{}/'\nsecret = 'env:APP_SECRET'",
            application.port()
        );
        let _old = old_node(&store, &config);
        let new = Start::new(&format!("[worker]\ncount = 0\n{config}"))
            .store(&format!("{}\ncompression = 'zstd'", store.settings))
            .file("schema.sql", TABLE)
            .env("APP_SECRET", APPLICATION_SECRET)
            .serve();
        let name = "a long name ".repeat(300);
        send(&new, ("customer", "a", 1), json!({ "name": name }));
        eventually("it is sent", || application.asked().len() == 1);
        assert!(application.asked()[0]["body"].contains(&name));
    }
}

/// The old node's file does not name the handlers.
/// It leaves their messages alone, and a replay sends what it applied.
#[test]
#[ignore = "needs a released binary: ./soak runs it"]
fn handlers_catch_up_on_what_an_old_node_applied() {
    let (store, model) = (TestStore::on(Kind::Postgres), Model::start());
    let mut old = old_node(&store, &format!("[[source]]\nid = 'shop'\n{SOURCE}"));
    let new = store
        .receiver(&model.config(Route::Message, SOURCE), "")
        .serve();
    let ids = Vec::from_iter((10..50).map(|version| version.to_string()));
    for (number, id) in ids.iter().enumerate().rev() {
        post(
            [&new, &old][number % 2],
            "shop",
            &event(id, id.parse().unwrap()),
        );
        settle(&store);
    }
    assert!(model.counted().len() < ids.len(), "both nodes apply events");
    old.terminate();
    old.wait_ended();
    let replay = "events replay --source shop --to app --because test --per-second 1000 --wait";
    new.start.succeeds(&Vec::from_iter(replay.split(' ')));
    settle(&store);
    assert_eq!(model.counted(), ids);
    assert_eq!(model.latest()["order"], "49");
}

#[test]
#[ignore = "needs a released binary: ./soak runs it"]
fn an_old_node_delivers_messages_that_follow_states_on_postgres() {
    let (store, model) = (TestStore::on(Kind::Postgres), Model::start());
    let config = model.config(Route::Message, STRIPE);
    let version = old_node(&store, CONFIG).start.succeeds(&["--version"]);
    // 0.1.1, which printed the version before its own, has no handlers.
    if version == "sekali 0.1.0\n" {
        return;
    }
    let old = old_node(&store, &config);
    let follows = config.replace("to = 'app'", "to = 'app'\nfollow_states = true");
    store.receiver(&follows, "").succeeds(&["migrate"]);
    store
        .receiver(&follows, "")
        .succeeds(&["destinations", "pause", "app"]);
    // Only the new node applies the events.
    old.signal("STOP");
    let mut new = store.receiver(&follows, "").serve();
    // At equal times, the greater id would win.
    let events = [
        ("a", "invoice.updated", "in_1", "paid"),
        ("b", "invoice.updated", "in_1", "open"),
        ("c", "charge.succeeded", "ch_1", "succeeded"),
    ];
    for (id, kind, entity, status) in events {
        let object = json!({ "id": entity, "object": kind.split('.').next(), "status": status, "metadata": { "order_id": "o" } });
        send_as_stripe(
            &new,
            &json!({ "id": id, "type": kind, "created": 1_790_000_000, "data": { "object": object } }),
        );
        store.wait_applied();
    }
    new.terminate();
    new.wait_ended();
    assert!(model.counted().is_empty());
    new.start.succeeds(&["destinations", "resume", "app"]);
    old.signal("CONT");
    settle(&store);
    assert_eq!(model.counted(), ["a", "b", "c"]);
    assert_eq!(Vec::from_iter(model.latest().into_values()), ["c", "a"]);
}

#[test]
#[ignore = "needs a released binary: ./soak runs it"]
fn an_old_node_is_no_problem_and_leaves_new_alerts_alone_on_postgres() {
    let (store, config) = (
        TestStore::on(Kind::Postgres),
        format!("{CONFIG}{}", crate::alerts::ALERTS),
    );
    let old = old_node(&store, &config);
    let start = store.receiver(&config, TABLE);
    start.succeeds(&["migrate"]);
    send(&old, ("customer", "a", 1), json!({ "name": "first" }));
    let status = start.succeeds(&["status"]);
    assert_has(&status, "All is well");
    // 0.1.1, whose nodes do not report, printed the version before its own.
    let is_silent = old.start.succeeds(&["--version"]) == "sekali 0.1.0\n";
    assert_eq!(
        status.contains("note: no node reports"),
        is_silent,
        "{status}"
    );

    let new = start.serve();
    hook("forged", "{}")
        .secret("a-fake-secret-of-nobody")
        .send(&new);
    let alerts =
        || store.query("select event_type from webhook_inbox where source = 'sekali' order by seq");
    eventually("it is raised", || !alerts().is_empty());
    // The old node has the same interval, and so at least one check between these.
    for _ in 0..3 {
        new.steps.wait_for_next(CHECK_ALERTS);
    }
    assert_eq!(alerts(), "wrong_signatures.raised");
}

#[test]
#[ignore = "needs a released binary: ./soak runs it"]
fn a_detail_code_ends_when_an_old_node_applies_the_event() {
    for kind in [Kind::Postgres, Kind::MARIADB] {
        let store = TestStore::on(kind);
        store.run(overtaken::TABLE);
        let config = overtaken::NOTES.replace("retry =", "wait_for_row = '100ms'\nretry =");
        // Without the source, the old node leaves the event to the new one.
        let old = old_node(&store, CONFIG);
        let mut new = store.receiver(&config, "").serve();
        let child = json!({ "id": "child", "entity": "child", "parent": "absent" });
        hook("child", child.to_string()).to("notes").send(&new);
        store.wait_applied();
        new.terminate();
        new.wait_ended();
        assert_eq!(
            show(&new, "child")["event"]["status_detail"],
            "wait_timed_out"
        );

        store.run("insert into notes (id) values ('absent')");
        let with_source = old.start.read("sekali.toml") + &config;
        std::fs::write(old.folder().join("sekali.toml"), with_source).unwrap();
        old.reload();
        new.start.succeeds(&["events", "redrive", "child"]);
        store.wait_applied();
        let event = &show(&new, "child")["event"];
        assert_eq!(event["status"], "processed");
        assert_eq!(event["status_detail"], Value::Null);
    }
}

#[test]
#[ignore = "needs a released binary: ./soak runs it"]
fn an_old_node_knows_the_events_of_tables_that_were_moved_back() {
    let store = TestStore::on(Kind::Postgres);
    drop(old_node(&store, CONFIG));
    let version = store.query("select max(version) from webhook_schema");
    let with_key = Start::new(CONFIG)
        .store(&format!("{}\nschema = 'sekali'", store.settings))
        .file("schema.sql", TABLE);
    with_key.succeeds(&["migrate", "--move-from", "public"]);
    let event = hook(
        "e",
        json!({ "id": "e", "type": "customer", "entity": "a", "at": 1_790_000_000 }).to_string(),
    );
    assert_eq!(event.send(&with_key.serve()).says(), "202 accepted");

    store
        .receiver(CONFIG, TABLE)
        .succeeds(&["migrate", "--move-from", "sekali"]);
    store.run(&format!(
        "delete from webhook_schema where version > {version}"
    ));
    assert_eq!(
        event.send(&old_node(&store, CONFIG)).says(),
        "200 duplicate"
    );
}
