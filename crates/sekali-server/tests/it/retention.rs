//! Old rows are pruned, but deduplication keys outlive the timestamp window and the payloads.

use crate::support::{ORDERS, Server, Start, eventually, hook, now, order, orders_with};

#[test]
fn a_known_event_is_a_duplicate_long_after_its_window() {
    let server = Server::start(ORDERS);
    let body = order("o-1", 1, "paid");
    assert_eq!(hook("e", &body).send(&server).says(), "202 accepted");
    for timestamp in [now() + 290, now() - 290, now() - 310, now() - 600, 1] {
        let again = hook("e", &body).timestamp(timestamp).send(&server);
        assert_eq!(again.says(), "200 duplicate", "{timestamp}");
    }
    server.wait_applied();
    assert_eq!(server.writes("e"), 1);
    let late = hook("new", &body).timestamp(now() - 310).send(&server);
    assert_eq!(late.says(), "400 rejected_timestamp timestamp_expired");
    let other = order("o-1", 2, "void");
    let late = hook("e", other).timestamp(now() - 310).send(&server);
    assert_eq!(late.says(), "400 rejected_timestamp timestamp_expired");
    assert_eq!(server.count("select count(*) from webhook_inbox", &[]), 1);
    let variants = "select count(*) from webhook_variants";
    assert_eq!(server.count(variants, &[]), 0, "expired, so no evidence");
}

#[test]
fn strict_expiry_refuses_known_events_outside_the_window_too() {
    let server = Server::start(&orders_with("strict_expiry = true"));
    let body = order("o-1", 1, "paid");
    let send = |timestamp| hook("e", &body).timestamp(timestamp).send(&server).says();
    assert_eq!(send(now() + 290), "202 accepted");
    assert_eq!(send(now() - 290), "200 duplicate");
    assert_eq!(
        send(now() - 310),
        "400 rejected_timestamp timestamp_expired"
    );
    server.wait_applied();
    assert_eq!(server.writes("e"), 1);
}

#[test]
fn a_key_outlives_its_payload() {
    let retention = "[retention]\npayloads = \"1ms\"\naudit = \"1ms\"\nkeys = \"11m\"\n";
    let server = Server::start(&format!("{ORDERS}\n{retention}"));
    let body = order("o-1", 1, "paid");
    assert_eq!(hook("e", &body).send(&server).says(), "202 accepted");
    server.wait_applied();
    let payloads = "select count(*) from webhook_payloads";
    eventually("the payload is pruned", || {
        let pruned = server.run(&["prune"]);
        assert!(pruned.status.success(), "{pruned:?}");
        server.count(payloads, &[]) == 0
    });
    assert_eq!(hook("e", &body).send(&server).says(), "200 duplicate");
    // The stored body is gone, so the fingerprints are compared.
    let spelled = body.replace("\":", "\": ");
    assert_eq!(hook("e", spelled).send(&server).says(), "200 duplicate");
    let other = hook("e", order("o-1", 2, "void")).send(&server);
    assert_eq!(other.outcome(), "rejected_inconsistent_duplicate");
    server.wait_applied();
    assert_eq!(server.writes("e"), 1);
}

#[test]
fn keys_that_live_shorter_than_two_windows_are_refused_at_start() {
    for (keys, is_refused) in [("9m", true), ("10m", false)] {
        let retention =
            format!("[retention]\npayloads = \"1m\"\naudit = \"1m\"\nkeys = \"{keys}\"\n");
        let start = Start::new(&format!("{ORDERS}\n{retention}"));
        if is_refused {
            let said = start.refusal();
            assert!(said.contains("twice the tolerance"), "{said}");
        } else {
            let server = start.serve();
            let ahead = hook("e", order("o-1", 1, "paid")).timestamp(now() + 290);
            assert_eq!(ahead.send(&server).says(), "202 accepted");
            assert_eq!(ahead.send(&server).says(), "200 duplicate");
        }
    }
}

#[test]
fn audit_rows_and_payloads_end_with_their_retention() {
    let short = "[retention]\npayloads = \"1s\"\naudit = \"1s\"\nkeys = \"400d\"\n";
    let server = Server::start(&format!("{short}{ORDERS}"));
    for id in ["a", "b", "c"] {
        assert_eq!(
            hook(id, order(id, 1, "paid")).send(&server).says(),
            "202 accepted"
        );
    }
    server.wait_applied();
    let rows = "select (select count(*) from webhook_payloads) + (select count(*) from webhook_attempts) \
        + (select count(*) from webhook_deliveries)";
    eventually("everything but the keys is gone", || {
        assert!(server.run(&["prune"]).status.success());
        server.count(rows, &[]) == 0
    });
    assert_eq!(server.count("select count(*) from webhook_inbox", &[]), 3);
    assert_eq!(
        hook("a", order("a", 1, "paid")).send(&server).says(),
        "200 duplicate"
    );
}

/// On SQLite, a delivery has to wait for the transaction that is running.
#[test]
fn pruning_takes_short_transactions() {
    const EVENTS: usize = 3_000;
    const SOURCE: &str =
        "[[source]]\nid = 'orders'\nunsigned = true\nbatch = ['/*']\nmap.event_id = '/id'";
    let mut server = Server::start(SOURCE);
    let events = Vec::from_iter((0..EVENTS).map(|id| serde_json::json!({ "id": id })));
    for batch in events.chunks(500) {
        let body = serde_json::to_string(batch).unwrap();
        assert_eq!(hook("any", body).send(&server).status, 202);
    }
    server.wait_applied();
    server.kill9();

    let count = |table| server.count(&format!("select count(*) from webhook_{table}"), &[]);
    for (audit, tables) in [
        ("1d", &["payloads"][..]),
        ("0s", &["deliveries", "attempts"]),
    ] {
        assert!(tables.iter().all(|table| count(table) == EVENTS as i64));
        server.reconfigure(&format!(
            "[retention]\npayloads = '0s'\naudit = '{audit}'\n{SOURCE}"
        ));
        let mut prune = server.start.command(&["prune"]);
        let printed = sekali_testkit::run(prune.env("SEKALI_TEST_STEPS", "print"));

        assert!(tables.iter().all(|table| count(table) == 0));
        let transactions = printed.matches(" write prune\n").count();
        assert!(transactions >= EVENTS / 500, "{tables:?}: {transactions}");
    }
}

#[test]
fn a_key_outlives_retention_while_its_request_still_verifies() {
    const DAY_MS: i64 = 86_400_000;
    for source in [
        "preset = 'mercado-pago'",
        "scheme = 'timestamped'\nmap.event_id = '/id'\ntolerance_future = '4d'",
    ] {
        let server = Server::start(&format!(
            "[retention]\npayloads = '1d'\naudit = '1d'\nkeys = '1d'\n\
             [[source]]\nid = 'long'\nsecrets = ['env:ORDERS_SECRET']\n{source}\n\
             [[source]]\nid = 'short'\nsecrets = ['env:ORDERS_SECRET']\npreset = 'github'\nrevision = 4"
        ));
        for (id, days) in [("long", 30), ("long", 3), ("short", 3)] {
            let at_ms = now() * 1000 - days * DAY_MS;
            server.edit(&format!(
                "insert into webhook_inbox (source, scope, event_id, event_type, entity_type, \
                 entity_id, type_rank, payload_hash, fingerprint, received_at, processed_at, \
                 processing_status) \
                 values ('{id}', '', '{id}-{days}', 't', '', '', 0, 'h', 'f', {at_ms}, {at_ms}, 'processed')"
            ));
        }
        server.start.succeeds(&["prune"]);
        let kept = server.column("select event_id from webhook_inbox", &[]);
        assert_eq!(kept, ["long-3"], "{source}");
    }
}
