//! Configurations that are wrong, and what `test` says about each.

use super::{Bench, SOURCE, events};
use crate::support::{TestStore, on_each_store};

on_each_store! {
    a_late_update_is_shown_by_its_two_events: rule;
    a_credit_before_its_customer_is_lost: rule;
}

const USERS: &str = "create table users (id SERIAL, name varchar(20) unique, status varchar(20), credits integer not null default 0)";
const CREATE: &str = r#"
[[source.effect]]
kind = "upsert"
when = ["user"]
table = "users"
key = { name = "/id" }
"#;
const CREDIT: &str = r#"
[[source.effect]]
kind = "sql"
order = "none"
no_row = "skip"
when = ["paid"]
statements = ["update users set credits = credits + :amount where name = :user"]
parameters = { user = "/user", amount = { from = "/amount", type = "integer" } }
"#;
const SET_STATUS: &str = r#"
[[source.effect]]
kind = "sql"
order = "none"
no_row = "skip"
when = ["subscription"]
statements = ["update users set status = :status where name = :user"]
parameters = { user = "/user", status = "/status" }
"#;
const BEFORE: &str = "insert into users (name) values ('a')";

fn a_late_update_is_shown_by_its_two_events(store: &TestStore) {
    let status = |status: &str| format!(r#""user":"a","status":"{status}""#);
    let all = events(&[
        ("subscription", "s", 1, &status("active")),
        ("paid", "p", 1, r#""user":"a","amount":5"#),
        ("other", "o", 1, ""),
        ("subscription", "s", 2, &status("canceled")),
    ]);
    let bench = Bench::new(store, USERS, &format!("{SOURCE}{CREDIT}{SET_STATUS}"), &all)
        .file("before.sql", BEFORE);
    let lines = [
        "FAULT orders      the order of 2 events changes users.status\n",
        "A: e1 (subscription), e4 (subscription)\n",
        "B: e4 (subscription), e1 (subscription)\n",
        r#"users (name = "a"): status is "canceled" after A, and "active" after B"#,
        "written by: update users (sekali.toml:16)\n",
        r#"remedy: write order = "latest_wins""#,
        "note: no effect matches: e3 (other)\n",
    ];
    bench.test(&["--before", "before.sql"]).expect(1, &lines);
    let mended = format!(
        "{SOURCE}{CREDIT}{}",
        SET_STATUS.replace("none", "latest_wins")
    );
    bench
        .file("sekali.toml", mended)
        .test(&["--before", "before.sql"])
        .expect(0, &["all 24 end with the same rows"]);
}

fn a_credit_before_its_customer_is_lost(store: &TestStore) {
    let all = events(&[
        ("user", "a", 1, ""),
        ("paid", "p", 1, r#""user":"a","amount":100"#),
    ]);
    let bench = Bench::new(store, USERS, &format!("{SOURCE}{CREATE}{CREDIT}"), &all);
    bench.test(&[]).expect(
        1,
        &[
            "credits is 100 after A, and 0 after B",
            r#"remedy: write no_row = "wait""#,
        ],
    );
    bench
        .file(
            "sekali.toml",
            format!("{SOURCE}{CREATE}{CREDIT}").replace("skip", "wait"),
        )
        .test(&[])
        .expect(0, &[]);
}

#[test]
fn each_kind_of_disorder_gets_its_remedy() {
    const ITEMS: &str = r#"kind = "sql"
order = "none"
no_row = "skip"
        statements = ["delete from t where owner = :id", "insert into t select value, :id, null from json_each(:items)"]
        parameters = { id = "/id", items = { from = "/items", type = "json" } }"#;
    const UPSERT: &str = "kind = 'upsert'\ntable = 't'\nkey = { id = '/id' }\n";
    const SHARED: &str = "kind = 'sql'\norder = 'latest_wins'\nparameters = { n = '/n' }\n\
        statements = ['insert into t values (1, 1, :n) on conflict do update set n = :n']";
    const RACE: &str = "kind = 'transition'\nstate = '/n'\ninitial = '0'\ntransitions = { 0 = ['1', '2'] }\n\
        on.1 = ['insert into t (id) values (1)']";
    let first = r#""n":"1","items":["x","y"]"#;
    let two = |entity, version| {
        events(&[
            ("a", "o1", 1, first),
            ("a", entity, version, r#""n":"2","items":["y"]"#),
        ])
    };
    for (effect, all, remedy) in [
        (
            ITEMS.to_owned(),
            two("o1", 2),
            "keep the list with kind = \"upsert\" and each",
        ),
        (
            format!("{UPSERT}order = 'none'\ncolumns.n = '/n'"),
            two("o1", 2),
            "remove order = \"none\"",
        ),
        (
            format!("{UPSERT}columns.n = {{ from = '/n', insert_only = true }}"),
            two("o1", 2),
            "remove insert_only",
        ),
        (
            format!("{UPSERT}columns.n = '/n'"),
            two("o1", 1),
            "have the same version or time",
        ),
        (SHARED.to_owned(), two("o2", 1), "add table and key"),
        (
            RACE.to_owned(),
            two("o1", 2),
            "the first of two states to arrive wins",
        ),
    ] {
        let (store, config) = (
            TestStore::sqlite(),
            format!("{SOURCE}[[source.effect]]\n{effect}"),
        );
        let bench = Bench::new(
            &store,
            "create table t (id text primary key, owner text, n text)",
            &config,
            &all,
        );
        bench.test(&[]).expect(1, &["FAULT orders", remedy]);
    }
}

#[test]
fn many_events_get_a_sample_and_the_pair_is_still_short() {
    let mut all: Vec<_> = (1..=10)
        .map(|version| ("other", "o", version, ""))
        .collect();
    all[2] = ("subscription", "s", 1, r#""user":"a","status":"active""#);
    all[8] = ("subscription", "s", 2, r#""user":"a","status":"canceled""#);
    let store = TestStore::sqlite();
    let bench = Bench::new(
        &store,
        USERS,
        &format!("{SOURCE}{SET_STATUS}"),
        &events(&all),
    )
    .file("before.sql", BEFORE);
    let report = bench
        .test(&["--before", "before.sql", "--shuffles", "5", "--json"])
        .expect(1, &[])
        .json();
    assert_eq!(report["orders"], 1 + 9 + 1 + 5);
    let pair = serde_json::json!([
        ["e3 (subscription)", "e9 (subscription)"],
        ["e9 (subscription)", "e3 (subscription)"]
    ]);
    assert_eq!(
        (&report["ok"], &report["cases"][2]["orders"]),
        (&false.into(), &pair)
    );
}

#[test]
fn a_duplicate_without_an_id_is_applied_twice() {
    let config = format!("{SOURCE}{CREDIT}").replace("\"/e\"", "\"none\"");
    let (store, all) = (
        TestStore::sqlite(),
        events(&[
            ("other", "o", 1, ""),
            ("paid", "p", 1, r#""user":"a","amount":100"#),
        ]),
    );
    let bench = Bench::new(&store, USERS, &config, &all).file("before.sql", BEFORE);
    let parts = [
        "a duplicate changes users.credits",
        "B: events.jsonl:2 (paid), events.jsonl:2 (paid)\n",
        "100 after A, and 200 after B",
    ];
    bench.test(&["--before", "before.sql"]).expect(1, &parts);
}

#[test]
fn lost_events_are_faults() {
    let all = events(&[
        ("user", "a", 1, ""),
        ("paid", "p", 1, r#""user":"nobody","amount":1"#),
        ("paid", "q", 1, r#""user":"a""#),
    ]);
    let (store, config) = (
        TestStore::sqlite(),
        format!("{SOURCE}{CREATE}{CREDIT}").replace("skip", "wait"),
    );
    let bench = Bench::new(
        &store,
        USERS,
        &config,
        &(all + &events(&[("user", "a", 2, "")])),
    );
    let parts = [
        "e2 (paid) waits for ever for a row\n",
        "e3 (paid) becomes a dead letter\n      field_missing",
        "other content has the same id",
    ];
    bench.test(&["--shuffles", "0"]).expect(1, &parts);
}

#[test]
fn a_run_that_changes_nothing_is_no_pass() {
    let (store, all) = (
        TestStore::sqlite(),
        events(&[
            ("paid", "p", 1, r#""user":"nobody","amount":1"#),
            ("other", "o", 1, ""),
        ]),
    );
    let bench = Bench::new(&store, USERS, &format!("{SOURCE}{CREDIT}"), &all);
    bench.test(&[]).expect(
        1,
        &[
            "they change nothing, so nothing was tested",
            "no row was changed by: e1 (paid)",
        ],
    );
}

#[test]
fn a_trigger_and_a_key_from_before_are_not_overlooked() {
    let schema = "create table users (id SERIAL, status text); create table log (status text);
        create trigger logged after update on users when new.id = 3 begin insert into log values (old.status); end";
    let effect = SET_STATUS.replace("name = :user", "id = :user");
    let set = |user: u8, status: &str| format!(r#""user":"{user}","status":"{status}""#);
    // The two rows swap their values, which renaming their keys would hide.
    let swapped = [
        set(1, "x"),
        set(2, "y"),
        set(1, "y"),
        set(2, "x"),
        set(3, "x"),
        set(3, "y"),
    ];
    let all: Vec<_> = swapped
        .iter()
        .map(|rest| ("subscription", "s", 1, &**rest))
        .collect();
    let store = TestStore::sqlite();
    let bench = Bench::new(&store, schema, &format!("{SOURCE}{effect}"), &events(&all))
        .file("before.sql", "insert into users (id) values (1), (2), (3)");
    let parts = [
        "changes log.status, users.status",
        "users (id = 3)",
        "log: status is",
    ];
    bench
        .test(&["--before", "before.sql", "--shuffles", "0"])
        .expect(1, &parts);
    bench
        .file("events.jsonl", events(&all[..4]))
        .test(&["--before", "before.sql"])
        .expect(1, &["users (id = "]);
}

#[test]
fn a_duplicate_that_becomes_a_dead_letter_is_a_fault() {
    let config = format!(
        "{SOURCE}[[source.effect]]\nkind = 'sql'\norder = 'none'\nstatements = ['insert into users (name) values (:id)']\nparameters.id = '/id'"
    );
    let store = TestStore::sqlite();
    let bench = Bench::new(
        &store,
        USERS,
        &config.replace("\"/e\"", "\"none\""),
        &events(&[("user", "a", 1, "")]),
    );
    bench.test(&[]).expect(
        1,
        &[
            "a duplicate of events.jsonl:1 (user) becomes a dead letter",
            "set map.event_id",
        ],
    );
}

#[test]
fn the_events_of_a_batch_are_reordered() {
    let config = "[[source]]\nid = 'mail'\npreset = 'sendgrid'\n\
        [[source.effect]]\nkind = 'upsert'\ntable = 'users'\nkey.name = '/email'\ncolumns.status = '/event'\n";
    let batch = r#"[{"email":"a","event":"processed","sg_event_id":"1","sg_message_id":"m","timestamp":1700000000},
        {"email":"a","event":"delivered","sg_event_id":"2","sg_message_id":"m","timestamp":1700000005}]"#;
    let store = TestStore::sqlite();
    let bench = Bench::new(&store, USERS, config, &batch.replace('\n', ""));
    bench.test(&[]).expect(0, &["all 2 end with the same rows"]);
    let unordered = bench.file("sekali.toml", format!("{config}order = 'none'"));
    unordered
        .test(&[])
        .expect(1, &["B: 2 (delivered), 1 (processed)"]);
}
