//! However a round of the storm ends, its handlers finish before the next reset.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use serde_json::{Value, json};

use super::{SECRET, faults};
use crate::forwarded::APPLICATION_SECRET;
use crate::support::{Application, Server, Start};
use crate::test_command::Ended;

/// `follow_states` makes the storm warm up. The check sees the effect long before the handler ends.
const CONFIG: &str = r#"
destination = [{ id = "app", kind = "app", url = "env:APP_URL", secret = "env:APP_SECRET", timeout = "2m" }]

[[source]]
id = "shop"
preset = "stripe"
secrets = ["env:SECRET"]
effect = [
    { kind = "sql", order = "none", statements = ["insert into credits values (1)"] },
    { kind = "message", to = "app", follow_states = true },
]
"#;
const SCHEMA: &str = "create table if not exists credits (amount integer);
    create table if not exists resets (unfinished integer)";
const UNFINISHED: &str =
    "select count(*) from webhook_outbox where processing_status <> 'processed'";

fn slow_application() -> Application {
    Application::with_bodies(0, |asked| {
        std::thread::sleep(Duration::from_millis(300));
        let key = key_of(&asked["body"]);
        let answer = json!({ "sekali": 1, "key": key, "result": "done", "ran": ["keep"] });
        (200, answer.to_string())
    })
}

/// Makes every event wait once, so that its retry comes after the check has the right result.
fn waiting_application() -> Application {
    let seen = Mutex::new(BTreeSet::new());
    Application::with_bodies(0, move |asked| {
        let key = key_of(&asked["body"]);
        let answer = if seen.lock().unwrap().insert(key.clone()) {
            let error = json!({ "handler": "keep", "message": "the account is not there yet" });
            json!({ "sekali": 1, "key": key, "result": "wait", "error": error })
        } else {
            json!({ "sekali": 1, "key": key, "result": "done", "ran": ["keep"] })
        };
        (200, answer.to_string())
    })
}

fn key_of(body: &str) -> String {
    let head: Value = serde_json::from_str(body.lines().next().unwrap()).unwrap();
    head["key"].as_str().unwrap().to_owned()
}

fn serve(config: &str, application: &Application) -> Server {
    let charge = json!({ "id": "ch_1", "object": "charge", "status": "succeeded", "metadata": { "order_id": "o-1" } });
    let event = json!({ "id": "evt_1", "type": "charge.succeeded", "created": 1_767_225_600, "data": { "object": charge } });
    Start::new(config)
        .file("schema.sql", SCHEMA)
        .file("events.jsonl", event.to_string())
        .env("SECRET", SECRET)
        .env("APP_SECRET", APPLICATION_SECRET)
        .env(
            "APP_URL",
            &format!("http://127.0.0.1:{}/", application.port()),
        )
        .serve()
}

/// Plays these cases, and expects that no reset has found an unfinished message.
fn storm_without_leftovers(server: &Server, cases: &[&str]) -> Ended {
    let url = server.url("/hooks/shop");
    let reset = format!("insert into resets {UNFINISHED}; delete from credits");
    let mut arguments = vec!["storm", &url, "events.jsonl", "--source", "shop"];
    arguments.extend(["--database", "sqlite:sekali.db", "--destroy", "sekali.db"]);
    arguments.extend(["--reset", &reset, "--check", "select count(*) from credits"]);
    arguments.extend(cases.iter().flat_map(|case| ["--only", case]));
    let ended = Ended::of(&server.start, &arguments);

    assert_eq!(server.count("select max(unfinished) from resets", &[]), 0);
    ended
}

#[test]
fn no_handler_outlasts_the_warm_up_a_case_or_an_attack() {
    // The server accepts every request, and the storm's config file says that it does not.
    let unsigned = CONFIG
        .replace(r#"secrets = ["env:SECRET"]"#, "unsigned = true")
        .replace(r#"preset = "stripe""#, "map.event_id = '/id'")
        .replace(", follow_states = true", "");
    let application = slow_application();
    let server = serve(&unsigned, &application);
    server.reconfigure(CONFIG);

    let ended = storm_without_leftovers(&server, &["duplicates-1", "forged", "expired"]);
    ended.expect(1, &["handlers follow payment states", "ok    duplicates"]);
    assert_eq!(faults(&ended), "forged expired");
}

#[test]
fn no_retry_of_a_waiting_handler_outlasts_its_case() {
    let application = waiting_application();
    let server = serve(CONFIG, &application);
    storm_without_leftovers(&server, &["duplicates-1", "twins-1"]).expect(0, &["ok    twins"]);
}
