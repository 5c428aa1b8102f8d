//! Right configurations pass, and each ordinary mistake in one is named by `check --strict` or
//! by `test`.

use super::{Setup, for_each};
use crate::support::TestStore;

pub(super) const TABLES: &str = "
    create table customers (id varchar(64) primary key, email text);
    create table subscriptions (id varchar(64) primary key, status text, price text, ends bigint);
    create table items (id varchar(64) primary key, subscription_id varchar(64) references subscriptions (id), quantity integer);
    create table invoices (id varchar(64) primary key, total decimal(12, 2));
    create table users (customer varchar(64) primary key, credits integer not null, status text);
    create table orders (id varchar(64) primary key, status text, total decimal(12, 2))";

const BILLING: &str = "
    [[source.effect]]
    kind = 'upsert'
    when = ['customer.created', 'customer.updated']
    table = 'customers'
    key = { id = 'event:entity_id' }
    columns.email = { from = '/data/object/email', missing = 'keep' }

    [[source.effect]]
    kind = 'upsert'
    when = ['customer.subscription.created', 'customer.subscription.updated', 'customer.subscription.deleted']
    table = 'subscriptions'
    key = { id = '/data/object/id' }
    columns.status = '/data/object/status'
    columns.price = { from = '/data/object/items/data/0/price/id', missing = 'keep' }
    columns.ends = { jq = '.data.object.canceled_at' }

    [[source.effect]]
    kind = 'upsert'
    when = ['customer.subscription.*']
    table = 'items'
    each = '/data/object/items/data'
    parent.subscription_id = '/data/object/id'
    key.id = 'item:/id'
    columns.quantity = { from = 'item:/quantity', missing = 'null' }

    [[source.effect]]
    kind = 'upsert'
    when = ['invoice.finalized', 'invoice.paid']
    table = 'invoices'
    key.id = '/data/object/id'
    columns.total = { from = '/data/object/total', minor_units = '/data/object/currency' }

    [[source.effect]]
    kind = 'sql'
    when = ['invoice.paid']
    order = 'none'
    statements = ['update users set credits = credits + 100 where customer = :customer']
    no_row = 'wait'
    parameters.customer = '/data/object/customer'";

pub(super) const ORDERS: &str = "
    [[source.effect]]
    kind = 'upsert'
    table = 'orders'
    key.id = '/order_id'
    columns.status = '/transaction_status'";

pub(super) const STATES: &str = "
    states.state = '/transaction_status'
    states.attempt = '/transaction_id'
    states.order = ['pending', 'expire', 'capture', 'settlement', 'refund']
    states.paid = ['settlement', 'capture']
    states.refunded = ['refund']
    states.failed = ['expire']";

/// A part of a right configuration, what a user writes in its place, and what Sekali must then
/// print.
type Mistake = [&'static str; 3];

const SUBSCRIPTIONS: &str = "table = 'subscriptions'";
const CREDITS: &str = "when = ['invoice.paid']";

#[rustfmt::skip]
const IN_BILLING: [Mistake; 27] = [
    [".canceled_at", ".status != \"cancelled\"", "the provider spells it canceled"],
    [CREDITS, "when = ['invoice.paid']\ncondition = '.data.object.status == \"PAID\"'", "the provider spells it paid"],
    ["'customer.updated'", "'customer.update'", "did you mean customer.updated?"],
    ["subscription.deleted", "subscription.canceled", "handles the event type customer.subscription.canceled"],
    ["'customer.subscription.updated'", "'subscription.updated'", "did you mean customer.subscription.updated?"],
    ["customer.subscription.*", "customer.subscriptions.*", "[unknown_type]"],
    [CREDITS, "when = ['Invoice.Paid']", "did you mean invoice.paid?"],
    ["object/email", "object/emial", "did you mean /data/object/email?"],
    ["/data/object/email", "/data/email", "did you mean /data/object/email?"],
    ["object/email", "object/customer_email", "[unknown_path]"],
    ["items/data/0/price/id", "items/0/price/id", "[unknown_path]"],
    ["object/status", "object/state", "did you mean /data/object/status?"],
    ["canceled_at", "cancelled_at", "did you mean /data/object/canceled_at?"],
    ["each = '/data/object/items", "each = '/data/object/lines", "FAULT names"],
    ["items/data'", "items'", "becomes a dead letter"],
    ["item:/quantity", "item:/qty", "[unknown_path]"],
    ["'customer.created', 'customer.updated'", "'customer.*'", "[mixed_objects]"],
    ["when = ['customer.created', 'customer.updated']", "", "[mixed_objects]"],
    ["event:entity_id", "/id", "[event_id_as_key]"],
    [", minor_units = '/data/object/currency'", "", "[wrong_units]"],
    [SUBSCRIPTIONS, "table = 'subscriptions'\ncondition = '.data.object.status == \"active\"'", "the effect's condition excludes the final event"],
    [CREDITS, "when = ['invoice.paid']\ncondition = '.data.status == \"paid\"'", "reads the condition"],
    [SUBSCRIPTIONS, "table = 'subscriptions'\norder = 'none'", "FAULT orders"],
    ["'/data/object/customer'", "'/data/object/id'", "waits for ever for a row"],
    [CREDITS, "when = ['invoice.paid', 'invoice.payment_succeeded']", "[counted_twice]"],
    [CREDITS, "when = ['invoice.*']\ncondition = '.data.object.total > 0'", "[counted_twice]"],
    [CREDITS, "when = ['invoice.paid', 'checkout.session.completed']", "[counted_twice]"],
];

/// Each of these may be meant, so it is a prominent note, and fails nothing.
#[rustfmt::skip]
const NOTED_IN_BILLING: [Mistake; 3] = [
    [", 'customer.subscription.deleted'", "", "(customer.subscription.deleted) to subscriptions"],
    [CREDITS, "when = ['invoice.paid']\ncondition = '.data.object.status == \"succeeded\"'", "its condition was never true"],
    ["customer = :customer']\n    no_row = 'wait'", "status = :customer']\nno_row = 'skip'", "ran, but changed no row"],
];

#[rustfmt::skip]
const IN_ORDERS: [Mistake; 11] = [
    ["key.id", "columns.total = { from = '/gross_amount', minor_units = 'literal:USD' }\nkey.id", "[wrong_units]"],
    ["key.id", "columns.total = { from = '/gross_ammount', missing = 'keep' }\nkey.id", "did you mean /gross_amount?"],
    ["states.attempt = '/transaction_id'", "", "FAULT ending"],
    ["attempt = '/transaction_id'", "attempt = '/order_id'", "FAULT ending"],
    ["'settlement', 'capture']", "'settlement']", "in states.paid, but not capture"],
    ["paid = ['settlement'", "paid = ['SETTLEMENT'", "has SETTLEMENT in states.paid"],
    ["'settlement', 'refund'", "'setlement', 'refund'", "is spelled settlement"],
    ["failed = ['expire']", "failed = ['expired']", "is spelled expire"],
    ["'pending', 'expire', 'capture', 'settlement'", "'settlement', 'capture', 'expire', 'pending'", "FAULT ending"],
    ["state = '/transaction_status'", "state = '/status'", "never found /status"],
    ["table = 'orders'", "table = 'orders'\ncondition = '.status_code == 200'", "its condition was never true"],
];

/// Returns whether `check` or `test` fails, and what they print.
fn judge(preset: &str, effects: &str, scenario: &str) -> (bool, String) {
    let store = TestStore::sqlite();
    let setup = Setup::new(&store, TABLES);
    setup.configure(preset, effects);
    setup.write(
        "before.sql",
        "insert into users values ('cus_Example1', 0, null)",
    );
    let checked = setup.run("check --strict");
    let tested = setup.test(&format!("--before before.sql --scenario {scenario}"));
    (
        checked.code != 0 || tested.code != 0,
        checked.text + &tested.text,
    )
}

fn make_mistakes(preset: &str, right: &str, scenario: &str, mistakes: &[Mistake], must_fail: bool) {
    let (fails, before) = judge(preset, right, scenario);
    assert!(!fails && !before.contains("NOTE"), "{before}");
    for_each(mistakes, |[part, written, expected]| {
        assert_eq!(right.matches(part).count(), 1, "{part}");
        let (fails, printed) = judge(preset, &right.replace(part, written), scenario);
        assert!(
            fails == must_fail && printed.contains(expected) && !before.contains(expected),
            "{written}: {printed}"
        );
    });
}

#[test]
fn mistakes_in_billing_fail() {
    make_mistakes("stripe", BILLING, "subscription", &IN_BILLING, true);
}

#[test]
fn mistakes_in_orders_fail() {
    make_mistakes(
        "midtrans",
        &format!("{ORDERS}{STATES}"),
        "two-attempts",
        &IN_ORDERS,
        true,
    );
}

#[test]
fn mistakes_that_may_be_meant_are_notes() {
    make_mistakes("stripe", BILLING, "subscription", &NOTED_IN_BILLING, false);
}

#[test]
fn a_type_that_the_provider_has_added_since_can_be_used() {
    let store = TestStore::sqlite();
    let setup = Setup::new(&store, TABLES);
    let effect = "[[source.effect]]\nkind = 'upsert'\nwhen = ['customer.created', 'customer.merged']\ntable = 'customers'\nkey.id = 'event:entity_id'";
    setup.configure("stripe", effect);
    setup
        .test("--scenario customer")
        .expect(1, &["FAULT names"]);
    setup.write(
        "new.json",
        r#"{"id":"evt_1","type":"customer.merged","created":1,"data":{"object":{"id":"cus_1"}}}"#,
    );
    setup.test("new.json").expect(0, &[]);
    setup.configure(
        "stripe",
        &format!("{effect}\n[check]\naccept = ['unknown_type']"),
    );
    setup
        .test("--scenario customer")
        .expect(0, &["`when` matched no event with customer.merged"]);
    // Xendit's list of types is not known to be complete.
    setup.configure("xendit", effect);
    setup.run("check --strict").expect(0, &[]);
}
