//! Rows that an earlier handler has written, and that an import finds right.

use serde_json::{Value, json};

use super::app::{App, settle};
use super::shared_rows::{add, effect};
use super::stripe::{self, LONG_AGO};
use super::{CUSTOMERS, INVOICES, LEDGER, SUBSCRIPTIONS, StripeShop};
use crate::support::{Kind, TestStore, assert_has, eventually, on_each_store};

on_each_store! {
    an_older_webhook_is_late_for_a_recorded_row;
    a_list_is_recorded_beside_a_repair;
    only_the_latest_object_records_a_shared_row;
    only_the_attempt_that_a_row_shows_is_recorded;
    a_row_that_is_rightly_absent_stays_absent;
    a_record_outlasts_replays_rebuilds_and_pruning;
}

const UPDATED: &str = "customer.subscription.updated";
const ADVICE: &str = "add --yes to record them";

/// Gives the tables the rows that an earlier handler would have written for three customers.
fn fill(store: &TestStore) {
    store.run(
        "insert into customers (id, email, name) values ('cus_1', '1@example.com', 'Name 1'), \
             ('cus_2', '2@example.com', 'Name 2'), ('cus_3', '3@example.com', 'Name 3');
         insert into subscriptions values ('sub_1', 'cus_1', 'active'), ('sub_2', 'cus_2', 'active'), \
             ('sub_3', 'cus_3', 'canceled');
         insert into invoices values ('in_1', 'open', 19.90, null), ('in_2', 'paid', 19.90, 'evt_old'), \
             ('in_3', 'open', 19.90, null);
         insert into invoice_lines values ('in_1', 'il_1', 1990), ('in_2', 'il_2', 1990), ('in_3', 'il_3', 1990)",
    );
}

/// Adds a row to `touched` for each row that a statement writes in these tables, even if no value
/// changes.
fn watch(store: &TestStore, tables: &[&str]) {
    const TOUCH: &str = "insert into touched values (1)";
    store.run("create table touched (one integer)");
    let action = match store.kind {
        None => format!("begin {TOUCH}; end"),
        Some(Kind::MySql(_)) => TOUCH.to_owned(),
        Some(Kind::Postgres) => {
            store.run(&format!(
                "create function touch() returns trigger language plpgsql as 'begin {TOUCH}; return null; end'"
            ));
            "execute function touch()".to_owned()
        }
    };
    for table in tables {
        for verb in ["insert", "update", "delete"] {
            store.run(&format!(
                "create trigger {table}_{verb} after {verb} on {table} for each row {action}"
            ));
        }
    }
}

/// Returns an event of a minute ago that shows an object with other values than it has now.
fn old_event(shop: &StripeShop<'_>, event_type: &str, id: &str, fields: &Value) -> Value {
    let present = shop.stripe.account().object(id).clone();
    let event = shop.stripe.change(event_type, id, fields, 60);
    *shop.stripe.account().object(id) = present;
    event
}

fn deliver_old(shop: &StripeShop<'_>, event_type: &str, id: &str, fields: &Value) {
    shop.deliver(&old_event(shop, event_type, id, fields));
}

/// Imports with `--yes` and some flags.
/// Expects no difference, this many recorded objects, and that a second run has nothing to do.
#[track_caller]
fn record(shop: &StripeShop<'_>, flags: &str, objects: usize) {
    let counts = |yes: &str| {
        let report = shop.json(&format!("import shop {flags} {yes}"));
        ["found", "unrecorded", "recorded"].map(|name| report[name].as_u64().unwrap() as usize)
    };
    assert_eq!(counts(""), [0, objects, 0]);
    assert_eq!(counts("--yes"), [0, objects, objects]);

    let stored = shop.count("webhook_inbox");
    assert_eq!(counts("--yes"), [0, 0, 0]);
    assert_eq!(shop.count("webhook_inbox"), stored);
}

fn an_older_webhook_is_late_for_a_recorded_row(store: &TestStore) {
    let shop = StripeShop::start(store, 3, &[CUSTOMERS, SUBSCRIPTIONS, INVOICES, LEDGER]);
    fill(store);
    watch(
        store,
        &["customers", "subscriptions", "invoices", "invoice_lines"],
    );
    shop.import("", &["of 9 objects", ADVICE, "0.1 MB", "no differences"]);
    assert_eq!(shop.count("webhook_inbox"), 0);
    shop.import(
        "--yes",
        &["recorded the right rows of 9 objects", "no differences"],
    );
    assert_eq!(shop.count("touched") + shop.count("ledger"), 0);
    assert!(!shop.succeeds("import shop").contains(ADVICE));
    shop.assert_nothing_to_write();
    assert_has(
        &shop.succeeds("events list"),
        "found no difference in customers",
    );

    let status = |id| {
        store.query(&format!(
            "select status from subscriptions where id = '{id}'"
        ))
    };
    deliver_old(&shop, UPDATED, "sub_3", &json!({ "status": "active" }));
    assert_eq!(status("sub_3"), "canceled");
    assert_eq!([shop.count("touched"), shop.count("ledger")], [0, 1]);

    let newer = json!({ "status": "unpaid" });
    shop.deliver(&shop.stripe.change(UPDATED, "sub_1", &newer, 0));
    assert_eq!(status("sub_1"), "unpaid");
    assert_eq!(shop.count("touched"), 1);
}

fn a_list_is_recorded_beside_a_repair(store: &TestStore) {
    let shop = StripeShop::start(store, 3, &[INVOICES]);
    fill(store);
    store.run("update invoices set status = 'draft' where id = 'in_1'");
    store.run("delete from invoice_lines where invoice = 'in_3'");
    shop.stripe.account().object("in_3")["lines"] = json!([]);
    watch(store, &["invoice_lines"]);
    shop.import("--yes", &["rows of 3 objects", "1 written, 0 left"]);
    shop.assert_nothing_to_write();

    for number in 1..=3 {
        let lines = json!([{ "id": format!("il_{number}"), "amount": 5 }, { "id": "il_gone", "amount": 5 }]);
        let fields = json!({ "status": "draft", "lines": lines });
        deliver_old(&shop, "invoice.updated", &format!("in_{number}"), &fields);
    }
    assert_eq!(shop.count("invoices where status = 'draft'"), 0);
    assert_eq!(
        store.query("select id, amount from invoice_lines order by id"),
        "il_1|1990\nil_2|1990"
    );
}

fn only_the_latest_object_records_a_shared_row(store: &TestStore) {
    let keys = "key.id = '@customer'; columns.plan = '@status'";
    let plan = effect("update", "customer.subscription.*", "customers", keys);
    let shop = StripeShop::start(store, 3, &[CUSTOMERS, &plan]);
    shop.stripe.account().page_len = 1;
    fill(store);
    store.run("update customers set plan = 'active'");

    // The list has this one first. It agrees with its customer's row, which is wrong.
    let ended = json!({ "customer": "cus_2", "status": "canceled", "ended_at": LONG_AGO + 20 });
    add(&shop, "subscription", "sub_ended", 10, ended);
    store.run("update customers set plan = 'canceled' where id <> 'cus_1'");

    // The customer's own webhook is no origin of `plan`.
    shop.announce("customer.updated", "cus_1", json!({}));
    watch(store, &["customers"]);
    shop.import("", &["rows of 4 objects", "add --yes to write 1"]);
    shop.import("--yes", &["rows of 4 objects", "1 written, 0 left"]);
    assert_eq!(shop.count("touched"), 1);
    shop.assert_nothing_to_write();

    for id in ["sub_1", "sub_ended", "sub_3"] {
        deliver_old(&shop, UPDATED, id, &json!({ "status": "trialing" }));
    }
    assert_eq!(
        store.query("select plan from customers order by id"),
        "active\nactive\ncanceled"
    );
}

fn only_the_attempt_that_a_row_shows_is_recorded(store: &TestStore) {
    let keys = "key.id = '@order'; columns = { status = '@status', last_event = '@id' }; \
        states = { state = '@status', order = ['processing', 'canceled', 'succeeded'], attempt = '@id', paid = ['succeeded'], failed = ['canceled'] }";
    let orders = effect("upsert", "payment_intent.*", "invoices", keys);
    let shop = StripeShop::start(store, 0, &[&orders]);
    for (later, (id, order, status)) in (0..).zip([
        ("pi_1", "a", "canceled"),
        ("pi_2", "a", "succeeded"),
        ("pi_3", "b", "canceled"),
        ("pi_4", "b", "canceled"),
    ]) {
        let fields = json!({ "order": order, "status": status });
        add(&shop, "payment_intent", id, later, fields);
    }
    store.run("insert into invoices (id, status, last_event) values ('a', 'succeeded', 'pi_2'), ('b', 'canceled', 'pi_4')");
    watch(store, &["invoices"]);
    record(&shop, "", 2);
    shop.succeeds("events replay --source shop --force --yes --wait --because test");
    store.wait_applied();

    for id in ["pi_1", "pi_2", "pi_4"] {
        let fields = json!({ "status": "processing" });
        deliver_old(&shop, "payment_intent.processing", id, &fields);
    }
    assert_eq!(shop.count("touched"), 0);

    // A payment wins, however old it is.
    shop.announce(
        "payment_intent.succeeded",
        "pi_3",
        json!({ "status": "succeeded" }),
    );
    assert_eq!(
        store.query("select status, last_event from invoices order by id"),
        "succeeded|pi_2\nsucceeded|pi_3"
    );
}

fn a_row_that_is_rightly_absent_stays_absent(store: &TestStore) {
    let upsert = SUBSCRIPTIONS.replace("customer.subscription.*", UPDATED);
    let deleted = "customer.subscription.deleted";
    let delete = effect("delete", deleted, "subscriptions", "key.id = '@id'");
    let shop = StripeShop::start(store, 3, &[&upsert, &delete]);
    fill(store);
    store.run("delete from subscriptions where id = 'sub_3'");
    record(&shop, "--missing-only", 0);
    record(&shop, "", 3);
    deliver_old(&shop, UPDATED, "sub_3", &json!({ "status": "active" }));
    assert_eq!(shop.count("subscriptions"), 2);
}

fn a_record_outlasts_replays_rebuilds_and_pruning(store: &TestStore) {
    let shop = StripeShop::start(store, 3, &[INVOICES]);
    fill(store);
    let rows = || {
        store.query("select id, status, last_event from invoices where total = 19.90 order by id")
    };
    let before = rows();
    watch(store, &["invoices", "invoice_lines"]);
    record(&shop, "", 3);
    shop.succeeds("events replay --source shop --force --yes --wait --because test");
    store.wait_applied();
    assert_eq!(shop.count("touched"), 0);

    store.run("update invoices set status = 'wrong'");
    shop.succeeds("rebuild invoices --yes");
    shop.succeeds("rebuild invoice_lines --yes");
    assert_eq!(rows(), before);
    shop.assert_nothing_to_write();

    shop.edit_config(
        "[store]",
        "[retention]\nkeys = '30d'\npayloads = '30d'\n[store]",
    );
    store.run("update webhook_inbox set received_at = received_at - 3456000000, processed_at = processed_at - 3456000000");
    shop.succeeds("prune");
    assert_eq!(shop.count("webhook_payloads"), 0);
    shop.assert_nothing_to_write();
    shop.succeeds("rebuild invoices --yes");
    let open = json!({ "status": "open" });
    deliver_old(&shop, "invoice.finalized", "in_2", &open);
    assert_eq!(shop.count("invoices where status = 'paid'"), 1);
}

#[test]
fn a_narrowed_import_records_only_what_it_compares() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 3, &[CUSTOMERS]);
    fill(&store);
    record(&shop, "--missing-only", 0);
    record(&shop, "--columns email", 3);
    let old = json!({ "name": "Old", "email": "old@example.com" });
    deliver_old(&shop, "customer.updated", "cus_1", &old);
    assert_eq!(
        store.query("select name, email from customers where id = 'cus_1'"),
        "Old|1@example.com"
    );
    shop.import("--yes", &["rows of 2 objects", "1 written"]);
    shop.assert_nothing_to_write();
}

#[test]
fn a_record_does_not_write_a_table_that_is_mapped_later() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 3, &[SUBSCRIPTIONS, "# later\n"]);
    fill(&store);

    // The third customer has come back, and only the old subscription needs a record.
    let fields = json!({ "customer": "cus_3", "status": "active" });
    add(&shop, "subscription", "sub_new", 100, fields);
    deliver_old(&shop, UPDATED, "sub_new", &json!({}));
    record(&shop, "", 3);

    let keys = "key.id = '@customer'; columns.plan = '@status'";
    shop.edit_config(
        "# later",
        &effect("update", "customer.subscription.*", "customers", keys),
    );
    shop.succeeds("rebuild customers --yes");
    assert_eq!(
        store.query("select plan from customers where id = 'cus_3'"),
        "active"
    );
}

#[test]
fn a_record_outlasts_a_rebuild_of_its_renamed_table() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 3, &[SUBSCRIPTIONS]);
    fill(&store);
    record(&shop, "", 3);
    deliver_old(&shop, UPDATED, "sub_3", &json!({ "status": "active" }));

    store.run("alter table subscriptions rename to plans");
    let renamed = SUBSCRIPTIONS.replace("subscriptions", "plans");
    shop.edit_config(SUBSCRIPTIONS, &renamed);
    shop.succeeds("rebuild plans --yes");
    let status = store.query("select status from plans where id = 'sub_3'");
    assert_eq!(status, "canceled");
}

#[test]
fn each_type_of_an_object_records_its_own_columns() {
    let store = TestStore::sqlite();
    let keys = "key.id = '@id'; columns = { status = '@status', total = '@total' }";
    let created = effect("upsert", "invoice.created", "invoices", keys);
    let keys = "key.id = '@id'; columns = { status = 'literal:settled', last_event = 'event:id' }";
    let paid = effect("update", "invoice.paid", "invoices", keys);
    let shop = StripeShop::start(&store, 2, &[&created, &paid]);
    store.run(
        "insert into invoices values ('in_1', 'open', 1990, null), ('in_2', 'settled', 1990, null)",
    );
    watch(&store, &["invoices"]);
    record(&shop, "", 2);
    let draft = json!({ "status": "draft", "total": 0 });
    deliver_old(&shop, "invoice.created", "in_2", &draft);
    assert_eq!(
        store.query("select * from invoices where id = 'in_2'"),
        "in_2|settled|1990|"
    );
}

#[test]
fn a_column_that_an_unseen_event_may_change_is_not_recorded() {
    let store = TestStore::sqlite();
    let keys = "key.id = '@id'; columns.status = 'literal:paid'";
    let paid = effect("upsert", "payment_intent.succeeded", "invoices", keys);
    let keys = "key.id = '@payment_intent'; columns.status = 'literal:refunded'";
    let refunded = effect("update", "charge.refunded", "invoices", keys);
    let shop = StripeShop::start(&store, 0, &[&paid, &refunded]);
    let succeeded = json!({ "status": "succeeded", "payment_intent": "pi_1" });
    add(&shop, "payment_intent", "pi_1", 0, succeeded.clone());
    add(&shop, "charge", "ch_1", 0, succeeded);
    store.run("insert into invoices (id, status) values ('pi_1', 'paid')");

    let refund = json!({ "amount_refunded": 5 });
    let delayed = shop.stripe.change("charge.refunded", "ch_1", &refund, 60);
    record(&shop, "payment_intent", 0);
    shop.deliver(&delayed);
    assert_eq!(store.query("select status from invoices"), "refunded");
}

#[test]
fn a_webhook_that_arrives_during_the_import_wins_if_it_is_newer() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 3, &[CUSTOMERS]);
    fill(&store);
    shop.edit_config("lag = '0s', ", "");
    let stale = json!({ "data": [shop.stripe.account().object("cus_1")], "has_more": false });
    let newer = json!({ "name": "New" });
    let event = shop.stripe.change("customer.updated", "cus_1", &newer, 0);
    let address = shop.server.address().to_owned();
    shop.stripe.intercept(move |request| {
        (request.route == "GET /v1/customers").then(|| {
            assert!(stripe::send(&event, &address));
            stripe::reply(200, &stale)
        })
    });
    shop.succeeds("import shop --yes");
    store.wait_applied();
    assert_eq!(shop.count("customers where name = 'New'"), 1);
}

#[test]
fn schedules_and_files_record_nothing() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 3, &["# no schedule\n", CUSTOMERS]);
    fill(&store);
    let line = shop.stripe.account().object("cus_1").to_string();
    std::fs::write(shop.server.folder().join("customers.jsonl"), line).unwrap();
    record(&shop, "--file customers.jsonl --as-of 1s", 0);

    shop.edit_config("# no schedule", "import = { every = '1d', write = true }");
    let mut server = shop.shop.server;
    server.kill9();
    server.restart();
    eventually("the schedule has run", || {
        server.log().contains("import.finished")
    });
    assert_eq!(store.query("select count(*) from webhook_inbox"), "0");
}

#[test]
fn unfinished_rows_are_recorded_unless_other_objects_may_name_them() {
    let store = TestStore::sqlite();
    let query = "import.unfinished = { object = 'invoice', query = \"select id from invoices where status = 'open'\" }\n";
    let keys = "key.id = '@customer'; columns.plan = '@status'";
    let plan = effect("update", "invoice.*", "customers", keys);
    let shop = StripeShop::start(&store, 3, &[query, INVOICES, &plan]);
    fill(&store);
    store.run("update customers set plan = 'open'");
    record(&shop, "--unfinished", 2);

    let draft = json!({ "status": "draft" });
    deliver_old(&shop, "invoice.created", "in_1", &draft);
    assert_eq!(shop.count("invoices where status = 'draft'"), 0);
    assert_eq!(shop.count("customers where plan = 'draft'"), 1);
}

#[test]
fn a_tenants_row_is_recorded_for_that_tenant_and_can_be_erased() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 3, &[CUSTOMERS]);
    fill(&store);
    shop.change("cus_1", "account", "acct_1");
    record(&shop, "--tenant acct_1", 1);
    let old = json!({ "name": "Old" });
    deliver_old(&shop, "customer.updated", "cus_1", &old);
    assert_eq!(shop.count("customers where name = 'Old'"), 0);

    record(&shop, "--tenant=", 2);
    let payloads = shop.count("webhook_payloads");
    shop.succeeds("entities erase shop --customer cus_2 --scope= --yes");
    record(&shop, "--tenant=", 0);
    assert_eq!(shop.count("webhook_payloads"), payloads - 1);
}

#[test]
#[ignore = "needs Python"]
fn no_handler_hears_of_a_record_in_python() {
    let store = TestStore::sqlite();
    let app = App::start("each shop count *\nlatest shop sync customer.updated profile");
    let shop = StripeShop::start(&store, 3, &[CUSTOMERS, &app.config]);
    fill(&store);
    let runs = || {
        settle(&shop);
        ["sync", "count"].map(|handler| app.runs(handler).len())
    };
    record(&shop, "customer", 3);
    assert_eq!(shop.count("webhook_outbox"), 0);

    let old = json!({ "name": "Old" });
    deliver_old(&shop, "customer.updated", "cus_1", &old);
    assert_eq!(runs(), [1, 1]);
    assert_eq!(shop.count("customers where name = 'Old'"), 0);
    shop.succeeds("import shop customer --handlers --yes");
    assert_eq!(runs(), [4, 1]);
}

#[test]
fn the_whole_object_is_compared_without_its_volatile_fields() {
    let store = TestStore::sqlite();
    store.run(&crate::mirror::generated_sql(&store));
    let effects = crate::mirror::generated_effects("stripe_invoices");
    let shop = StripeShop::start(&store, 1, &[&effects, super::LEDGER]);
    let has_new_link = || {
        store
            .query("select data from stripe_invoices")
            .contains("link-2")
    };
    shop.announce(
        "invoice.updated",
        "in_1",
        json!({ "hosted_invoice_url": "link-1" }),
    );

    shop.change("in_1", "hosted_invoice_url", "link-2");
    shop.assert_nothing_to_write();
    assert!(!has_new_link());

    // Stripe changes some fields without an event, so this difference is no sign of a lost one.
    shop.change("in_1", "footer", "Thank you");
    shop.forbid("events");
    shop.import(
        "--yes",
        &[
            "stripe_invoices in_1: differs; data differs in footer",
            "1 difference: 1 written, 0 left",
        ],
    );
    assert!(has_new_link());
    assert_eq!(shop.count("webhook_unhandled"), 0);
}
