//! `init` marks what it guesses, asks at a terminal, and tries its file without touching the
//! database.

use super::Setup;
use crate::support::{self, TestStore, assert_has, on_each_store};
use crate::test_command::Ended;

on_each_store! {
    a_guess_fails_until_its_mark_is_deleted;
    the_orders_of_a_shop_are_updated_and_its_own_states_are_named;
}

const CUSTOMERS: &str = "create table customers (id varchar(64) primary key, email text, is_active boolean not null, tier varchar(16) not null)";

fn a_guess_fails_until_its_mark_is_deleted(store: &TestStore) {
    let mut setup = Setup::new(store, CUSTOMERS);
    setup.folder = setup
        .folder
        .env("STRIPE_WEBHOOK_SECRET", "whsec_fake_for_a_first_setup");
    let printed = setup.init("--preset stripe --table customers");
    assert_has(
        &printed,
        "email = \"second@example.com\", id = \"cus_Example1\"",
    );
    assert_eq!(store.query("select count(*) from customers"), "0");
    let accepting = setup
        .folder
        .read("sekali.toml")
        .replace("[store]", "[store]\nallow_unsafe_durability = true")
        + "[check]\naccept = ['guess', 'loose_key', 'database_tls']\n";
    setup.write("sekali.toml", &accepting);
    let marks = [
        "customers.is_active starts as \"false\"",
        "customers.tier starts as \"\"",
    ];
    setup.run("check").expect(1, &marks);
    setup.run("serve").expect(4, &marks);
    setup
        .test("--scenario customer")
        .expect(1, &marks)
        .expect(1, &["1 row in customers"]);
    setup.folder.confirm_guesses("sekali.toml");
    setup.run("check --strict").expect(0, &[]);
    setup.test("--scenario customer").expect(0, &[]);
}

fn the_orders_of_a_shop_are_updated_and_its_own_states_are_named(store: &TestStore) {
    let schema = "create table orders (order_id varchar(64) primary key, buyer text not null, total integer not null, status varchar(32));
        insert into orders values ('a', 'x', 1, 'SHIPPED'), ('b', 'x', 1, 'PENDING'), ('c', 'x', 1, 'settlement')";
    let setup = Setup::new(store, schema);
    let printed = setup.init("--preset midtrans --table orders");
    assert_has(&printed, "status has the values [\"SHIPPED\"]");
    assert_has(
        &printed,
        "order_id = \"order-example-1\", status = \"refund\"\n",
    );
    assert!(
        !setup
            .folder
            .read("sekali.toml")
            .contains("\nkind = \"upsert\"")
    );
    assert_eq!(store.query("select count(*) from orders"), "3");
}

#[test]
fn a_guess_concerns_only_the_test_of_its_source() {
    let store = TestStore::sqlite();
    let setup = Setup::new(
        &store,
        "create table users (id text primary key, email text); create table projects (id text primary key, name text)",
    );
    setup.init("--preset clerk --table users");
    let printed = setup.init("--add --preset linear --table projects");
    assert_has(&printed, "no checked sample confirms");
    assert_has(&printed, "the effects were not tried");
    assert!(!setup.folder.read("sekali.toml").contains("sekali-guess"));
    assert_eq!(
        setup
            .folder
            .read("sekali.toml")
            .matches("\nrevision = 4")
            .count(),
        2
    );
    setup
        .test("--source clerk --scenario signup-again")
        .expect(0, &[]);
}

/// Runs `init` at a terminal, and types the answers.
pub(super) fn at_terminal(setup: &Setup<'_>, options: &str, answers: &str) -> Ended {
    let mut init = setup.folder.command(&["init", "--store", &setup.store.url]);
    init.args(options.split(' '));
    support::at_terminal(init, answers).into()
}

#[test]
fn at_a_terminal_answers_take_the_place_of_marks() {
    let store = TestStore::sqlite();
    let setup = Setup::new(&store, CUSTOMERS);
    setup.write("1.json", r#"{"id":"e1","type":"customer.created","timestamp":1767225600,"data":{"id":"c1","email":"a@example.com"}}"#);
    let answers = "customer.created, customer.changed\ntrue\n\n";
    at_terminal(&setup, "--table customers --sample 1.json", answers).expect(0, &["is_active = 1"]);
    let written = setup.folder.read("sekali.toml");
    assert_has(
        &written,
        r#"when = ["customer.created", "customer.changed"]"#,
    );
    assert_has(&written, "# sekali-guess: customers.tier");
    assert_eq!(written.matches("sekali-guess").count(), 1);
}

#[test]
fn a_file_of_sqlite_stays_as_it_is() {
    let store = TestStore::sqlite();
    let setup = Setup::new(&store, CUSTOMERS);
    let read = || std::fs::read(store.url.strip_prefix("sqlite:").unwrap()).unwrap();
    let before = read();
    setup.init("--preset stripe --table customers");
    assert!(read() == before);
    assert_eq!(
        store.query("select name from sqlite_schema where type = 'table'"),
        "customers"
    );
}

#[test]
fn doubtful_keys_and_references_are_marked() {
    for (columns, guess) in [
        (
            "shopify_id bigint, shop text, email text, unique (shop, email)",
            "orders.shopify_id is the key, but",
        ),
        (
            "shop text, email text, unique (shop, email)",
            "in a key without the provider's id",
        ),
        (
            "id bigint primary key, customer_id integer references customers (id)",
            "customers may number its rows itself",
        ),
        (
            "id bigint primary key, colour text",
            "its effect is only a comment",
        ),
    ] {
        let store = TestStore::sqlite();
        let setup = Setup::new(
            &store,
            &format!(
                "create table customers (id integer primary key); create table orders ({columns})"
            ),
        );
        setup.init("--preset shopify --table orders");
        assert_has(&setup.folder.read("sekali.toml"), guess);
    }
}

#[test]
fn an_older_revision_is_marked_only_if_it_concerns_the_table() {
    for (preset, is_marked) in [("midtrans", true), ("shopify", false)] {
        let store = TestStore::sqlite();
        let setup = Setup::new(
            &store,
            "create table orders (id text primary key, currency text)",
        );
        setup.configure(preset, "");
        let config = setup.folder.read("sekali.toml");
        setup.write(
            "sekali.toml",
            &config.replace("revision = 4", "revision = 3"),
        );
        assert_eq!(
            setup
                .init("--add --table orders")
                .contains("assume revision = 4"),
            is_marked
        );
    }
}
