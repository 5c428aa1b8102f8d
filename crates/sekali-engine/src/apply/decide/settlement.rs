//! Turns the decision about an event into its status, its answer and its attempt rows. No I/O.

use std::time::Duration;

use sekali_model::error::{Failure, storable};
use sekali_model::event::StoredAnswer;
use sekali_model::reason::{Detail, Outcome, Reason, Status};
use sekali_model::request_error::RequestError;
use sekali_order::{self as order, Comparison, EffectDecision};

use super::mismatch::mismatch;
use crate::apply::prepare::{Exclusion, MatchedEvent};
use crate::sources::source::Source;
use crate::store::{Attempt, DeliveryAnswer, EncodedAnswer, StatusUpdate};

/// Returns the state in which an event is left after its effects have run.
pub(crate) fn settlement(
    prepared: &MatchedEvent,
    effects: &[EffectDecision<'_>],
    comparison: &Comparison,
) -> StatusUpdate {
    let mut settlement = StatusUpdate {
        detail: forward_detail(prepared).or_else(|| mismatch(prepared)),
        ..processed(prepared)
    };
    if let Some(status) = refusal(prepared) {
        settlement.reason = Some(Reason::MessageRefused);
        let error = RequestError::Answered {
            status,
            body: "",
            clock: None,
        };
        settlement.message = Some(error.to_string());
        return settlement;
    }
    let outcome = order::AppliedStatus::of(effects, comparison, prepared.answer.is_some());
    settlement.status = outcome.status;
    settlement.reason = outcome.reason;
    settlement.message = match outcome.ignored_step {
        Some([from, to]) => Some(format!("from {from} to {to}")),
        None => notes(prepared, effects),
    };
    settlement
}

/// Joins what an event's handlers, its exclusion and its effects have to say.
fn notes(prepared: &MatchedEvent, effects: &[EffectDecision<'_>]) -> Option<String> {
    let handled = prepared.handled.iter().map(|answer| answer.summary.clone());
    let excluded = prepared.excluded.as_ref().map(|exclusion| match exclusion {
        Exclusion::Environment(own) => prepared.source.explain_exclusion(*own),
        Exclusion::Contradiction(problem) => problem.clone(),
    });
    let notes = handled
        .chain(excluded)
        .chain(effects.iter().filter_map(EffectDecision::explanation));
    let notes = notes.collect::<Vec<_>>().join("; ");
    (!notes.is_empty()).then(|| storable(&notes))
}

/// Returns what the event's forward did, if nothing else that is stored would show it.
fn forward_detail(prepared: &MatchedEvent) -> Option<Detail> {
    if let Some(answer) = &prepared.handled {
        return (answer.reason == Some(Reason::NoEffect)).then_some(Detail::NoHandler);
    }
    // If no handler wants its messages, such an event would seem to have done nothing.
    let is_for_app = |(index, _): &(usize, _)| prepared.source.effects[*index].is_for_app();
    let is_accepted = prepared
        .answer
        .as_ref()
        .is_some_and(StoredAnswer::is_success);
    (is_accepted && prepared.plans.iter().any(is_for_app)).then_some(Detail::Forwarded)
}

/// Returns the status code with which the source's application refused the event.
fn refusal(prepared: &MatchedEvent) -> Option<u16> {
    // A handler's answer is stored instead, and a redrive would repeat the handler.
    let has_handler = prepared
        .plans
        .iter()
        .any(|(index, plan)| plan.is_ok() && prepared.source.effects[*index].is_handler());
    let answer = prepared.answer.as_ref()?;
    (!answer.is_success() && prepared.source.forward.is_some() && !has_handler)
        .then_some(answer.status)
}

pub(crate) fn waiting(prepared: &MatchedEvent, reason: Reason, until: i64) -> StatusUpdate {
    StatusUpdate {
        status: Status::Received,
        reason: Some(reason),
        next_attempt_at: Some(until),
        attempts: prepared.event.attempt - 1,
        ..processed(prepared)
    }
}

pub(crate) fn dead_letter(prepared: &MatchedEvent, failure: &Failure) -> StatusUpdate {
    StatusUpdate {
        status: Status::DeadLetter,
        reason: Some(failure.reason),
        message: Some(storable(
            &prepared.event.private.left_out_of(&failure.message),
        )),
        ..processed(prepared)
    }
}

/// Makes a dead letter of an event whose effect needs a table that the role may not use.
pub(crate) fn lacks_grant(prepared: &MatchedEvent, message: String) -> StatusUpdate {
    StatusUpdate {
        status: Status::DeadLetter,
        reason: Some(Reason::EffectFailed),
        detail: Some(Detail::GrantMissing),
        message: Some(message),
        ..processed(prepared)
    }
}

fn processed(prepared: &MatchedEvent) -> StatusUpdate {
    StatusUpdate {
        seq: prepared.event.seq,
        token: prepared.event.token.clone(),
        status: Status::Processed,
        reason: None,
        detail: None,
        was_tried: prepared.event.waited_for.is_some(),
        message: None,
        next_attempt_at: None,
        attempts: prepared.event.attempt,
    }
}

/// Returns the result to record for a delivery that waits for its event.
pub(crate) fn delivery_answer(
    source: &Source,
    settlement: &StatusUpdate,
    received_at: i64,
) -> DeliveryAnswer {
    let outcome = match settlement.status {
        status if status.awaits_retry(settlement.reason) => Outcome::Failed,
        status if status.is_pending() => Outcome::Accepted,
        _ => Outcome::Processed,
    };
    DeliveryAnswer {
        seq: settlement.seq,
        received_at,
        status: settlement.status,
        reason: settlement.reason,
        http_status: source.http_status(outcome),
    }
}

/// Encodes answers for storage.
pub(crate) fn encode_answers(answers: &[(i64, StoredAnswer)]) -> Vec<EncodedAnswer> {
    answers
        .iter()
        .map(|(seq, answer)| (*seq, answer.to_bytes(), answer.status))
        .collect()
}

fn saturating_i64(number: u128) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Builds the row of this attempt, and one for the previous attempt if its lease expired.
///
/// Waiting does not count as an attempt. It gets a row only the first time.
pub(crate) fn attempt_rows(
    prepared: &MatchedEvent,
    settlement: &StatusUpdate,
    decisions: String,
    now: i64,
    took: Duration,
) -> Vec<Attempt> {
    let event = &prepared.event;
    let row = Attempt {
        seq: event.seq,
        attempt: event.attempt,
        started_at: now.saturating_sub(saturating_i64(prepared.took.as_millis())),
        duration_us: saturating_i64((prepared.took + took).as_micros()),
        status: settlement.status,
        reason: settlement.reason,
        message: settlement.message.clone(),
        decisions,
    };
    let mut rows = Vec::with_capacity(1);
    if event.was_taken_over {
        rows.push(Attempt {
            attempt: event.attempt - 1,
            decisions: "[]".to_owned(),
            message: Some(Reason::LeaseExpired.sentence().to_owned()),
            reason: Some(Reason::LeaseExpired),
            status: Status::Failed,
            ..row.clone()
        });
    }
    let has_waited = settlement.attempts < event.attempt;
    let waits_again = has_waited && event.waited_for == settlement.reason;
    if !waits_again {
        rows.push(row);
    }
    rows
}
