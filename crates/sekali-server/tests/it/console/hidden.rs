//! What is private stays so, wherever people look.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Desk, orders, some_events};
use crate::support::{Application, Connection, eventually, hook, order};

/// Events for somebody who develops, and alerts.
const MORE: &str = r#"
[[source.effect]]
kind = "message"
to = "developers"

[alerts]
every = "1s"

[[alerts.effect]]
kind = "message"
to = "people"

[[destination]]
id = "developers"
kind = "pull"
secret = "env:DEVELOPERS_SECRET"
hide_private = true

[[destination]]
id = "people"
kind = "file"
path = "alerts.jsonl"
"#;

/// An effect whose error quotes what it was given.
const QUOTES: &str = r#"
[[source.effect]]
kind = "message"
when = ["order.quoted"]
condition = "(.status | tonumber) > 3"
to = "developers"
"#;

/// The values of `/status`, which is private.
const PRIVATE: [&str; 2] = ["paid", "cancelled"];
const SECRET: &str = "not-a-real-secret-of-developers";

fn assert_hidden(place: &str, text: &str, shown: &str) {
    assert!(text.contains(shown), "{place} shows nothing: {text}");
    for value in PRIVATE {
        assert!(!text.contains(value), "{place} shows {value}: {text}");
    }
}

/// Returns what reaches somebody who develops.
fn listened(desk: &Desk) -> String {
    let application = Application::start(Duration::ZERO);
    let from = format!("http://{}/pull/developers", desk.server.internal_address());
    let to = format!("http://127.0.0.1:{}/webhook", application.port());
    let secret = ["--secret", "env:DEVELOPERS_SECRET"];
    let listen = ["listen", &from, secret[0], secret[1], "--to", &to];
    let _listener = desk.server.spawn(&listen);
    eventually("the events reach the developer", || {
        application.asked().len() >= 2
    });
    format!("{:?}", application.asked())
}

fn start() -> Desk {
    let desk = Desk::start_with(
        &format!("{}{QUOTES}{MORE}", orders()),
        &[("DEVELOPERS_SECRET", SECRET)],
    );
    some_events(&desk.server);
    let quoted = order("o-9", 1, "paid").replacen('{', r#"{"type":"order.quoted","#, 1);
    hook("quoted", quoted).send(&desk.server);
    desk.server.wait_applied();
    fail_once(&desk);
    desk
}

/// Has a worker fail, and quote a value in what it says about that.
fn fail_once(desk: &Desk) {
    let ask = |act: &str, body: String| {
        let path = format!("POST /pull/developers/{act}");
        let authorization = format!("Bearer {SECRET}");
        let headers = [("Authorization", &*authorization)];
        let connection = Connection::open(desk.server.internal_address());
        let reply = connection.ask(&path, &headers, &body);
        assert!(reply.status < 300, "{}", reply.text());
        reply.text()
    };
    eventually("the worker had the message", || {
        let lent = ask("lease", r#"{"max": 10}"#.to_owned());
        let lent: Value = serde_json::from_str(&lent).unwrap();
        let failed = lent["messages"].as_array().unwrap().iter().map(|message| {
            let is_fine = message["event_id"] == "fine";
            let reason = if is_fine {
                "nobody is called paid"
            } else {
                "later"
            };
            let lease = &message["lease"];
            let fail = json!({ "lease": lease, "reason": reason, "retry_after": "1ms" });
            ask("fail", fail.to_string());
            is_fine
        });
        failed.collect::<Vec<_>>().contains(&true)
    });
}

#[test]
fn private_values_are_seen_in_no_page_answer_export_message_or_alert() {
    let desk = start();
    let number = "select seq from webhook_inbox where event_id = 'quoted'";
    let quoted = format!("/events/{}", desk.server.count(number, &[]));
    let token = desk.token("eve", "viewer");
    let cookie = desk.log_in(&token);
    let closed = desk.page("/events/1", &cookie).text();
    assert!(
        !closed.contains("source_version"),
        "nobody asked for the body"
    );
    for (path, shown) in [
        ("/events/1?body", "source_version"),
        ("/entity?source=orders&id=o-1&changes=true", "last_event_id"),
        ("/events?source=orders", "fine"),
        (&quoted, "cannot parse"),
        ("/variants", "fine"),
    ] {
        assert_hidden(path, &desk.page(path, &cookie).text(), shown);
    }
    for (path, shown) in [
        ("/events/fine?body=true", "source_version"),
        ("/entity?source=orders&id=o-1&changes=true", "event_seq"),
        ("/events", "cannot parse"),
        ("/events/quoted", "cannot parse"),
        ("/events/fine", "nobody is called"),
    ] {
        let answer = desk.api(&format!("GET /api/v1{path}"), &token, &Value::Null);
        assert_hidden(path, &answer.text(), shown);
    }
    let run = |arguments: &[&str]| String::from_utf8(desk.server.run(arguments).stdout).unwrap();
    for arguments in [
        &["events", "show", "fine", "--body"][..],
        &["events", "export"],
        &["events", "list", "--json"],
        &["entities", "show", "orders", "o-1", "--json"],
    ] {
        assert_hidden(&arguments.join(" "), &run(arguments), "source_version");
    }
    assert!(
        run(&["events", "export", "--private"]).contains("paid"),
        "whoever says so sees them"
    );
    let record = desk.page("/audit", &cookie).text();
    for (look, times) in [("event.look", 2), ("entity.look", 2)] {
        assert_eq!(record.matches(look).count(), times, "{look}");
    }
    assert_hidden("listen", &listened(&desk), "source_version");
    let alerts = || std::fs::read_to_string(desk.server.folder().join("alerts.jsonl"));
    eventually("people are told", || {
        alerts().is_ok_and(|text| text.lines().count() >= 2)
    });
    assert_hidden("alerts", &alerts().unwrap(), "of source orders");
    assert_hidden("the log", &desk.server.log(), "event_dead_letter");
}
