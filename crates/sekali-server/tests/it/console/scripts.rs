//! API features for scripts: idempotent requests, body search, test deliveries and the overview.

use serde_json::{Value, json};

use super::{Console, form_key, orders, some_events};
use crate::support::{Application, hook, order};

const SECRET: &str = "whsec_bm90LWEtcmVhbC1zZWNyZXQtZm9yLXRlc3Rz";

fn text(reply: &Value) -> Vec<&str> {
    reply["events"]
        .as_array()
        .unwrap()
        .iter()
        .map(|event| event["event_id"].as_str().unwrap())
        .collect()
}

#[test]
fn a_request_repeated_with_its_key_has_no_second_effect() {
    let console = Console::start(&orders());
    some_events(&console.server);
    let token = console.token("ada", "operator");
    let authorization = format!("Bearer {token}");
    let post = |path: &str, key: &str, body: &Value| {
        let headers = [("Authorization", &*authorization), ("Idempotency-Key", key)];
        console.ask(&format!("POST /api/v1{path}"), &headers, &body.to_string())
    };
    // These replays must leave the dead letter to the redrive below.
    let replay = json!({ "which": { "source": "orders", "entity": "o-1" }, "why": "a new column" });
    let first = post("/replays", "k-1", &replay);
    assert_eq!(first.status, 200, "{first:?}");
    assert_eq!(post("/replays", "k-1", &replay).json(), first.json());
    assert_ne!(post("/replays", "k-2", &replay).json(), first.json());
    let other = json!({ "which": {}, "why": "a new column" });
    let refused = post("/replays", "k-1", &other);
    assert_eq!(
        (refused.status, refused.json()["code"].as_str()),
        (409, Some("conflict"))
    );
    assert_eq!(
        console
            .server
            .count("select count(*) from webhook_replays", &[]),
        2
    );
    let all = json!({ "why": "the table is back" });
    for _ in 0..2 {
        let redriven = post("/events/redrive", "k-3", &all);
        assert_eq!(
            redriven.json(),
            json!({ "count": 1 }),
            "also where nothing is left"
        );
    }
    assert_eq!(
        post("/events/redrive", "k-4", &all).json(),
        json!({ "count": 0 })
    );
    assert_eq!(post("/events/redrive", "", &all).status, 400);
    // A second click on a button is the same request.
    let cookie = console.log_in(&token);
    let page = console.page("/replays?source=orders", &cookie).text();
    let (key, once) = (
        form_key(&page),
        page.split("name=\"once\" value=\"").nth(1).unwrap(),
    );
    let once = once.split('"').next().unwrap();
    let body = format!("form={key}&once={once}&source=orders&why=twice&effect:upsert+orders=on");
    for _ in 0..2 {
        let sent = console.ask("POST /replays", &[("Cookie", &*cookie)], &body);
        assert_eq!(sent.status, 303, "{}", sent.text());
    }
    assert_eq!(
        console
            .server
            .count("select count(*) from webhook_replays", &[]),
        3
    );
}

#[test]
fn body_search_skips_private_fields() {
    let console = Console::start(&orders());
    some_events(&console.server);
    let token = console.token("eve", "reader");
    let find = |query: &str| {
        let request = format!("GET /api/v1/events?{query}");
        console.api(&request, &token, &Value::Null).json()
    };
    assert_eq!(text(&find("text=O-3")), ["fails"], "capitals or not");
    assert_eq!(text(&find("text=entity_id")), ["fails", "markup", "fine"]);
    let first = find("text=entity_id&limit=2");
    assert_eq!(text(&first), ["fails", "markup"]);
    let rest = find(&format!("text=entity_id&limit=2&before={}", first["next"]));
    assert_eq!((text(&rest), &rest["next"]), (vec!["fine"], &Value::Null));
    assert_eq!(text(&find("text=entity_id&status=dead_letter")), ["fails"]);
    assert_eq!(text(&find("text=paid")), [""; 0], "a private value");
    let page = console
        .page("/events?text=o-3", &console.log_in(&token))
        .text();
    assert!(page.contains("fails") && !page.contains("markup"), "{page}");
    let searched = "select count(*) from webhook_audit where action = 'events.search'";
    assert_eq!(console.server.count(searched, &[]), 7);
    let preview = console.api("GET /api/v1/replays/preview?text=x", &token, &Value::Null);
    assert_eq!(
        preview.status, 400,
        "a replay of everything would be the answer"
    );
}

fn destination(id: &str, port: u16) -> String {
    format!(
        "[[destination]]\nid = \"{id}\"\nkind = \"http\"\n url = \"http://127.0.0.1:{port}/x\"\n\
         secret = \"env:THERE_SECRET\"\n"
    )
}

#[test]
fn concurrent_duplicate_requests_send_one_message() {
    let application = Application::start(std::time::Duration::from_millis(200));
    let config = format!("{}\n{}", orders(), destination("there", application.port()));
    let console = Console::start_with(&config, &[("THERE_SECRET", SECRET)]);
    let token = console.token("ada", "operator");
    let authorization = format!("Bearer {token}");
    let headers = [("Authorization", &*authorization), ("Idempotency-Key", "k")];
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| console.ask("POST /api/v1/destinations/there/test", &headers, ""));
        }
    });
    assert_eq!(application.asked().len(), 1);
}

#[test]
fn a_test_delivery_bypasses_pending_messages() {
    let application = Application::answering(0, |asked| {
        if asked["body"].contains("sekali.test") {
            204
        } else {
            500
        }
    });
    let there = destination("there", application.port());
    let config = format!("{}\n{there}{}", orders(), destination("away", 1));
    let console = Console::start_with(&config, &[("THERE_SECRET", SECRET)]);
    let token = console.token("ada", "operator");
    let test = |id: &str| {
        let request = format!("POST /api/v1/destinations/{id}/test");
        console.api(&request, &token, &Value::Null)
    };
    let there = test("there").json();
    assert_eq!(
        (&there["taken"], &there["http_status"]),
        (&json!(true), &json!(204))
    );
    assert_eq!(application.asked()[0]["x-sekali-event-type"], "sekali.test");
    let away = test("away").json();
    assert!(
        away["taken"] == false && away["problem"].is_string(),
        "{away}"
    );
    assert_eq!(test("nowhere").status, 404);
    let run = |id: &str| {
        console
            .server
            .run(&["destinations", "test", id])
            .status
            .code()
    };
    assert_eq!(
        [run("there"), run("away"), run("nowhere")],
        [Some(0), Some(1), Some(3)]
    );
    let cookie = console.log_in(&token);
    let key = form_key(&console.page("/destinations", &cookie).text());
    let headers = [("Cookie", &*cookie)];
    let told = console.ask(
        "POST /destinations/there/test",
        &headers,
        &format!("form={key}"),
    );
    assert!(
        told.text().contains("there accepted a message"),
        "{}",
        told.text()
    );
    assert_eq!(
        console
            .server
            .count("select count(*) from webhook_outbox", &[]),
        0
    );
}

#[test]
fn the_overview_counts_each_delivery_at_once() {
    let console = Console::start(&orders());
    let paid = || hook("e", order("o-1", 1, "paid"));
    let forged = paid().secret("not-ours-and-not-for-production");
    for (hook, status) in [(paid(), 202), (paid(), 200), (paid(), 200), (forged, 401)] {
        assert_eq!(hook.send(&console.server).status, status);
    }
    let token = console.token("eve", "reader");
    let overview = console
        .api("GET /api/v1/overview", &token, &Value::Null)
        .json();
    let tally =
        json!({ "accepted": 1, "duplicates": 2, "forged": 1, "refused": 0, "unavailable": 0 });
    assert_eq!(overview["sources"], json!({ "orders": tally }));
    let minutes = overview["minutes"].as_array().unwrap();
    assert_eq!(minutes.len(), 60);
    for (name, count) in tally.as_object().unwrap() {
        let counts = minutes.iter().map(|minute| minute[name].as_u64().unwrap());
        assert_eq!(counts.sum::<u64>(), count.as_u64().unwrap(), "{name}");
    }
}

#[test]
fn a_redrive_of_a_destination_goes_past_messages_that_cannot_be_retried() {
    let effect = "[[source.effect]]\nkind = 'message'\nto = 'log'\ntransform = 'error'\n";
    let destination = "[[destination]]\nid = 'log'\nkind = 'file'\npath = 'log.jsonl'\n";
    let console = Console::start(&format!("{}{effect}{destination}", orders()));
    let server = &console.server;
    // One more than a batch.
    for number in 0..=200 {
        let id = format!("e-{number}");
        assert_eq!(hook(&id, order(&id, 1, "paid")).send(server).status, 202);
    }
    server.wait_applied();
    server.edit("update webhook_outbox set status_reason = 'message_refused' where seq = 201");
    let token = console.token("ada", "operator");
    let answer = console.api("POST /api/v1/destinations/log/redrive", &token, &json!({}));
    assert_eq!(answer.json(), json!({ "count": 1 }));
}
