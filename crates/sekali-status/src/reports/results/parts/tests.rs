use serde_json::{Value, json};

use super::*;

fn event(status: Status, reason: Option<Reason>, text: Option<&str>) -> EventRow {
    EventRow {
        seq: 1,
        source: "shop".into(),
        scope: String::new(),
        event_id: "e-1".into(),
        event_type: "order.paid".into(),
        entity_type: String::new(),
        entity_id: String::new(),
        source_version: None,
        occurred_at: None,
        source_url: None,
        content_hash: None,
        producer: None,
        payload_hash: String::new(),
        signature_valid: Some(true),
        received_at: 0,
        processed_at: None,
        status: status.code().into(),
        reason: reason.map(|reason| reason.code().into()),
        status_detail: None,
        error_message: text.map(str::to_owned),
        attempts: 1,
        next_attempt_at: None,
        origin: EventOrigin::Webhook,
        occurred_at_ms: None,
        result: EventResult::default(),
    }
}

fn to_app(status: Status, reason: Option<Reason>, text: &str) -> MessageSummary {
    MessageSummary {
        seq: 1,
        destination: "app".into(),
        effect: "message app".into(),
        is_for_handlers: true,
        revises_tie: false,
        is_replaced: false,
        status,
        reason,
        attempts: 1,
        text: Some(text.into()),
    }
}

fn evidence(attempts: Value, messages: &[MessageSummary]) -> ResultEvidence {
    ResultEvidence {
        committed_handlers: BTreeSet::new(),
        attempts: serde_json::from_value(attempts).unwrap(),
        messages: messages.to_vec(),
    }
}

fn says(event: &EventRow, evidence: &ResultEvidence) -> String {
    let result = result(event, evidence);
    format!("{}: {}", result.kind, result.text())
}

#[test]
fn the_part_that_most_needs_attention_decides() {
    let no_handler = to_app(
        Status::Processed,
        Some(Reason::NoEffect),
        "no handler matched",
    );
    let late = to_app(
        Status::Processed,
        Some(Reason::OlderTime),
        "skipped as late: keep",
    );
    let ran = to_app(Status::Processed, None, "ran pay");
    let failure = |status| to_app(status, Some(Reason::HandlerFailed), "pay failed: no plan");
    let waits = to_app(Status::Received, Some(Reason::WaitingForRow), "pay waits");
    for (row, message, expected) in [
        ("applied", &ran, "done: wrote orders; ran pay"),
        (
            "applied",
            &no_handler,
            "done: wrote orders; no handler matched",
        ),
        (
            "applied",
            &late,
            "done: wrote orders; skipped as late: keep",
        ),
        ("skipped", &ran, "done: ran pay; too late for orders"),
        (
            "skipped",
            &no_handler,
            "late: too late for orders; no handler matched",
        ),
        (
            "unchanged",
            &no_handler,
            "nothing to do: changed no row in orders; no handler matched",
        ),
        (
            "applied",
            &waits,
            "waiting: wrote orders; waits for app – pay waits",
        ),
        (
            "applied",
            &failure(Status::Failed),
            "retrying: wrote orders; failed at app – pay failed: no plan",
        ),
        (
            "applied",
            &failure(Status::DeadLetter),
            "failed: wrote orders; failed at app – pay failed: no plan",
        ),
        (
            "applied",
            &failure(Status::Discarded),
            "dismissed: wrote orders; discarded for app",
        ),
    ] {
        let attempts = json!([[
            { "effect": "upsert orders", "decision": row, "reason": "older_time" },
            { "effect": "message app", "decision": "applied" },
            { "effect": "message app", "decision": "applied" },
        ]]);
        let evidence = evidence(attempts, std::slice::from_ref(message));
        assert_eq!(
            says(&event(Status::Processed, None, None), &evidence),
            expected
        );
    }
}

#[test]
fn a_running_retry_stays_retrying() {
    let running = |attempts| MessageSummary {
        attempts,
        text: None,
        ..to_app(Status::Processing, None, "")
    };
    let attempts = json!([[{ "effect": "message app", "decision": "applied" }]]);
    let event = event(Status::Processed, None, None);
    for (attempt, kind) in [(1, ResultKind::Waiting), (2, ResultKind::Retrying)] {
        let evidence = evidence(attempts.clone(), &[running(attempt)]);
        assert_eq!(result(&event, &evidence).kind, kind);
    }
}

#[test]
fn a_replay_takes_back_nothing_that_was_done() {
    let first = json!([{ "effect": "upsert orders", "decision": "applied" }]);
    let again =
        json!([{ "effect": "upsert orders", "decision": "skipped", "reason": "already_applied" }]);
    let replayed = event(Status::Processed, Some(Reason::AlreadyApplied), None);
    assert_eq!(
        says(&replayed, &evidence(json!([first, again]), &[])),
        "done: wrote orders"
    );
    let late = event(Status::IgnoredOutOfOrder, Some(Reason::OlderTime), None);
    let evidence = evidence(json!([first]), &[]);
    assert_eq!(result(&late, &evidence).kind, ResultKind::Done);
}

#[test]
fn a_replay_makes_up_for_a_discarded_message() {
    let sent_again = MessageSummary {
        seq: 2,
        ..to_app(Status::Processed, None, "ran pay")
    };
    let evidence = evidence(
        json!([[{ "effect": "message app", "decision": "applied" }]]),
        &[
            MessageSummary {
                is_replaced: true,
                ..to_app(Status::Discarded, None, "")
            },
            sent_again,
        ],
    );
    assert_eq!(
        says(&event(Status::Processed, None, None), &evidence),
        "done: ran pay"
    );
}

#[test]
fn a_handler_is_named_once_however_often_its_event_was_sent() {
    let unmatched = "no handler matched; a handler names payd, which may be a typo of paid";
    let messages = [
        to_app(Status::Processed, Some(Reason::NoEffect), unmatched),
        to_app(Status::Processed, None, "ran pay; finished tasks: mail"),
        to_app(Status::Processed, None, "handled before; ran pay"),
    ];
    let attempts = json!([[{ "effect": "message app", "decision": "applied" }]]);
    let event = event(Status::Processed, None, None);
    assert_eq!(
        says(&event, &evidence(attempts.clone(), &messages)),
        "done: ran pay; finished tasks: mail"
    );
    assert_eq!(
        says(&event, &evidence(attempts, &[])),
        "done: queued for app, but no outcome is kept"
    );
}

#[test]
fn a_forward_counts_by_its_answer() {
    let refused = Some(Reason::MessageRefused);
    for (reason, text, expected) in [
        (None, None, "done: forwarded"),
        (Some(Reason::OlderTime), None, "done: forwarded"),
        (None, Some("ran pay"), "done: ran pay"),
        (
            Some(Reason::OlderTime),
            Some("skipped as late: keep"),
            "late: skipped as late: keep",
        ),
        (
            None,
            Some("no handler matched"),
            "nothing to do: no handler matched",
        ),
        (refused, Some("answered 404"), "failed: answered 404"),
    ] {
        let evidence = evidence(json!([[]]), &[]);
        assert_eq!(
            says(&event(Status::Processed, reason, text), &evidence),
            expected
        );
    }
}

#[test]
fn every_status_has_a_result_after_pruning() {
    for status in Status::ALL {
        let result = result(&event(*status, None, None), &ResultEvidence::default());
        let expected = match status {
            Status::Received | Status::Processing => ResultKind::Waiting,
            Status::Processed => ResultKind::Done,
            Status::IgnoredOutOfOrder => ResultKind::Late,
            Status::Failed => ResultKind::Retrying,
            Status::DeadLetter => ResultKind::Failed,
            Status::IgnoredTransition
            | Status::IgnoredUnmatched
            | Status::Discarded
            | Status::Erased => ResultKind::NothingToDo,
        };
        assert_eq!(result.kind, expected, "{status}");
        assert!(!result.summary.is_empty(), "{status}");
    }
}
