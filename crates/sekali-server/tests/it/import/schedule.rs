//! Scheduled imports, and their problems.

use serde_json::json;

use super::stripe::reply;
use super::{CUSTOMERS, INVOICES, SCHEMA, Stripe, StripeShop, fail, prepare};
use crate::support::{Kind, TestStore, assert_has, eventually, on_each_store};

on_each_store! {
    only_unfinished_rows_are_asked_for;
    a_row_stops_differing_when_an_event_has_written_it;
}

#[test]
fn a_schedule_reports_names_and_counts_and_writes_nothing() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 2, &["import.every = '1s'\n", CUSTOMERS]);
    let shows = |text: &str| eventually(text, || shop.status().contains(text));
    shows("customers: missing (2)");
    assert_eq!(shop.count("customers"), 0);
    shop.import("--yes", &["2 written"]);
    assert!(!shop.status().contains("rows_differ"));

    shop.change("cus_1", "email", "private@example.com");
    shows("customers.email: differs (1)");
    assert!(!shop.status().contains("example.com"));
    shop.succeeds("sources dismiss shop rows_differ");
    assert!(!shop.status().contains("rows_differ"));
    shop.import("--yes", &["1 written"]);
    shop.change("cus_1", "email", "again@example.com");
    shows("customers.email: differs (1)");
    shop.succeeds("sources dismiss shop rows_differ");
    shop.change("cus_2", "email", "other@example.com");
    shows("customers.email: differs (2)");

    shop.stripe.intercept(|_| Some(reply(401, &json!({}))));
    shows("import_failed");
    assert_has(&shop.status(), "rows_differ");
    shop.succeeds("doctor");
    shop.edit_config("import.every = '1s'", "");
    assert_has(&shop.succeeds("status"), "All is well");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn two_nodes_share_one_schedule_on_postgres() {
    let store = TestStore::on(Kind::Postgres);
    let stripe = Stripe::with_customers(250);
    let config = stripe.source(&format!(
        "import = {{ every = '1d', write = true }}\n{CUSTOMERS}"
    ));
    let nodes = [(); 2].map(|()| prepare(&store, &config, SCHEMA).serve());
    let runs = || {
        nodes
            .iter()
            .map(|node| node.log().matches("import.finished").count())
            .sum::<usize>()
    };
    eventually("it has run", || runs() > 0);
    assert_has(
        &nodes[0].start.succeeds(&["check"]),
        "with 3 requests for each run, import takes 90 requests a month",
    );
    assert_eq!(store.query("select count(*) from webhook_inbox"), "250");
    assert_eq!(runs(), 1);
}

fn only_unfinished_rows_are_asked_for(store: &TestStore) {
    let settings = "import.write = true\nimport.unfinished = { every = '1s', query = \"select id from invoices where status = 'open';\" }\n";
    let shop = StripeShop::start(store, 4, &[settings, INVOICES]);
    shop.import("--unfinished", &["no unfinished rows"]);
    store.run("insert into invoices (id, status) values ('in_2', 'open'), ('in_4', 'void'), ('in_unknown', 'open')");
    eventually("the unknown id is noted", || {
        shop.status().contains("does not know 1 unfinished row")
    });
    assert_eq!(
        store.query("select status from invoices order by id"),
        "paid\nvoid\nopen"
    );
    assert!(!shop.status().contains("rows_differ"));
    shop.import("--unfinished", &["in_unknown: not at the provider"]);
}

#[test]
fn check_names_a_wrong_setting() {
    let stripe = Stripe::with_customers(0);
    for (setting, error) in [
        ("every = '10ms'", "at least 1s"),
        ("every = '1d', objects = ['client']", "has no object client"),
        ("columns = ['mail']", "updates a column mail"),
        (
            "unfinished.query = 'select id from invoices'",
            "name the object whose ids the query selects",
        ),
        (
            "unfinished = { object = 'invoice', every = '1m', query = 'select id from bills' }",
            "import.unfinished.query",
        ),
        (
            "unfinished = { object = 'invoice', every = '1m', query = 'select * from invoices' }",
            "select one column",
        ),
        (
            "unfinished = { object = 'invoice', every = '1m', query = 'delete from invoices returning id' }",
            "import.unfinished.query",
        ),
    ] {
        let config = stripe.source(&format!("import = {{ {setting} }}\n{CUSTOMERS}{INVOICES}"));
        assert_has(
            &fail(&prepare(&TestStore::sqlite(), &config, SCHEMA), "check"),
            error,
        );
    }
}

fn a_row_stops_differing_when_an_event_has_written_it(store: &TestStore) {
    let plan = "[[source.effect]]\nkind = 'update'\nwhen = ['customer.discount.created']\ntable = 'customers'\n\
        key.id = '/data/object/id'\ncolumns.plan = 'literal:cheap'\n[alerts]\nevery = '1s'\n";
    let shop = StripeShop::start(store, 4, &["import.every = '1d'\n", CUSTOMERS, plan]);
    shop.wait_for_status("customers: missing (4)");
    shop.announce("customer.created", "cus_1", json!({}));
    shop.announce("customer.created", "cus_2", json!({}));
    shop.wait_for_status("customers: missing (2)");

    shop.change("cus_1", "email", "new@example.com");
    shop.import("", &["differs"]);
    assert_has(&shop.status(), "customers.email: differs (1)");

    // This event writes another column, and the import leaves that one out.
    shop.announce("customer.discount.created", "cus_1", json!({}));
    shop.import("--yes --missing-only", &["2 written"]);
    eventually("only the email differs", || {
        !shop.status().contains("missing (")
    });
    assert_has(&shop.status(), "customers.email: differs (1)");

    shop.deliver(
        &shop
            .stripe
            .change("customer.updated", "cus_1", &json!({}), 0),
    );
    eventually("no row differs", || !shop.status().contains("rows_differ"));
}
