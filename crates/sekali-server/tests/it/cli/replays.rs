//! `events replay` by a filter, `replays` and `events export`, beside a running server.

use serde_json::Value;

use super::beside;
use crate::support::{ORDERS, Server, Start, eventually, hook, order};

const JOBS: &str = "\n[[source.effect]]\nkind = \"message\"\nto = \"jobs\"\n\n[[destination]]\nid = \"jobs\"\nkind = \"file\"\n\
    path = \"jobs.jsonl\"\norder = \"entity\"\n";

fn start(config: &str) -> Server {
    let server = Start::new(config).env("USER", "ana").serve();
    for (id, version, status) in [("a", 1, "new"), ("b", 2, "paid"), ("c", 3, "sent")] {
        let reply = hook(id, order("o", version, status)).send(&server);
        assert_eq!(reply.says(), "202 accepted");
    }
    server.wait_applied();
    server
}

fn lines(text: &str) -> Vec<Value> {
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

fn replays(server: &Server) -> Value {
    beside(server, &["replays", "list", "--json"]).json()
}

#[test]
fn a_new_destination_gets_earlier_events() {
    let mut server = start(ORDERS);
    server.reconfigure(&format!("{ORDERS}{JOBS}"));
    server.restart();
    let chosen = ["events", "replay", "--where", ".status != \"new\""];
    let run = |more: &[&str]| beside(&server, &[&chosen, more].concat());
    run(&["--dry-run"]).assert(0, "2 events match");
    run(&["--to", "jobs"]).assert(2, "--because");
    run(&["--to", "nobody", "--because", "x"]).assert(3, "nobody");
    run(&["--to", "jobs", "--because", "jobs are new"]).assert(0, "of 2 events has started");
    let path = server.folder().join("jobs.jsonl");
    let sent = || std::fs::read_to_string(&path).unwrap_or_default();
    eventually("both are written", || sent().lines().count() == 2);
    let sent = lines(&sent());
    assert_eq!([&sent[0]["event_id"], &sent[1]["event_id"]], ["b", "c"]);
    assert_eq!(
        [&sent[0]["stale"], &sent[1]["stale"]],
        [&Value::Bool(true), &Value::Null]
    );
    let replay = replays(&server)[0].take();
    assert_eq!(replay["status"], "done");
    assert_eq!(replay["started_by"], "ana");
    beside(&server, &["replays", "list"]).assert(0, "delivers to jobs");
    beside(&server, &["events", "show", "b"]).assert(0, "by ana: jobs are new");
    let id = replay["id"].as_str().unwrap();
    beside(&server, &["replays", "cancel", id]).assert(4, "is done");
    beside(&server, &["replays", "pause", "nobody"]).assert(3, "nobody");
}

#[test]
fn a_replay_keeps_to_its_rate_and_survives_a_crash() {
    let mut server = start(ORDERS);
    let force = [
        "events",
        "replay",
        "--force",
        "--yes",
        "--because",
        "a test",
        "--per-second",
        "1",
    ];
    beside(&server, &force).assert(0, "of 3 events has started");
    eventually("the first is done", || replays(&server)[0]["replayed"] != 0);
    server.kill9();
    server.restart();
    eventually("all are done", || replays(&server)[0]["status"] == "done");
    let sql =
        "select started_at from webhook_attempts where reason = 'replayed' order by started_at";
    let db = server.db();
    let mut times = db.prepare(sql).unwrap();
    let times: Vec<i64> = times
        .query_map([], |row| row.get::<_, i64>(0))
        .unwrap()
        .map(Result::unwrap)
        .collect();
    assert_eq!(times.len(), 3, "each once");
    assert!(times[2] - times[0] >= 2000, "{times:?}");
    server.wait_applied();
    assert_eq!(server.column("select status from orders", &[]), ["sent"]);
}

#[test]
fn events_are_exported_with_what_was_received() {
    let server = start(ORDERS);
    let out = beside(&server, &["events", "export"]);
    out.assert(0, "3 events exported");
    let exported = lines(&out.out);
    assert_eq!(exported[0]["event_id"], "a");
    assert_eq!(exported[2]["body"]["status"], "sent");
    let file = server.folder().join("out.jsonl");
    let path = file.to_str().unwrap();
    let chosen = [
        "events",
        "export",
        "--id",
        "b",
        "--format",
        "cloudevents",
        "--output",
        path,
    ];
    beside(&server, &chosen).assert(0, "1 event exported");
    let event = lines(&std::fs::read_to_string(&file).unwrap()).remove(0);
    for (name, value) in [
        ("specversion", "1.0"),
        ("id", "b"),
        ("source", "/hooks/orders"),
        ("type", "unknown"),
        ("subject", "o"),
        ("time", "2026-01-02T03:04:05Z"),
    ] {
        assert_eq!(event[name], value, "{name}");
    }
    assert_eq!(event["data"]["status"], "paid");
    beside(&server, &["events", "export", "--where", ".a =="]).assert(1, "--where");
}
