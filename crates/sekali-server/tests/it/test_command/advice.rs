//! The test runs no handlers. It names a storm that does, unless that storm would be refused.

use super::Ended;
use crate::support::Start;

const HANDLERS: &str = "
    [[source.effect]]
    kind = 'message'
    to = 'app'
    [[destination]]
    id = 'app'
    kind = 'app'
    url = 'http://127.0.0.1:1/'
    secret = 'env:NOT_SET'";
const FETCH: &str =
    "fetch = true\napi.key = 'env:NOT_SET'\nreconcile.start = '2024-01-01T00:00:00Z'\n";
const SECRETS: &str = "secrets = ['env:NOT_SET']\n";
const PAYMENT: &str = r#"{"id":"event_1","type":"payment.paid","entityId":"tr_a","createdAt":"2025-03-04T05:07:07Z","_embedded":{"entity":{"id":"tr_a","status":"paid"}}}"#;
/// The key of the first test vector in RFC 8032.
const PUBLIC_KEY: &str = "whpk_11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=";
const STORM: &str = "sekali storm http://localhost";

/// Tests a source with handlers. `events` is the content of a file, or an option.
fn test(preset: &str, keys: &str, events: &str) -> Ended {
    let config =
        format!("[[source]]\nid = 'shop'\npreset = '{preset}'\nrevision = 4\n{keys}{HANDLERS}");
    let start = Start::new("")
        .env("PUBLIC_KEY", PUBLIC_KEY)
        .file("sekali.toml", config)
        .file("events.txt", events);
    let events = if events.starts_with("--") {
        events
    } else {
        "events.txt"
    };
    let arguments = [
        "test",
        "--database",
        "sqlite:test.db",
        "--shuffles",
        "0",
        events,
    ];
    Ended::of(&start, &arguments)
}

#[track_caller]
fn assert_no_storm(ended: &Ended, code: i32, advice: &str) {
    ended.expect(code, &["skip  handlers", advice, "; skipped: handlers"]);
    assert!(!ended.text.contains("sekali storm"), "{}", ended.text);
}

#[test]
fn a_source_that_fetches_gets_no_storm_and_its_copy_does() {
    let ended = test("mollie", FETCH, PAYMENT);
    assert_no_storm(&ended, 0, "remove `fetch`, and add `secrets`");
    test("mollie", SECRETS, PAYMENT).expect(0, &[STORM]);

    let ended = test(
        "midtrans",
        &format!("{SECRETS}{FETCH}"),
        "--scenario=payment",
    );
    assert_no_storm(&ended, 0, "remove `fetch`\n");
    test("midtrans", SECRETS, "--scenario=payment").expect(0, &[STORM]);
}

#[test]
fn a_bare_notice_tests_nothing() {
    let ended = test("mollie", FETCH, "id=tr_a\n");
    assert_no_storm(&ended, 1, "events.txt is a bare notice");

    let notice = r#"{"id":1,"action":"payment.updated","type":"payment","data":{"id":"7"}}"#;
    let ended = test("mercado-pago", &format!("{SECRETS}{FETCH}"), notice);
    assert_no_storm(&ended, 1, " is a bare notice");
}

#[test]
fn events_that_only_the_provider_can_sign_get_no_storm() {
    let event =
        r#"[{"sg_event_id":"a","event":"delivered","timestamp":1767225600,"sg_message_id":"m"}]"#;
    assert_no_storm(&test("sendgrid", SECRETS, event), 0, "cannot sign");
    let own_scheme = format!("{SECRETS}scheme = 'body-hmac'\n");
    test("sendgrid", &own_scheme, event).expect(0, &[STORM]);

    let ended = test("midtrans", SECRETS, "--scenario=snap");
    assert_no_storm(&ended, 0, "cannot sign");
    test("midtrans", &own_scheme, "--scenario=snap").expect(0, &[STORM]);

    // Standard Webhooks has schemes of both kinds, so the secret decides.
    let event = r#"{"type":"user.created","timestamp":"2026-01-01T00:00:00Z","data":{"id":"u"}}"#;
    let ended = test("standard-webhooks", "secrets = ['env:PUBLIC_KEY']\n", event);
    assert_no_storm(&ended, 0, "cannot sign");
    test("standard-webhooks", SECRETS, event).expect(0, &[STORM]);
}

#[test]
fn a_list_of_addresses_or_too_many_events_get_no_storm() {
    let only = |address| format!("{SECRETS}allow_from = ['{address}']\n");
    let ended = test("mollie", &only("192.0.2.0/24"), PAYMENT);
    assert_no_storm(&ended, 0, "remove `allow_from`");
    test("mollie", &only("127.0.0.0/8"), PAYMENT).expect(0, &[STORM]);

    let event = |number| PAYMENT.replace("event_1", &format!("event_{number}")) + "\n";
    let events: String = (0..101).map(event).collect();
    assert_no_storm(&test("mollie", SECRETS, &events), 0, "at most 100 events");
}
