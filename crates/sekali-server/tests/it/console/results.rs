//! One result for each event, in commands, the API and the console, and retries of whichever part
//! failed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use super::{ADMIN, Console, form_key};
use crate::forwarded::APPLICATION_SECRET;
use crate::handlers::model::{Model, Route, settle};
use crate::handlers::operations::{SOURCE, event};
use crate::handlers::post;
use crate::support::{
    Application, Connection, Start, TestStore, assert_has, eventually, on_each_store,
};

const UPSERT: &str = "[[source.effect]]\nkind = 'upsert'\nwhen = ['paid']\ntable = 'kept'\nkey.id = '/entity'\ncolumns.plan = '/plan'";
/// A failed message waits for an operator.
const RETRY_LATE: &str = "retry = { base = '24h', cap = '24h', max_attempts = 5 }";

on_each_store! {
    every_interface_shows_and_filters_by_the_same_result;
    a_retry_repeats_only_the_part_that_failed;
    only_a_replay_replaces_a_message_and_no_retry_sends_it_twice;
}

/// A source that writes a row and calls handlers, with an event of each result.
struct ConsoleWithResults {
    console: Console,
    model: Model,
    token: String,
    cookie: String,
}

impl ConsoleWithResults {
    fn start(store: &TestStore) -> Self {
        let model = Model::start();
        model.answer("old", json!({ "result": "done", "late": ["keep"] }));
        for (id, result) in [
            ("row", "done"),
            ("unwanted", "done"),
            ("early", "wait"),
            ("broken", "failed"),
            ("wrong", "reject"),
        ] {
            model.script(id, result, "no such plan");
        }

        let config = model.config(Route::Message, &format!("{SOURCE}\n{UPSERT}"));
        let table =
            "create table if not exists kept (id varchar(40) primary key, plan varchar(40))";
        let server = store
            .receiver(&format!("{config}{RETRY_LATE}{ADMIN}"), table)
            .serve();

        for (id, kind, entity, version) in [
            ("fine", "paid", "a", 2),
            ("old", "paid", "a", 1),
            ("row", "paid", "b", 1),
            ("unwanted", "seen", "c", 1),
            ("early", "paid", "d", 1),
            ("broken", "paid", "e", 1),
            ("wrong", "paid", "f", 1),
        ] {
            let event = json!({ "id": id, "type": kind, "entity": entity, "version": version, "plan": "small" });
            post(&server, "shop", &event);
            store.wait_applied();
        }
        let without_plan = json!({ "id": "unfit", "type": "paid", "entity": "g", "version": 1 });
        post(&server, "shop", &without_plan);
        store.wait_applied();
        let answered = "select count(*) from webhook_outbox where error_message is not null";
        eventually("every message is answered", || store.query(answered) == "7");

        let console = Console {
            address: server.admin_address(),
            server,
        };
        let token = console.token("ada", "operator");
        let cookie = console.log_in(&token);
        Self {
            console,
            model,
            token,
            cookie,
        }
    }

    fn run(&self, command: &str) -> String {
        let words: Vec<&str> = command.split(' ').collect();
        self.console.server.start.succeeds(&words)
    }

    fn page(&self, path: &str) -> String {
        self.console.page(path, &self.cookie).text()
    }

    /// Returns the events with a result, newest first.
    fn with(&self, result: &str) -> Vec<Value> {
        let command = format!("events list --json --result {result}");
        let listed = self.console.server.run(&Vec::from_iter(command.split(' ')));
        serde_json::from_slice(&listed.stdout).unwrap()
    }
}

fn ids(events: &[Value]) -> String {
    let ids = events.iter().map(|event| event["event_id"].as_str());
    Vec::from_iter(ids.flatten()).join(" ")
}

fn every_interface_shows_and_filters_by_the_same_result(store: &TestStore) {
    let shop = ConsoleWithResults::start(store);
    for (result, listed, summary) in [
        ("done", "row fine", "wrote kept; ran count, keep"),
        ("nothing_to_do", "unwanted", "no handler matched"),
        ("late", "old", "too late for kept; skipped as late: keep"),
        ("waiting", "early", "wrote kept; waits for app"),
        ("retrying", "broken", "wrote kept; failed at app"),
        ("failed", "unfit wrong", "wrote kept; failed at app"),
    ] {
        let events = shop.with(result);
        assert_eq!(ids(&events), listed);
        let oldest = events.last().unwrap();
        assert_eq!(oldest["result"], result);
        assert_eq!(oldest["result_summary"], summary);
        assert_eq!(
            oldest["status"], "processed",
            "the status keeps its meaning"
        );

        let request = format!("GET /api/v1/events?result={result}");
        let answer = shop.console.api(&request, &shop.token, &Value::Null).json();
        assert_eq!(ids(answer["events"].as_array().unwrap()), listed);
        let (words, number) = (result.replace('_', " "), &oldest["seq"]);
        for shown in [
            shop.run(&format!("events list --result {result}")),
            shop.run(&format!("events show #{number}")),
            shop.run(&format!("events export --result {result}"))
                .replace('_', " "),
            shop.page(&format!("/events?result={result}")),
            shop.page(&format!("/events/{number}")),
        ] {
            assert_has(&shown, &words);
            assert_has(&shown, summary);
        }
    }
    assert_eq!(ids(&shop.with("failed,retrying")), "unfit wrong broken");
    assert_eq!(ids(&shop.with("failed --type seen")), "");
    assert_eq!(ids(&shop.with("failed --limit 1 --before 8")), "wrong");

    let failures = shop.page("/failures");
    let (failed, retrying) = failures.split_once("id=\"retrying\"").unwrap();
    for part in ["2 events, 2 causes", "Effect, ", "count rejected the event"] {
        assert_has(failed, part);
    }
    for part in ["Handler of ", "count failed: no such plan"] {
        assert_has(retrying, part);
    }
    let overview = shop.page("/");
    assert_has(&overview, "Waiting messages");
    assert_has(&overview, "/destinations/app?status=dead_letter#messages");

    // A replay has no such filter, and must not take all events instead.
    let replay = json!({ "which": { "result": "failed" }, "why": "test" });
    let refused = shop
        .console
        .api("POST /api/v1/replays", &shop.token, &replay);
    assert_eq!(refused.status, 400, "{}", refused.text());
}

fn a_retry_repeats_only_the_part_that_failed(store: &TestStore) {
    let shop = ConsoleWithResults::start(store);
    let start = &shop.console.server.start;
    assert_has(&start.fails(&["events", "redrive", "fine"]), "is finished");
    assert_has(
        &start.fails(&["events", "redrive", "--result", "done"]),
        "choose failed or retrying",
    );
    assert_has(
        &shop.run("events redrive --result failed,retrying --dry-run"),
        "3 events would",
    );
    store.run("update kept set plan = 'edited'");
    shop.model.mend();

    assert_has(
        &shop.run("events redrive wrong fine"),
        "1 of these events had nothing",
    );
    let form = format!("form={}&seqs=6", form_key(&shop.page("/failures")));
    let cookie = [("Cookie", &*shop.cookie)];
    let pressed = shop.console.ask("POST /events/redrive", &cookie, &form);
    eventually("the retry's page follows the handler", || {
        let outcome = shop.page(pressed.header("location").unwrap());
        outcome.contains("1 changed, 0 unchanged, 0 failed")
    });
    settle(store);
    assert_eq!(shop.model.counted(), ["broken", "early", "fine", "wrong"]);
    assert_eq!(ids(&shop.with("done")), "wrong broken early row fine");
    assert_eq!(store.query("select distinct plan from kept"), "edited");

    shop.model.script("again", "reject", "no");
    let again = json!({ "id": "again", "type": "seen", "entity": "h", "version": 1 });
    post(&shop.console.server, "shop", &again);
    settle(store);
    assert_has(&shop.run("events redrive --result failed"), "2 events will");
    settle(store);
    for id in ["again", "unfit"] {
        shop.run(&format!("events dismiss {id} --because test"));
    }
    assert_eq!(ids(&shop.with("failed,retrying,waiting")), "");
    assert_eq!(ids(&shop.with("dismissed")), "again unfit");
    assert_has(&shop.page("/failures"), "No effect, handler or destination");
    shop.run("entities erase shop c --yes");
    assert_eq!(ids(&shop.with("nothing-to-do")), "unwanted");
}

fn only_a_replay_replaces_a_message_and_no_retry_sends_it_twice(store: &TestStore) {
    let is_mended = Arc::new(AtomicBool::new(false));
    let mended = is_mended.clone();
    let application = Application::answering(0, move |asked| {
        let is_first = asked["body"].contains("first");
        if is_first && !mended.load(Ordering::Relaxed) {
            400
        } else {
            204
        }
    });
    let message = |name| {
        format!("[[source.effect]]\nkind = 'message'\nto = 'crm'\ntransform = '{{{name}: 1}}'\n")
    };
    let config = format!(
        "[[source]]\nid = 'shop'\n{SOURCE}\n{}{}[[destination]]\nid = 'crm'\nkind = 'http'\n url = 'http://127.0.0.1:{}/'\n\
         secret = 'env:APP_SECRET'\nretry = {{ max_attempts = 1 }}\n",
        message("first"),
        message("second"),
        application.port()
    );
    let server = store
        .receiver(&config, "select 1")
        .env("APP_SECRET", APPLICATION_SECRET)
        .serve();
    let run = |command: &str| server.start.succeeds(&Vec::from_iter(command.split(' ')));
    for (id, version) in [("dismissed", 1), ("replayed", 2)] {
        post(&server, "shop", &event(id, version));
    }
    settle(store);
    run("events dismiss dismissed --because test");
    assert_has(
        &run("events show dismissed"),
        "dismissed: sent to crm; discarded for crm",
    );

    is_mended.store(true, Ordering::Relaxed);
    run("events replay --id replayed --to crm --yes --because test --wait");
    settle(store);
    assert_has(
        &run("events show replayed"),
        "failed: sent to crm; failed at crm and was replayed",
    );
    for retry in ["events redrive replayed", "events redrive --result failed"] {
        let said = server.start.fails(&Vec::from_iter(retry.split(' ')));
        assert_has(&said, "a replay has replaced");
    }
    assert_has(&run("messages redrive --all"), "0 messages were");
    run("events dismiss replayed --because test");
    assert_has(&run("events show replayed"), "done: sent to crm");
    assert_eq!(application.asked().len(), 6);
}

#[test]
fn a_refusal_is_a_failure_that_no_filter_by_result_retries() {
    let application = Application::answering(0, |_| 422);
    let config = format!(
        "[[source]]\nid = 'shop'\nmode = 'sync'\n{SOURCE}\n\
         [source.forward]\n url = 'http://127.0.0.1:{}/'\nsecret = 'env:APP_SECRET'\nfinal = [422]\n",
        application.port()
    );
    let console = Console::start_with(&config, &[("APP_SECRET", APPLICATION_SECRET)]);
    let (start, body) = (&console.server.start, event("declined", 1).to_string());
    let reply = Connection::open(console.server.address()).ask("POST /hooks/shop", &[], &body);
    assert_eq!(reply.status, 422);
    assert_has(
        &start.succeeds(&["events", "list", "--result", "failed"]),
        "declined",
    );
    let cookie = console.log_in(&console.token("eve", "reader"));
    let failures = console.page("/failures", &cookie).text();
    assert_has(&failures, "1 event, 1 cause");
    assert_has(&failures, "answered 422");

    let said = start.succeeds(&["events", "redrive", "--result", "failed"]);
    assert_has(&said, "0 events will");
    assert_has(&said, "--reason message_refused");
    start.succeeds(&["events", "redrive", "declined"]);
    eventually("it is forwarded again", || application.asked().len() == 2);
}

#[test]
fn a_forwarded_event_is_done_although_no_handler_wants_it() {
    let (old, model) = (Application::answering(0, |_| 200), Model::start());
    model.script("e", "done", "");
    let source = format!(
        "mode = 'sync'\n{SOURCE}\n[source.forward]\n url = 'http://127.0.0.1:{}/'\nsecret = 'env:APP_SECRET'",
        old.port()
    );
    let config = model.config(Route::Message, &source);
    let console = Console::start_with(&config, &[("APP_SECRET", APPLICATION_SECRET)]);
    post(&console.server, "shop", &event("e", 1));
    eventually("both have had it", || {
        let shown = console.server.start.succeeds(&["events", "show", "e"]);
        shown.contains("done: forwarded; no handler matched")
    });
}

#[test]
fn the_list_leaves_out_alerts_unless_asked() {
    let alerts = "[[alerts.effect]]\nkind = 'message'\nto = 'ops'\n[[destination]]\nid = 'ops'\nkind = 'file'\npath = 'ops.jsonl'";
    let config = format!("{}\n{alerts}{ADMIN}", super::orders());
    let server = Start::new(&config).with_short_timings().serve();
    super::some_events(&server);
    let raised = "select count(*) from webhook_outbox where destination = 'ops'";
    eventually("an alert is raised", || server.count(raised, &[]) > 0);
    let console = Console {
        address: server.admin_address(),
        server,
    };
    let cookie = console.log_in(&console.token("eve", "reader"));
    for (path, has_alerts) in [("/events", false), ("/events?source=sekali", true)] {
        let page = console.page(path, &cookie).text();
        assert_eq!(
            page.contains("sent to ops") || page.contains("waits for ops"),
            has_alerts,
            "{page}"
        );
        assert_eq!(page.contains(">fine<"), !has_alerts, "{page}");
    }
}
