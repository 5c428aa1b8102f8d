//! Webhooks that do not reach their source are a problem, although a schedule may hide that.

use super::{EVERY_SECOND, RECORD, SCHEMA, START, STRIPE, StandIn, serve, with_secrets};
use crate::support::{
    Connection, Server, TestStore, assert_has, eventually, now_ms, on_each_store,
};

on_each_store! {
    a_schedule_that_keeps_filling_is_a_problem_until_the_next_webhook;
    signed_requests_to_an_unknown_path_are_a_problem_until_the_next_webhook;
}

fn connect(store: &TestStore, more: &str) -> (StandIn, Server) {
    let api = StandIn::start(&STRIPE);
    let source = api.source(&format!("{START}{more}{RECORD}"));
    let server = api.connect(with_secrets(store.receiver(&source, SCHEMA)).with_short_timings());
    (api, server)
}

fn status(server: &Server) -> String {
    String::from_utf8(server.run(&["status"]).stdout).unwrap()
}

/// Loses an event from just now, and waits until the run that has filled it in is over.
fn lose_and_wait(api: &StandIn, server: &Server, number: i64) {
    let fills = || server.log().matches("filled=1").count();
    let before = fills();
    // The log has whole seconds, and the event must be newer than the last webhook.
    api.account().record(STRIPE.event(number, now_ms() + 1000));
    eventually("the event is filled in", || fills() > before);
}

fn a_schedule_that_keeps_filling_is_a_problem_until_the_next_webhook(store: &TestStore) {
    let (api, server) = connect(store, EVERY_SECOND);
    api.deliver(1);
    lose_and_wait(&api, &server, 2);
    assert_has(&status(&server), "All is well");

    lose_and_wait(&api, &server, 3);
    let problem = status(&server);
    assert_has(&problem, "1 problem");
    assert_has(&problem, "its schedule had to fill in 2 events");

    assert_eq!(api.send(&api.event(3)).outcome(), "duplicate");
    assert_has(&status(&server), "All is well");
    lose_and_wait(&api, &server, 4);
    assert_has(&status(&server), "All is well");
}

#[test]
fn a_source_that_is_meant_to_be_polled_stays_dismissed() {
    let (api, server) = serve(&STRIPE, EVERY_SECOND);
    api.deliver(1);
    lose_and_wait(&api, &server, 2);
    lose_and_wait(&api, &server, 3);
    server
        .start
        .succeeds(&["sources", "dismiss", "shop", "webhooks_not_arriving"]);
    lose_and_wait(&api, &server, 4);
    assert_has(&status(&server), "All is well");
}

/// Sends a webhook to another path. `change` may alter its body after it was signed.
fn send_to(api: &StandIn, server: &Server, path: &str, change: &str) {
    let (headers, body) = (STRIPE.sign)(&api.event(9));
    let headers = Vec::from_iter(headers.iter().map(|(name, value)| (*name, &**value)));
    let reply =
        Connection::open(server.address()).ask(&format!("POST {path}"), &headers, &(body + change));
    assert_eq!(reply.status, 404);
}

fn signed_requests_to_an_unknown_path_are_a_problem_until_the_next_webhook(store: &TestStore) {
    let (api, server) = connect(store, "");
    let strays = || store.query("select strays from webhook_incidents");
    (1..=3).for_each(|number| api.deliver(number));

    // A forgery counts nothing, and two of five requests are below the threshold.
    (0..5).for_each(|_| send_to(&api, &server, "/forged", " "));
    send_to(&api, &server, "/shop", "");
    send_to(&api, &server, "/hooks/shpo", "");
    eventually("they are recorded", || strays().contains("/hooks/shpo"));
    assert_has(&status(&server), "All is well");

    send_to(&api, &server, "/shop?token=private", "");
    eventually("it is a problem", || {
        status(&server).contains("3 of 6 webhooks")
    });
    assert_has(&status(&server), "must reach Sekali at /hooks/shop;");
    assert_has(&status(&server), "the last one came to /shop\n");
    assert_eq!(store.query("select count(*) from webhook_deliveries"), "3");

    api.deliver(4);
    assert_has(&status(&server), "All is well");
}

#[test]
fn only_a_sample_of_the_requests_to_an_unknown_path_is_read() {
    let (api, server) = serve(&STRIPE, "");
    let (headers, _) = (STRIPE.sign)(&api.event(1));

    // A request that is read gets a "100 Continue" first.
    let is_read = |headers: &str| {
        use std::io::{Read as _, Write as _};
        let mut stream = std::net::TcpStream::connect(server.address()).unwrap();
        let head =
            "POST /shop HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 2\r\n";
        write!(stream, "{head}{headers}\r\n").unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        status.ends_with(b"100")
    };
    assert!(!is_read(""));

    let signed = String::from_iter(
        headers
            .iter()
            .map(|(name, value)| format!("{name}: {value}\r\n")),
    );
    let began = std::time::Instant::now();
    let read = (0..200).filter(|_| is_read(&signed)).count() as u64;
    assert!(
        (20..=21 + began.elapsed().as_secs()).contains(&read),
        "{read}"
    );
}
