//! The pull API, with the guide's worker programs and with invalid requests.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::docs::{manual, section};
use crate::support::{Connection, Group, ORDERS, Reply, Server, Start, eventually, hook, order};

const SECRET: &str = "not-a-real-secret-of-workers";

fn start(settings: &str) -> Start {
    start_with("env:JOBS_SECRET", settings).env("JOBS_SECRET", SECRET)
}

fn start_with(secret: &str, settings: &str) -> Start {
    Start::new(&format!(
        "{ORDERS}\n[[source.effect]]\nkind = \"message\"\nto = \"jobs\"\n\n[[destination]]\nid = \"jobs\"\n\
         kind = \"pull\"\nsecret = \"{secret}\"\n{settings}\n"
    ))
}

fn send(server: &Server, id: &str) {
    let reply = hook(id, order(id, 1, "paid")).send(server);
    assert_eq!(reply.says(), "202 accepted", "{id}");
}

fn post(server: &Server, path: &str, secret: &str, body: &str) -> Reply {
    let mut connection = Connection::open(server.internal_address());
    let len = body.len();
    let head = format!("Authorization: Bearer {secret}\r\nContent-Length: {len}");
    let request = format!("POST /pull/{path} HTTP/1.1\r\nHost: test\r\n{head}\r\n\r\n{body}");
    connection.write(request.as_bytes());
    connection.read().expect("an answer")
}

fn ask(server: &Server, what: &str, body: &Value) -> Reply {
    post(server, &format!("jobs/{what}"), SECRET, &body.to_string())
}

/// Starts a program of the guide, whose output is read.
fn start_program(server: &Server, language: &str, program: &[&str]) -> Group {
    let page = manual("reference/destinations");
    let (_, text) = section(&page, "Pull")
        .split_once(&format!("```{language}\n"))
        .unwrap();
    let (text, _) = text.split_once("```").unwrap();
    assert!(text.lines().count() <= 20, "{language} takes too long");
    let url = format!("http://{}/pull/jobs", server.internal_address());
    let mut command = Command::new(program[0]);
    command
        .args(&program[1..])
        .arg(text)
        .envs([("PULL_URL", url.as_str()), ("PULL_SECRET", SECRET)])
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    Group::start(&mut command)
}

#[test]
#[ignore = "needs Node, PHP and Python"]
fn the_programs_of_the_guide_work() {
    let server = start("").serve();
    for (language, program, messages) in [
        ("sh", &["bash", "-c"][..], 3),
        ("python", &["python3", "-c"], 6),
        ("js", &["node", "--input-type=module", "--eval"], 9),
    ] {
        let mut worker = start_program(&server, language, program);
        let mut lines = BufReader::new(worker.process().stdout.take().unwrap()).lines();
        for number in 0..3 {
            let id = format!("{language}-{number}");
            send(&server, &id);
            assert_eq!(lines.next().unwrap().unwrap(), format!("{id} paid"));
        }
        let sql = "select count(*) from webhook_outbox where processing_status = 'processed'";
        let done = || server.count(sql, &[]) == messages;
        eventually("all of them are done", done);
    }
}

#[test]
fn a_lease_is_extended_lost_and_answered_over_http() {
    let server = start("retry = { base = \"100ms\", cap = \"100ms\", max_attempts = 3 }").serve();
    send(&server, "e");
    let lease = |wait| ask(&server, "lease", &json!({ "hold": "1h", "wait": wait })).json();
    let first = lease("60s")["messages"][0].take();
    assert_eq!(first["body"]["status"], "paid");
    assert_eq!(first["attempt"], 1);
    let shown = json!({ "lease": first["lease"], "hold": "2h" });
    let extended = ask(&server, "extend", &shown);
    assert!(extended.json()["until"].as_i64() > first["until"].as_i64());
    assert_eq!(lease("0s"), json!({ "messages": [] }));
    // The first worker goes silent.
    server.edit("update webhook_outbox set lease_until = created_at, next_attempt_at = created_at");
    let second = lease("60s")["messages"][0].take();
    assert_eq!(second["id"], first["id"]);
    assert!(second["fence"].as_i64() > first["fence"].as_i64());
    let late = ask(&server, "ack", &json!({ "lease": first["lease"] }));
    assert_eq!(
        (late.status, &late.json()["code"]),
        (409, &json!("lease_lost"))
    );
    let failed = json!({ "lease": second["lease"], "reason": "no paper", "retry_after": "10ms" });
    assert_eq!(ask(&server, "fail", &failed).status, 204);
    let listed = server.run(&["events", "show", "e"]).stdout;
    let listed = String::from_utf8(listed).unwrap();
    assert!(listed.contains("no paper"), "{listed}");
    let third = lease("60s")["messages"][0].take();
    let dead = json!({ "lease": third["lease"], "dead": true });
    assert_eq!(ask(&server, "fail", &dead).status, 204);
    let sql = "select processing_status from webhook_outbox";
    assert_eq!(server.column(sql, &[]), ["dead_letter"]);
}

#[test]
fn invalid_requests_are_refused_with_a_reason() {
    let server = start("").serve();
    for (path, secret, body, status, code) in [
        ("jobs/lease", "another secret", "{}", 401, "unauthorized"),
        ("nobody/lease", SECRET, "{}", 404, "unknown_destination"),
        (
            "jobs/lease",
            SECRET,
            "{\"most\": 1}",
            400,
            "invalid_request",
        ),
        ("jobs/lease", SECRET, "{\"max\": 0}", 400, "invalid_request"),
        (
            "jobs/lease",
            SECRET,
            "{\"wait\": \"5m\"}",
            400,
            "invalid_request",
        ),
        (
            "jobs/ack",
            SECRET,
            "{\"lease\": \"nonsense\"}",
            409,
            "lease_lost",
        ),
        (
            "jobs/ack",
            SECRET,
            "{\"lease\": \"1-1-1-x\"}",
            409,
            "lease_lost",
        ),
        ("jobs/ack", SECRET, "\u{0}", 400, "invalid_request"),
    ] {
        let reply = post(&server, path, secret, body);
        assert_eq!(reply.status, status, "{path} {body}: {reply:?}");
        assert_eq!(reply.json()["code"], code, "{path} {body}");
    }
    let large = format!("{{\"lease\": \"{}\"}}", "x".repeat(100_000));
    assert_eq!(post(&server, "jobs/ack", SECRET, &large).status, 413);
    assert_eq!(
        ask(&server, "lease", &json!({})).json(),
        json!({ "messages": [] })
    );
}

#[test]
fn a_secret_in_a_file_may_end_with_a_line_end() {
    let start = start_with("file:jobs.secret", "").file("jobs.secret", format!("{SECRET}\n"));
    let server = start.serve();
    assert_eq!(ask(&server, "lease", &json!({})).status, 200);
}

#[test]
fn a_secret_that_can_be_guessed_is_refused() {
    let log = start("").env("JOBS_SECRET", "short").refusal();
    assert!(log.contains("openssl rand -hex 32"), "{log}");
    let log = start("concurrency = 4").refusal();
    assert!(log.contains("concurrency"), "{log}");
}
