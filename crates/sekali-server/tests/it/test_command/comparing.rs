//! What is left out of the comparison hides no fault, and what is generated causes none.

use super::{Bench, SOURCE, events};
use crate::support::{Kind, TestStore, on_each_store};

on_each_store! {
    a_default_of_now_does_not_hide_the_events_dates;
    a_column_that_is_named_like_a_reference_is_still_compared;
    a_key_that_an_event_gives_is_compared;
    floats_are_compared_with_all_their_digits;
}

/// Returns a configuration whose statements run in the order of arrival, with the parameters `:id`
/// and `:p`.
fn unordered(statement: &str, kind: &str) -> String {
    format!(
        "{SOURCE}[[source.effect]]\nkind = 'sql'\norder = 'none'\nno_row = 'skip'\nstatements = [\"{statement}\"]\n\
         parameters = {{ id = '/id', p = {{ from = '/p', type = '{kind}' }} }}"
    )
}

/// Returns two events of one entity, with these values of `p`.
fn two([one, other]: [&str; 2]) -> String {
    events(&[
        ("set", "a", 1, &format!(r#""p":{one}"#)),
        ("set", "a", 2, &format!(r#""p":{other}"#)),
    ])
}

/// Expects a fault if `users` has these further columns, and two rows.
fn expect_found(store: &TestStore, columns: &str, config: &str, values: [&str; 2], parts: &[&str]) {
    let schema = format!(
        "create table plans (id SERIAL); create table users (id SERIAL, name varchar(20) unique{columns})"
    );
    let bench = Bench::new(store, &schema, config, &two(values))
        .file("before.sql", "insert into users (name) values ('a'), ('b')");
    bench.test(&["--before", "before.sql"]).expect(1, parts);
}

fn a_default_of_now_does_not_hide_the_events_dates(store: &TestStore) {
    let config = unordered(
        "update users set paid_until = :p where name = :id",
        "timestamp",
    );
    let values = [r#""2001-01-01T00:00:00Z""#, r#""2002-01-01T00:00:00Z""#];
    let parts = [
        "changes users.paid_until",
        "is \"2002-01-01",
        "and \"2001-01-01",
    ];
    expect_found(
        store,
        ", paid_until timestamp null default current_timestamp",
        &config,
        values,
        &parts,
    );
}

fn a_column_that_is_named_like_a_reference_is_still_compared(store: &TestStore) {
    let config = unordered("update users set plan_id = :p where name = :id", "integer");
    expect_found(
        store,
        ", plan_id integer",
        &config,
        ["7", "8"],
        &["plan_id is 8 after A, and 7 after B"],
    );
}

fn a_key_that_an_event_gives_is_compared(store: &TestStore) {
    let config = unordered("update users set id = :p where name = :id", "integer");
    expect_found(
        store,
        "",
        &config,
        ["7", "8"],
        &["this row exists only after A"],
    );
}

fn floats_are_compared_with_all_their_digits(store: &TestStore) {
    let config = unordered("update users set total = :p where name = :id", "integer");
    expect_found(
        store,
        ", total float",
        &config,
        ["1234567", "1234568"],
        &["total is 1234568 after A"],
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_present_time_hides_neither_a_duration_nor_a_document_on_postgres() {
    let set = "until = now() + make_interval(days => :p::int), data = jsonb_build_object('days', :p::int, 'at', clock_timestamp())";
    let config = unordered(
        &format!("update users set {set} where name = :id"),
        "integer",
    );
    let (store, columns) = (
        TestStore::on(Kind::Postgres),
        ", until timestamptz, data jsonb",
    );
    expect_found(
        &store,
        columns,
        &config,
        ["30", "365"],
        &["changes users.data, users.until"],
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn what_varies_hides_nothing_beside_it_on_postgres() {
    for (column, value) in [
        ("v text unique default gen_random_uuid()", ":p::text"),
        (
            "v text",
            "jsonb_build_object('status', :p::text, 'code', left(md5(random()::text), 8))",
        ),
        // The given order ends with a random value.
        (
            "v uuid",
            "case :p::text when 'open' then md5('fixed')::uuid else gen_random_uuid() end",
        ),
    ] {
        let (store, config) = (
            TestStore::on(Kind::Postgres),
            unordered(
                &format!("update users set v = {value} where name = :id"),
                "text",
            ),
        );
        expect_found(
            &store,
            &format!(", {column}"),
            &config,
            [r#""open""#, r#""paid""#],
            &["changes users.v"],
        );
    }
}

#[test]
fn a_duration_after_the_arrival_is_compared() {
    let config = unordered(
        "update users set until = datetime(:at, :p || ' days') where name = :id",
        "text",
    );
    let config = config.replace("{ id =", "{ at = 'event:received_at', id =");
    let parts = [r#"until is "<varies +2880 min>" after A, and "<varies +1440 min>" after B"#];
    expect_found(
        &TestStore::sqlite(),
        ", until text",
        &config,
        [r#""1""#, r#""2""#],
        &parts,
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_reference_without_a_foreign_key_or_a_fitting_name_is_learnt_on_postgres() {
    let schema = "create sequence numbers; create table users (id SERIAL, name text unique, code text unique default 'U-' || nextval('numbers'));
        create table posts (title text unique, author integer, id SERIAL)";
    let statements = r#"insert into users (name) values (:id)", "insert into posts select :p, id from users where name = :id"#;
    let (store, all) = (
        TestStore::on(Kind::Postgres),
        events(&[
            ("post", "a", 1, r#""p":"x""#),
            ("post", "b", 1, r#""p":"y""#),
        ]),
    );
    let report = Bench::new(&store, schema, &unordered(statements, "text"), &all)
        .test(&["--json"])
        .expect(0, &[])
        .json();
    assert_eq!(report["rows"]["posts"][1]["author"], "<users b>");
}

#[test]
fn a_message_may_hold_the_present_time() {
    let config = format!(
        "[[destination]]\nid = 'app'\nkind = 'stdout'\n{SOURCE}[[source.effect]]\nkind = 'message'\nto = 'app'\ntransform = '{{p, at: now}}'"
    );
    let store = TestStore::sqlite();
    let bench = Bench::new(
        &store,
        "create table t (id integer)",
        &config,
        &two(["1", "2"]),
    );
    bench
        .test(&["--expect", "sent.toml", "--update"])
        .expect(0, &[]);
    crate::support::assert_has(&bench.start.read("sent.toml"), r#""p":2,"at":<varies>"#);
    bench.test(&["--expect", "sent.toml"]).expect(0, &[]);
}
