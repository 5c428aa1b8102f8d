//! An event whose unsigned status contradicts its signed code is stored, and nothing makes it run.

use std::time::Duration;

use super::{preset, request, send, start};
use crate::forwarded::APPLICATION_SECRET;
use crate::support::{Application, Server, Start, assert_has, eventually};

const UPSERT: &str = "
[[source.effect]]
kind = 'upsert'
table = 'orders'
key.entity_id = '/order_id'
columns = { status = '/transaction_status', last_event_id = 'event:id' }
";

/// Sends a signed notification, and returns the status of the newest event.
fn notify(server: &Server, id: &str, code: &str, fields: &str) -> String {
    let body = format!(
        r#"{{"order_id":"{id}","transaction_id":"{id}","status_code":"{code}","gross_amount":"5.00",
            "transaction_time":"2026-01-01 10:01:00",{fields}}}"#
    );
    let reply = send(
        server,
        preset("midtrans"),
        request(server, "midtrans", &body),
    );
    assert!(matches!(reply.status, 200 | 204), "{body}");
    server.wait_applied();
    server
        .column(
            "select processing_status from webhook_inbox order by seq desc",
            &[],
        )
        .remove(0)
}

fn status(status: &str, fraud: &str) -> String {
    format!(r#""transaction_status":"{status}","fraud_status":"{fraud}""#)
}

#[test]
fn only_a_status_that_the_signed_code_contradicts_is_a_dead_letter() {
    let server = start(&[preset("midtrans")], UPSERT).serve();
    let cases = [
        ("201", status("settlement", "accept"), true),
        ("201", status("settlement", "challenge"), true),
        ("201", status(" Settlement!", "accept"), true),
        ("", status("settlement", "accept"), true),
        ("201", status("chargeback", "accept"), true),
        ("201", status("partial_chargeback", "accept"), true),
        ("200", status("chargeback", "accept"), false),
        ("202", status("refund", "accept"), true),
        ("202", status("partial_refund", "accept"), true),
        ("201", r#""transaction_status":"capture""#.to_owned(), true),
        (
            "201",
            status("capture", "challenge") + r#","fraud_status":"accept""#,
            true,
        ),
        ("201", r#""latestTransactionStatus":"00""#.to_owned(), true),
        ("201", status("capture", "challenge"), false),
        ("201", status("cancel", "accept"), true),
        ("201", status("expire", "accept"), true),
        ("200", status("cancel", "accept"), false),
        ("202", status("deny", "accept"), false),
        ("407", status("expire", "accept"), false),
        ("200", status("settlement", "accept"), false),
    ];
    for (number, (code, fields, is_contradicted)) in cases.into_iter().enumerate() {
        let id = format!("o-{number}");
        let expected = if is_contradicted {
            "dead_letter"
        } else {
            "processed"
        };
        assert_eq!(
            notify(&server, &id, code, &fields),
            expected,
            "{code} {fields}"
        );
    }
    assert_has(
        &server.start.fails(&["status"]),
        "13 dead letters whose status contradicts the signature",
    );
}

#[test]
fn the_genuine_event_keeps_its_id() {
    let config = format!("map.event_id = '/transaction_id'{UPSERT}");
    let server = start(&[preset("midtrans")], &config).serve();
    let settlement = status("settlement", "accept");
    assert_eq!(notify(&server, "o", "201", &settlement), "dead_letter");
    assert_eq!(notify(&server, "o", "200", &settlement), "processed");
    assert_eq!(server.writes("o"), 1);
}

#[test]
fn no_redrive_replay_or_rebuild_runs_it() {
    let application = Application::start(Duration::ZERO);
    let forward = format!(
        "mode = 'sync'\nforward = {{ url = 'http://127.0.0.1:{}/', secret = 'env:APP_SECRET' }}{UPSERT}",
        application.port()
    );
    let server = start(&[preset("midtrans")], &forward)
        .env("APP_SECRET", APPLICATION_SECRET)
        .serve();
    let commands = &server.start;
    notify(&server, "o", "201", &status("pending", "accept"));
    notify(&server, "o", "201", &status("settlement", "accept"));
    assert_has(
        &commands.fails(&["events", "redrive", "#2"]),
        "contradicts the signed /status_code",
    );

    // It was stored before its preset had the check.
    server.edit("update webhook_inbox set processing_status = 'processed', status_reason = null, attempts = 1, next_attempt_at = null where seq = 2");
    assert_has(
        &commands.succeeds(&["rebuild", "orders", "--yes"]),
        "may be forged: #2 (o)",
    );
    commands.succeeds(&[
        "events",
        "replay",
        "--type",
        "settlement",
        "--force",
        "--yes",
        "--because",
        "test",
    ]);
    eventually("a worker refuses it", || {
        server.log().contains("replay.event_failed")
    });
    assert_eq!(server.column("select status from orders", &[]), ["pending"]);
    assert_eq!(application.asked().len(), 1);
}

#[test]
fn a_message_that_an_old_node_queued_for_it_is_not_sent() {
    assert_message_is_refused("");
    assert_message_is_refused("transform = '{ order_id }'");
}

fn assert_message_is_refused(transform: &str) {
    let config = format!(
        "[[source.effect]]\nkind = 'message'\nto = 'out'\n{transform}\n\
        [[destination]]\nid = 'out'\nkind = 'file'\npath = 'out.jsonl'"
    );
    let server = start(&[preset("midtrans")], &config).serve();
    let message = || server.column("select processing_status from webhook_outbox", &[]);
    notify(&server, "o", "201", &status("pending", "accept"));
    notify(&server, "o", "201", &status("settlement", "accept"));
    eventually("the genuine one is sent", || message() == ["processed"]);

    server.edit("update webhook_outbox set inbox_seq = 2, processing_status = 'failed', next_attempt_at = 1");
    eventually("it is refused", || message() == ["dead_letter"]);
    assert_has(
        &server.column("select error_message from webhook_outbox", &[])[0],
        "contradicts the signed /status_code",
    );
    assert!(!server.start.read("out.jsonl").contains("settlement"));
}

#[test]
fn init_names_what_is_not_signed() {
    let init = |name: &str| Start::new("").succeeds(&["init", "--preset", name, "-"]);
    assert_has(&init("midtrans"), "asks Midtrans about each notification");
    assert_has(&init("duitku"), "not signed by Duitku: resultCode");
    assert_has(&init("shopify"), "not signed by Shopify: the id");
    assert!(!init("stripe").contains("not signed"));
}
