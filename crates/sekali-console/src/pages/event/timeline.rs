//! An event's timeline: its first delivery, its attempts, and its message to each destination.

use maud::{Markup, html};
use sekali_model::facts::EventOrigin;
use sekali_model::private::HIDDEN;
use sekali_model::reason::Status;
use sekali_model::text::{counted, duration, url_encode};
use sekali_status::display::format::{columns_note, decision_text, origin_mark};
use sekali_status::reports::messages::MessageRow;
use sekali_status::reports::{AttemptRow, EventHistory};

use crate::pages::components::{at, copyable, due_at, reason, shown_status, status, status_label};
use crate::pages::event_rows::{result_badge, result_tone};

fn is_pending(status: &str) -> bool {
    Status::from_code(status).is_some_and(Status::is_pending)
}

pub(super) fn timeline(history: &EventHistory) -> Markup {
    let event = &history.event;
    // If an applied event has messages, the timeline ends with their statuses and not with the
    // event's result.
    let ends_here = history.messages.is_empty() || event.status != Status::Processed.code();
    let is_admitted = history.attempts.iter().any(AttemptRow::is_admission);
    html! {
        ol.timeline {
            @if let Some(first) = history.deliveries.first().filter(|_| is_admitted) {
                li.odd { p { strong { "Refused" } " " (at(first.received_at)) } p.about { "Answered " (first.http_status) ", and kept" } }
            } @else {
                (arrival(history))
            }
            @for row in &history.attempts { (attempt(row, event.received_at)) }
            @if ends_here {
                li class=(result_tone(event.result.kind)) {
                    p { (result_badge(event.result.kind)) " " (timing(&event.status, event.next_attempt_at, event.processed_at, event.received_at)) }
                }
            }
            @for row in &history.messages { (message(history, row)) }
        }
    }
}

fn arrival(history: &EventHistory) -> Markup {
    let event = &history.event;
    html! {
        li.good {
            p { strong { "Received" } (origin_mark(event)) " " (at(event.received_at)) }
            @if let Some(first) = history.deliveries.first().filter(|_| event.origin == EventOrigin::Webhook) {
                p.about { "Answered " (first.http_status) " in " (micros(first.duration_us)) }
            }
            @if event.origin == EventOrigin::Reconciled {
                p.about { "Its webhook had not come. Sekali found the event in the provider's log." }
            }
        }
    }
}

/// Renders how long it took to reach a final status, or when the next attempt is due.
fn timing(code: &str, next_at: Option<i64>, finished_at: Option<i64>, received_at: i64) -> Markup {
    html! {
        @match (is_pending(code), next_at, finished_at) {
            // While an attempt runs, `next_at` is the end of its lease, so it is not shown.
            (true, Some(next), _) if code != Status::Processing.code() => { "next attempt " (due_at(next)) }
            // A dismissal keeps the time of the failure.
            (false, _, Some(finished)) if code != Status::Discarded.code() => { (duration(finished - received_at)) " after it was received" }
            _ => {}
        }
    }
}

fn attempt(row: &AttemptRow, received_at: i64) -> Markup {
    html! {
        li class=(tone(&row.status)) {
            p {
                @if row.attempt == 0 {
                    strong { "Operator's action" } " " (at(row.started_at))
                } @else {
                    strong { "Attempt " (row.attempt) } ": " (attempt_words(row))
                    span.about { ", started after " (duration(row.started_at - received_at)) ", took " (micros(row.duration_us)) }
                }
            }
            (cause(row.message.as_deref(), row.reason.as_deref()))
            @for decision in row.decisions.as_array().into_iter().flatten() {
                p.about {
                    (decision["effect"].as_str().unwrap_or_default()) ": "
                    @if has_queued_message(decision) { "queued" } @else { (decision_text(decision)) (columns_note(decision)) }
                    @if let Some(code) = decision["reason"].as_str() { ", " (reason(code)) }
                }
            }
        }
    }
}

fn message(history: &EventHistory, row: &MessageRow) -> Markup {
    let sends: Vec<_> = history
        .sends
        .iter()
        .filter(|send| send.message_seq == row.seq)
        .collect();

    html! {
        li id={ "message-" (row.seq) } class=(tone(&row.status)) {
            p {
                strong { "Message to " a href={ "/destinations/" (url_encode(&row.destination)) } { (row.destination) } }
                " " (copyable(&row.id))
            }
            p { (status(message_status(&row.status))) " " (timing(&row.status, row.next_attempt_at, row.processed_at, history.event.received_at)) }
            (cause(row.message.as_deref(), row.reason.as_deref()))
            p.about {
                (counted(row.attempts, "attempt"))
                @if let Some(code) = row.http_status { ", last answer HTTP " (code) }
            }
            // Consecutive attempts with the same result share one line, which has the time of the
            // last.
            @for run in sends.chunk_by(|one, next| (&one.status, &one.message) == (&next.status, &next.message)) {
                @let send = run[run.len() - 1];
                p.about {
                    (at(send.started_at)) ": " (attempt_result(message_status(&send.status)))
                    @if run.len() > 1 { " " (run.len()) " times since " (at(run[0].started_at)) }
                    ", took " (micros(send.duration_us))
                    @if let Some(code) = send.http_status { ", HTTP " (code) }
                    @if let Some(error) = send.message.as_ref().filter(|error| *error != HIDDEN) { " – " (error) }
                }
            }
        }
    }
}

fn cause(message: Option<&str>, code: Option<&str>) -> Markup {
    html! { @if let Some(message) = message.filter(|message| *message != HIDDEN) { p { (message) } } @else if let Some(code) = code { p { (reason(code)) } } }
}

fn message_status(code: &str) -> &str {
    if code == Status::Processed.code() {
        "delivered"
    } else {
        code
    }
}

fn has_queued_message(decision: &serde_json::Value) -> bool {
    let name = decision["effect"].as_str().unwrap_or_default();
    name.starts_with("message ") && decision["decision"] == "applied"
}

/// Describes what an attempt did. An attempt that only queued messages is not called "applied".
fn attempt_words(row: &AttemptRow) -> String {
    let decisions = row.decisions.as_array().map_or(&[][..], Vec::as_slice);
    if !decisions.is_empty() && decisions.iter().all(has_queued_message) {
        "queued for delivery".to_owned()
    } else {
        attempt_result(shown_status(&row.status, row.reason.as_deref()))
    }
}

/// Returns the label for the result of a past attempt.
/// A failed attempt is "failed", even if its event is "retrying".
fn attempt_result(code: &str) -> String {
    match Status::from_code(code) {
        Some(Status::Failed | Status::DeadLetter) => "failed".to_owned(),
        _ => status_label(code),
    }
}

fn tone(code: &str) -> &'static str {
    match Status::from_code(code) {
        Some(Status::Processed) => "good",
        Some(Status::DeadLetter) => "bad",
        Some(Status::Failed) => "odd",
        _ => "quiet",
    }
}

/// Formats a duration in microseconds.
pub(super) fn micros(us: i64) -> String {
    if us < 1000 {
        format!("{us} µs")
    } else {
        duration(us / 1000)
    }
}
