//! Each source accounts for its event types, and the verdict reports events that do nothing.

use std::ops::Range;

use serde_json::{Value, json};

use super::{Console, form_key};
use crate::handlers::model::{Model, Route};
use crate::handlers::operations::{SOURCE, event};
use crate::handlers::post;
use crate::support::{
    Server, TestStore, assert_has, eventually, now, on_each_store, without_coverage,
};

const STRIPE: &str = r#"
[[source]]
id = "stripe"
preset = "stripe"
secrets = ["env:ORDERS_SECRET"]

[[source.effect]]
kind = "upsert"
when = ["customer.created"]
# accept: mixed_objects, unknown_type
table = "customers"
key = { id = "/data/object/id" }
columns = { seen = "event:id" }
"#;

const SCHEMA: &str =
    "create table if not exists customers (id varchar(64) primary key, seen text);";

/// Sends events of a type, and waits until they are applied.
fn send(store: &TestStore, server: &Server, event_type: &str, numbers: Range<u32>) {
    let line = |number| {
        let mut event =
            json!({ "id": format!("evt_{number}"), "type": event_type, "created": now() });
        let id = json!({ "id": format!("cus_{number}") });
        if event_type.starts_with("v1.") {
            event["related_object"] = id;
        } else {
            event["data"] = json!({ "object": id });
        }
        event.to_string()
    };
    let lines: Vec<_> = numbers.map(line).collect();
    std::fs::write(server.folder().join("events.jsonl"), lines.join("\n")).unwrap();

    let url = server.url("/hooks/stripe");
    server.start.succeeds(&[
        "send",
        "--preset",
        "stripe",
        "--secret",
        "env:ORDERS_SECRET",
        "--url",
        &url,
        "events.jsonl",
    ]);
    store.wait_applied();
}

pub(super) fn status(server: &Server) -> String {
    without_coverage(&String::from_utf8(server.run(&["status"]).stdout).unwrap())
}

/// Returns each type with its count and its results.
fn account(server: &Server) -> Vec<String> {
    let all: Value =
        serde_json::from_str(&server.start.succeeds(&["sources", "types", "--json"])).unwrap();
    let line = |row: &Value| {
        let results = row["results"].as_array().unwrap().iter();
        let results: Vec<_> = results
            .map(|one| format!("{} {}", one["count"], one["result"]))
            .collect();
        format!(
            "{} {}: {}",
            row["received"],
            row["event_type"],
            results.join(", ")
        )
        .replace('"', "")
    };
    all[0]["types"]
        .as_array()
        .unwrap()
        .iter()
        .map(line)
        .collect()
}

/// Makes all events old enough to be counted, and restarts, since a node begins with a round.
pub(super) fn count(store: &TestStore, server: &mut Server) {
    server.terminate();
    server.wait_ended();
    store.run("update webhook_inbox set received_at = received_at - 60000");
    server.restart();
    let counted = "select count(*) from webhook_cursors where name = 'webhook_inbox' and last_id = (select max(seq) from webhook_inbox)";
    eventually("the events are counted", || store.query(counted) == "1");
}

fn ignored_events_are_a_note_and_with_a_cause_a_problem(store: &TestStore) {
    let mut server = store.receiver(STRIPE, SCHEMA).serve();
    send(store, &server, "charge.succeeded", 0..19);
    assert_eq!(status(&server), "All is well\n");
    send(store, &server, "charge.succeeded", 19..20);
    assert_has(
        &status(&server),
        "All is well\nnote: source stripe has received 20 events, and none has done anything;",
    );
    count(store, &mut server);
    send(store, &server, "v1.customer.created", 20..21);
    assert_has(
        &status(&server),
        "1 problem\n- source stripe has received 21 events, and none has done anything: Stripe sends thin events [events_ignored]\n",
    );
    server.start.succeeds(&["doctor"]);

    send(store, &server, "customer.created", 21..22);
    count(store, &mut server);
    assert_eq!(status(&server), "All is well\n");
    assert_eq!(
        account(&server),
        [
            "20 charge.succeeded: 20 nothing_to_do",
            "1 customer.created: 1 done",
            "1 v1.customer.created: 1 nothing_to_do"
        ]
    );

    // As pruning does. The source has still worked once.
    store.run("delete from webhook_inbox");
    send(store, &server, "charge.succeeded", 22..42);
    assert_eq!(status(&server), "All is well\n");
    assert_eq!(
        account(&server)[..2],
        [
            "40 charge.succeeded: 20 nothing_to_do",
            "1 customer.created: "
        ]
    );

    send(store, &server, "v1.customer.created", 42..62);
    assert_has(
        &status(&server),
        "1 problem\n- the last 20 events of source stripe have done nothing: Stripe sends thin events [events_ignored]\n",
    );
    server
        .start
        .succeeds(&["sources", "dismiss", "stripe", "events_ignored"]);
    count(store, &mut server);
    assert_eq!(status(&server), "All is well\n");
    send(store, &server, "Customer.Created", 62..82);
    assert_has(
        &status(&server),
        "\"customer.created\" almost matches a type that arrives [events_ignored]\n",
    );
}

on_each_store! {
    ignored_events_are_a_note_and_with_a_cause_a_problem;
}

#[test]
fn a_corrected_pattern_and_a_replay_end_the_problem_and_change_the_results() {
    let store = &TestStore::sqlite();
    let mut server = store
        .receiver(
            &STRIPE.replace("customer.created", "customer.craeted"),
            SCHEMA,
        )
        .serve();
    send(store, &server, "customer.created", 0..20);
    count(store, &mut server);
    assert_has(&status(&server), "\"customer.craeted\" almost matches");
    server.terminate();
    server.wait_ended();
    server = store.receiver(STRIPE, SCHEMA).serve();
    let owed = status(&server);
    assert_has(
        &owed,
        "has ignored events while an effect named \"customer.craeted\"",
    );
    let replay = owed.split('`').nth(1).unwrap().replace("sekali ", "") + " --wait";
    server.start.succeeds(&Vec::from_iter(replay.split(' ')));
    store.wait_applied();
    assert_eq!(status(&server), "All is well\n");
    assert_eq!(account(&server), ["20 customer.created: 20 done"]);
}

#[test]
fn a_source_that_works_has_a_problem_for_a_typo_but_not_for_other_types() {
    let store = &TestStore::sqlite();
    let when = r#""customer.created", "customer.udpated", "refund.updated""#;
    let config = STRIPE.replace(r#""customer.created""#, when);
    let server = store.receiver(&config, SCHEMA).serve();
    send(store, &server, "customer.created", 0..1);
    send(store, &server, "customer.updated", 1..20);
    send(store, &server, "charge.refund.updated", 20..40);
    assert_eq!(status(&server), "All is well\n");
    send(store, &server, "v1.billing.meter.no_meter_found", 40..60);
    assert_eq!(status(&server), "All is well\n");
    send(store, &server, "customer.updated", 60..61);
    send(store, &server, "customer.created", 61..62);
    assert_has(
        &status(&server),
        "1 problem\n- an effect of source stripe has a pattern that has never matched: \"customer.udpated\" almost",
    );
    server
        .start
        .succeeds(&["sources", "dismiss", "stripe", "events_ignored"]);
    assert_eq!(status(&server), "All is well\n");
}

#[test]
fn a_source_whose_work_was_pruned_before_it_was_counted_has_worked() {
    let store = &TestStore::sqlite();
    let server = store.receiver(STRIPE, SCHEMA).serve();
    send(store, &server, "customer.created", 0..1);
    store.run("delete from webhook_inbox");
    send(store, &server, "charge.succeeded", 1..21);
    assert_eq!(status(&server), "All is well\n");
}

#[test]
fn events_that_no_handler_takes_are_shown_and_dismissed_in_the_console() {
    let model = Model::start();
    let console = Console::start(&model.config(Route::Message, SOURCE));
    for version in 1..=20 {
        let id = format!("e-{version}");
        model.answer(&id, json!({ "result": "done", "types": ["payd<b>"] }));
        let mut event = event(&id, version);
        event["type"] = json!("paid<b>");
        post(&console.server, "shop", &event);
    }
    let (viewer, operator) = (
        console.token("eve", "viewer"),
        console.token("ada", "operator"),
    );
    let verdict = || {
        console
            .api("GET /api/v1/status", &viewer, &Value::Null)
            .json()
    };
    eventually("the typo is found", || {
        verdict()["problems"][0]["kind"] == "events_ignored"
    });
    let problem = verdict()["problems"][0].take();
    assert!(
        !format!("{} {}", problem["text"], problem["detail"]).contains("paid"),
        "alerts quote no sender"
    );
    assert_eq!(problem["error"], "received: paid<b>");
    let types = console.api("GET /api/v1/sources/shop/types", &viewer, &Value::Null);
    assert_eq!(types.json()["types"][0]["received"], 20);

    let dismiss = |token, source: &str, problem: &str| {
        let request = format!("POST /api/v1/sources/{source}/dismiss");
        console
            .api(&request, token, &json!({ "problem": problem }))
            .status
    };
    assert_eq!(dismiss(&viewer, "shop", "events_ignored"), 403);
    assert_eq!(dismiss(&operator, "shpo", "events_ignored"), 404);
    assert_eq!(dismiss(&operator, "shop", "stalled"), 400);
    assert_eq!(dismiss(&operator, "shop", "field_changed"), 409);

    let cookie = console.log_in(&operator);
    assert_has(&console.page("/", &cookie).text(), "/sources#source-shop");
    let page = console.page("/sources", &cookie).text();
    assert_has(&page, ">paid&lt;b&gt;</a>");
    let form = format!("form={}&problem=events_ignored", form_key(&page));
    let reply = console.ask("POST /sources/shop/dismiss", &[("Cookie", &cookie)], &form);
    assert_eq!(reply.header("location"), Some("/sources#source-shop"));
    assert_eq!(
        verdict(),
        json!({ "ok": true, "problems": [], "notes": [], "coverage": [] })
    );
    assert_has(
        &console.page("/audit", &cookie).text(),
        "events_ignored of shop",
    );
}
