//! `init` learns what each column holds from the rows that an earlier handler has written.

use serde_json::{Value, json};

use super::Setup;
use super::guesses::at_terminal;
use crate::support::{TestStore, assert_has, on_each_store};

on_each_store! {
    columns_without_telling_names_are_learned;
}

const TABLES: &str = "create table teams (id integer primary key, billing_ref varchar(64) unique);
    create table memberships (id integer primary key, ref varchar(64) not null unique, team integer, good_until timestamp null,
        chairs integer, fee decimal(10, 2), tier varchar(20), foreign key (team) references teams (id))";
const OPTIONS: &str = "--preset stripe --environment any --table memberships --object subscription --sample events.jsonl";
/// 2026-01-01, in seconds.
const START: usize = 1_767_225_600;

/// Returns a subscription as it was created, or after it has grown and was renewed.
fn subscription(number: usize, is_renewed: bool) -> Value {
    let step = usize::from(is_renewed);
    json!({
        "id": format!("sub_private{number}"), "object": "subscription", "customer": format!("cus_private{number}"), "status": "active",
        "currency": "usd", "created": START,
        "items": { "data": [{
            "quantity": 1 + number % 5 + step,
            "current_period_end": START + 86_400 * (1 + step) + 60 * (number % 60),
            "price": { "id": format!("price_{}", number % 2), "unit_amount": 1050 + 100 * (number % 20), "currency": "usd" },
        }] },
    })
}

fn event(number: usize, is_renewed: bool) -> String {
    let step = usize::from(is_renewed);
    let object = subscription(number, is_renewed);
    let event = json!({
        "id": format!("evt_{number}_{step}"), "type": "customer.subscription.updated", "created": START + step, "data": { "object": object },
    });
    format!("{event}\n")
}

/// Fills the tables and the sample.
/// The old handler has missed the renewals of the first two subscriptions.
fn with_rows(store: &TestStore, rows: usize) -> Setup<'_> {
    let setup = Setup::new(store, TABLES);
    let row = |number: usize| {
        let step = usize::from(number >= 2);
        format!(
            "({number}, 'sub_private{number}', {}, '2026-01-0{} 00:{:02}:00', {}, {}.5, '{}')",
            1000 + number,
            2 + step,
            number % 60,
            1 + number % 5 + step,
            10 + number % 20,
            ["basic", "pro"][number % 2]
        )
    };
    let teams = Vec::from_iter(
        (0..rows).map(|number| format!("({}, 'cus_private{number}')", 1000 + number)),
    );
    store.run(&format!("insert into teams values {}", teams.join(", ")));
    store.run(&format!(
        "insert into memberships values {}",
        Vec::from_iter((0..rows).map(row)).join(", ")
    ));

    // The newer event comes first, as in an export from the provider.
    let events = (0..rows).map(|number| event(number, true) + &event(number, false));
    setup.write("events.jsonl", &events.collect::<String>());
    setup
}

fn marks(setup: &Setup<'_>) -> String {
    let file = setup.folder.read("sekali.toml");
    file.split_inclusive('\n')
        .filter(|line| line.starts_with("# sekali-guess:"))
        .collect()
}

fn columns_without_telling_names_are_learned(store: &TestStore) {
    let setup = with_rows(store, 120);
    let printed = setup.init(OPTIONS);
    assert_eq!(
        printed
            .matches("agrees in 118 of 120 rows; 2 rows look stale")
            .count(),
        4,
        "{printed}"
    );

    let file = setup.folder.read("sekali.toml");
    for line in [
        r#"key = { ref = "/data/object/id" }"#,
        r#"team = { from = "/data/object/customer", lookup = { table = "teams", by = "billing_ref", take = "id" }"#,
        r#"good_until = { from = ["/data/object/items/data/0/current_period_end""#,
        r#"chairs = { from = "/data/object/items/data/0/quantity""#,
        r#"fee = { from = "/data/object/items/data/0/price/unit_amount", minor_units = "#,
        r#"#   "price_0" is stored as "basic" in 60 rows"#,
    ] {
        assert_has(&file, &format!("\n{line}"));
    }
    let asked = marks(&setup);
    assert!(
        !["good_until", "chairs", "fee", ".team", ".ref"]
            .iter()
            .any(|column| asked.contains(column)),
        "{asked}"
    );
    assert_has(&asked, "memberships.tier is not written");
    assert!(!file.contains("\ntier = "), "{file}");
    assert!(!(file + &printed).contains("_private"), "{printed}");
}

#[test]
fn what_was_learned_writes_new_events() {
    let store = TestStore::sqlite();
    let setup = with_rows(&store, 120);
    setup.init(OPTIONS);
    setup.folder.confirm_guesses("sekali.toml");
    store.run("delete from memberships; delete from teams");
    setup.write("before.sql", "insert into teams values (1, 'cus_private7')");

    setup.write("1.json", &event(7, true));
    setup.test("--before before.sql 1.json").expect(
        0,
        &["chairs = 4, fee = 17.5, good_until = \"2026-01-03 00:07:00\""],
    );
}

#[test]
fn with_few_rows_every_learned_column_is_a_question() {
    let store = TestStore::sqlite();
    let setup = with_rows(&store, 30);
    assert_has(&setup.init(OPTIONS), "with fewer than 100 usable ones");
    let asked = marks(&setup);
    for column in ["ref", "team", "good_until", "chairs", "fee", "tier"] {
        assert_has(&asked, &format!("memberships.{column}"));
    }

    assert_has(
        &asked,
        "each of memberships.team, memberships.good_until, memberships.chairs, memberships.fee agrees",
    );

    // Only a terminal shows the user's values.
    std::fs::remove_file(setup.folder.folder.path().join("sekali.toml")).unwrap();
    at_terminal(&setup, OPTIONS, &"\n".repeat(12)).expect(0, &["such as \"cus_private"]);
    assert!(!setup.folder.read("sekali.toml").contains("_private"));

    // One answer settles them all.
    std::fs::remove_file(setup.folder.folder.path().join("sekali.toml")).unwrap();
    at_terminal(&setup, OPTIONS, &format!("yes{}", "\n".repeat(12)))
        .expect(0, &["Are they all right?"]);
    assert!(!marks(&setup).contains("chairs"));
}

/// Runs `init` on subscriptions whose rows are these SQL expressions of `n`.
/// Returns what it prints, and then the config file.
fn init_with(tables: &str, user: &str, row: &str) -> String {
    let store = TestStore::sqlite();
    let setup = Setup::new(&store, tables);
    let numbers = "with recursive all_rows(n) as (select 0 union all select n + 1 from all_rows where n < 119)";
    store.run(&format!(
        "{numbers} insert into users select 1000 + n, {user} from all_rows; \
         {numbers} insert into subscriptions select 'sub_private' || n, {row} from all_rows"
    ));
    let created_later = |n| {
        event(n, false).replace(
            &format!("\"created\":{START},\"currency"),
            &format!("\"created\":{},\"currency", START - 3600 * n),
        )
    };
    setup.write(
        "events.jsonl",
        &String::from_iter((0..120).map(created_later)),
    );
    setup.init("--preset stripe --environment any --table subscriptions --sample events.jsonl")
        + &setup.folder.read("sekali.toml")
}

#[test]
fn a_lookup_is_learned_without_an_index_and_never_against_the_rows() {
    let tables = |column| {
        format!(
            "create table users (id integer primary key, {column});
             create table subscriptions (id text primary key, user_id integer references users, status text)"
        )
    };
    let said = init_with(
        &tables("billing text"),
        "'cus_private' || n",
        "1000 + n, 'active'",
    );
    assert_has(
        &said,
        "\nuser_id = { from = \"/data/object/customer\", lookup = { table = \"users\", by = \"billing\"",
    );
    assert_has(
        &said,
        "create unique index users_billing_sekali on users (billing);",
    );

    // The first has the right name, but other values.
    // The second agrees, but cannot tell two users apart.
    for (column, value) in [
        ("stripe_customer_id text unique", "'cus_other' || n"),
        ("price text", "'price_' || (n % 2)"),
    ] {
        let said = init_with(&tables(column), value, "1000 + n, 'active'");
        assert!(
            !said.contains("lookup = ") && !said.contains("looked up"),
            "{said}"
        );
        assert_has(&said, "subscriptions.user_id");
    }
}

#[test]
fn rows_decide_about_data_and_created_at_even_if_the_application_creates_them() {
    let tables = |more| {
        format!(
            "create table users (id integer primary key, name text);
             create table subscriptions (id text primary key, status text, {more})"
        )
    };
    let whole = "\ndata = { from = \"/data/object\"";
    assert_has(
        &init_with(
            &tables("data json"),
            "''",
            "'active', json_object('id', 'sub_private' || n)",
        ),
        whole,
    );
    let said = init_with(
        &tables("data json"),
        "''",
        "'active', json_object('coupon', n)",
    );
    assert!(!said.contains(whole), "{said}");

    let own = tables(
        "user_id integer not null references users, created_at datetime default current_timestamp",
    );
    let said = init_with(
        &own,
        "''",
        &format!("'active', 1000 + n, datetime({START} - 3600 * n, 'unixepoch')"),
    );
    assert_has(&said, "kind = \"update\"");
    assert_has(&said, "\ncreated_at = { from = \"/data/object/created\"");
}

#[test]
fn the_summary_has_only_the_limits_of_this_table() {
    let store = TestStore::sqlite();
    let setup = Setup::new(
        &store,
        "create table invoices (id text primary key, status text, starting_balance bigint, charge text)",
    );
    let printed = setup.init("--preset stripe --table invoices");
    assert_has(
        &printed,
        "limit: only an endpoint with an older API version fills charge\n",
    );
    assert!(
        !printed.contains("Connect") && !printed.contains("a question"),
        "{printed}"
    );
}

#[test]
fn the_summary_names_the_column_of_a_failed_filter_and_not_the_error_of_jq() {
    let store = TestStore::sqlite();
    let setup = Setup::new(
        &store,
        "create table subscriptions (id text primary key, status text not null default 'INCOMPLETE')",
    );
    let object = json!({ "id": "sub_1", "object": "subscription", "status": 7 });
    let event = json!({ "id": "evt_1", "type": "customer.subscription.updated", "created": START, "data": { "object": object } });
    setup.write("1.json", &event.to_string());
    assert_has(
        &setup.init("--preset stripe --table subscriptions --sample 1.json"),
        "was not applied: the file has no translation of its value for the column status\n",
    );
}

#[test]
fn a_sample_may_have_the_objects_as_an_api_lists_them() {
    let objects = Vec::from_iter((0..120).map(|number| subscription(number, true)));
    let lines = String::from_iter(objects.iter().map(|object| format!("{object}\r\n")));
    let page = json!({ "object": "list", "data": objects, "has_more": false });
    for sample in [
        format!("\u{feff}{lines}"),
        format!("{:#}", json!(objects)),
        format!("{page:#}"),
    ] {
        let store = TestStore::sqlite();
        let setup = with_rows(&store, 120);
        setup.write("objects.json", &sample);
        let printed = setup.init(&OPTIONS.replace("events.jsonl", "objects.json"));
        assert_has(&printed, "agrees in 118 of 120 rows");
    }
}

#[test]
fn a_broken_line_and_objects_without_rows_are_named() {
    let store = TestStore::sqlite();
    let setup = with_rows(&store, 3);
    setup.write(
        "events.jsonl",
        &(event(1, true) + &event(2, true) + "{\"id\": \"evt"),
    );
    setup
        .run(&format!("init --store env:DATABASE_URL {OPTIONS}"))
        .expect(1, &["events.jsonl:3"]);

    setup.write("events.jsonl", &(event(8, true) + &event(9, true)));
    assert_has(&setup.init(OPTIONS), "no row belongs to any of the objects");
}

#[test]
fn a_value_that_the_application_has_sent_to_the_provider_is_not_written() {
    let store = TestStore::sqlite();
    let setup = Setup::new(
        &store,
        "create table users (id integer primary key, billing text not null unique, login text not null, secret text not null, owes integer, delinquent boolean)",
    );
    let mut events = String::new();
    for n in 0..110 {
        store.run(&format!(
            "insert into users values ({n}, 'cus_{n}', 'u{n}@example.com', 'hash{n}', {}, 0)",
            n % 7
        ));
        let customer = json!({ "id": format!("cus_{n}"), "email": format!("u{n}@example.com"), "balance": n % 7, "delinquent": false });
        events += &format!(
            "{}\n",
            json!({ "id": format!("evt_{n}"), "type": "customer.updated", "created": START, "data": { "object": customer } })
        );
    }
    setup.write("events.jsonl", &events);
    setup.init("--preset stripe --table users --object customer --sample events.jsonl");

    let file = setup.folder.read("sekali.toml");
    for text in [
        "kind = \"update\"",
        "users.login is not written",
        "users.delinquent has one value or none",
        "\n# login = ",
        "\nowes = { from = \"/data/object/balance\"",
    ] {
        assert_has(&file, text);
    }
}

#[test]
fn a_shops_orders_keep_their_key_their_local_times_and_their_own_states() {
    let store = TestStore::sqlite();
    let setup = Setup::new(
        &store,
        "create table orders (id integer primary key, midtrans_transaction_id text unique, code text unique, status text default 'unpaid',
            paid datetime)",
    );
    store.run("insert into orders (code) values ('not paid yet')");
    let mut events = String::new();
    for n in 0..110 {
        let time = format!("2026-01-01 10:{:02}:{:02}", n / 60, n % 60);
        let status = if n % 20 == 0 { "settlement" } else { "shipped" };
        store.run(&format!(
            "insert into orders values (null, 't{n}', 'o{n}', '{status}', '{time}')"
        ));
        let event = json!({ "order_id": format!("o{n}"), "transaction_id": format!("t{n}"), "transaction_status": "settlement", "settlement_time": time });
        events += &format!("{event}\n");
    }
    setup.write("events.jsonl", &events);
    setup.init("--preset midtrans --table orders --sample events.jsonl");
    let file = setup.folder.read("sekali.toml");
    for text in [
        "\nkey = { code = ",
        "midtrans_transaction_id could find the rows too",
        "orders.status is not written",
        "\n#   \"settlement\" is stored as \"shipped\" in 104 rows",
        "\n# status = { from = ",
        "\nstates.attempt = \"/transaction_id\"",
    ] {
        assert_has(&file, text);
    }

    setup.folder.confirm_guesses("sekali.toml");
    store.run("delete from orders");
    setup.write("before.sql", "insert into orders (code) values ('o0')");
    setup.write("1.json", events.lines().next().unwrap());
    setup
        .test("--before before.sql 1.json")
        .expect(0, &["paid = \"2026-01-01 10:00:00\""]);
}
