//! Which events may pay an order, and what may overwrite a payment.

use serde_json::{Value, json};

use super::{assert_refused, give, receiver, serve, source, stripe};
use crate::support::{TestStore, assert_has, on_each_store};

on_each_store! {
    an_expiry_does_not_overwrite_a_payment: rule;
    the_file_must_say_what_happens_to_its_own_statuses;
}

const ORDERS: &str = "create table orders (id varchar(20) primary key, status varchar(40))";
const COPY_STATUS: &str = "fetch = false
    [[source.effect]]
    kind = 'update'
    table = 'orders'
    key.id = '/order_id'
    columns.status = '/transaction_status'";

fn with_orders(rows: &str) -> String {
    format!("{ORDERS}; insert into orders values {rows}")
}

/// Returns a notification of Midtrans. The attempt's number is also its minute.
fn midtrans(order: &str, attempt: u8, status: &str) -> Value {
    json!({
        "order_id": order, "transaction_id": format!("{order}-{attempt}"),
        "transaction_status": status, "status_code": if status == "expire" { "407" } else { "200" },
        "gross_amount": "50000.00", "fraud_status": "accept", "payment_type": "credit_card",
        "transaction_time": format!("2026-01-02 10:0{attempt}:00"),
    })
}

fn checkout(number: i64, event_type: &str, status: &str) -> Value {
    let session = json!({
        "id": format!("cs_{number}"), "object": "checkout.session", "client_reference_id": "A",
        "status": if status == "paid" { "complete" } else { "expired" }, "payment_status": status,
    });
    stripe(number, &format!("checkout.session.{event_type}"), &session)
}

fn by_reference(when: &str, more: &str) -> String {
    format!(
        "[[source.effect]]\nkind = 'update'\nwhen = ['checkout.session.{when}']\ntable = 'orders'\n\
         key.id = '/data/object/client_reference_id'\n\
         columns.status = '/data/object/payment_status'\n{more}"
    )
}

fn an_expiry_does_not_overwrite_a_payment(store: &TestStore) {
    let shop = serve(
        store,
        &with_orders("('A', 'pending')"),
        &source("midtrans", COPY_STATUS),
    );
    give(&shop, &midtrans("A", 1, "settlement"));
    give(&shop, &midtrans("A", 2, "expire"));
    assert_eq!(shop.settled("select status from orders"), "settlement");
}

#[test]
fn neither_does_it_if_each_type_writes_a_word_of_its_own() {
    let effect = |when: &str, word: &str| {
        format!(
            "[[source.effect]]\nkind = 'update'\nwhen = ['{when}']\ntable = 'orders'\n\
             key.id = '/order_id'\ncolumns.status = 'literal:{word}'\n"
        )
    };
    let effects = format!(
        "fetch = false\n{}{}",
        effect("settlement", "lunas"),
        effect("expire", "batal")
    );
    let store = TestStore::sqlite();
    let shop = serve(
        &store,
        &with_orders("('A', 'unpaid'), ('B', 'unpaid')"),
        &source("midtrans", &effects),
    );

    for (order, attempt, status) in [
        ("A", 1, "settlement"),
        ("A", 2, "expire"),
        ("B", 1, "expire"),
    ] {
        give(&shop, &midtrans(order, attempt, status));
    }
    assert_eq!(shop.settled("select status from orders"), "batal lunas");
}

#[test]
fn attempts_are_grouped_by_an_unsure_field_only_if_the_file_says_so() {
    let store = TestStore::sqlite();
    let unsure = source("stripe", &by_reference("*", ""));
    let line = "states.attempt = \"/data/object/id\"";
    assert_refused(
        receiver(&store, &with_orders("('A', 'open')"), &unsure),
        line,
    );

    let shop = serve(&store, "", &source("stripe", &by_reference("*", line)));
    give(&shop, &checkout(1, "completed", "paid"));
    give(&shop, &checkout(2, "expired", "unpaid"));
    assert_eq!(shop.settled("select status from orders"), "paid");
}

fn the_file_must_say_what_happens_to_its_own_statuses(store: &TestStore) {
    let orders = with_orders("('NEW', 'pending'), ('OLD', 'shipped')");
    let line = "states.keep = [\"shipped\"]";
    assert_refused(
        receiver(store, &orders, &source("midtrans", COPY_STATUS)),
        line,
    );

    let shop = serve(
        store,
        "",
        &source("midtrans", &format!("{COPY_STATUS}\n{line}")),
    );
    give(&shop, &midtrans("OLD", 1, "settlement"));
    give(&shop, &midtrans("NEW", 1, "settlement"));
    assert_eq!(
        shop.settled("select status from orders"),
        "settlement shipped"
    );
}

#[test]
fn a_status_that_appears_after_a_payment_stays_and_stops_no_restart() {
    let store = TestStore::sqlite();
    let mut shop = serve(
        &store,
        &with_orders("('A', 'pending')"),
        &source("midtrans", COPY_STATUS),
    );
    give(&shop, &midtrans("A", 1, "capture"));
    store.run("update orders set status = 'shipped'");

    assert_has(
        &shop.succeeds("check"),
        "warning: source shop: update orders writes",
    );
    shop.server.kill9();
    shop.server.restart();
    give(&shop, &midtrans("A", 1, "settlement"));
    assert_eq!(shop.settled("select status from orders"), "shipped");
    assert_eq!(
        shop.count("webhook_inbox where processing_status = 'processed'"),
        2
    );
}

#[test]
fn a_test_payment_pays_no_order() {
    let store = TestStore::sqlite();
    let shop = serve(
        &store,
        &with_orders("('A', 'open')"),
        &source("stripe", &by_reference("completed", "")),
    );
    let mut payment = checkout(1, "completed", "paid");
    payment["livemode"] = false.into();
    give(&shop, &payment);
    assert_eq!(shop.settled("select status from orders"), "open");

    give(&shop, &checkout(2, "completed", "paid"));
    assert_eq!(shop.settled("select status from orders"), "paid");
}

#[test]
fn a_source_that_has_applied_only_test_events_must_say_which_it_wants() {
    let store = TestStore::sqlite();
    let config = source(
        "stripe",
        &format!("environment = 'any'\n{}", by_reference("completed", "")),
    );
    let shop = serve(&store, &with_orders("('A', 'open')"), &config);
    let mut payment = checkout(1, "completed", "paid");
    payment["livemode"] = false.into();
    give(&shop, &payment);

    shop.edit_config("environment = 'any'", "");
    for command in ["check", "reload"] {
        assert_has(&shop.fails(command), "write environment = \"test\"");
    }
    give(&shop, &checkout(2, "completed", "paid"));
    shop.succeeds("reload");
}

#[test]
fn paddles_simulator_changes_no_row() {
    let effect = "[[source.effect]]
        kind = 'upsert'
        when = ['subscription.*']
        table = 'orders'
        key.id = '/data/id'
        columns.status = '/data/status'";
    let store = TestStore::sqlite();
    let shop = serve(&store, ORDERS, &source("paddle", effect));
    for (id, second, status) in [("evt_1", 1, "active"), ("ntfsimevt_1", 2, "canceled")] {
        let event = json!({
            "event_id": id, "event_type": "subscription.updated",
            "occurred_at": format!("2026-01-02T10:00:0{second}Z"),
            "data": { "id": "sub_1", "status": status },
        });
        give(&shop, &event);
    }
    assert_eq!(shop.settled("select status from orders"), "active");
}

#[test]
fn midtrans_needs_its_api_or_a_choice() {
    let store = TestStore::sqlite();
    assert_refused(
        receiver(&store, "", &source("midtrans", "")),
        "or fetch = false",
    );

    // Nothing listens there, so nothing is ever confirmed.
    let api = "api = { key = 'env:SECRET', url = 'http://127.0.0.1:1' }";
    let config = source("midtrans", &COPY_STATUS.replace("fetch = false", api));
    let shop = serve(&store, &with_orders("('A', 'pending')"), &config);
    super::send_with(&shop, &midtrans("A", 1, "settlement"), &[]);
    assert_eq!(
        store.query("select event_type from webhook_inbox"),
        "notice"
    );
    assert_eq!(store.query("select status from orders"), "pending");
}

#[test]
fn no_test_can_reach_a_provider() {
    let store = TestStore::sqlite();
    let mut shop = serve(
        &store,
        "",
        &source(
            "midtrans",
            "api.key = 'env:SECRET'\napi.url = 'https://midtrans.invalid'",
        ),
    );
    super::send_with(&shop, &midtrans("A", 1, "settlement"), &[]);
    assert!(!shop.server.wait_ended().success());
    shop.server.wait_for_log("a test may only call loopback");
}
