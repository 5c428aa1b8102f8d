//! Each way in which an application can fail is staged.
//! `status`, an alert, `destinations test` and `doctor` name it.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use sekali_testkit::free_port;
use serde_json::{Value, json};

use super::watched::{has, until};
use crate::support::{
    ORDERS, Server, Start, TestStore, assert_has, eventually, hook, now, now_ms, on_each_store,
    order,
};

/// Text of an application, which no alert may quote.
const QUOTE: &str = "said-by-the-application";

/// The route of the application, and the cause that it stages.
const CAUSES: [(&str, &str); 16] = [
    ("secret", "it uses a different secret"),
    ("clock", "its clock is 400 s ahead of Sekali's"),
    ("old-clock", "its clock is 3 h behind Sekali's"),
    ("login", "it answers 200 with a login page"),
    ("csrf", "it answers 403 with a login page"),
    ("token", "it denies access with 401"),
    ("redirect", "it answers with a redirect (302)"),
    ("path", "it has no such route (404)"),
    ("method", "it has no such route (405)"),
    ("proxy", "it or its proxy answers 502"),
    ("size", "it refuses the request as too large (413)"),
    ("tables", "its database lacks the table sekali_receipts"),
    ("crash", "the connection fails or ends before an answer"),
    ("tls", "the TLS handshake fails"),
    ("stopped", "the connection is refused"),
    ("hang", "the handler add_credits does not finish"),
];

/// Answers one request as its path says.
fn answer(mut stream: TcpStream) -> Option<()> {
    let mut reader = BufReader::new(stream.try_clone().ok()?);
    if !reader.fill_buf().ok()?.starts_with(b"POST") {
        return stream.write_all(b"HTTP/1.1 400 No TLS\r\n\r\n").ok();
    }

    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let len = head
        .iter()
        .find_map(|line| line.strip_prefix("content-length: "))?;
    let mut body = vec![0; len.parse().ok()?];
    reader.read_exact(&mut body).ok()?;
    let request: Value = serde_json::from_slice(body.split(|byte| *byte == b'\n').next()?).ok()?;

    let library = |result: &str, error: Value, ran: &[&str]| {
        let handlers = json!([
            { "name": "add_credits", "kind": "each", "source": "orders", "types": ["order.*"] },
            { "name": "keep_email", "kind": "each", "source": "orders", "types": ["customer.*"] },
        ]);
        json!({ "sekali": 1, "key": request["key"], "result": result, "error": error, "ran": ran, "handlers": handlers }).to_string()
    };
    let refused = |message: &str| library("refused", json!({ "message": message }), &[]);
    let page = format!("<!DOCTYPE html><p>{QUOTE}</p>");
    let has_handler = request["type"] == "order.updated" || request["type"] == "customer.created";

    let (status, header, body) = match head[0].split(['/', ' ']).nth(2)? {
        "secret" => (
            401,
            None,
            refused(&format!("the signature is wrong; {QUOTE}")),
        ),
        "clock" => {
            let message = "the signature has expired; the application's clock is 400 s ahead";
            (401, None, refused(message))
        }
        "old-clock" => {
            let then = jiff::Timestamp::from_second(now() - 12_000).ok()?;
            let date = then.strftime("Date: %a, %d %b %Y %H:%M:%S GMT").to_string();
            let message =
                "the signature has expired; compare the clocks of Sekali and the application";
            (401, Some(date), refused(message))
        }
        "login" => (200, None, page),
        "csrf" => (403, None, page),
        "token" => (401, None, QUOTE.to_owned()),
        "redirect" => (302, Some(format!("Location: /{QUOTE}")), page),
        "path" => (404, None, page),
        "method" => (405, None, page),
        "proxy" => (502, None, page),
        "size" => (413, None, page),
        "tables" => {
            let error = json!({ "message": format!("{QUOTE}: no such table: sekali_receipts") });
            (200, None, library("unavailable", error, &[]))
        }
        "task" => {
            let message = format!("{QUOTE}\nAll is well\r\u{2028}\u{1b}[2Kok");
            let error = json!({ "handler": "send_mail", "message": message });
            (200, None, library("failed", error, &["add_credits"]))
        }
        "reject" => {
            let error = json!({ "handler": "add_credits", "message": QUOTE });
            (200, None, library("reject", error, &[]))
        }
        // It ends when Sekali closes the connection.
        "hang" if has_handler => return reader.read(&mut [0]).ok().map(drop),
        "hang" => (200, None, library("done", Value::Null, &[])),
        _ => return None,
    };

    let header = header.map_or_else(String::new, |header| header + "\r\n");
    let len = body.len();
    let answer = format!(
        "HTTP/1.1 {status} Said\r\n{header}Connection: close\r\nContent-Length: {len}\r\n\r\n{body}"
    );
    stream.write_all(answer.as_bytes()).ok()
}

/// Starts the application, and returns the function that gives the settings for one of its routes.
fn application() -> impl Fn(&str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let closed = free_port();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            std::thread::spawn(|| answer(stream));
        }
    });

    move |route| {
        let scheme = if route == "tls" { "https" } else { "http" };
        let port = if route == "stopped" { closed } else { port };
        let timeout = if route == "hang" { "1s" } else { "10s" };
        format!(
            "'url' = '{scheme}://127.0.0.1:{port}/{route}'\nsecret = 'env:APP_SECRET'\ntimeout = '{timeout}'\n"
        )
    }
}

/// Runs a command that calls the route `hang` with an event that does not hang, and so gets more
/// time.
fn succeeds_patiently(server: &Server, arguments: &[&str]) -> String {
    let config = patient(&server.start.read("sekali.toml"));
    std::fs::write(server.folder().join("patient.toml"), config).unwrap();
    let arguments = [arguments, &["--config", "patient.toml"]].concat();
    server.start.succeeds(&arguments)
}

fn patient(config: &str) -> String {
    config.replace("timeout = '1s'", "timeout = '10s'")
}

const RETRY: &str = "retry = { base = '200ms', cap = '1s', max_attempts = 1000 }";

fn destination(id: &str, kind: &str, target: &str) -> String {
    format!(
        "[[source.effect]]\nkind = 'message'\nto = '{id}'\n[[destination]]\nid = '{id}'\nkind = '{kind}'\n{RETRY}\n{target}"
    )
}

fn with_alerts(more: &str) -> String {
    let alerts = "[[alerts.effect]]\nkind = 'message'\nto = 'ops'\n[[destination]]\nid = 'ops'\nkind = 'file'\npath = 'alerts.jsonl'\n";
    format!("{ORDERS}\n{more}{alerts}")
}

fn serve(more: &str) -> Server {
    Start::new(&with_alerts(more))
        .env(
            "APP_SECRET",
            "whsec_bm90LWEtcmVhbC1zZWNyZXQtb2YtdGhpcy10ZXN0",
        )
        .with_short_timings()
        .serve()
}

fn send_order(server: &Server, source: &str, id: &str, event_type: &str) {
    let body = json!({ "type": event_type, "entity_id": id, "source_version": 1 });
    let reply = hook(id, body.to_string()).to(source).send(server);
    // A source whose forward fails answers with an error, and has stored the event all the same.
    assert!(matches!(reply.status, 202 | 500..), "{}", reply.says());
}

fn printed(server: &Server, arguments: &[&str]) -> String {
    String::from_utf8(server.run(arguments).stdout).unwrap()
}

fn has_line(text: &str, parts: &[&str]) -> bool {
    let mut lines = text.lines();
    lines.any(|line| parts.iter().all(|part| line.contains(part)))
}

/// Waits until `status` and the alerts each have a line with all of these parts.
fn expect(server: &Server, parts: &[&str]) {
    let alerts =
        || std::fs::read_to_string(server.folder().join("alerts.jsonl")).unwrap_or_default();
    until(&format!("an alert says {parts:?}"), || {
        has(alerts(), |alerts| has_line(alerts, parts))
    });
    until(&format!("status says {parts:?}"), || {
        has(printed(server, &["status"]), |said| has_line(said, parts))
    });
    assert!(!alerts().contains(QUOTE), "{}", alerts());
}

fn expect_all_is_well(server: &Server) {
    until("all is well", || {
        has(printed(server, &["status"]), |said| {
            said.starts_with("All is well")
        })
    });
}

#[test]
fn each_failure_of_an_application_is_named() {
    let target = application();
    let destinations = CAUSES.map(|(route, _)| destination(route, "app", &target(route)));
    let server = serve(&destinations.concat());
    // A library lists its handlers with any answer, and this one has had no request yet.
    succeeds_patiently(&server, &["destinations", "test", "hang"]);
    send_order(&server, "orders", "first", "order.updated");
    for (route, cause) in CAUSES {
        expect(&server, &[&format!("{route} "), cause]);
    }
    let (status, doctor) = (
        server.start.fails(&["status"]),
        server.start.fails(&["doctor"]),
    );
    assert_eq!(status.matches("start it").count(), 1, "{status}");
    for (route, cause) in CAUSES.into_iter().filter(|(route, _)| *route != "hang") {
        assert_has(&server.start.fails(&["destinations", "test", route]), cause);
        let tested = if route == "stopped" { "at" } else { "did not" };
        let tested = format!("destination {route} {tested}");
        assert!(has_line(&doctor, &[&tested, cause]), "{route}: {doctor}");
    }
    assert!(!doctor.contains("is reachable"), "{doctor}");
    assert_has(&doctor, "warning  destination hang accepts a test");
    let listed = server.start.succeeds(&["destinations", "list"]);
    assert!(
        has_line(&listed, &["secret", "unavailable", "a different secret"]),
        "{listed}"
    );
}

#[test]
fn failures_of_forwards_and_plain_destinations_are_named() {
    let target = application();
    let plain = ["csrf", "redirect", "path", "proxy", "old-clock"];
    let forwards = [
        ("secret", "app"),
        ("login", "app"),
        ("proxy", "plain"),
        ("stopped", "plain"),
    ];
    let mut config = plain
        .map(|route| destination(route, "http", &target(route)))
        .concat();
    config += &destination("size", "http", &target("size"));
    for (route, format) in forwards {
        config += &format!(
            "[[source]]\nid = 'to-{route}'\nmode = 'sync'\nscheme = 'timestamped'\nsecrets = ['env:ORDERS_SECRET']\nmap.event_id = '/entity_id'\n{RETRY}\n\
             [source.forward]\nformat = '{format}'\n{}",
            target(route)
        );
    }
    let server = serve(&config);
    send_order(&server, "orders", "first", "order.updated");
    for (route, _) in forwards {
        send_order(&server, &format!("to-{route}"), "first", "order.updated");
    }
    for (route, cause) in CAUSES {
        if plain.contains(&route) {
            expect(&server, &[&format!("{route} "), cause]);
        }
        if forwards.iter().any(|(forward, _)| *forward == route) {
            expect(&server, &[&format!("source to-{route} "), cause]);
        }
    }
    expect(&server, &["destination size", "too large (413)"]);
    let doctor = server.start.fails(&["doctor"]);
    assert_has(
        &doctor,
        "the forward of to-secret did not accept a test: it uses a different secret",
    );
    assert!(!doctor.contains("proxy is reachable"), "{doctor}");
}

#[test]
fn a_handler_that_hangs_for_some_events_is_named_while_others_pass() {
    let server = serve(&destination("app", "app", &application()("hang")));
    assert_has(
        &succeeds_patiently(&server, &["doctor"]),
        "its handlers accept a test",
    );
    send_order(&server, "orders", "stuck", "order.updated");
    let problem =
        "destination app has 1 message that keeps failing: the handler add_credits does not finish";
    let mut sent = 0;
    eventually("status names the handler", || {
        sent += 1;
        send_order(&server, "orders", &format!("other-{sent}"), "ping");
        std::thread::sleep(Duration::from_millis(200));
        printed(&server, &["status"]).contains(problem)
    });
    server.start.succeeds(&["doctor"]);
}

#[test]
fn a_hang_is_blamed_on_the_handler_of_the_oldest_message() {
    let server = serve(&destination("app", "app", &application()("hang")));
    succeeds_patiently(&server, &["destinations", "test", "app"]);
    send_order(&server, "orders", "stuck", "order.updated");
    send_order(&server, "orders", "behind", "customer.created");
    expect(&server, &["the handler add_credits does not finish"]);

    // A message that is claimed just as a pause begins is released unsent. It keeps its error, but
    // is `received` again.
    server.start.succeeds(&["destinations", "pause", "app"]);
    eventually("both have failed, and neither is being sent", || {
        let resting = "select count(*) from webhook_outbox where destination = 'app' \
            and error_message is not null and processing_status in ('failed', 'received')";
        server.count(resting, &[]) == 2
    });

    // The later message then has the last attempt.
    let first = "(select min(seq) from webhook_outbox where destination = 'app')";
    server.edit(&format!(
        "delete from webhook_outbox_attempts where message_seq = {first}"
    ));
    for status in ["failed", "received"] {
        server.edit(&format!(
            "update webhook_outbox set processing_status = '{status}' where seq = {first}"
        ));
        assert_has(
            &printed(&server, &["status"]),
            "the handler add_credits does not finish",
        );
    }
}

on_each_store! {
    an_outage_keeps_its_start_if_its_minute_had_an_earlier_one: rule;
}

fn an_outage_keeps_its_start_if_its_minute_had_an_earlier_one(store: &TestStore) {
    let config = "[[source]]\nid = 'orders'\nunsigned = true\nmap.event_id = '/entity_id'\n"
        .to_owned()
        + &destination("out", "file", "path = 'out.jsonl'\n");
    let server = store.receiver(&config, "").serve();
    send_order(&server, "orders", "first", "order.updated");
    eventually("it is sent", || {
        store.query("select count(*) from webhook_outbox_attempts") == "1"
    });
    let minute = (now_ms() / 60_000 - 2) * 60_000;
    store.run(&format!(
        "update webhook_outbox_attempts set started_at = {minute} + 2000"
    ));
    for second in [1, 10, 30, 50] {
        store.run(&format!(
            "insert into webhook_outbox_attempts (message_seq, attempt, started_at, duration_us, status, reason, message) \
             select seq, 1, {minute} + {second}000, 1, 'failed', 'destination_unavailable', 'connection failed' from webhook_outbox"
        ));
    }
    let listed: Value =
        serde_json::from_str(&printed(&server, &["destinations", "list", "--json"])).unwrap();
    assert_eq!(listed[0]["unavailable_since"], minute + 10_000);
    assert_has(&printed(&server, &["status"]), "No message is waiting");
}

#[test]
fn doctor_advises_a_retry_once_the_cause_is_removed() {
    let target = application();
    let config = |route| {
        let rarely = "retry = { base = '1h', cap = '1h' }";
        destination("app", "app", &target(route)).replace(RETRY, rarely)
    };
    let server = serve(&config("stopped"));
    send_order(&server, "orders", "first", "ping");
    expect(&server, &["app unreachable"]);
    server.reconfigure(&with_alerts(&patient(&config("hang"))));
    server.reload();
    let doctor = server.start.succeeds(&["doctor"]);
    assert_has(
        &doctor,
        "the cause seems to be fixed; `sekali events redrive --result retrying`",
    );
    assert!(
        !doctor.contains("unreachable") && !doctor.contains("start it"),
        "{doctor}"
    );
    server
        .start
        .succeeds(&["events", "redrive", "--result", "retrying"]);
    expect_all_is_well(&server);
}

#[test]
fn messages_of_a_removed_destination_are_a_problem_until_they_are_given_up() {
    let server = serve(&destination("app", "app", &application()("reject")));
    send_order(&server, "orders", "first", "order.updated");
    expect(
        &server,
        &["because the handler add_credits rejects the event"],
    );
    assert_has(&printed(&server, &["status"]), QUOTE);
    server.reconfigure(&with_alerts(""));
    server.reload();
    assert_has(&printed(&server, &["status"]), "to the config file again");
    // As a redrive by an earlier release does.
    server.edit(
        "update webhook_outbox set processing_status = 'received', status_reason = 'redriven', attempts = 0, \
         next_attempt_at = unixepoch() * 1000 where destination = 'app'",
    );
    expect(
        &server,
        &["destination app is not configured, but has 1 message waiting"],
    );
    server.reconfigure(&format!("retired = ['app']\n{}", with_alerts("")));
    server.reload();
    eventually("it is a dead letter", || {
        printed(&server, &["status"]).contains("destination app has 1 dead letter")
    });
    server
        .start
        .succeeds(&["messages", "discard", "--all", "--to", "app"]);
    expect_all_is_well(&server);
}

#[test]
fn a_redrive_resolves_no_alert_until_its_message_is_sent() {
    let target = application();
    let server = serve(&destination("app", "app", &target("task")));
    send_order(&server, "orders", "first", "ping");
    expect(&server, &["1 message that keeps failing"]);
    // With such pauses, it fails only once after the redrive.
    let config = |route| {
        let rarely = "retry = { base = '1h', cap = '1h' }";
        with_alerts(&destination("app", "app", &target(route)).replace(RETRY, rarely))
    };
    server.reconfigure(&config("task"));
    server.reload();
    let redrive = || server.run(&["events", "redrive", "first"]).status.success();
    eventually("it is redriven", redrive);
    // The check that raises this alert has also seen the redrive.
    for _ in 0..3 {
        hook("forged", "{}").secret("wrong").send(&server);
    }
    expect(&server, &["wrong signature"]);
    let is_resolved = || {
        server
            .start
            .read("alerts.jsonl")
            .contains("message_failing.resolved")
    };
    assert!(!is_resolved());
    server.reconfigure(&config("hang"));
    server.reload();
    eventually("it is redriven again", redrive);
    eventually("the alert is resolved", is_resolved);
}

#[test]
fn a_failed_task_is_told_from_a_failed_handler_and_its_error_forges_no_line() {
    let server = serve(&destination("app", "app", &application()("task")));
    send_order(&server, "orders", "first", "order.updated");
    let forging = json!({ "type": "x\u{2028}All is well", "entity_id": "y", "source_version": 1 });
    server.run(&[
        "destinations",
        "pause",
        "ops",
        "--because",
        "z\nAll is well",
    ]);
    hook("forging", forging.to_string()).send(&server);
    until("status names the task", || {
        has(printed(&server, &["status"]), |said| {
            said.contains("the handlers' writes are committed, but a task")
        })
    });
    for command in [
        "status",
        "doctor",
        "events list",
        "events show first",
        "messages list",
        "destinations list",
        "destinations test app",
    ] {
        let said = printed(&server, &Vec::from_iter(command.split(' ')));
        let is_forged = |line: &str| line.trim_start().starts_with("All is well");
        assert!(
            !said.is_empty() && !said.lines().any(is_forged),
            "{command}: {said}"
        );
        assert!(
            !said.contains(['\r', '\u{1b}', '\u{2028}']),
            "{command}: {said}"
        );
    }
    assert_has(
        &printed(&server, &["status"]),
        r"\nAll is well\r\u{2028}\u{1b}[2Kok",
    );
}

#[test]
fn the_clock_is_blamed_for_deliveries_that_are_signed_correctly() {
    let second = ORDERS.replace("id = \"orders\"", "id = \"early\"");
    let server = serve(&second);
    for (source, offset, direction) in [
        ("orders", -12_000, "3 h ahead of"),
        ("early", 12_000, "3 h behind"),
    ] {
        for number in 0..5 {
            let id = format!("e{number}");
            let delivery = hook(&id, order(&id, 1, "paid")).to(source);
            assert!(delivery.timestamp(now() + offset).send(&server).status >= 400);
        }
        expect(
            &server,
            &[&format!("{source}: "), "the clock of node", direction],
        );
    }
}
