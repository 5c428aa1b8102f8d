//! However a round of the storm ends, its handlers finish before the next reset.

use std::time::Duration;

use serde_json::{Value, json};

use super::{SECRET, faults};
use crate::forwarded::APPLICATION_SECRET;
use crate::support::{Application, Start};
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
        let head = asked["body"].lines().next().unwrap();
        let request: Value = serde_json::from_str(head).unwrap();
        let answer =
            json!({ "sekali": 1, "key": request["key"], "result": "done", "ran": ["keep"] });
        (200, answer.to_string())
    })
}

#[test]
fn no_handler_outlasts_the_warm_up_a_case_or_an_attack() {
    let application = slow_application();
    let charge = json!({ "id": "ch_1", "object": "charge", "status": "succeeded", "metadata": { "order_id": "o-1" } });
    let event = json!({ "id": "evt_1", "type": "charge.succeeded", "created": 1_767_225_600, "data": { "object": charge } });

    // The server accepts every request, and the storm's config file says that it does not.
    let unsigned = CONFIG
        .replace(r#"secrets = ["env:SECRET"]"#, "unsigned = true")
        .replace(r#"preset = "stripe""#, "map.event_id = '/id'")
        .replace(", follow_states = true", "");
    let server = Start::new(&unsigned)
        .file("schema.sql", SCHEMA)
        .file("events.jsonl", event.to_string())
        .env("SECRET", SECRET)
        .env("APP_SECRET", APPLICATION_SECRET)
        .env(
            "APP_URL",
            &format!("http://127.0.0.1:{}/", application.port()),
        )
        .serve();
    server.reconfigure(CONFIG);

    let url = server.url("/hooks/shop");
    let reset = format!("insert into resets {UNFINISHED}; delete from credits");
    let mut arguments = vec!["storm", &url, "events.jsonl", "--source", "shop"];
    arguments.extend(["--database", "sqlite:sekali.db", "--destroy", "sekali.db"]);
    arguments.extend(["--reset", &reset, "--check", "select count(*) from credits"]);
    arguments.extend("--only duplicates-1 --only forged --only expired".split(' '));
    let ended = Ended::of(&server.start, &arguments);

    ended.expect(1, &["handlers follow payment states", "ok    duplicates"]);
    assert_eq!(faults(&ended), "forged expired");
    assert_eq!(server.count("select max(unfinished) from resets", &[]), 0);
}
