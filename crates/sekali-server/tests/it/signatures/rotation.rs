//! Secret rotation, and several signatures in one header.

use ring::hmac;

use crate::providers::{request, send_as_is};
use crate::support::{ORDERS, Server, Start, assert_has, eventually, hook, now_ms, order};

const OLD: &str = "old-secret-not-for-production";
const NEW: &str = "new-secret-not-for-production";
const BAD: &str = "v1=0000000000000000000000000000000000000000000000000000000000000000";

fn start(old: &str) -> Server {
    let secrets = format!("secrets = [{old}, \"env:NEW\"]");
    let config = ORDERS.replace("secrets = [\"env:ORDERS_SECRET\"]", &secrets);
    Start::new(&config).env("OLD", OLD).env("NEW", NEW).serve()
}

/// Sends a header built from the valid entry.
fn answer(server: &Server, id: &str, header: impl Fn(&str) -> String) -> String {
    let hook = hook(id, order(id, 1, "paid")).secret(NEW);
    let header = header(&hook.good_signature());
    hook.signature(header).send(server).says()
}

#[test]
fn the_valid_signature_may_come_last() {
    let server = start("\"env:OLD\"");
    assert_eq!(
        answer(&server, "a", |good| format!("{BAD},{good}")),
        "202 accepted"
    );
}

#[test]
fn the_valid_signature_may_come_first() {
    let server = start("\"env:OLD\"");
    assert_eq!(
        answer(&server, "b", |good| format!("{good},{BAD}")),
        "202 accepted"
    );
}

#[test]
fn blanks_separate_like_commas() {
    let server = start("\"env:OLD\"");
    for (number, separator) in [", ", " "].into_iter().enumerate() {
        let last = format!("last-{number}");
        let says = answer(&server, &last, |good| [BAD, separator, good].concat());
        assert_eq!(says, "202 accepted", "{separator:?}");
        let first = format!("first-{number}");
        let says = answer(&server, &first, |good| [good, separator, BAD].concat());
        assert_eq!(says, "202 accepted", "{separator:?}");
    }
}

#[test]
fn the_old_secret_is_still_valid() {
    let server = start("\"env:OLD\"");
    let hook = hook("d", order("d", 1, "paid")).secret(OLD);
    assert_eq!(hook.send(&server).says(), "202 accepted");
}

#[test]
fn the_new_secret_is_already_valid() {
    let server = start("\"env:OLD\"");
    let hook = hook("e", order("e", 1, "paid")).secret(NEW);
    assert_eq!(hook.send(&server).says(), "202 accepted");
}

#[test]
fn an_entry_of_another_version_does_not_verify() {
    let server = start("\"env:OLD\"");
    let says = answer(&server, "f", |good| good.replace("v1=", "v0="));
    assert_eq!(says, "401 rejected_signature signature_malformed");
    let says = answer(&server, "f", |good| {
        format!("{},{BAD}", good.replace("v1=", "v0="))
    });
    assert_eq!(says, "401 rejected_signature signature_wrong");
}

#[test]
fn a_secret_retires_at_its_time_without_a_restart() {
    let start_with_end_in = |ms: i64| {
        let until = jiff::Timestamp::from_millisecond(now_ms() + ms).unwrap();
        (
            start(&format!("{{ from = \"env:OLD\", until = \"{until}\" }}")),
            until,
        )
    };
    let signed = |id: &str, secret| hook(id, order(id, 1, "paid")).secret(secret);
    let (server, _) = start_with_end_in(3_600_000);
    assert_eq!(signed("before", OLD).send(&server).says(), "202 accepted");

    let (server, until) = start_with_end_in(3000);
    let send = |id: &str, secret| signed(id, secret).send(&server);
    eventually("the old secret is retired", || {
        send("before", OLD).status == 401
    });
    assert!(now_ms() >= until.as_millisecond(), "retired too early");
    assert_eq!(send("after", NEW).says(), "202 accepted");
}

#[test]
fn an_expired_secret_signs_nothing() {
    let config = r#"
        [[source]]
        id = "zoom"
        preset = "zoom"
        revision = 4
        secrets = ["env:NEW", { from = "env:OLD", until = "2020-01-01T00:00:00Z" }]"#;
    let server = Start::new(config).env("OLD", OLD).env("NEW", NEW).serve();
    let doctor = server.start.succeeds(&["doctor"]);
    assert_has(&doctor, "zoom accepts a request signed with its secret");

    // Zoom repeats its challenge, and disables an endpoint that answers with the wrong secret.
    let mac = |text: &str| {
        let key = hmac::Key::new(hmac::HMAC_SHA256, NEW.as_bytes());
        hex::encode(hmac::sign(&key, text.as_bytes()))
    };
    let body = r#"{"event":"endpoint.url_validation","payload":{"plainToken":"p"}}"#;
    let time = now_ms() / 1000;
    let signature = format!("v0={}", mac(&format!("v0:{time}:{body}")));
    let mut challenge = request(&server, "zoom", body);
    let headers = &mut challenge.headers;
    headers.insert("x-zm-request-timestamp", time.into());
    headers.insert("x-zm-signature", signature.parse().unwrap());
    let reply = send_as_is(&server, &challenge).json();
    assert_eq!(reply["encryptedToken"], mac("p"));
}

#[test]
fn only_a_fixed_number_of_entries_is_checked() {
    let server = start("\"env:OLD\"");
    let within = format!("{BAD},").repeat(15);
    assert_eq!(
        answer(&server, "last", |good| [&within, good].concat()),
        "202 accepted"
    );
    let beyond = format!("{BAD},").repeat(16);
    let says = answer(&server, "beyond", |good| [&beyond, good].concat());
    assert_eq!(says, "401 rejected_signature signature_too_many");
}

#[test]
fn every_signature_is_tried() {
    let server = Server::start(ORDERS);
    let delivery = hook("e", order("o-1", 1, "paid"));
    let wrong = format!("v1={}", "0".repeat(64));
    let many = format!("{wrong},{wrong},{}", delivery.good_signature());
    assert_eq!(
        delivery.signature(many).send(&server).says(),
        "202 accepted"
    );
}
