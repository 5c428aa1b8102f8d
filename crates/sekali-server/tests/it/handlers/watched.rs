//! `status` names handlers that are missing or misplaced, also if the receiver lists none.

use serde_json::{Value, json};

use super::model::{Model, Route, settle};
use super::operations::{SOURCE, event};
use super::post;
use crate::support::{
    Database, Kind, Server, Start, TestStore, assert_has, eventually, on_each_store,
};

on_each_store! {
    a_missing_handler_is_named_until_it_is_back_or_dismissed;
}

/// Waits until `status` names exactly these kinds of problems, and returns them.
fn wait_for(sekali: &Server, kinds: &[&str]) -> Vec<Value> {
    let mut problems = Vec::new();
    eventually(&format!("status names {kinds:?}"), || {
        let verdict: Value =
            serde_json::from_slice(&sekali.run(&["status", "--json"]).stdout).unwrap();
        problems.clone_from(verdict["problems"].as_array().unwrap());
        problems
            .iter()
            .map(|one| one["kind"].as_str().unwrap())
            .eq(kinds.iter().copied())
    });
    problems
}

/// Runs the command that a problem names.
fn dismiss(sekali: &Server, problem: &Value) {
    let (_, command) = problem["detail"]
        .as_str()
        .unwrap()
        .rsplit_once("`sekali ")
        .unwrap();
    sekali
        .start
        .succeeds(&Vec::from_iter(command.trim_end_matches('`').split(' ')));
}

fn a_missing_handler_is_named_until_it_is_back_or_dismissed(store: &TestStore) {
    let model = Model::start();
    let start = store.receiver(&model.config(Route::Message, SOURCE), "");
    let mut sekali = start.with_short_timings().serve();
    let receive = |sekali: &Server, id: &str, ran: &[&str]| {
        model.answer(id, json!({ "result": "done", "ran": ran }));
        post(sekali, "shop", &event(id, 1));
        settle(store);
    };
    receive(&sekali, "a", &["pay", "log"]);
    sekali.terminate();
    sekali.wait_ended();
    sekali.restart();
    receive(&sekali, "b", &["log"]);
    let problem = &wait_for(&sekali, &["handler_missing"])[0];
    assert_eq!(
        problem["text"],
        "app: events that used to run these handlers no longer do: pay"
    );
    assert_has(
        problem["error"].as_str().unwrap(),
        "pay last ran for paid of shop at 20",
    );
    assert_has(
        &sekali.start.succeeds(&["doctor"]),
        "no longer do: pay; pay last ran",
    );
    assert_has(
        &sekali
            .start
            .fails(&["destinations", "dismiss", "app", "pay", "log"]),
        "no problem with log",
    );
    wait_for(&sekali, &["handler_missing"]);

    receive(&sekali, "c", &["pay"]);
    eventually("only log is missing", || {
        let verdict = sekali.run(&["status"]).stdout;
        String::from_utf8(verdict)
            .unwrap()
            .contains("ran without them: pay; app: events that used to run these handlers no longer do: log [handler_missing]\n")
    });
    dismiss(&sekali, &wait_for(&sekali, &["handler_missing"])[0]);
    let problem = &wait_for(&sekali, &["handler_missing"])[0];
    assert_eq!(
        problem["text"],
        "app: these handlers run now, but some events ran without them: pay"
    );
    assert_has(
        problem["detail"].as_str().unwrap(),
        "pay missed events of shop from 20",
    );
    dismiss(&sekali, problem);
    wait_for(&sekali, &[]);
    assert!(model.heads().iter().all(|head| head["sekali"] == 1));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_stop_during_the_write_of_what_handlers_did_loses_nothing_on_postgres() {
    let (database, model) = (
        Database::borrow(Kind::Postgres, &["receiver"]),
        Model::start(),
    );
    let url = database.url("receiver");
    let mut sekali = Start::new(&model.config(Route::Message, SOURCE))
        .store(&format!("url = '{url}'\nallow_unsafe_durability = true"))
        .file("schema.sql", "select 1;")
        .with_short_timings()
        .serve();

    let lock = database.lock("webhook_applications");
    model.answer("a", json!({ "result": "done", "ran": ["pay"] }));
    post(&sekali, "shop", &event("a", 1));
    Kind::Postgres.wait_until_blocked(|sql| database.count(sql) > 0);
    sekali.terminate();
    eventually("the node has left", || {
        database.count("select count(stopped_at) from webhook_nodes") == 1
    });
    drop(lock);
    sekali.wait_ended();

    let recorded = database.sql("select handlers from webhook_applications");
    assert_has(&recorded, r#""pay":"#);
}

#[test]
fn a_forward_has_the_same_problems_and_each_can_be_dismissed() {
    let (store, model) = (TestStore::sqlite(), Model::start());
    let start = store.receiver(&model.config(Route::Forward, SOURCE), "");
    let sekali = start.with_short_timings().serve();
    model.answer(
        "a",
        json!({ "result": "done", "ran": ["pay"], "beside": ["pay"] }),
    );
    model.answer(
        "b",
        json!({ "result": "done", "sources": ["shpo"], "types": ["payd"] }),
    );
    for id in ["a", "b"] {
        post(&sekali, "shop", &event(id, 1));
    }
    let problems = wait_for(
        &sekali,
        &[
            "handler_missing",
            "handler_source_unknown",
            "handler_writes_beside",
        ],
    );
    assert_has(
        problems[2]["text"].as_str().unwrap(),
        "forward: these handlers write outside their event's transaction: pay",
    );
    assert_has(
        problems[0]["detail"].as_str().unwrap(),
        "a handler names payd, which may be a typo",
    );
    dismiss(&sekali, &problems[1]);
    dismiss(
        &sekali,
        &wait_for(&sekali, &["handler_missing", "handler_writes_beside"])[0],
    );
    wait_for(&sekali, &[]);
}

#[test]
fn a_replay_of_one_handler_needs_an_application_with_a_new_library() {
    let (store, model) = (TestStore::sqlite(), Model::start());
    let others = "\n[[source.effect]]\nkind = 'message'\nto = 'out'\n[[destination]]\nid = 'out'\nkind = 'stdout'";
    let config = model.config(Route::Message, SOURCE) + others;
    let sekali = store.receiver(&config, "").serve();
    post(&sekali, "shop", &event("a", 1));
    settle(&store);
    let refusal = |to| {
        sekali.start.fails(&[
            "events",
            "replay",
            "--to",
            to,
            "--handler",
            "count",
            "--yes",
        ])
    };
    assert_has(
        &refusal("app"),
        "destination app: the application's library is too old",
    );
    assert_has(
        &refusal("out"),
        "--handler needs a destination with kind = \"app\"",
    );
    assert_has(&refusal("forward"), "destination not found: forward");
    assert_eq!(
        model
            .heads()
            .iter()
            .filter(|head| head["id"] == "a")
            .count(),
        1
    );
}
