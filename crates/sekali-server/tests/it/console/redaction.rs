//! Private fields are redacted in everything that operators see.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Console, orders, some_events};
use crate::support::{Application, Connection, eventually, hook, order};

/// Configures `listen` and alerts.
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

/// Returns the events that a `listen` client receives.
fn listened(console: &Console) -> String {
    let application = Application::start(Duration::ZERO);
    let from = format!(
        "http://{}/pull/developers",
        console.server.internal_address()
    );
    let to = format!("http://127.0.0.1:{}/webhook", application.port());
    let secret = ["--secret", "env:DEVELOPERS_SECRET"];
    let listen = ["listen", &from, secret[0], secret[1], "--to", &to];
    let _listener = console.server.spawn(&listen);
    eventually("the events reach the developer", || {
        application.asked().len() >= 2
    });
    format!("{:?}", application.asked())
}

fn start() -> Console {
    let console = Console::start_with(
        &format!("{}{QUOTES}{MORE}", orders()),
        &[("DEVELOPERS_SECRET", SECRET)],
    );
    some_events(&console.server);
    let quoted = order("o-9", 1, "paid").replacen('{', r#"{"type":"order.quoted","#, 1);
    hook("quoted", quoted).send(&console.server);
    console.server.wait_applied();
    fail_once(&console);
    console
}

/// Fails a message as a worker, with an error that quotes a private value.
fn fail_once(console: &Console) {
    let ask = |act: &str, body: String| {
        let path = format!("POST /pull/developers/{act}");
        let authorization = format!("Bearer {SECRET}");
        let headers = [("Authorization", &*authorization)];
        let connection = Connection::open(console.server.internal_address());
        let reply = connection.ask(&path, &headers, &body);
        assert!(reply.status < 300, "{}", reply.text());
        reply.text()
    };

    eventually("the worker had the message", || {
        let lent = ask("lease", r#"{"max": 10}"#.to_owned());
        let lent: Value = serde_json::from_str(&lent).unwrap();

        let mut had_it = false;
        for message in lent["messages"].as_array().unwrap() {
            let is_fine = message["event_id"] == "fine";
            let reason = if is_fine {
                "nobody is called paid"
            } else {
                "later"
            };
            let lease = &message["lease"];
            let fail = json!({ "lease": lease, "reason": reason, "retry_after": "1ms" });
            ask("fail", fail.to_string());
            had_it |= is_fine;
        }
        had_it
    });
}

#[test]
fn private_values_are_seen_in_no_page_answer_export_message_or_alert() {
    let console = start();
    let number = "select seq from webhook_inbox where event_id = 'quoted'";
    let quoted = format!("/events/{}", console.server.count(number, &[]));
    let token = console.token("eve", "reader");
    let cookie = console.log_in(&token);
    let closed = console.page("/events/1", &cookie).text();
    assert!(
        !closed.contains("source_version"),
        "nobody asked for the body"
    );
    for (path, shown) in [
        ("/events/1?body", "source_version"),
        ("/entity?source=orders&id=o-1&changes=true", "last_event_id"),
        ("/entity?source=orders&id=o-1", "Now in orders"),
        ("/search?q=quot", "quoted"),
        ("/events?source=orders", "fine"),
        (&quoted, "cannot parse"),
        ("/variants", "fine"),
    ] {
        assert_hidden(path, &console.page(path, &cookie).text(), shown);
    }
    for (path, shown) in [
        ("/events/fine?body=true", "source_version"),
        ("/entity?source=orders&id=o-1&changes=true", "event_seq"),
        ("/events", "cannot parse"),
        ("/events/quoted", "cannot parse"),
        ("/events/fine", "nobody is called"),
    ] {
        let answer = console.api(&format!("GET /api/v1{path}"), &token, &Value::Null);
        assert_hidden(path, &answer.text(), shown);
    }
    let run = |arguments: &[&str]| String::from_utf8(console.server.run(arguments).stdout).unwrap();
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
    let record = console
        .api("GET /api/v1/audit", &token, &Value::Null)
        .json();
    for (look, times) in [("event.look", 2), ("entity.look", 3)] {
        let looks = record
            .as_array()
            .unwrap()
            .iter()
            .filter(|act| act["who"] == "eve" && act["action"] == look);
        assert_eq!(looks.count(), times, "{look}");
    }
    assert_hidden("listen", &listened(&console), "source_version");
    let alerts = || std::fs::read_to_string(console.server.folder().join("alerts.jsonl"));
    eventually("people are told", || {
        alerts().is_ok_and(|text| text.lines().count() >= 2)
    });
    assert_hidden("alerts", &alerts().unwrap(), "source orders");
    assert_hidden("the log", &console.server.log(), "event_dead_letter");
}
