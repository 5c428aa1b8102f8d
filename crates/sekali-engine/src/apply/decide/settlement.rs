//! Turns the decision about an event into its status update, its answer and its attempt rows.
//! It does no I/O.

use std::time::Duration;

use sekali_model::error::{Failure, storable};
use sekali_model::event::StoredAnswer;
use sekali_model::reason::{Detail, Outcome, Reason, Status};
use sekali_model::request_error::RequestError;
use sekali_order::{self as order, Comparison, EffectDecision};
use sekali_sources::Source;
use sekali_verify::Environment;

use super::mismatch::mismatch;
use crate::apply::prepare::{Exclusion, MatchedEvent};
use crate::store::mirror::{RowChange, Written};
use crate::store::{Attempt, DeliveryAnswer, EncodedAnswer, StatusUpdate};

/// Returns the status of an event whose effects have run.
///
/// If the source's application refused the forward, the status is `processed` with the reason
/// `message_refused`. Otherwise the decisions about the effects determine it.
pub(crate) fn status_update(
    matched: &MatchedEvent,
    effects: &[EffectDecision<'_>],
    comparison: &Comparison,
) -> StatusUpdate {
    let mut update = StatusUpdate {
        detail: detail(matched, effects),
        ..processed(matched)
    };

    if let Some(status) = refused_status(matched) {
        update.reason = Some(Reason::MessageRefused);
        let error = RequestError::Answered {
            status,
            body: "",
            clock: None,
        };
        update.message = Some(error.to_string());
        return update;
    }

    let outcome = order::AppliedStatus::of(effects, comparison, matched.answer.is_some());
    update.status = outcome.status;
    update.reason = outcome.reason;
    update.message = match outcome.ignored_step {
        Some([from, to]) => Some(format!("from {from} to {to}")),
        None => notes(matched, effects),
    };
    if let Some(written) = &matched.mirrored
        && update.status == Status::IgnoredUnmatched
    {
        return only_mirrored(update, written);
    }
    update
}

/// Returns the status of an event that has run no effect, and whose object is for the mirror.
fn only_mirrored(update: StatusUpdate, written: &Written) -> StatusUpdate {
    let (status, reason) = match written.change {
        RowChange::Late => (Status::IgnoredOutOfOrder, Reason::OlderTime),
        _ => (Status::Processed, Reason::Mirrored),
    };
    let message = match &written.change {
        RowChange::Erased => Some("the object was erased, so it gets no row".to_owned()),
        RowChange::Unwritten(problem) => Some(format!("the row is not written yet: {problem}")),
        _ if written.is_due => Some("Sekali also reads the object from the provider".to_owned()),
        _ => None,
    };
    StatusUpdate {
        status,
        reason: Some(reason),
        message,
        ..update
    }
}

/// Returns the detail code of an event whose effects have run.
/// There is room for one, so work that was left undone comes first.
fn detail(matched: &MatchedEvent, effects: &[EffectDecision<'_>]) -> Option<Detail> {
    if let Some(Exclusion::Environment(Environment::Live)) = matched.excluded {
        return Some(Detail::LiveIgnored);
    }
    if effects.iter().any(EffectDecision::has_timed_out) {
        return Some(Detail::EarlierStateMissing);
    }
    forward_detail(matched).or_else(|| mismatch(matched))
}

/// Joins the notes of an event's handlers, its exclusion and its effects into one message.
/// Returns `None` if there is no note.
fn notes(matched: &MatchedEvent, effects: &[EffectDecision<'_>]) -> Option<String> {
    let handled = matched.handled.iter().map(|answer| answer.summary.clone());
    let excluded = matched.excluded.as_ref().map(|exclusion| match exclusion {
        Exclusion::Environment(environment) => matched.source.explain_exclusion(*environment),
        Exclusion::Contradiction(problem) => problem.clone(),
    });
    let of_effects = effects.iter().filter_map(EffectDecision::explanation);

    let notes: Vec<_> = handled.chain(excluded).chain(of_effects).collect();
    let message = notes.join("; ");
    if message.is_empty() {
        None
    } else {
        Some(storable(&message))
    }
}

/// Returns what the event's forward did, if nothing else that is stored would show it.
fn forward_detail(matched: &MatchedEvent) -> Option<Detail> {
    if let Some(answer) = &matched.handled {
        let has_no_handler = answer.reason == Some(Reason::NoEffect);
        return if has_no_handler {
            Some(Detail::NoHandler)
        } else {
            None
        };
    }

    // The event was forwarded, and also has messages for handlers.
    // If no handler wants those, it would seem to have done nothing.
    let is_for_app = |(index, _): &(usize, _)| matched.source.effects[*index].is_for_app();
    let is_accepted = matched
        .answer
        .as_ref()
        .is_some_and(StoredAnswer::is_success);
    if is_accepted && matched.plans.iter().any(is_for_app) {
        Some(Detail::Forwarded)
    } else {
        None
    }
}

/// Returns the HTTP status with which the source's application refused the forwarded event, if it
/// did.
fn refused_status(matched: &MatchedEvent) -> Option<u16> {
    // If the event also runs a Rust handler, it does not count as refused. The handler's answer is
    // stored instead of the application's, and a redrive would repeat the handler.
    let has_handler = matched
        .plans
        .iter()
        .any(|(index, plan)| plan.is_ok() && matched.source.effects[*index].is_handler());
    let answer = matched.answer.as_ref()?;

    let is_refused = !answer.is_success() && matched.source.forward.is_some() && !has_handler;
    if is_refused {
        Some(answer.status)
    } else {
        None
    }
}

/// Returns the status of an event that waits until `until_ms`, unless another event wakes it.
/// Waiting uses up no attempt.
pub(crate) fn waiting(matched: &MatchedEvent, reason: Reason, until_ms: i64) -> StatusUpdate {
    StatusUpdate {
        status: Status::Received,
        reason: Some(reason),
        next_attempt_at_ms: Some(until_ms),
        attempts: matched.event.attempt - 1,
        ..processed(matched)
    }
}

/// Returns the status of an event that cannot succeed.
/// The event's private values are left out of the message.
pub(crate) fn dead_letter(matched: &MatchedEvent, failure: &Failure) -> StatusUpdate {
    StatusUpdate {
        status: Status::DeadLetter,
        reason: Some(failure.reason),
        message: Some(storable(
            &matched.event.private.left_out_of(&failure.message),
        )),
        ..processed(matched)
    }
}

/// Returns the plain status `processed`, on which the other status updates are based.
fn processed(matched: &MatchedEvent) -> StatusUpdate {
    StatusUpdate {
        seq: matched.event.seq,
        token: matched.event.token.clone(),
        status: Status::Processed,
        reason: None,
        detail: None,
        was_tried: matched.event.waited_for.is_some(),
        message: None,
        next_attempt_at_ms: None,
        attempts: matched.event.attempt,
        replay: matched.replay(),
    }
}

/// Returns the result to record for a delivery that waits for its event.
pub(crate) fn delivery_answer(
    source: &Source,
    update: &StatusUpdate,
    received_at_ms: i64,
) -> DeliveryAnswer {
    let outcome = match update.status {
        status if status.awaits_retry(update.reason) => Outcome::Failed,
        status if status.is_pending() => Outcome::Accepted,
        _ => Outcome::Processed,
    };
    DeliveryAnswer {
        seq: update.seq,
        received_at_ms,
        status: update.status,
        reason: update.reason,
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

/// Builds the row of this attempt. If the event was taken over from another worker, it first builds
/// the row of that worker's attempt, which ended with an expired lease.
///
/// Waiting does not count as an attempt, and gets a row only when a wait begins.
///
/// Example: an event waits for an earlier version at three claims, and is applied at the fourth.
/// It gets two rows.
pub(crate) fn attempt_rows(
    matched: &MatchedEvent,
    update: &StatusUpdate,
    decisions: String,
    now_ms: i64,
    took: Duration,
) -> Vec<Attempt> {
    let event = &matched.event;
    let row = Attempt {
        seq: event.seq,
        attempt: event.attempt,
        started_at_ms: now_ms.saturating_sub(saturating_i64(matched.took.as_millis())),
        duration_us: saturating_i64((matched.took + took).as_micros()),
        status: update.status,
        reason: update.reason,
        message: update.message.clone(),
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

    // `waiting` has given the attempt back, which is how a wait shows here.
    let is_waiting = update.attempts < event.attempt;
    let waits_again = is_waiting && event.waited_for == update.reason;
    if !waits_again {
        rows.push(row);
    }
    rows
}
