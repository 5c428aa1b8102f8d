//! The fixed headers of destinations and forwards reach the application, and nothing else.

use crate::forwarded::APPLICATION_SECRET;
use crate::support::{
    Application, ORDERS, Start, assert_has, eventually, hook, order, orders_with,
};

const TOKEN: &str = "fake-token-of-a-platform";
const HEADERS: &str = "Authorization = 'env:LOGIN', X-Bypass = 'file:bypass'";

/// Starts an application that refuses every request, and quotes its token.
fn quoting_login() -> Application {
    Application::with_bodies(0, |asked| {
        (
            403,
            format!(
                "bad token {}",
                asked["authorization"].trim_start_matches("Bearer ")
            ),
        )
    })
}

fn target(application: &Application, headers: &str) -> String {
    format!(
        "url = 'http://127.0.0.1:{}/', secret = 'env:KEY', headers = {{ {headers} }}",
        application.port()
    )
}

fn start(config: &str) -> Start {
    Start::new(config)
        .env("KEY", APPLICATION_SECRET)
        .env("LOGIN", &format!("Bearer {TOKEN}"))
        .file("bypass", "\u{feff}fake-bypass\r\n")
}

fn assert_sent(application: &Application, count: usize) {
    eventually("the requests arrive", || application.asked().len() >= count);
    for asked in application.asked() {
        assert_eq!(asked["authorization"], format!("Bearer {TOKEN}"));
        assert_eq!(asked["x-bypass"], "fake-bypass");
        assert!(!asked["body"].contains(TOKEN));
    }
}

#[test]
fn messages_and_test_messages_have_them() {
    for (kind, says) in [("http", "bad token ***"), ("app", "answered 403")] {
        let application = quoting_login();
        let target = target(&application, HEADERS);
        let start = start(&format!(
            "destination = [{{ id = 'shop', kind = '{kind}', {target} }}]\n{ORDERS}[[source.effect]]\nkind = 'message'\nto = 'shop'"
        ));
        assert_has(&start.fails(&["destinations", "test", "shop"]), says);
        let server = start.serve();
        hook("e-1", order("o-1", 1, "paid")).send(&server);
        assert_sent(&application, 2);
        eventually("the refusal is stored", || {
            server
                .start
                .succeeds(&["messages", "list", "--json"])
                .contains(says)
        });
        assert!(!server.log().contains(TOKEN));
    }
}

#[test]
fn forwards_have_them_and_a_sender_can_neither_replace_nor_read_them() {
    for (keys, answer) in [
        ("final = [403]", "bad token ***"),
        ("format = 'app'", "e-1"),
    ] {
        let application = quoting_login();
        let target = target(&application, HEADERS);
        let forward = format!(
            "mode = 'sync'\nstore_headers = ['X-Bypass']\nforward = {{ {keys}, {target} }}"
        );
        let server = start(&orders_with(&forward)).serve();
        let reply = hook("e-1", order("o-1", 1, "paid"))
            .header("X-Bypass", "other")
            .send(&server);
        assert_sent(&application, 1);
        assert_has(&reply.text(), answer);
        let shown = server.start.succeeds(&["events", "show", "e-1", "--json"]);
        assert!(!(shown + &server.log()).contains(TOKEN));
    }
}

#[test]
fn a_success_loses_only_credentials() {
    let application =
        Application::with_bodies(0, |_| (200, format!("12345678 {TOKEN} fake%2Bkey%3D")));
    let headers = "Authorization = 'env:LOGIN', ApiKey = 'env:API', X-Account-Id = 'env:ACCOUNT'";
    let forward = format!(
        "mode = 'sync'\nforward = {{ {} }}",
        target(&application, headers)
    );
    let server = start(&orders_with(&forward))
        .env("ACCOUNT", "12345678")
        .env("API", "fake+key=")
        .serve();
    let reply = hook("e-1", order("o-1", 1, "paid")).send(&server);
    assert_eq!(reply.text(), "12345678 *** ***");
}

#[test]
fn a_mistake_is_named_without_the_value() {
    let application = quoting_login();
    for (headers, problem) in [
        (&*format!("A = '{TOKEN}'"), "A: put the secret in"),
        (&format!("'A: {TOKEN}' = ''"), "a name is invalid"),
        ("A = 'env:UNSET'", "A: the variable UNSET is not set"),
        ("A = 'env:EMPTY'", "A: its value is empty"),
        ("A = 'env:LINES'", "A: its value must be one line"),
        ("A = 'env:LOGIN', a = 'env:LOGIN'", "a is written twice"),
        ("Webhook-Id = 'env:LOGIN'", "Webhook-Id is set by Sekali"),
    ] {
        let target = target(&application, headers);
        let start = start(&format!(
            "destination = [{{ id = 'shop', kind = 'app', {target} }}]"
        ))
        .env("EMPTY", "")
        .env("LINES", &format!("{TOKEN}\nB: 1"));
        for command in ["check", "doctor"] {
            let printed = start.fails(&[command]);
            assert_has(&printed, &format!("destination.shop.headers: {problem}"));
            assert!(!printed.contains(TOKEN), "{printed}");
        }
    }
}

#[test]
fn a_header_that_is_written_as_text_is_not_quoted() {
    let config =
        format!("[[destination]]\nid = 'shop'\nkind = 'app'\nheaders = 'Authorization: {TOKEN}'");
    let printed = start(&config).fails(&["check"]);
    assert_has(&printed, "write a table");
    assert!(!printed.contains(TOKEN), "{printed}");
}
