//! An event's way from its first delivery, through its attempts, to each destination.

use maud::{Markup, html};
use sekali_model::reason::Status;
use sekali_ops::display::format::{columns_note, counted, decision_text, duration, origin_mark};
use sekali_ops::messages::MessageRow;
use sekali_ops::reports::{AttemptRow, EventHistory};

use crate::pages::components::{
    at, copyable, due_at, reason, shown_status, status, status_label, url_encode,
};

pub(super) fn is_pending(status: &str) -> bool {
    Status::from_code(status).is_some_and(Status::is_pending)
}

pub(super) fn timeline(history: &EventHistory) -> Markup {
    let event = &history.event;
    // The messages below tell the rest.
    let is_stuck = history
        .messages
        .iter()
        .any(|message| message.status == Status::DeadLetter.code());
    let reached = match shown_status(&event.status, event.reason.as_deref()) {
        "processed" if is_stuck => "queued_for_delivery",
        code => code,
    };
    html! {
        ol.timeline {
            li.good {
                p { strong { "Received" } (origin_mark(event)) " " (at(event.received_at)) }
                @if let Some(first) = history.deliveries.first() {
                    p.about { "Answered " (first.http_status) " in " (micros(first.duration_us)) }
                }
            }
            @for row in &history.attempts { (attempt(row, event.received_at)) }
            li class=(tone(reached)) {
                (outcome(reached, event.next_attempt_at, event.processed_at, event.received_at))
            }
            @for row in &history.messages { (message(history, row)) }
        }
    }
}

/// Renders a status with the time that it took to reach, or with the next attempt.
fn outcome(code: &str, next_at: Option<i64>, finished_at: Option<i64>, received_at: i64) -> Markup {
    html! {
        p {
            (status(code)) " "
            @match (is_pending(code), next_at, finished_at) {
                // During an attempt, that time is the end of the lease.
                (true, Some(next), _) if code != Status::Processing.code() => { "next attempt " (due_at(next)) }
                (false, _, Some(finished)) => { (duration(finished - received_at)) " after it was received" }
                _ => {}
            }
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
                    strong { "Attempt " (row.attempt) } ": " (attempt_result(shown_status(&row.status, row.reason.as_deref())))
                    span.about { ", started after " (duration(row.started_at - received_at)) ", took " (micros(row.duration_us)) }
                }
            }
            (cause(row.message.as_deref(), row.reason.as_deref()))
            @for decision in row.decisions.as_array().into_iter().flatten() {
                p.about {
                    (decision["effect"].as_str().unwrap_or_default()) ": "
                    (decision_text(decision)) (columns_note(decision))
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
            (outcome(message_status(&row.status), row.next_attempt_at, row.processed_at, history.event.received_at))
            (cause(row.message.as_deref(), row.reason.as_deref()))
            p.about {
                (counted(row.attempts, "attempt"))
                @if let Some(code) = row.http_status { ", last answer HTTP " (code) }
            }
            @for send in &sends {
                p.about {
                    (at(send.started_at)) ": " (attempt_result(message_status(&send.status))) ", took " (micros(send.duration_us))
                    @if let Some(code) = send.http_status { ", HTTP " (code) }
                    @if let Some(error) = &send.message { " – " (error) }
                }
            }
        }
    }
}

fn cause(message: Option<&str>, code: Option<&str>) -> Markup {
    html! { @if let Some(message) = message { p { (message) } } @else if let Some(code) = code { p { (reason(code)) } } }
}

fn message_status(code: &str) -> &str {
    if code == Status::Processed.code() {
        "delivered"
    } else {
        code
    }
}

/// Names the result of a past attempt, for which "will retry" would be wrong.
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
