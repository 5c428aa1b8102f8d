//! An import reads the provider's log, and `status` says whether anything does.

use std::io::{BufRead as _, BufReader};

use serde_json::json;

use super::lost::{ONLY_PAID, START, paid};
use super::stripe::{reply, send, thin};
use super::{CUSTOMERS, INVOICES, LEDGER, StripeShop};
use crate::support::{TestStore, assert_has, eventually, now, on_each_store};

on_each_store! {
    a_missing_event_stays_a_problem_after_it_has_left_the_log;
    a_missing_event_is_reported_and_never_run;
    a_type_that_has_never_arrived_needs_a_person;
    a_lost_thin_event_is_filled_in;
    a_loss_that_was_settled_by_hand_is_not_filled_in;
    a_filled_thin_event_is_no_webhook_of_its_type;
    nor_is_a_filled_event_that_an_older_release_has_counted;
}

/// The age of an event that no run can list if it has already begun.
const NEXT_SECOND: i64 = -1;
const EVERY_SECOND: &str = "reconcile.every = '1s'\nreconcile.margin = '0s'\n";

fn a_missing_event_is_reported_and_never_run(store: &TestStore) {
    let shop = StripeShop::start(store, 3, &[START, INVOICES, LEDGER, ONLY_PAID]);
    shop.announce("invoice.paid", "in_1", paid(60));
    shop.stripe.change("invoice.paid", "in_3", &paid(30), 30);
    shop.import("--yes", &["0 left; 1 event never arrived"]);
    shop.import("--yes", &["the rows are right; 1 event never arrived"]);
    assert_eq!(shop.count("ledger"), 1);
    let report = shop.json("import shop");
    assert_eq!(
        [&report["ok"], &report["missing_events"]],
        [&json!(false), &json!(1)]
    );

    let status = shop.status();
    assert!(
        status.contains("events_missing") && !status.contains("payment_unhandled"),
        "{status}"
    );
    let fill = shop.remedy("reconcile");
    assert_has(&shop.succeeds("import shop"), &fill);
    shop.succeeds(&fill);
    store.wait_applied();
    assert_eq!(shop.count("ledger"), 2);
    shop.assert_nothing_to_write();
    assert_has(&shop.succeeds("status"), "All is well");
}

fn a_type_that_has_never_arrived_needs_a_person(store: &TestStore) {
    let types = "when = ['invoice.paid', 'invoice.voided', 'customer.updated']\n";
    let shop = StripeShop::start(store, 4, &[START, EVERY_SECOND, LEDGER, types]);
    let lose =
        |event_type, id, age| shop.stripe.change(event_type, id, &json!({}), age)["id"].clone();
    let has_run = |id: &serde_json::Value| {
        shop.settled("select event_id from ledger")
            .contains(id.as_str().unwrap())
    };

    shop.announce("customer.updated", "cus_1", json!({}));
    let [updated, old_payment, first_void, _unused] = [
        lose("customer.updated", "cus_2", NEXT_SECOND),
        lose("invoice.paid", "in_1", 50),
        lose("invoice.voided", "in_2", 50),
        lose("invoice.sent", "in_2", 50),
    ];
    shop.wait_for_status("is missing 2 events of a type that it handles");
    eventually("the known type is filled in", || has_run(&updated));
    assert!(!has_run(&old_payment) && !has_run(&first_void));

    // The type's first webhook does not make the old endpoint's payment this source's job.
    shop.deliver(&shop.stripe.change("invoice.paid", "in_3", &json!({}), 40));
    let new_payment = lose("invoice.paid", "in_4", NEXT_SECOND);
    eventually("it is filled in", || has_run(&new_payment));
    shop.succeeds(&shop.remedy("reconcile shop --fill --type invoice.voided"));
    assert!(has_run(&first_void) && !has_run(&old_payment));

    shop.succeeds(&shop.remedy("sources dismiss"));
    assert_has(&shop.succeeds("status"), "All is well");
    // A command that does not name the type leaves dismissed events alone.
    shop.succeeds("reconcile shop --fill");
    lose("invoice.voided", "in_1", 20);
    shop.wait_for_status("--type invoice.voided");
    assert!(!has_run(&old_payment));
}

#[test]
fn a_named_type_is_filled_in_before_its_first_webhook() {
    let store = TestStore::sqlite();
    let named = "reconcile.types = ['invoice.*']\n";
    let shop = StripeShop::start(&store, 1, &[START, EVERY_SECOND, named, LEDGER]);
    shop.stripe
        .change("customer.updated", "cus_1", &json!({}), 30);
    shop.stripe.change("invoice.paid", "in_1", &paid(30), 30);
    eventually("it is filled in", || shop.count("ledger") > 0);
    assert_eq!(
        shop.settled("select event_type from webhook_inbox"),
        "invoice.paid"
    );
}

fn a_lost_thin_event_is_filled_in(store: &TestStore) {
    let accepted = "accept_fetched = true\n";
    let shop = StripeShop::start(
        store,
        5,
        &[
            "fetch = true\n",
            START,
            INVOICES,
            LEDGER,
            ONLY_PAID,
            accepted,
        ],
    );
    shop.stripe.account().page_len = 2;
    let [came, late, lost] = ["in_1", "in_3", "in_5"]
        .map(|id| thin(&shop.stripe.change("invoice.paid", id, &paid(30), 30)));
    shop.deliver(&came);

    let printed = shop.succeeds("reconcile shop --type invoice.paid");
    assert_has(
        &printed,
        &format!("{}  invoice.paid  missing", lost["id"].as_str().unwrap()),
    );
    assert_has(&printed, "events missing: 2");
    shop.succeeds(&shop.remedy("reconcile"));
    shop.deliver(&late);
    assert_eq!(shop.count("ledger"), 3);
    assert_has(&shop.succeeds("reconcile shop"), "events missing: 0");
    assert_has(&shop.succeeds("status"), "All is well");
}

#[test]
fn a_change_whose_event_nothing_takes_is_no_loss() {
    let store = TestStore::sqlite();
    let only_created = CUSTOMERS.replace(", 'customer.updated'", "");
    let shop = StripeShop::start(&store, 1, &[&only_created, LEDGER, ONLY_PAID]);
    assert!(send(
        &shop
            .stripe
            .change("customer.created", "cus_1", &json!({}), 0),
        shop.server.address()
    ));
    store.wait_applied();
    shop.stripe
        .change("customer.updated", "cus_1", &json!({ "name": "Other" }), 0);
    shop.import("--yes", &["1 written, 0 left"]);

    // The explanation outlives the log.
    shop.forbid("events");
    shop.assert_nothing_to_write();
}

#[test]
fn a_type_that_the_endpoint_does_not_get_is_not_awaited() {
    let store = TestStore::sqlite();
    let named = "reconcile.types = ['invoice.paid']\n";
    let shop = StripeShop::start(&store, 0, &[START, named, INVOICES, LEDGER]);
    shop.stripe.account().add_customer(1, now() - 90);
    shop.forbid("events");
    shop.import("--yes", &["2 written, 0 left"]);
}

#[test]
fn status_says_whether_lost_events_are_checked() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 1, &["# schedule\n", CUSTOMERS]);
    let second_line = || shop.succeeds("status").lines().nth(1).unwrap().to_owned();
    assert_has(
        &second_line(),
        "are checked only by hand, because reconcile.every is not set; no check has finished yet",
    );

    shop.announce("customer.updated", "cus_1", json!({}));
    shop.edit_config("# schedule", "reconcile.every = '1h'");
    shop.server.reload();
    shop.wait_for_status("are checked in the provider's log; the last check was at 20");
    assert_eq!(shop.json("status")["coverage"], json!([second_line()]));

    shop.edit_config("reconcile.every = '1h'\n", "");
    shop.edit_config("api = {", "# api = {");
    assert_has(&second_line(), "are not checked, because it has no api.key");
}

#[test]
fn a_failed_schedule_says_that_it_tries_again_in_a_minute() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 1, &["# schedule\n", CUSTOMERS]);
    shop.stripe.intercept(|_| Some(reply(401, &json!({}))));
    shop.edit_config("# schedule", "import.every = '1d'\nreconcile.every = '1h'");
    shop.server.reload();
    eventually("both have failed", || {
        shop.status().matches("The next try is at").count() >= 2
    });
    for rest in shop.status().split("The next try is at ").skip(1) {
        let next: jiff::Timestamp = rest[..20].parse().unwrap();
        assert!(next.as_second() <= now() + 60, "{next}");
    }

    // A minute passes, and any node may take the next turn.
    shop.stripe.intercept(|_| None);
    store.run("update webhook_reconciliations set scheduled_at = scheduled_at - 60000");
    let mut shop = shop;
    shop.shop.server.restart();
    eventually("both have run", || !shop.status().contains("The next try"));
    assert_has(&shop.status(), "customers: missing (1)");
}

#[test]
fn a_forward_takes_no_imports() {
    let store = TestStore::sqlite();
    let forward =
        "mode = 'sync'\nforward = { url = 'http://127.0.0.1:9/', secret = 'env:FORWARD_SECRET' }\n";
    let stripe = super::Stripe::with_customers(1);
    let start = super::prepare(&store, &stripe.source(forward), super::SCHEMA).env(
        "FORWARD_SECRET",
        "whsec_ZmFrZS1zZWNyZXQtZm9yLWZpcnN0LWNvbnRhY3Q=",
    );
    super::run(&start, "migrate");
    let printed = super::run(&start, "import shop");
    assert_has(&printed, "imported objects are never forwarded");
    assert!(!printed.contains("--handlers"), "{printed}");
    assert_has(
        &super::fail(&start, "import shop --handlers"),
        "imported objects are never forwarded",
    );
}

#[test]
fn a_slow_answer_shows_progress() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 1, &[CUSTOMERS]);
    let (answer, may_answer) = std::sync::mpsc::channel::<()>();
    shop.stripe.intercept(move |_| {
        let _ = may_answer.recv();
        None
    });

    let mut import = shop.server.spawn(&["import", "shop"]);
    let mut lines = BufReader::new(import.0.stderr.take().unwrap()).lines();
    assert!(lines.any(|line| {
        line.unwrap()
            .contains("still waiting for the provider's answer")
    }));
    drop(answer);
    lines.for_each(drop);
    assert!(import.0.wait().unwrap().success());
}

#[test]
fn a_tenant_that_is_a_path_goes_into_the_header_for_contexts() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 0, &[CUSTOMERS]);
    let (report, headers) = std::sync::mpsc::channel();
    shop.stripe.intercept(move |request| {
        report
            .send(["stripe-account", "stripe-context"].map(|name| request.header(name).to_owned()))
            .unwrap();
        None
    });
    for (tenant, expected) in [
        ("acct_1", ["acct_1", ""]),
        ("acct_1/acct_2", ["", "acct_1/acct_2"]),
    ] {
        shop.succeeds(&format!("import shop --tenant {tenant}"));
        assert_eq!(headers.try_iter().last().unwrap(), expected);
    }
}

#[test]
fn a_first_webhook_that_is_a_retry_does_not_clear_what_the_old_endpoint_has_paid() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 3, &[START, EVERY_SECOND, LEDGER, ONLY_PAID]);
    let [retry, _paid_elsewhere] = [("in_1", 90), ("in_2", 60)]
        .map(|(id, age)| shop.stripe.change("invoice.paid", id, &paid(age), age));
    shop.wait_for_status("is missing 2 events of a type");
    shop.deliver(&retry);
    shop.stripe
        .change("invoice.paid", "in_3", &paid(0), NEXT_SECOND);
    eventually("the later loss is filled in", || shop.count("ledger") >= 2);
    assert_has(&shop.status(), "is missing 1 event of a type");
    assert_eq!(shop.count("ledger"), 2);
}

fn a_filled_thin_event_is_no_webhook_of_its_type(store: &TestStore) {
    let parts = [
        "fetch = true\n",
        START,
        EVERY_SECOND,
        LEDGER,
        ONLY_PAID,
        "accept_fetched = true\n",
    ];
    let shop = StripeShop::start(store, 2, &parts);
    shop.stripe.change("invoice.paid", "in_1", &paid(60), 60);
    shop.wait_for_status("--type invoice.paid");
    shop.succeeds(&shop.remedy("reconcile"));
    store.wait_applied();

    shop.stripe
        .change("invoice.paid", "in_2", &paid(0), NEXT_SECOND);
    shop.wait_for_status("--type invoice.paid");
    assert_eq!(shop.count("ledger"), 1);
}

fn nor_is_a_filled_event_that_an_older_release_has_counted(store: &TestStore) {
    let shop = StripeShop::start(store, 1, &[START, EVERY_SECOND, LEDGER, ONLY_PAID]);
    let counts = json!({ "types": { "invoice.paid": { "received": 1 } } });
    store.run(&format!(
        "insert into webhook_fields (source, event_type, states, vanished, account) values ('shop', '', '{{}}', 0, '{counts}')"
    ));
    shop.stripe
        .change("invoice.paid", "in_1", &paid(0), NEXT_SECOND);
    shop.wait_for_status("--type invoice.paid");
    assert_eq!(shop.count("ledger"), 0);
}

#[test]
fn a_later_thin_event_does_not_make_up_for_a_lost_one() {
    let store = TestStore::sqlite();
    let refunds = "when = ['charge.refunded']\naccept_fetched = true\n";
    let shop = StripeShop::start(&store, 0, &["fetch = true\n", START, LEDGER, refunds]);
    shop.forbid("events");
    shop.stripe.account().add(
        json!({ "object": "charge", "id": "ch_1", "status": "succeeded", "created": now() - 90 }),
    );
    let refund = |total: u32, age| {
        thin(&shop.stripe.change(
            "charge.refunded",
            "ch_1",
            &json!({ "amount_refunded": total }),
            age,
        ))
    };

    let late = refund(100, 60);
    shop.import("", &["ch_1: changed, never handled"]);
    shop.deliver(&refund(200, NEXT_SECOND));
    assert_has(&shop.status(), "payment_unhandled");
    shop.deliver(&late);
    assert!(!shop.status().contains("payment_unhandled"));
}

fn a_loss_that_was_settled_by_hand_is_not_filled_in(store: &TestStore) {
    let shop = StripeShop::start(store, 0, &[START, INVOICES, LEDGER, ONLY_PAID]);
    shop.forbid("events");
    shop.stripe.account().add_customer(1, now() - 90);
    shop.stripe.change("invoice.paid", "in_1", &paid(60), 60);
    shop.import("--yes", &["never handled"]);
    shop.succeeds(&shop.remedy("sources dismiss"));

    shop.stripe.intercept(|_| None);
    assert_has(
        &shop.succeeds("reconcile shop --fill"),
        "not counted: 1 older or dismissed",
    );
    shop.import(
        "",
        &[
            "not checked: 1 event that an earlier handler may have applied",
            "no differences",
        ],
    );
    assert_eq!(shop.count("webhook_inbox where origin = 'reconciled'"), 0);
    shop.succeeds("reconcile shop --fill --include-older");
    assert_eq!(shop.settled("select count(*) from ledger"), "1");
}

#[test]
fn a_field_that_changes_without_any_event_is_no_loss() {
    let store = TestStore::sqlite();
    let shop = StripeShop::start(&store, 1, &[CUSTOMERS, LEDGER]);
    shop.announce("customer.created", "cus_1", json!({}));
    shop.change("cus_1", "name", "Other");
    shop.import("--yes", &["1 written, 0 left"]);
}

#[test]
fn reconcile_counts_only_what_this_source_should_have_received() {
    let store = TestStore::sqlite();
    let start = format!(
        "reconcile.start = '{}'\n",
        sekali_model::text::time((now() - 100) * 1000)
    );
    let shop = StripeShop::start(&store, 1, &[&start, INVOICES]);
    shop.stripe.change("invoice.paid", "in_1", &paid(200), 200);
    shop.deliver(&shop.stripe.change("invoice.paid", "in_1", &paid(80), 80));
    shop.stripe
        .change("customer.updated", "cus_1", &json!({}), 70);
    shop.stripe.change("invoice.paid", "in_1", &paid(60), 60);

    let printed = shop.succeeds("reconcile shop");
    assert_has(&printed, "events missing: 1\n");
    assert_has(&printed, "not counted: 1 older or dismissed");
    assert_has(
        &printed,
        "and 1 of types that this source neither receives nor handles",
    );
    assert_eq!(printed.matches("evt_").count(), 1, "{printed}");
    assert_eq!(
        shop.json("reconcile shop")["missing"]
            .as_array()
            .unwrap()
            .len(),
        3
    );

    assert_has(
        &shop.succeeds("reconcile shop --type customer.*"),
        "events missing: 1\n",
    );
    assert_has(&shop.succeeds("reconcile shop --fill"), "2 filled now");
}

fn a_missing_event_stays_a_problem_after_it_has_left_the_log(store: &TestStore) {
    let shop = StripeShop::start(store, 3, &[START, INVOICES]);
    shop.deliver(&shop.stripe.change("invoice.paid", "in_1", &paid(80), 80));
    let late = shop.stripe.change("invoice.paid", "in_2", &paid(60), 60);
    shop.stripe.change("invoice.paid", "in_3", &paid(70), 70);
    shop.succeeds("reconcile shop");
    assert_has(
        &shop.fails("sources dismiss shop events_missing"),
        "can still be repaired",
    );

    shop.deliver(&late);
    store.run("update webhook_missing set listed_at = listed_at - 3000000000");
    for _ in 0..2 {
        shop.succeeds("reconcile shop --since 10s");
        assert_has(&shop.fails("status"), "can no longer be filled in");
        assert_eq!(shop.count("webhook_missing"), 1);
    }

    shop.succeeds(&shop.remedy("sources dismiss"));
    shop.succeeds("status");
    shop.succeeds("reconcile shop --since 10s");
    assert_eq!(shop.count("webhook_missing"), 0);
}
