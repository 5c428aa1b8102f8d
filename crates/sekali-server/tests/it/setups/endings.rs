//! `sekali test` compares the rows with the ending of the story, and spares what may be meant.

use super::Setup;
use super::mistakes::{ORDERS, STATES, TABLES};
use crate::support::{TestStore, on_each_store};

on_each_store! {
    a_wrong_ending_fails_until_an_expected_file_has_it;
}

fn a_wrong_ending_fails_until_an_expected_file_has_it(store: &TestStore) {
    let setup = Setup::new(store, TABLES);
    let without_attempts = STATES.replace("states.attempt = '/transaction_id'", "");
    setup.configure("midtrans", &format!("{ORDERS}{without_attempts}"));
    let options = "--scenario two-attempts --expect rows.toml";
    setup.test(&format!("{options} --update")).expect(
        1,
        &[
            "orders:\n  id = \"order-1\", status = \"expire\"\n",
            "status is \"expire\" after the story, and \"settlement\" in its final event",
            "remedy: remove the effect's `states`",
        ],
    );
    setup
        .test(options)
        .expect(0, &["does not show it, as rows.toml expects"]);
    setup.write("rows.toml", "");
    setup.test(options).expect(1, &["FAULT ending"]);
    setup.configure("midtrans", ORDERS);
    setup
        .test("--scenario two-attempts")
        .expect(0, &["ok    ending"]);
    assert_eq!(store.query("select count(*) from orders"), "0");
}

#[test]
fn a_table_of_settled_payments_may_ignore_refunds() {
    let store = TestStore::sqlite();
    let setup = Setup::new(&store, TABLES);
    for only_settled in [
        "when = ['settlement']",
        "condition = '.transaction_status == \"settlement\"'",
    ] {
        setup.configure("midtrans", &format!("{ORDERS}\n{only_settled}"));
        setup.test("--scenario refund").expect(
            0,
            &[
                "NOTE  no effect writes the final event",
                "(refund) to orders",
            ],
        );
    }
}

#[test]
fn first_values_kept_values_and_edited_stories_are_no_faults() {
    let store = TestStore::sqlite();
    let setup = Setup::new(&store, TABLES);
    let first = ORDERS.replace(
        "'/transaction_status'",
        "{ from = '/transaction_status', insert_only = true }",
    );
    setup.configure("midtrans", &first);
    assert!(
        !setup
            .test("--scenario refund")
            .text
            .contains("FAULT ending")
    );

    setup.configure(
        "midtrans",
        &format!("{ORDERS}{STATES}\nstates.keep = ['SHIPPED']"),
    );
    setup.write(
        "before.sql",
        "insert into orders values ('order-1', 'SHIPPED', null)",
    );
    assert!(
        !setup
            .test("--scenario two-attempts --before before.sql")
            .text
            .contains("FAULT ending")
    );

    let refund = r#"{"order_id":"order-1","transaction_id":"attempt-1","transaction_status":"refund","transaction_time":"2026-01-01 10:01:00"}"#;
    setup.write("refund.json", refund);
    setup
        .test("--scenario two-attempts refund.json")
        .expect(0, &["status = \"refund\""]);
}

#[test]
fn a_deletion_that_leaves_its_row_is_a_prominent_note() {
    let store = TestStore::sqlite();
    let setup = Setup::new(&store, TABLES);
    setup.configure("clerk", "[[source.effect]]\nkind = 'upsert'\nwhen = ['user.*']\ntable = 'customers'\nkey.id = '/data/id'");
    setup.test("--scenario signup-again").expect(
        0,
        &["(user.deleted) deletes its object, but no effect deletes"],
    );
}

#[test]
fn events_of_the_other_environment_are_named() {
    let store = TestStore::sqlite();
    let setup = Setup::new(&store, TABLES);
    setup.init("--preset stripe --table customers");
    setup.write("1.json", r#"{"id":"evt_1","type":"customer.created","created":1,"livemode":false,"data":{"object":{"id":"cus_1"}}}"#);
    setup.test("1.json").expect(
        1,
        &[
            "environment = \"live\" made the source ignore evt_1",
            "remedy: the source's environment",
        ],
    );
}

#[test]
fn rows_that_keep_history_are_no_faults() {
    let store = TestStore::sqlite();
    let setup = Setup::new(&store, TABLES);
    let upsert = "[[source.effect]]\nkind = 'upsert'\ntable = 'subscriptions'";
    let lead = format!(
        "{upsert}\nwhen = ['customer.created']\nkey.id = '/data/object/id'\ncolumns.status = 'literal:lead'\n"
    );
    for later in [
        &*format!(
            "{upsert}\nwhen = ['customer.subscription.created']\nkey.id = '/data/object/customer'\ncolumns.status = 'literal:won'"
        ),
        "[[source.effect]]
        kind = 'sql'
        when = ['customer.subscription.deleted']
        order = 'latest_wins'
        no_row = 'wait'
        statements = ['update subscriptions set price = status, status = :status where id = :id']
        parameters = { status = '/data/object/status', id = '/data/object/customer' }",
    ] {
        setup.configure("stripe", &(lead.clone() + later));
        setup
            .test("--scenario subscription")
            .expect(0, &["ok    ending"]);
    }
}

#[test]
fn an_order_that_stays_pending_is_not_kept() {
    let store = TestStore::sqlite();
    let setup = Setup::new(&store, TABLES);
    let reversed = STATES.replace(
        "'pending', 'expire', 'capture', 'settlement'",
        "'settlement', 'capture', 'expire', 'pending'",
    );
    setup.configure("midtrans", &format!("{ORDERS}{reversed}"));
    setup.write(
        "before.sql",
        "insert into orders values ('order-1', 'pending', null)",
    );
    setup
        .test("--scenario two-attempts --before before.sql")
        .expect(1, &["FAULT ending"]);
}
