//! A storm cannot hit a stranger, or destroy data by accident.

use std::net::TcpListener;

use super::{SCHEMA, folder};
use crate::support::{TestStore, on_each_store};
use crate::test_command::Ended;

on_each_store! {
    a_reset_that_would_destroy_rows_needs_the_name;
}

fn storm(url: &str, more: &[&str]) -> Ended {
    Ended::of(
        &folder(),
        &[
            &[
                "storm",
                url,
                "events.jsonl",
                "--preset",
                "stripe",
                "--secret",
                "env:SECRET",
            ],
            more,
        ]
        .concat(),
    )
}

const COMMANDS: [&str; 4] = ["--reset-command", "true", "--check-command", "true"];

#[test]
fn only_loopback_is_accepted() {
    // The host is refused by its spelling, so none of these is looked up or connected to.
    for host in ["shop.invalid", "localhost.invalid", "127.0.0.1.invalid"] {
        storm(&format!("http://{host}/webhook"), &COMMANDS)
            .expect(2, &["is not a loopback address"]);
    }
    storm("http://127.0.0.1@shop.invalid/", &COMMANDS).expect(2, &["the URL has a login"]);
    storm("env:MISSING", &COMMANDS).expect(2, &["the variable MISSING is not set"]);
}

#[test]
fn an_endpoint_that_is_down_is_an_error_and_nothing_is_reset() {
    let url = format!("http://127.0.0.1:{}/", sekali_testkit::free_port());
    let commands = [
        "--reset-command",
        "exit 9",
        "--check-command",
        "true",
        "--destroy",
        "cache",
        "--within",
        "100ms",
    ];
    storm(&url, &commands).expect(2, &["could not connect", "is the endpoint running?"]);
}

#[test]
fn a_reset_command_needs_a_confirmation() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    storm(
        &format!("http://{}/", listener.local_addr().unwrap()),
        &COMMANDS,
    )
    .expect(2, &["confirm with --destroy"]);
}

fn a_reset_that_would_destroy_rows_needs_the_name(store: &TestStore) {
    store.run(SCHEMA);
    store.run("insert into accounts values ('real', 5, null, 0)");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    // The check fails, which shows that the reset was allowed.
    let reset = |sql: &str, more: &[&str]| {
        storm(
            &url,
            &[
                &[
                    "--database",
                    &store.url,
                    "--reset",
                    sql,
                    "--check",
                    "select missing",
                ],
                more,
            ]
            .concat(),
        )
    };
    for sql in [
        "delete from seen; delete from accounts",
        "update accounts set credits = 0",
        "truncate table accounts",
        "drop table accounts",
        "replace into accounts values ('real', 0, null, 0)",
        "with gone as (delete from accounts returning id) select * from gone",
        "call wipe()",
        "delete from seen; /*M! delete from accounts */",
        "insert into seen values (wipe())",
        "update accounts set id = 'REAL'",
        "insert into seen values ('real'); delete from accounts where id in (select id from seen)",
        "create table kept (id varchar(20)); delete from accounts where id not in (select id from kept)",
        "create table gone as with old as (delete from accounts returning id) select * from old",
    ] {
        reset(sql, &[]).expect(2, &["confirm with --destroy"]);
    }
    reset("delete from accounts", &["--destroy", "production"])
        .expect(2, &["--destroy names production, but the database is"]);
    let harmless = "delete from seen; delete from accounts where id = 'test'; update accounts set credits = 5; insert into seen values ('x')";
    reset(harmless, &[]).expect(2, &["--check failed"]);
    assert_eq!(store.query("select credits from accounts"), "5");
    let refusal = reset("delete from accounts", &[]).text;
    reset(
        "delete from accounts",
        &["--destroy", refusal.trim_end().rsplit(' ').next().unwrap()],
    )
    .expect(2, &["--check failed"]);
    assert_eq!(store.query("select count(*) from accounts"), "0");
}

#[test]
fn an_insert_that_runs_other_code_needs_the_name() {
    let store = TestStore::sqlite();
    store.run(
        "create table a (id text primary key on conflict replace); create table b (id text);
        create trigger wipes after insert on b begin delete from a; end",
    );
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    for (reset, said) in [
        ("insert into a values ('x')", "confirm with --destroy"),
        ("insert into B values ('x')", "confirm with --destroy"),
        ("pragma foreign_keys = 0; delete from b", "--check failed"),
    ] {
        let options = [
            "--database",
            &store.url,
            "--reset",
            reset,
            "--check",
            "select missing",
        ];
        storm(
            &format!("http://{}/", listener.local_addr().unwrap()),
            &options,
        )
        .expect(2, &[said]);
    }
}
