//! Which rows an import finds, and what it writes.

use serde_json::{Value, json};

use super::stripe::{LONG_AGO, VERSION, reply};
use super::{CUSTOMERS, INVOICES, LEDGER, SUBSCRIPTIONS, StripeShop};
use crate::support::{TestStore, assert_has, on_each_store};

on_each_store! {
    empty_tables_end_without_differences;
    a_repair_can_be_narrowed;
    a_row_of_several_objects_shows_the_newest;
    a_refused_row_fails_alone;
}

fn empty_tables_end_without_differences(store: &TestStore) {
    let shop = StripeShop::start(store, 5, &[CUSTOMERS, SUBSCRIPTIONS, INVOICES, LEDGER]);
    shop.stripe.account().page_len = 2;
    let lines = |count| {
        Value::from_iter(
            (0..count).map(|index| json!({ "id": format!("il_1_{index}"), "amount": index })),
        )
    };
    shop.stripe.account().object("in_1")["lines"] = lines(5);

    shop.import(
        "",
        &[
            "subscriptions sub_3: missing",
            "12 requests",
            "does not run them: ledger",
            "24 differences: add --yes to write 24",
        ],
    );
    assert_eq!(shop.count("webhook_inbox") + shop.count("customers"), 0);
    shop.import("--yes", &["24 written, 0 left"]);
    assert_eq!(
        store.query("select customer, status from subscriptions where id = 'sub_3'"),
        "cus_3|canceled"
    );
    assert_eq!(shop.count("invoices where total = 19.90"), 5);
    assert_eq!(
        shop.count("webhook_inbox where origin = 'api' and signature_valid = 0"),
        15
    );
    assert_eq!(shop.count("ledger"), 0);
    shop.assert_nothing_to_write();

    store.run("update invoices set last_event = 'evt_kept'");
    shop.stripe.account().object("in_1")["lines"] = lines(3);
    shop.change("in_1", "status", "void");
    shop.import(
        "invoices --yes",
        &[
            r#"in_1: differs; status is "open", the provider has "void""#,
            "3 written",
        ],
    );
    assert_eq!(
        store.query("select status, last_event from invoices where id = 'in_1'"),
        "void|evt_kept"
    );
    assert_eq!(shop.count("invoice_lines where invoice = 'in_1'"), 3);
    shop.assert_nothing_to_write();
}

fn a_repair_can_be_narrowed(store: &TestStore) {
    let shop = StripeShop::start(store, 2, &[CUSTOMERS]);
    let rows = || store.query("select email, name from customers order by id");
    store.run("insert into customers (id, email, name) values ('cus_1', 'old@example.com', 'Own')");
    shop.import("--yes --missing-only", &["1 written"]);
    assert_eq!(rows(), "old@example.com|Own\n2@example.com|Name 2");
    shop.import("--yes --columns customers.email", &["1 written"]);
    assert_eq!(rows(), "1@example.com|Own\n2@example.com|Name 2");

    shop.succeeds("events replay --source shop --force --yes --wait --because test");
    store.wait_applied();
    assert_eq!(rows(), "1@example.com|Own\n2@example.com|Name 2");
    assert_has(
        &shop.refusal("--columns mail"),
        "they update customers.email, customers.name",
    );
    assert_has(
        &shop.refusal("client"),
        "has no object client; it has product",
    );
}

fn a_row_of_several_objects_shows_the_newest(store: &TestStore) {
    let plan = "[[source.effect]]\nkind = 'update'\nwhen = ['customer.subscription.*']\n# accept: several_subscriptions\ntable = 'customers'\n\
        key.id = '/data/object/customer'\ncolumns.plan = '/data/object/status'\n";
    let shop = StripeShop::start(store, 3, &[CUSTOMERS, plan]);
    shop.stripe.account().page_len = 1;
    shop.stripe.account().add(json!({ "object": "subscription", "id": "sub_again", "created": LONG_AGO + 1, "customer": "cus_3", "status": "active" }));
    shop.import(
        "--yes",
        &["skipped 1 of customers: several objects name the row"],
    );
    assert_eq!(shop.count("customers where plan = 'active'"), 3);
    shop.assert_nothing_to_write();
    shop.change("sub_again", "status", "past_due");
    shop.import("--yes", &["1 written"]);
    assert_eq!(
        store.query("select plan from customers where id = 'cus_3'"),
        "past_due"
    );
}

fn a_refused_row_fails_alone(store: &TestStore) {
    store.run("create table customers (id varchar(64) primary key, email varchar(100), name varchar(100) check (name <> 'Name 2'))");
    let shop = StripeShop::start(store, 3, &[CUSTOMERS, SUBSCRIPTIONS]);
    let printed = shop.refusal("--yes");
    for part in [
        "customers cus_2: failed",
        "subscriptions sub_2: needs a row",
        "4 written, 2 left",
    ] {
        assert_has(&printed, part);
    }
    assert_eq!(
        shop.count("webhook_inbox where processing_status not in ('processed', 'discarded')"),
        0
    );
    shop.change("cus_2", "name", "Allowed");
    shop.import("--yes", &["2 written, 0 left"]);
}

#[test]
fn customers_without_an_account_are_reported_with_the_remedy() {
    const REMEDY: &str = r#"add no_row = "skip" to that effect"#;
    const ACCOUNTS: &str = "import.every = '1d'\nwait_for_row = '0s'\n\
        [[source.effect]]\nkind = 'update'\nwhen = ['customer.updated']\n# accept: several_subscriptions\ntable = 'customers'\n\
        key.id = '/data/object/id'\ncolumns.name = '/data/object/name'\n";
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 2, &[ACCOUNTS]);
    store.run("insert into customers (id, name) values ('cus_1', 'Name 1')");
    shop.import("", &["cus_2: needs a row", REMEDY]);
    shop.announce("customer.updated", "cus_2", json!({ "name": "New" }));
    shop.wait_for_status("1 dead letter");
    let status = shop.prints("status");
    assert_eq!(status.matches(REMEDY).count(), 2, "{status}");

    shop.edit_config("kind = 'update'", "kind = 'update'\nno_row = 'skip'");
    shop.succeeds("reload");
    shop.succeeds("events redrive --source shop --result failed");
    shop.import("", &["no differences"]);
    shop.wait_for_status("All is well");
}

#[test]
fn an_object_runs_the_effect_that_creates_its_row_and_then_that_of_its_state() {
    let effect = |kind: &str, event_type: &str, status: &str| {
        format!(
            "[[source.effect]]\nkind = '{kind}'\nwhen = ['{event_type}']\ntable = 'invoices'\nkey.id = '/data/object/id'\ncolumns.status = 'literal:{status}'\n"
        )
    };
    let store = TestStore::sqlite();
    let shop = StripeShop::start(
        &store,
        2,
        &[
            &effect("upsert", "invoice.created", "new"),
            &effect("update", "invoice.paid", "settled"),
        ],
    );
    shop.import("", &["add --yes to write 2"]);
    shop.import("--yes --missing-only", &["2 written"]);
    assert_eq!(
        store.query("select status from invoices order by id"),
        "new\nsettled"
    );
    store.run("update invoices set status = 'reminded' where id = 'in_1'");
    shop.assert_nothing_to_write();
}

#[test]
fn only_an_object_that_says_so_is_deleted() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 3, &[CUSTOMERS, SUBSCRIPTIONS]);
    shop.import("--yes", &[]);
    shop.stripe.account().object("cus_3")["deleted"] = json!(true);
    store.run("insert into customers (id, name) values ('cus_local', 'Local'); delete from subscriptions where id = 'sub_1'");
    shop.import(
        "--yes",
        &[
            "cus_3: deleted at the provider",
            "cus_local: not at the provider",
            "sub_1: deleted by the application",
            "1 written, 2 left",
        ],
    );
    assert_eq!(
        store.query("select id from customers order by id"),
        "cus_1\ncus_2\ncus_local"
    );

    store.run("delete from customers where id = 'cus_local'");
    shop.import("--yes --include-deleted", &["1 written, 0 left"]);
    assert_eq!(
        store.query("select id from subscriptions order by id"),
        "sub_1\nsub_2"
    );
    shop.assert_nothing_to_write();
}

#[test]
fn a_column_that_is_computed_from_the_type_shows_a_deletion() {
    let store = TestStore::sqlite();
    store.run(
        "create table people (id text primary key, name text, is_gone boolean); \
        insert into people values ('cus_1', 'Ada', false)",
    );
    let people = "[[source.effect]]\nkind = 'upsert'\nwhen = ['customer.updated', 'customer.deleted']\ntable = 'people'\n\
        key.id = '/data/object/id'\ncolumns.name = { from = '/data/object/name', missing = 'null' }\n\
        columns.is_gone.jq = '.type == \"customer.deleted\"'\n";
    let shop = StripeShop::start(&store, 2, &[people]);
    shop.stripe.account().object("cus_1")["deleted"] = json!(true);
    shop.import("--yes", &["2 written"]);
    assert_eq!(
        store.query("select id, name from people where is_gone"),
        "cus_1|Ada"
    );
    shop.import("", &["no differences"]);
}

#[test]
fn the_subscription_of_a_customer_who_was_deleted_long_ago_is_no_difference() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 3, &[CUSTOMERS, SUBSCRIPTIONS]);
    shop.stripe.account().object("cus_3")["deleted"] = json!(true);
    shop.import(
        "--yes",
        &[
            "its customer is deleted at the provider",
            "4 written, 0 left",
        ],
    );
    shop.assert_nothing_to_write();
}

#[test]
fn the_version_of_the_webhooks_is_asked_for_and_a_missing_field_clears_nothing() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 1, &[CUSTOMERS]);
    shop.announce("customer.created", "cus_1", json!({}));
    shop.stripe.intercept(|request| {
        (request.header("stripe-version") != VERSION).then(|| reply(400, &json!({})))
    });
    shop.stripe
        .account()
        .object("cus_1")
        .as_object_mut()
        .unwrap()
        .remove("email");
    shop.change("cus_1", "name", "New");
    shop.import("--yes", &["comparable value: customers.email", "1 written"]);
    assert_eq!(
        store.query("select email, name from customers"),
        "1@example.com|New"
    );
}

#[test]
fn a_filter_clears_a_column_for_a_null_and_not_for_a_missing_field() {
    assert_clears_only_for_null(".data.object.address.city // .data.object.sites[0].city");
    assert_clears_only_for_null(".data | .object | .address.city // .sites[0].city");
}

fn assert_clears_only_for_null(filter: &str) {
    let store = TestStore::sqlite();
    store.run(
        "create table cities (id text primary key, city text); \
        insert into cities values ('cus_1', 'Old'), ('cus_2', 'Old'), ('cus_3', 'Old'), ('cus_4', 'Old'), ('cus_5', 'Old')",
    );
    let cities = format!(
        "[[source.effect]]\nkind = 'upsert'\nwhen = ['customer.updated']\ntable = 'cities'\nkey.id = '/data/object/id'\n\
        columns.city.jq = '{filter}'\n"
    );
    let shop = StripeShop::start(&store, 5, &[&cities]);
    shop.stripe.account().object("cus_2")["address"] = json!(null);
    shop.stripe.account().object("cus_3")["address"] = json!({ "city": null });
    shop.stripe.account().object("cus_4")["sites"] = json!([]);
    shop.stripe.account().object("cus_5")["sites"] = json!([{ "city": "New" }]);
    shop.import("--yes", &["comparable value: cities.city", "4 written"]);
    assert_eq!(
        store.query("select id, city from cities where city is not null order by id"),
        "cus_1|Old\ncus_5|New"
    );
}

#[test]
fn connected_accounts_and_the_lists_of_parents_are_read() {
    let store = TestStore::sqlite();
    store.run("create table cards (id text primary key, account text)");
    let cards = "[[source.effect]]\nkind = 'upsert'\nwhen = ['payment_method.attached']\ntable = 'cards'\nkey.id = '/data/object/id'\ncolumns.account = '/account'\n";
    let shop = StripeShop::start(
        &store,
        4,
        &["reconcile.tenants = ['acct_named']\n", CUSTOMERS, cards],
    );
    for (id, account) in [
        ("cus_1", "acct_seen"),
        ("cus_2", "acct_seen"),
        ("cus_3", "acct_named"),
    ] {
        shop.change(id, "account", account);
    }
    shop.stripe
        .account()
        .add(json!({ "object": "payment_method", "id": "pm_1", "customer": "cus_2" }));
    shop.announce("customer.created", "cus_1", json!({}));
    shop.import("--yes", &["3 written"]);
    assert_eq!(store.query("select * from cards"), "pm_1|acct_seen");
    shop.stripe.account().object("cus_2")["deleted"] = json!(true);
    shop.import("customer --yes", &["cus_2: deleted at the provider"]);
    shop.import("--yes --tenant=", &["cus_4: missing", "1 written, 0 left"]);
}
