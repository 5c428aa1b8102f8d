//! `init` for tables that exist: the provider's columns follow its events, and the shop's own keep
//! their values.

use serde_json::{Value, json};

use super::{SECRET, send};
use crate::support::{Server, Start, TestStore, assert_has, on_each_store};

on_each_store! {
    presets_fill_only_the_providers_columns;
    a_sample_does_the_same_for_any_provider;
    a_mistyped_table_is_named;
}

/// Runs `init` and serves what it wrote. Returns what it printed, too.
pub(super) fn init(
    store: &TestStore,
    source: &str,
    arguments: &str,
    sample: &Value,
) -> (Server, String) {
    let start = Start::new("").file("event.json", sample.to_string());
    let line = format!("init new.toml --store {} {arguments}", store.url);
    let printed = start.succeeds(&line.split(' ').collect::<Vec<_>>());
    start.confirm_guesses("new.toml");
    let config = start.read("new.toml");
    assert_has(&config, "keep_rejected = 5");
    let schema = if config.contains("setup = ") {
        start.read("new.sql")
    } else {
        String::new()
    };
    let receiver = store
        .receiver(&config, &schema)
        .env(&format!("{}_WEBHOOK_SECRET", source.to_uppercase()), SECRET);
    receiver.confirm_guesses("sekali.toml");
    (receiver.without_api().serve(), printed)
}

fn apply(store: &TestStore, preset: &str, table: &str, events: &[Value]) {
    let (server, _) = init(
        store,
        preset,
        &format!("--preset {preset} --table {table}"),
        &Value::Null,
    );
    for event in events {
        assert_has(&send(&server, preset, event.to_string(), &[]), "accepted");
        store.wait_applied();
    }
}

pub(super) fn stripe(number: i64, kind: &str, object: &Value) -> Value {
    json!({ "id": format!("evt_{number}"), "type": kind, "created": 1_767_225_600 + number, "data": { "object": object } })
}

fn presets_fill_only_the_providers_columns(store: &TestStore) {
    store.run(
        "create table customers (id varchar(9) primary key, name varchar(9) not null default '', \
         phone varchar(9) not null default 'it''s none', note text, credit_limit_cents bigint); \
         insert into customers values ('cus_1', 'Old', '1', 'call first', 500); \
         create table subscriptions (id int primary key default 7, stripe_id varchar(9) unique, customer_id text, \
         price_id int, status text, stripe_status text); \
         insert into subscriptions values (1, 'sub_1', null, 3, 'vip', null); \
         create table invoices (id varchar(9) primary key, status text, amount bigint); \
         create table orders (id varchar(9) primary key, status text, payment_status text, sku text); \
         insert into orders values ('o-1', 'packed', null, 'book')",
    );
    let customers = [
        stripe(
            1,
            "customer.updated",
            &json!({ "id": "cus_1", "name": "Ada", "phone": "2" }),
        ),
        stripe(
            2,
            "customer.created",
            &json!({ "id": "cus_2", "name": null }),
        ),
    ];
    apply(store, "stripe", "customers", &customers);
    assert_eq!(
        store.query("select * from customers order by 1"),
        "cus_1|Ada|2|call first|500\ncus_2||it's none||"
    );

    let cancelled = json!({ "id": "sub_1", "customer": "cus_1", "status": "canceled" });
    apply(
        store,
        "stripe",
        "subscriptions",
        &[stripe(3, "customer.subscription.deleted", &cancelled)],
    );
    assert_eq!(
        store.query("select * from subscriptions"),
        "1|sub_1|cus_1|3|vip|canceled"
    );

    let paid = json!({ "id": "inv-1", "external_id": "o-1", "status": "PAID", "amount": 50000, "updated": "2026-01-02T03:04:06Z" });
    apply(store, "xendit", "invoices", &[paid]);
    assert_eq!(store.query("select * from invoices"), "o-1|PAID|50000");

    let settled = json!({
        "order_id": "o-1", "transaction_id": "t", "transaction_status": "settlement", "status_code": "200",
        "gross_amount": "10.00", "transaction_time": "2026-01-02 10:00:00", "signature_key": "",
    });
    apply(store, "midtrans", "orders", &[settled]);
    assert_eq!(
        store.query("select * from orders"),
        "o-1|packed|settlement|book"
    );
}

fn a_sample_does_the_same_for_any_provider(store: &TestStore) {
    store.run(
        "create table shipments (id varchar(9) primary key, tracking_code text, customer_id text, address_city text, note text); \
         insert into shipments (id, note) values ('s-1', 'fragile')",
    );
    let event = json!({
        "id": "n-1", "event": "shipment.sent", "created": 1_767_225_600_000_i64,
        "data": { "id": "s-1", "trackingCode": "JX\"1", "customer": "c-1", "address": { "id": "a", "city": "Solo" }, "order": 5 },
    });
    let (server, printed) = init(
        store,
        "provider",
        "--sample event.json --table shipments",
        &event,
    );
    assert_has(&printed, "/data/address/city  Solo");
    assert_has(&printed, "no field is likely for shipments.note");
    assert_has(
        &send(&server, "provider", event.to_string(), &["--duplicates=1"]),
        "duplicate",
    );
    store.wait_applied();
    assert_eq!(
        store.query("select * from shipments"),
        "s-1|JX\"1|c-1|Solo|fragile"
    );
    drop(server);

    let (server, _) = init(store, "provider", "--sample event.json", &event);
    server.start.succeeds(&["check", "--strict"]);
    send(
        &server,
        "provider",
        event.to_string().replace("-1", "-2"),
        &[],
    );
    store.wait_applied();
    assert_eq!(store.query("select id, customer from items"), "s-2|c-2");
}

fn a_mistyped_table_is_named(store: &TestStore) {
    store.run("create table customers (id int primary key, email text)");
    let init = |preset, table| {
        Start::new("").succeeds(&[
            "init", "-", "--store", &store.url, "--preset", preset, "--table", table,
        ])
    };
    assert_has(
        &init("stripe", "custmers"),
        "no such table: custmers. Did you mean customers?",
    );
    // Stripe's ids fit no column, and nothing is known of Xero's fields.
    for (preset, advice) in [("stripe", "--key COLUMN"), ("xero", "--sample event.json")] {
        let printed = init(preset, "customers");
        assert_has(&printed, advice);
        assert!(!printed.contains("\n[[source.effect]]"), "{printed}");
    }
}

#[test]
fn no_event_both_writes_and_deletes_an_object() {
    for preset in sekali_verify::Preset::all() {
        for (name, object) in preset.payloads().objects {
            for ended in &object.ended {
                let also_writes = object
                    .changed
                    .iter()
                    .any(|changed| sekali_model::pattern::matches_pattern(changed, ended));
                assert!(!also_writes, "{} {name}: {ended}", preset.name);
            }
        }
    }
}
