//! `events replay --handler`, and the list of handlers, with the library for Python.

use std::ops::Deref;
use std::process::Stdio;

use sekali_testkit::free_port;
use serde_json::json;
use tempfile::TempDir;

use super::model::{Route, config_at, settle};
use super::operations::{SOURCE, event};
use super::order::{STRIPE, send_as_stripe, tied_stories};
use super::post;
use crate::support::{
    Connection, Group, Language, ORDERS_SECRET, Shop, TestStore, assert_has, eventually,
    on_each_store,
};

on_each_store! {
    #[ignore = "needs Python"]
    a_new_handler_runs_alone_and_once;
    #[ignore = "needs Python"]
    what_a_handler_missed_is_a_problem_until_its_replay;
}

pub(super) struct PythonShop<'s> {
    shop: Shop<'s>,
    /// The application's port.
    pub(super) port: u16,
    to: &'static str,
    _process: Group,
    folder: TempDir,
}

impl<'s> Deref for PythonShop<'s> {
    type Target = Shop<'s>;

    fn deref(&self) -> &Shop<'s> {
        &self.shop
    }
}

impl<'s> PythonShop<'s> {
    fn start(store: &'s TestStore, route: Route, source: &str, handlers: &str) -> Self {
        Self {
            to: if route == Route::Message {
                "app"
            } else {
                "forward"
            },
            ..Self::with_config(store, handlers, |port| config_at(port, route, source))
        }
    }

    /// Starts it with the config file that `config` returns for the application's port.
    pub(super) fn with_config(
        store: &'s TestStore,
        handlers: &str,
        config: impl FnOnce(u16) -> String,
    ) -> Self {
        let folder = TempDir::new().unwrap();
        let port = free_port();
        std::fs::write(folder.path().join("deployed"), handlers).unwrap();
        let process = Group::start(
            Language::Python
                .interpreter(folder.path(), "")
                .args(["-c", include_str!("one_handler/app.py")])
                .env("PORT", port.to_string())
                .env("SEKALI_APP_SECRET", ORDERS_SECRET)
                .stderr(Stdio::null()),
        );
        eventually("the application listens", || {
            Connection::try_open(&format!("127.0.0.1:{port}")).is_ok()
        });

        let start = store.receiver(&config(port), "");
        Self {
            shop: Shop::serve(store, start.with_short_timings()),
            port,
            to: "app",
            _process: process,
            folder,
        }
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        std::fs::write(self.folder.path().join(name), text).unwrap();
    }

    pub(super) fn remove(&self, name: &str) {
        std::fs::remove_file(self.folder.path().join(name)).unwrap();
    }

    fn receive(&self, ids: &[&str]) {
        for id in ids {
            post(&self.server, "shop", &event(id, 1));
            settle(self.store);
        }
    }

    #[track_caller]
    fn replay(&self, options: &str, code: i32, parts: &[&str]) {
        let (ended, printed) = self.run(&format!(
            "events replay --to {} --handler {options}",
            self.to
        ));
        assert_eq!(ended, code, "{printed}");
        parts.iter().for_each(|part| assert_has(&printed, part));
    }

    pub(super) fn query(&self, sql: &str) -> Vec<String> {
        let database = rusqlite::Connection::open(self.folder.path().join("app.db")).unwrap();
        let mut statement = database.prepare(sql).unwrap();
        let rows = statement.query_map([], |row| row.get(0)).unwrap();
        rows.map(Result::unwrap).collect()
    }

    /// Lists the events that a handler has run for, in that order.
    pub(super) fn runs(&self, handler: &str) -> Vec<String> {
        self.query(&format!(
            "select event from runs where handler = '{handler}' order by rowid"
        ))
    }
}

fn a_new_handler_runs_alone_and_once(store: &TestStore) {
    let shop = PythonShop::start(store, Route::Message, SOURCE, "");
    shop.receive(&["before"]);
    shop.write("deployed", "each shop pay paid");
    shop.receive(&["a", "b", "c", "unwanted", "erased"]);
    assert_eq!(shop.run("events erase erased --yes").0, 0);
    shop.write(
        "deployed",
        "each shop pay paid\neach shop points paid\nafter shop notify *",
    );
    shop.receive(&["since"]);
    shop.run("events replay --id a --to app --because test --wait");
    assert_has(
        &shop.run("events show a").1,
        "replay --to app --handler points",
    );

    shop.replay("point", 1, &["no handler point; it has pay, points"]);
    shop.replay("notify", 1, &["notify is an `after` handler"]);
    shop.replay("points --force", 2, &["--force"]);
    let plan = [
        "events that lack points: 3",
        "1 left out: the application has no receipt",
        "1 left out: the handler has already handled them",
        "1 left out: the handler's `when` is false",
        "1 left out: their bodies were erased",
        "repeat the command with --yes",
    ];
    shop.replay("points", 1, &plan);
    assert_eq!(shop.runs("points"), ["since"]);

    shop.write("wait-b", "");
    shop.write("bounce-c", "");
    let failures = [
        "points waits: no customer yet",
        "the mail server is down",
        "1 ran, 0 late, 2 failed",
    ];
    shop.replay("points --yes --because new", 1, &failures);
    shop.remove("wait-b");
    shop.remove("bounce-c");
    shop.replay(
        "points --yes",
        0,
        &["1 ran, 0 late, 0 failed or waiting; finished the pending calls of 1 event"],
    );
    shop.replay("points --yes", 0, &["events that lack points: 0"]);
    assert_eq!(shop.runs("points"), ["since", "a", "c", "b"]);
    assert_eq!(shop.runs("pay"), ["a", "b", "c", "erased", "since"]);
    let mailed = std::fs::read_to_string(shop.folder.path().join("mailed"));
    assert_eq!(mailed.unwrap(), "since\na\nb\nc\n");

    let shown = shop.run("events show a").1;
    assert_has(&shown, "handled before; ran pay, points");
    assert_has(&shown, "sent to the handler points of app alone, which ran");
    assert!(!shown.contains("--handler"), "{shown}");
    assert_eq!(
        store.query("select count(*) from webhook_audit where action = 'replay.handler'"),
        "2"
    );
}

#[test]
#[ignore = "needs Python"]
fn a_handler_that_is_gone_must_be_explained() {
    for route in [Route::Message, Route::Forward] {
        let store = TestStore::sqlite();
        let shop = PythonShop::start(&store, route, SOURCE, "each shop pay paid");
        shop.receive(&["paid"]);
        shop.write("deployed", "each shop log paid");
        shop.receive(&["logged"]);
        // `log` still exists, but for another type.
        shop.write("deployed", "each shop credit paid\neach shop log refunded");
        shop.replay(
            "credit --yes",
            4,
            &["`--renamed-from pay`", "`--removed log`"],
        );
        shop.replay(
            "credit --yes --removed log",
            4,
            &["pay has handled 1 event"],
        );
        shop.replay(
            "credit --yes --removed pay --renamed-from pay",
            1,
            &["cannot be both"],
        );
        assert!(shop.runs("credit").is_empty());
        shop.replay(
            "credit --yes --removed log --renamed-from pay",
            0,
            &["1 ran"],
        );
        assert_eq!(shop.runs("credit"), ["logged"]);
    }
}

#[test]
#[ignore = "needs Python"]
fn a_forced_replay_under_an_old_library_counts_as_a_run() {
    for route in [Route::Message, Route::Forward] {
        let store = TestStore::sqlite();
        let shop = PythonShop::start(&store, route, SOURCE, "each shop pay paid");
        shop.receive(&["forced", "other"]);
        let first = shop.query("select id from sekali_receipts").join("', '");
        shop.write("deployed", "each shop pay paid\neach shop bonus paid");
        assert_eq!(shop.run("events replay forced --force --yes").0, 0);
        settle(&store);
        // An old receipt does not have the handlers of a replay.
        let outcome = json!({ "ran": ["pay"], "late": [], "response": null });
        let reset = format!(
            "update sekali_receipts set outcome = '{outcome}' where id in ('{first}') returning id"
        );
        assert_eq!(shop.query(&reset).len(), 2);
        assert!(
            !shop
                .run(&format!("events replay --to {} --handler bonus", shop.to))
                .1
                .contains("was pruned")
        );
        store.run("delete from webhook_attempts where inbox_seq = (select seq from webhook_inbox where event_id = 'other')");
        shop.replay("bonus", 1, &["the history of 1 event was pruned"]);
        shop.replay("bonus --yes", 0, &["1 ran"]);
        assert_eq!(shop.runs("bonus"), ["forced", "other"]);
    }
}

#[test]
#[ignore = "needs Python"]
fn a_damaged_event_is_not_sent_and_fails_the_command() {
    let store = TestStore::sqlite();
    let shop = PythonShop::start(&store, Route::Message, SOURCE, "each shop pay paid");
    shop.receive(&["damaged", "whole"]);
    store.run("drop trigger webhook_payloads_append_only; update webhook_payloads set headers = 'x' where seq = 1");
    shop.write("deployed", "each shop pay paid\neach shop bonus paid");
    assert_eq!(shop.run("destinations pause app").0, 0);
    shop.replay("bonus --yes", 4, &["app is paused"]);
    assert_eq!(shop.run("destinations resume app").0, 0);
    shop.replay(
        "bonus --yes",
        1,
        &["1 left out: their stored data is damaged", "1 ran"],
    );
    assert_eq!(shop.runs("bonus"), ["whole"]);
}

#[test]
#[ignore = "needs Python"]
fn a_latest_handler_ends_at_the_last_event_of_a_tie() {
    for (route, is_pruned) in [
        (Route::Message, false),
        (Route::Message, true),
        (Route::Forward, false),
    ] {
        let (store, first) = (TestStore::sqlite(), "latest shop first * plan");
        let shop = PythonShop::start(&store, route, STRIPE, first);
        let stories: Vec<_> = tied_stories().into_iter().step_by(2).collect();
        for event in stories.iter().flatten() {
            send_as_stripe(&shop.server, event);
        }
        settle(&store);
        if is_pruned {
            store.run("delete from webhook_outbox");
        }
        shop.write(
            "deployed",
            &format!("{first}\nlatest shop second * plan\nlatest shop own * status"),
        );
        let runs_of_first = shop.runs("first");
        shop.replay(
            "second --yes",
            0,
            &[&format!("second: {} ran", stories.len())],
        );
        assert!(shop.runs("second").iter().all(|id| id.ends_with("_last")));
        shop.replay("own --yes", 0, &[]);
        let ends =
            shop.query("select event, max(rowid) from runs where handler = 'own' group by entity");
        assert_eq!(
            ends.iter().filter(|id| id.ends_with("_last")).count(),
            stories.len()
        );
        assert_eq!(shop.runs("first"), runs_of_first);
    }
}

#[test]
#[ignore = "needs Python"]
fn doctor_lists_the_handlers_and_status_misses_one_before_its_next_event() {
    let store = TestStore::sqlite();
    let others = "each shop refund order.refundet\neach shpo lost *";
    let shop = PythonShop::start(
        &store,
        Route::Message,
        SOURCE,
        &format!("each shop pay paid\n{others}"),
    );
    shop.receive(&["a", "unwanted"]);
    for kind in ["order.refunded", "ping"] {
        post(
            &shop.server,
            "shop",
            &json!({ "id": kind, "type": kind, "entity": "order", "version": 1 }),
        );
    }
    settle(&store);
    let skipped =
        store.query("select status_reason, error_message from webhook_outbox where inbox_seq = 2");
    assert_eq!(skipped, "unchanged|skipped by `when`: pay");
    eventually("doctor knows all events", || {
        let found = shop.run("doctor").1;
        found.contains("ever matched these types of shop: ping")
            && found.contains("ever matched order.refunded of shop")
    });
    let (code, found) = shop.run("doctor");
    assert_eq!(code, 0, "{found}");
    assert_has(&found, "handler pay (each paid of shop) last ran at 20");
    assert_has(
        &found,
        "has never run; no event has ever matched order.refundet",
    );
    assert_has(
        &found,
        "a handler names order.refundet, which may be a typo",
    );
    assert_has(&shop.run("status").1, "sources that do not exist: shpo");
    assert_eq!(shop.run("destinations dismiss app shpo").0, 0);
    assert_eq!(shop.run("status").0, 0);

    shop.write("deployed", &format!("each shop pay refunded\n{others}"));
    assert_has(
        &shop.run("destinations test app").1,
        "its handlers: lost, pay, refund",
    );
    eventually("status misses pay", || {
        shop.run("status").1.contains("no longer do: pay")
    });
    shop.write("deployed", &format!("each shop pay *\n{others}"));
    assert_eq!(shop.run("doctor").0, 0);
    assert_eq!(shop.run("status").0, 0);
}

fn what_a_handler_missed_is_a_problem_until_its_replay(store: &TestStore) {
    replay_what_was_missed(store, Route::Message);
}

#[test]
#[ignore = "needs Python"]
fn what_the_handler_of_a_forward_missed_is_a_problem_until_its_replay() {
    replay_what_was_missed(&TestStore::sqlite(), Route::Forward);
}

fn replay_what_was_missed(store: &TestStore, route: Route) {
    let shop = PythonShop::start(store, route, SOURCE, "each shop pay paid");
    shop.receive(&["before"]);
    shop.write("deployed", "each shop log refunded");
    shop.receive(&["alone"]);
    shop.write("deployed", "each shop log paid");
    shop.receive(&["logged"]);
    shop.wait_for_status("no longer do: pay");

    shop.write("deployed", "each shop pay paid\neach shop log paid");
    shop.receive(&["after"]);
    shop.wait_for_status("ran without them: pay");
    let remedy = shop.remedy("events replay");

    // None of these shows that the whole period has run.
    assert_has(
        &shop.fails(&remedy.replace("--yes", "")),
        "events that lack pay: 2",
    );
    shop.succeeds(&format!("{remedy} --id logged"));
    shop.write("wait-alone", "");
    shop.write(
        "deployed",
        "each shop pay paid\neach shop log paid\neach shop points paid",
    );
    assert_has(&shop.fails(&remedy), "1 failed or waiting");
    assert_has(&shop.fails("status"), "ran without them: pay");

    shop.remove("wait-alone");
    assert_has(&shop.succeeds(&remedy), "pay: 1 ran");
    assert_has(&shop.succeeds("status"), "All is well");
    assert_has(&shop.succeeds(&remedy), "events that lack pay: 0");
    assert_eq!(shop.runs("pay"), ["before", "after", "logged", "alone"]);
    assert_has(
        &shop.succeeds("events show alone"),
        "for the handler pay, which ran",
    );
}

#[test]
#[ignore = "needs Python"]
fn a_corrected_typo_leaves_its_events_to_be_replayed() {
    for (before, after, is_owed) in [
        ("each shpo pay paid", "", true),
        ("each shop pay payd", "", true),
        ("each shop log payd", "each shop log payd", false),
    ] {
        let store = TestStore::sqlite();
        let shop = PythonShop::start(&store, Route::Message, SOURCE, before);
        shop.receive(&["early"]);
        eventually("the answer is recorded", || {
            shop.count("webhook_applications") == 1
        });
        shop.write("deployed", &format!("each shop pay paid\n{after}"));
        shop.succeeds("destinations test app");

        if is_owed {
            assert_has(&shop.fails("status"), "ran without them: pay");
            shop.succeeds(&shop.remedy("events replay"));
            assert_eq!(shop.runs("pay"), ["early"]);
        }
        shop.succeeds("status");
    }
}
