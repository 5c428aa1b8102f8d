//! `init` maps what applications store.

use serde_json::{Value, json};

use super::init::init;
use super::send;
use crate::support::{Start, TestStore, assert_has};

/// Runs `init` on a table `TABLE (…)`, sends events, and returns its rows and what `init` printed.
/// The first event is the sample.
fn rows(source: &str, arguments: &str, table: &str, events: &[&str]) -> (String, String) {
    let store = TestStore::sqlite();
    let name = table.split(' ').next().unwrap();
    store.run(&format!("create table {table}"));
    let sample = serde_json::from_str(events[0]).unwrap_or(Value::Null);
    let (server, printed) = init(
        &store,
        source,
        &format!("--table {name} {arguments}"),
        &sample,
    );

    for event in events {
        assert_has(&send(&server, source, event, &[]), "1 sent");
        store.wait_applied();
    }
    (store.query(&format!("select * from {name}")), printed)
}

fn preset_rows(preset: &str, table: &str, events: &[&str]) -> String {
    rows(preset, &format!("--preset {preset}"), table, events).0
}

/// Like [`preset_rows`], with `sekali test`, for a provider whose signature only it can make.
fn tested_rows(preset: &str, table: &str, events: [Value; 2]) -> Value {
    let store = TestStore::sqlite();
    let name = table.split(' ').next().unwrap();
    store.run(&format!("create table {table}"));
    let start = Start::new("").file("events.jsonl", format!("{}\n{}", events[0], events[1]));
    let run = |line: String| start.succeeds(&Vec::from_iter(line.split(' ')));
    run(format!(
        "init new.toml --preset {preset} --store {} --table {name}",
        store.url
    ));
    start.confirm_guesses("new.toml");

    let tested = run(format!(
        "test --config new.toml --database {} events.jsonl --json",
        store.url
    ));
    serde_json::from_str::<Value>(&tested).unwrap()["rows"][name].take()
}

#[test]
fn an_email_has_the_id_that_the_api_returned() {
    let event = r#"{"type":"email.delivered","created_at":"2026-01-01T00:00:01.000Z","data":{"email_id":"em-1","to":["a@example.com"],"subject":"Hi"}}"#;
    assert_eq!(
        preset_rows(
            "resend",
            "emails (email_id text primary key, subject text)",
            &[event]
        ),
        "em-1|Hi"
    );

    let event = |number: u8, name: &str| json!([{ "sg_event_id": number, "sg_message_id": "abc.filter-1.0", "event": name, "email": "a@example.com", "timestamp": 1_767_225_600 }]);
    let rows = tested_rows(
        "sendgrid",
        "emails (message_id text primary key, status text)",
        [event(1, "delivered"), event(2, "processed")],
    );
    assert_eq!(
        rows,
        json!([{ "message_id": "abc", "status": "delivered" }])
    );
}

#[test]
fn the_refund_of_an_earlier_period_does_not_end_a_subscription() {
    let event = |number: u8, name: &str, product: &str, expires: i64| {
        let data = json!({
            "signedTransactionInfo": { "originalTransactionId": "1", "transactionId": product, "productId": product, "expiresDate": expires },
            "signedRenewalInfo": { "productId": "yearly", "renewalDate": 1_800_000_000_000_i64 },
        });
        json!({ "notificationUUID": number, "notificationType": name, "signedDate": 1_767_225_600_000 + i64::from(number), "data": data })
    };
    let events = [
        event(1, "DID_RENEW", "yearly", 1_800_000_000_000),
        event(2, "REFUND", "weekly", 1_700_000_000_000),
    ];
    let table = "subscriptions (original_transaction_id text primary key, product_id text, expires_at bigint, transaction_id text)";
    let row = json!({ "original_transaction_id": "1", "product_id": "yearly", "expires_at": "1800000000000" });
    let mut shown = tested_rows("app-store", table, events)[0].take();
    shown
        .as_object_mut()
        .unwrap()
        .retain(|_, value| !value.is_null());
    assert_eq!(shown, row);
}

#[test]
fn a_late_sent_does_not_overwrite_delivered() {
    let events = [
        "MessageSid=SM1&AccountSid=AC1&MessageStatus=delivered",
        "MessageSid=SM1&AccountSid=AC1&MessageStatus=sent",
    ];
    assert_eq!(
        preset_rows(
            "twilio",
            "messages (sid text primary key, status text)",
            &events
        ),
        "SM1|delivered"
    );
}

#[test]
fn a_user_has_the_primary_email() {
    let clerk = r#"{"type":"user.updated","timestamp":1767225600000,"data":{"id":"u1","primary_email_address_id":"b",
        "email_addresses":[{"id":"a","email_address":"old@example.com"},{"id":"b","email_address":"new@example.com"}]}}"#;
    assert_eq!(
        preset_rows("clerk", "users (id text primary key, email text)", &[clerk]),
        "u1|new@example.com"
    );
    let auth0 = |second: u8, email: &str| {
        json!({ "id": second, "specversion": "1.0", "type": "user.updated", "time": format!("2026-01-01T00:00:0{second}Z"), "data": { "object": { "user_id": "u1", "email": email } } }).to_string()
    };
    let events = [&*auth0(5, "new@example.com"), &auth0(1, "old@example.com")];
    assert_eq!(
        preset_rows(
            "auth0",
            "users (user_id text primary key, email text)",
            &events
        ),
        "u1|new@example.com"
    );
}

#[test]
fn a_moved_repository_has_its_new_name() {
    let events = [
        r#"{"event":{"scope":"repo","action":"create"},"repo":{"type":"dataset","name":"lab/old","id":"r1"}}"#,
        r#"{"event":{"scope":"repo","action":"move"},"repo":{"type":"dataset","name":"lab/old","id":"r1"},"movedTo":{"name":"lab/new"}}"#,
    ];
    assert_eq!(
        preset_rows(
            "huggingface",
            "datasets (id text primary key, name text)",
            &events
        ),
        "r1|lab/new"
    );
}

#[test]
fn other_objects_that_fit_are_named() {
    let (_, printed) = rows(
        "xendit",
        "--preset xendit",
        "payments (external_id text primary key, status text)",
        &[r#"{"id":"a"}"#],
    );
    assert_has(&printed, "could also hold each invoice");
    assert_has(&printed, "(key)  /data/reference_id");
}

#[test]
fn a_word_for_nothing_is_null_unless_the_column_is_text() {
    let store = TestStore::sqlite();
    let effect = "[[source.effect]]\nkind = 'upsert'\ntable = 't'\nkey.id = '/id'\ncolumns = { at = '/time_served', said = '/time_served' }";
    let server = super::with_preset("flip", effect)
        .store(&store.settings)
        .file(
            "schema.sql",
            "create table t (id bigint primary key, at datetime, said text)",
        )
        .serve();
    let data = r#"{"id":12,"status":"CANCELLED","timestamp":"2026-01-01 10:00:00","time_served":"(not set)"}"#;
    let form = form_urlencoded::Serializer::new(String::new())
        .append_pair("data", data)
        .finish();
    send(&server, "flip", form, &[]);
    store.wait_applied();
    assert_eq!(
        store.query("select id, at is null, said from t"),
        "12|1|(not set)"
    );
}

#[test]
fn a_sample_may_have_its_id_type_and_time_in_a_nested_object() {
    let event = |id: &str, at: i64, until: i64| {
        json!({ "api_version": "1.0", "event": { "id": id, "type": "RENEWAL", "event_timestamp_ms": at, "app_user_id": "u1", "expiration_at_ms": until } }).to_string()
    };
    let events = [
        &*event("E2", 1_767_226_040_000, 9),
        &event("E1", 1_767_225_600_000, 1),
    ];
    let table = "subscriptions (app_user_id text primary key, expiration_at_ms bigint)";
    assert_eq!(
        rows("provider", "--sample event.json", table, &events).0,
        "u1|9"
    );
}

/// Quadratic time would exceed the test runner's patience many times over.
#[test]
fn a_wide_sample_is_read() {
    let stock: serde_json::Map<_, _> = (0..30_000)
        .map(|number| (format!("sku{number}"), json!(number)))
        .collect();
    let event = json!({ "id": "evt_1", "type": "order.paid", "created": 1_767_225_600, "data": { "id": "o1", "total": 7, "stock": stock } });
    let table = "orders (id text primary key, total integer)";
    assert_eq!(
        rows(
            "provider",
            "--sample event.json",
            table,
            &[&event.to_string()]
        )
        .0,
        "o1|7"
    );
}
