//! Configurations that are right: the examples, what `init` writes, and those whose keys and times
//! are generated.

use super::{Bench, Ended, SOURCE, events};
use crate::support::{Kind, Start, TestStore, assert_has, on_each_store};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples");

on_each_store! {
    generated_keys_and_times_are_no_difference;
    the_examples_pass;
}

fn generated_keys_and_times_are_no_difference(store: &TestStore) {
    let deferred = if matches!(store.kind, Some(Kind::MySql(_))) {
        ""
    } else {
        "deferrable initially deferred"
    };
    let schema = format!(
        "create table customers (id SERIAL, name varchar(20) unique, seen timestamp null default current_timestamp, since varchar(40));
        create table invoices (id varchar(36) primary key, number varchar(20) unique, customer integer,
            foreign key (customer) references customers (id) {deferred});
        create table notes (id SERIAL, customer_id integer, invoice varchar(36))"
    );
    let effects = r#"
        [[source.effect]]
        kind = "upsert"
        when = ["customer"]
        table = "customers"
        key = { name = "/id" }
        columns.since = { from = "event:received_at", insert_only = true }
        [[source.effect]]
        kind = "upsert"
        when = ["invoice"]
        table = "invoices"
        key = { number = "/id" }
        columns.id = { from = "uuid:v4", insert_only = true }
        columns.customer = { from = "/customer", lookup = { table = "customers", by = "name", take = "id" } }
        [[source.effect]]
        kind = "sql"
        when = ["invoice"]
        order = "none"
        statements = ["insert into notes (customer_id, invoice) select customer, id from invoices where number = :id"]
        parameters.id = "/id"
    "#;
    let all = events(&[
        ("customer", "a", 1, ""),
        ("customer", "b", 1, ""),
        ("invoice", "i", 1, r#""customer":"a""#),
        ("invoice", "j", 1, r#""customer":"b""#),
    ]);
    let bench = Bench::new(store, &schema, &format!("{SOURCE}{effects}"), &all);
    let parts = [
        "all 24 end with the same rows",
        "are ignored in: customers.seen, customers.since\n",
        "expected.toml was written",
    ];
    bench
        .test(&["--expect", "expected.toml", "--update"])
        .expect(0, &parts);
    let expected = bench.start.read("expected.toml");
    assert_has(
        &expected,
        "[[notes]]\ncustomer_id = \"<customers b>\"\ninvoice = \"<invoices j>\"\n",
    );
    let again = ["--expect", "expected.toml", "--shuffles", "0"];
    bench
        .test(&again)
        .expect(0, &["the rows are those in expected.toml"]);
    let edited = bench.file(
        "expected.toml",
        expected.replacen("<customers a>", "<customers b>", 1),
    );
    edited.test(&again).expect(1, &[r#"(number = "i"): customer is "<customers a>" after the events, and "<customers b>" in the file"#]);
}

fn the_examples_pass(store: &TestStore) {
    let research: Vec<&str> = crate::research::EVENTS.lines().take(10).collect();
    let start = Start::new("").file("research.jsonl", research.join("\n"));
    let test = |example: &str, more: &[&str]| {
        let config = format!("{EXAMPLES}/{example}/sekali.toml");
        Ended::of(
            &start,
            &[
                &["test", "--config", &config, "--database", &store.url],
                more,
            ]
            .concat(),
        )
    };
    let file = |name: &str| format!("{EXAMPLES}/{name}");
    test("research-sync", &["research.jsonl", "--shuffles", "3"])
        .expect(0, &["rows in research_authors"]);
    let payments = test(
        "payments",
        &[
            &file("payments/events.jsonl"),
            "--before",
            &file("payments/before.sql"),
            "--json",
        ],
    )
    .expect(0, &[])
    .json();
    assert_eq!(payments["rows"]["inventory"][0]["stock"], "9");
    assert_eq!(payments["rows"]["orders"][1]["status"], "PAID");
    test("handing-on", &[&file("handing-on/events.jsonl")]).expect(
        0,
        &[r#"evt_2 (payment.succeeded) would be sent to accounts: {"payment":"p-2","account":"c-1","amount":50}"#],
    );
    test(
        "response-caching",
        &[&file("response-caching/events.jsonl")],
    )
    .expect(
        0,
        &["evt_1 (payment.succeeded) would be sent to the application"],
    );
}

/// Runs `init`, and then the command in its last line. Returns that command.
fn init_and_test(start: &Start, arguments: &[&str]) -> String {
    let printed = start.succeeds(&[&["init"], arguments].concat());
    let command = printed
        .lines()
        .last()
        .unwrap()
        .trim()
        .strip_prefix("sekali ")
        .unwrap();
    let words: Vec<&str> = command.split(' ').chain(["--shuffles", "10"]).collect();
    Ended::of(start, &words).expect(0, &["end with the same rows"]);
    command.to_owned()
}

fn empty_folder() -> Start {
    let start = Start::new("");
    std::fs::remove_file(start.folder.path().join("sekali.toml")).unwrap();
    start
}

#[test]
fn stripes_full_stories_end_with_their_subscriptions_in_any_order() {
    let start = empty_folder();
    let suggested = init_and_test(&start, &["--preset", "stripe", "--table", "subscriptions"]);
    let command = suggested.strip_suffix(" subscription").unwrap();
    for (scenario, expected) in [
        ("billing", &["sub_Example1 price_Basic active"][..]),
        (
            "resubscribe",
            &[
                "sub_Example1 price_Basic canceled",
                "sub_Example2 price_Pro active",
            ],
        ),
    ] {
        let more = [scenario, "--shuffles", "10", "--json"];
        let words: Vec<&str> = command.split(' ').chain(more).collect();
        let report = Ended::of(&start, &words).expect(0, &[]).json();
        let rows = report["rows"]["subscriptions"].as_array().unwrap().iter();
        let describe = |row: &serde_json::Value| {
            let data: serde_json::Value =
                serde_json::from_str(row["data"].as_str().unwrap()).unwrap();
            let values = ["/id", "/items/data/0/plan/id", "/status"];
            values
                .map(|path| data.pointer(path).unwrap().as_str().unwrap())
                .join(" ")
        };
        let mut found: Vec<String> = rows.map(describe).collect();
        found.sort_unstable();
        assert_eq!(found, expected, "{scenario}");
    }
}

#[test]
fn what_init_writes_for_existing_tables_passes() {
    let store = TestStore::sqlite();
    store.run(
        "create table customers (id integer primary key, stripe_id text not null unique, email text, created_at datetime not null);
        create table subscriptions (id integer primary key, stripe_id text not null unique, status text not null,
            customer_id integer not null references customers deferrable initially deferred);
        create table subscription_items (id integer primary key, stripe_id text not null unique, quantity integer,
            subscription_id integer not null references subscriptions deferrable initially deferred)",
    );
    let start = empty_folder();
    init_and_test(
        &start,
        &[
            "--preset",
            "stripe",
            "--store",
            &store.url,
            "--table",
            "customers",
        ],
    );
    init_and_test(&start, &["--add", "--table", "subscriptions"]);
    store.run("insert into customers values (1, 'cus_real', null, 0)");
    let printed = empty_folder().succeeds(&[
        "init",
        "--preset",
        "stripe",
        "--store",
        &store.url,
        "--table",
        "customers",
    ]);
    assert!(
        printed.ends_with("--database env:TEST_DATABASE_URL --scenario customer\n"),
        "{printed}"
    );
}

#[test]
fn waits_end_without_waiting_and_rows_that_come_and_go_count() {
    let effects = r#"order = { contiguous = true, gap_wait = "12h" }
        [[source.effect]]
        kind = "upsert"
        when = ["put"]
        table = "t"
        key = { id = "/id" }
        [[source.effect]]
        kind = "delete"
        when = ["drop"]
        table = "t"
        key = { id = "/id" }
    "#;
    let (store, all) = (
        TestStore::sqlite(),
        events(&[
            ("put", "a", 1, ""),
            ("put", "a", 2, ""),
            ("drop", "a", 5, ""),
        ]),
    );
    let bench = Bench::new(
        &store,
        "create table t (id text primary key)",
        &format!("{SOURCE}{effects}"),
        &all,
    );
    bench.test(&[]).expect(
        0,
        &[
            "the result is no rows",
            "the wait for earlier versions timed out: e1 (put), e3 (drop)",
        ],
    );
}
