//! `sekali storm` reports what its check cannot see of the handlers.

use super::SECRET;
use super::stack::{App, SCHEMA, Stack, config};
use crate::support::{Language, Server, Start, TestStore, assert_has, installed, on_each_store};
use crate::test_command::Ended;

mod beside;
mod faults;
mod ports;

on_each_store! {
    #[ignore = "needs Python"]
    a_failing_after_is_a_fault_and_a_mistyped_type_a_note: rule;
}

const EVENTS: &str = r#"
{"id": "evt_1", "type": "pay", "entity": "a", "at": "2026-01-01T00:00:00Z", "amount": 10, "then": ""}
{"id": "evt_2", "type": "plans", "entity": "a", "at": "2026-01-01T00:00:01Z"}
"#;
const RESET: &str = "delete from balances; insert into balances values ('a', 0)";

/// Sekali in front of an application, which has a database of its own.
struct Setup {
    sekali: Server,
    app: App,
    database: TestStore,
    config: String,
}

impl Setup {
    fn start(store: &TestStore) -> Self {
        Self::start_with(store, |start| start)
    }

    fn start_with(store: &TestStore, prepare: fn(Start) -> Start) -> Self {
        let database = TestStore::sqlite();
        database.run(SCHEMA);
        let app = App::start(Stack(Language::Python, "dbapi"), &database.url);
        // No retry of one storm may reach the next.
        let config = config(app.port).replace(r#""100ms", cap = "300ms""#, r#""1h", cap = "1h""#)
            + "timeout = \"2m\"\n";
        let sekali = with_events(prepare(store.receiver(&config, "")))
            .env("SEKALI_APP_SECRET", SECRET)
            .serve();
        Self {
            sekali,
            app,
            database,
            config,
        }
    }

    fn storm(&self, source: &str) -> Ended {
        self.storm_from(&self.sekali.start, source, &["--reset", RESET])
    }

    /// Runs a storm that calls the shell command `prepare` before each round.
    fn storm_after(&self, prepare: &str) -> Ended {
        let reset = self.reset_after(prepare);
        self.storm_from(&self.sekali.start, "shop", &["--reset-command", &reset])
    }

    fn reset_after(&self, prepare: &str) -> String {
        format!(
            r#"{prepare}
               {python} -c "import sqlite3; sqlite3.connect('{file}').executescript('''{RESET} ''')""#,
            python = installed("python/bin/python").display(),
            file = self.database.url.trim_start_matches("sqlite:"),
        )
    }

    fn storm_from(&self, start: &Start, source: &str, options: &[&str]) -> Ended {
        let (url, database) = (
            self.sekali.url(&format!("/hooks/{source}")),
            &self.database.url,
        );
        let mut arguments = vec!["storm", &url, "events.jsonl", "--database", database];
        arguments.extend(options);
        arguments.extend(["--check", "select amount from balances", "--source", source]);
        arguments.extend(["--destroy", database.rsplit('/').next().unwrap()]);
        arguments.extend("--only duplicates-1 --html storm.html".split(' '));
        Ended::of(start, &arguments)
    }
}

fn with_events(start: Start) -> Start {
    start.file("events.jsonl", EVENTS)
}

fn a_failing_after_is_a_fault_and_a_mistyped_type_a_note(store: &TestStore) {
    let setup = Setup::start(store);
    let broken = setup.app.set("broken-after");
    let failed = setup.storm("shop");
    failed.expect(1, &["ok    calm", "FAULT handlers", "notify failed: "]);
    assert!(!failed.text.contains("duplicates"), "{}", failed.text);
    assert_has(&setup.sekali.start.read("storm.html"), "failed the storm");
    drop(broken);

    // The failed messages of the first storm are still there.
    let typo = "a handler names plan, which may be a typo of plans";
    let passed = setup.storm("shop");
    passed.expect(0, &["ok    handlers", "ok    duplicates", typo]);

    let elsewhere = with_events(Start::new(&setup.config));
    let blind = setup.storm_from(&elsewhere, "shop", &["--reset", RESET]);
    blind.expect(0, &["skip  handlers", "could not read their answers"]);
}

#[test]
#[ignore = "needs Python"]
fn a_failing_after_behind_a_forward_stops_the_storm() {
    let store = TestStore::sqlite();
    let setup = Setup::start(&store);
    let _broken = setup.app.set("broken-after");
    let failed = setup.storm("sync");
    failed.expect(2, &["to evt_1 (pay), although it was a valid request"]);
}

#[test]
#[ignore = "needs Python"]
fn an_after_that_fails_only_later_in_the_storm_is_a_fault() {
    let store = TestStore::sqlite();
    let setup = Setup::start(&store);
    // Each of the two calm rounds notifies once.
    let failed = setup.storm_after(&format!(
        r#"cd {}; [ "$(cat notified | wc -l)" -lt 2 ] || touch broken-after"#,
        setup.app.file("").display(),
    ));
    failed.expect(
        1,
        &["ok    duplicates", "FAULT handlers", "notify failed: "],
    );
}

/// Prints how many messages in Sekali's store are unfinished.
const COUNT_UNFINISHED: &str = r#"
import sqlite3, sys
store = sqlite3.connect(sys.argv[1], timeout=180)
print(*store.execute("select count(*) from webhook_outbox where processing_status <> 'processed'").fetchone())
"#;

#[test]
#[ignore = "needs Python"]
fn no_handler_runs_into_the_next_reset() {
    let store = TestStore::sqlite();
    let setup = Setup::start(&store);
    let (script, counts) = (setup.app.file("count.py"), setup.app.file("counts"));
    std::fs::write(&script, COUNT_UNFINISHED).unwrap();
    let reset = setup.reset_after(&format!(
        "{} {} {} >>{}",
        installed("python/bin/python").display(),
        script.display(),
        store.url.trim_start_matches("sqlite:"),
        counts.display(),
    ));

    // The last event changes nothing in the check, so only the store shows when it is finished.
    let options = ["--reset-command", &reset, "--only", "duplicates"];
    let passed = setup.storm_from(&setup.sekali.start, "shop", &options);
    passed.expect(0, &["ok    duplicates"]);
    let counts = std::fs::read_to_string(counts).unwrap();
    assert!(counts.lines().count() > 3, "{counts}");
    assert!(counts.lines().all(|count| count == "0"), "{counts}");
}

/// Once a message has failed, mends the handler and adds 10,000 delivered messages to Sekali's
/// store.
const BURY_THE_FAILURE: &str = r#"
import os, sqlite3, sys, time
store, flag = sqlite3.connect(sys.argv[1], timeout=30), sys.argv[2]
def count(where):
    return store.execute(f"select count(*) from webhook_outbox where {where}").fetchone()[0]
if os.path.exists(flag) and count("true"):
    while not count("processing_status = 'failed'"):
        time.sleep(0.05)
    os.remove(flag)
    store.executescript("""
        with recursive n(i) as (select 1 union all select i + 1 from n where i < 10000)
        insert into webhook_outbox (nonce, destination, inbox_seq, effect, bytes, created_at, processing_status)
        select i, destination, inbox_seq, effect, 0, created_at, 'processed'
        from n, (select * from webhook_outbox limit 1)""")
"#;

#[test]
#[ignore = "needs Python"]
fn a_failure_behind_many_newer_messages_is_a_fault() {
    let store = TestStore::sqlite();
    let setup = Setup::start(&store);
    let (flag, script) = (setup.app.file("broken-after"), setup.app.file("bury.py"));
    std::fs::write(&flag, "").unwrap();
    std::fs::write(&script, BURY_THE_FAILURE).unwrap();
    let bury = format!(
        "{} {} {} {}",
        installed("python/bin/python").display(),
        script.display(),
        store.url.trim_start_matches("sqlite:"),
        flag.display(),
    );
    let failed = setup.storm_after(&bury);
    assert!(!flag.exists(), "{}", failed.text);
    failed.expect(1, &["FAULT handlers", "notify failed: "]);
}

#[test]
#[ignore = "needs Python"]
fn an_after_that_has_not_answered_is_not_called_ok() {
    let store = TestStore::sqlite();
    let setup = Setup::start_with(&store, Start::with_real_timeouts);
    // In the third round, which is the last, the handler blocks when it opens this file.
    let (file, rounds) = (setup.app.file("notified"), setup.app.file("rounds"));
    let (file, rounds) = (file.display(), rounds.display());
    let unsure = setup.storm_after(&format!(
        "echo >> {rounds}; rm -f {file}; [ $(wc -l < {rounds}) -lt 3 ] || mkfifo {file}"
    ));
    unsure.expect(0, &["skip  handlers", "1 message had no answer yet"]);
}
