//! `sekali storm` finds the fault of each broken handler, and passes a right one and Sekali itself.
//!
//! `SEKALI_STORM_RUNS` repeats each storm against the same endpoint.

use std::process::{Command, Stdio};

use sekali_testkit::{free_port, program};

use crate::support::{Group, Start, TestStore, asked, assert_has, at_once};
use crate::test_command::Ended;

mod customers;
mod guards;
mod itself;
mod losses;
mod resets;

const SECRET: &str = "whsec_fake_for_a_storm";
const SCHEMA: &str = "create table accounts (id varchar(20) primary key, credits integer, status varchar(20), changed integer);
    create table seen (id varchar(60) primary key)";
const RESET: &str = "delete from accounts; insert into accounts values ('cus_1', 0, null, 0)";
const EVENTS: &str = r#"
{"id":"evt_1","type":"customer.subscription.created","created":1767225600,"data":{"object":{"id":"sub_1","customer":"cus_1","status":"active"}}}
{"id":"evt_2","type":"payment_intent.succeeded","created":1767225601,"data":{"object":{"id":"pi_1","customer":"cus_1","amount":100}}}
{"id":"evt_3","type":"customer.subscription.deleted","created":1767225700,"data":{"object":{"id":"sub_1","customer":"cus_1","status":"canceled"}}}
"#;

/// A running `storm/handler.py`.
struct Handler {
    store: TestStore,
    start: Start,
    url: String,
    _process: Group,
}

/// Returns a folder with the events.
fn folder() -> Start {
    Start::new("")
        .file("events.jsonl", EVENTS)
        .env("SECRET", SECRET)
}

fn runs() -> std::ops::Range<usize> {
    0..asked("SEKALI_STORM_RUNS", 1)
}

impl Handler {
    fn start(fault: &str) -> Self {
        let store = TestStore::sqlite();
        let port = free_port();
        store.run(SCHEMA);

        let mut command = Command::new(program("python3", "python3", &[]));
        command.arg(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/tests/it/storm/handler.py"
        ));
        command.args([
            &port.to_string(),
            store.url.trim_start_matches("sqlite:"),
            fault,
        ]);
        let process = Group::start(command.env("SECRET", SECRET).stderr(Stdio::null()));
        crate::support::eventually("the handler listens", || {
            std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()
        });
        Self {
            store,
            start: folder(),
            url: format!("http://127.0.0.1:{port}/webhook"),
            _process: process,
        }
    }

    fn storm(&self, more: &[&str]) -> Ended {
        let sql = [
            "--database",
            &self.store.url,
            "--reset",
            RESET,
            "--check",
            "select * from accounts",
            "--destroy",
            "shop.db",
        ];
        self.storm_with(&[&sql, more].concat())
    }

    fn storm_with(&self, more: &[&str]) -> Ended {
        Ended::of(
            &self.start,
            &[
                &[
                    "storm",
                    &self.url,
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
}

/// Lists the names of the faults in a report, separated by spaces.
pub(crate) fn faults(ended: &Ended) -> String {
    let lines = ended
        .stdout
        .lines()
        .filter_map(|line| line.strip_prefix("FAULT ")?.split(' ').next());
    lines.collect::<Vec<_>>().join(" ")
}

#[test]
#[ignore = "needs Python"]
fn each_planted_fault_is_found_in_python() {
    let planted = [
        (
            "no-deduplication",
            "duplicates",
            "credited 2 times for 1 payment: each event sent twice in a row",
        ),
        (
            "last-arrival-wins",
            "order",
            r#"status is "active" instead of "canceled": "#,
        ),
        ("never-applied", "calm", "acknowledged, but never applied"),
        (
            "no-signature-check",
            "forged tampered",
            "a request signed with another secret was applied",
        ),
        (
            "no-time-check",
            "expired",
            "a request signed a day too early was applied",
        ),
    ];
    at_once(planted.len(), |index| {
        let (fault, kinds, verdict) = planted[index];
        let handler = Handler::start(fault);
        for _ in runs() {
            let ended = handler.storm(&["--within", "2s"]);
            assert_eq!(faults(ended.expect(1, &[verdict])), kinds, "{}", ended.text);
        }
    });
}

#[test]
#[ignore = "needs Python"]
fn an_unanswered_attack_is_a_fault_and_the_storm_goes_on_in_python() {
    let handler = Handler::start("silent-if-wrongly-signed");
    let only = "--within 10s --only forged --only unsigned --only expired";
    let ended = handler.storm(&Vec::from_iter(only.split(' ')));
    ended.expect(
        1,
        &[
            "FAULT forged      a request signed with another secret got no answer within 30s",
            "answer a request that does not verify with 400",
            "ok    unsigned",
            "FAULT expired     a request signed a day too early got no answer within 10s",
        ],
    );
}

/// A busy machine can hide this race. The storm then has to say so, and gets more tries.
#[test]
#[ignore = "needs Python"]
fn a_check_before_an_insert_is_found_in_python() {
    let handler = Handler::start("check-then-insert");
    for _ in runs() {
        let mut ended = handler.storm(&["--within", "2s"]);
        if faults(&ended).is_empty() {
            ended.expect(0, &["the machine had no free core"]);
            ended = handler.storm(&["--within", "2s", "--only", "twins", "--times", "10"]);
        }
        assert_eq!(faults(ended.expect(1, &["times for 1 payment: "])), "twins");
    }
}

#[test]
#[ignore = "needs Python"]
fn a_right_handler_passes_in_python() {
    let handler = Handler::start("none");
    for _ in runs() {
        let report = handler.storm(&["--json"]).expect(0, &[]).json();
        let cases = report["cases"].as_array().unwrap();
        assert!(
            cases.len() == 10 && cases.iter().all(|case| case["result"] == "ok"),
            "{report}"
        );
        assert_eq!(
            cases[0]["verdict"],
            r#"the events leave id = "cus_1", credits = 100, status = "canceled", changed = 1767225700"#
        );
    }
}

#[test]
#[ignore = "needs Python"]
fn a_handler_that_answers_first_is_waited_for_in_python() {
    Handler::start("queued")
        .storm(&["--only", "duplicates", "--only", "forged"])
        .expect(0, &["credits = 100"]);
    Handler::start("queued-no-deduplication")
        .storm(&["--only", "duplicates-2", "--within", "2s"])
        .expect(1, &["credited 2 times"]);
}

#[test]
#[ignore = "needs Python"]
fn a_handler_that_applies_one_part_later_is_waited_for_in_python() {
    let handlers = [
        ("partly-later", 0, "credits = 100"),
        ("partly-later-no-deduplication", 1, "credited 2 times"),
    ];
    at_once(handlers.len(), |index| {
        let (fault, code, part) = handlers[index];
        Handler::start(fault)
            .storm(&["--only", "duplicates-1"])
            .expect(code, &[part]);
    });
}

#[test]
#[ignore = "needs Python"]
fn an_update_that_another_event_overwrites_is_found_in_python() {
    let mut handler = Handler::start("lost-update");
    let payment = EVENTS.lines().nth(2).unwrap();
    handler.start = folder().file(
        "events.jsonl",
        format!("{payment}\n{}", payment.replace("evt_2", "evt_4")),
    );
    let ended = handler.storm(&["--only", "order", "--only", "burst", "--within", "1s"]);
    assert_eq!(
        faults(ended.expect(
            1,
            &["credits is 100 instead of 200: different events sent at once"]
        )),
        "burst"
    );
}

#[test]
#[ignore = "needs Python"]
fn a_document_that_holds_times_is_still_compared_in_python() {
    let handler = Handler::start("last-arrival-wins");
    handler.store.run(
        "alter table accounts add data text;
        create trigger noted after update of status on accounts begin update accounts set data = json_object('status', new.status,
            'happened', strftime('%Y-%m-%dT%H:%M:%SZ', new.changed, 'unixepoch'), 'seen', current_timestamp); end",
    );
    let (reset, check) = (
        "update accounts set data = null, changed = 0",
        "select id, data from accounts",
    );
    handler
        .store
        .run("insert into accounts (id) values ('cus_1')");
    let options = [
        "--database",
        &handler.store.url,
        "--reset",
        reset,
        "--check",
        check,
        "--destroy",
        "shop",
        "--only",
        "order",
        "--within",
        "1s",
    ];
    let parts = [
        r#"\"happened\":\"2026-01-01T00:01:40Z\",\"seen\":\"<varies>"#,
        "FAULT order",
    ];
    handler.storm_with(&options).expect(1, &parts);
}

#[test]
#[ignore = "needs Python"]
fn keys_that_restart_and_times_in_a_local_zone_are_no_fault_in_python() {
    let handler = Handler::start("none");
    handler.store.run(
        "create table log (id integer primary key, event text);
        create trigger logged after insert on seen begin insert into log (event) values (new.id); end",
    );
    let reset = format!("{RESET}; delete from log");
    let check =
        "select log.*, datetime(changed, 'unixepoch', '+7 hours') as local from log, accounts";
    let options = [
        "--database",
        &handler.store.url,
        "--reset",
        &reset,
        "--check",
        check,
        "--within",
        "1s",
        "--only",
        "order",
    ];
    handler.storm_with(&options).expect(
        0,
        &[r#"id = "<varies>", event = "evt_1", local = "2026-01-01 07:01:40""#],
    );
}

#[test]
#[ignore = "needs Python"]
fn a_fault_has_a_command_that_repeats_it_and_a_timeline_in_python() {
    let handler = Handler::start("last-arrival-wins");
    let options = [
        "--only",
        "order",
        "--within",
        "1s",
        "--set",
        "canceled=<b>it's over</b>",
        "--html",
        "storm.html",
        "--junit",
        "storm.xml",
        "--json",
    ];
    let report = handler.storm(&options).expect(1, &[]).json();
    let page = handler.start.read("storm.html");
    assert_has(&page, "&lt;b&gt;it's over&lt;/b&gt;");
    assert_eq!(page.matches("class=\"bar\"").count(), 3, "{page}");
    assert_has(&handler.start.read("storm.xml"), "failures=\"1\"");
    let command = report["cases"][1]["repeat"].as_str().unwrap().replacen(
        "sekali",
        env!("CARGO_BIN_EXE_sekali"),
        1,
    );
    let mut shell = Command::new("sh");
    let folder = handler.start.folder.path();
    shell
        .args(["-c", &command])
        .current_dir(folder)
        .env("SECRET", SECRET)
        .env("XDG_CACHE_HOME", folder);
    Ended::from(shell.output().unwrap()).expect(
        1,
        &[
            report["cases"][1]["verdict"].as_str().unwrap(),
            "3 events in 9 requests",
        ],
    );
}

#[test]
#[ignore = "needs Python"]
fn commands_reset_and_check_in_python() {
    let handler = Handler::start("no-deduplication");
    let python = |code: &str| {
        let (python, file) = (
            program("python3", "python3", &[]),
            handler.store.url.trim_start_matches("sqlite:"),
        );
        format!(
            "{} -c \"import sqlite3; db = sqlite3.connect('{file}'); {code}\"",
            python.display()
        )
    };
    let reset = python(&format!("db.executescript('''{RESET}''')"));
    let check = python(
        "print(*db.execute('select credits, hex(randomblob(16)) from accounts where credits').fetchone() or [], sep='|')",
    );
    let stable =
        python("print(*db.execute('select credits, status from accounts').fetchone(), sep='|')");
    let storm = |check: &str, within| {
        handler.storm_with(&[
            "--reset-command",
            &reset,
            "--check-command",
            check,
            "--destroy",
            "shop",
            "--only",
            "duplicates",
            "--within",
            within,
        ])
    };
    storm(&stable, "1s").expect(
        1,
        &["applied 2 times for 1 event", "found:    200, \"canceled\""],
    );
    storm(&check, "300ms").expect(2, &["never stops changing"]);
    storm("echo no such store >&2; exit 3", "1s")
        .expect(2, &["--check-command failed", "no such store"]);
}

#[test]
#[ignore = "needs Python"]
fn what_cannot_be_tested_is_an_error_in_python() {
    let mut handler = Handler::start("none");
    let sql = |handler: &Handler, reset, check| {
        handler.storm_with(&[
            "--database",
            &handler.store.url,
            "--reset",
            reset,
            "--check",
            check,
            "--destroy",
            "shop",
            "--within",
            "1s",
        ])
    };
    sql(&handler, RESET, "select missing from accounts")
        .expect(2, &["--check failed", "no such column: missing"]);
    sql(&handler, "delete from missing", "select 1")
        .expect(2, &["--reset failed", "no such table: missing"]);
    sql(&handler, RESET, "delete from accounts returning id")
        .expect(2, &["--check failed", "readonly"]);
    sql(&handler, "delete from seen", "select credits from accounts")
        .expect(2, &["two calm rounds differ in credits"]);
    handler.start = folder().env("SECRET", "whsec_another_fake");
    handler
        .storm(&[])
        .expect(2, &["answers 400 to evt_1", "the same secret"]);
    handler.url += "/moved";
    handler
        .storm(&[])
        .expect(2, &["answers 307", "redirects are not followed"]);
}
