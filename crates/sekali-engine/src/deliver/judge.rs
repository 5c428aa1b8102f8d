//! Decides whether a message is done, is retried, or becomes a dead letter.

use std::time::{Duration, Instant};

use sekali_model::error::Failure;
use sekali_model::event::CUSTOMER_STATE;
use sekali_model::observer::DeliveryAttempt;
use sekali_model::reason::{Reason, Status};
use sekali_model::retry::{WAIT_FOR_ROW, pause_before_next_check};
use sekali_sources::app::AppAnswer;
use sekali_sources::outbox::{Answer, Destination};

use super::outgoing::{loggable, redacted_error};
use super::{DestinationState, Relay, SendResult};
use crate::store::{HandledState, LeasedMessage, NextAttempt, SettledMessage};

impl Relay {
    /// Returns a message's status update, and reports the attempt to the circuit breaker and the
    /// observer. Returns `None` if the message was not sent, so that its lease is released.
    pub(super) fn decide_status(
        &self,
        state: &DestinationState,
        result: &SendResult,
    ) -> Option<SettledMessage> {
        let message = &result.message;
        let answer = result.answer.as_ref()?;
        self.record_health(state, answer);

        let failure = answer.failure.as_ref();
        let (status, retry_in) = match failure {
            None => (Status::Processed, None),
            Some(failure) => self.after_failure(&state.destination, message, failure),
        };

        // If a handler asks a message to wait, that uses up no attempt.
        // And only the start of a wait gets an attempt row.
        //
        // Example: a handler answers "wait" three times, and then accepts the message.
        // That leaves two rows, and counts one attempt.
        let is_waiting = status == Status::Received;
        let continues_wait = is_waiting && message.waits_since_ms.is_some();
        let recorded_attempt = if continues_wait {
            None
        } else {
            Some(message.attempt)
        };
        let used_attempts = if is_waiting {
            message.attempt - 1
        } else {
            message.attempt
        };

        let handled = result.handled.as_ref();
        let update = SettledMessage {
            status,
            reason: failure
                .map(|failure| failure.reason)
                .or(handled.and_then(|handled| handled.reason)),
            message: failure
                .map(|failure| redacted_error(failure, message, &self.sources))
                .or(handled.map(|handled| handled.summary.clone())),
            http_status: answer.http_status,
            next_attempt: retry_in.map(to_ms).map(NextAttempt::In),
            attempt: recorded_attempt,
            attempts: used_attempts,
            state: handled.and_then(|handled| handled_state(message, handled)),
            duration_us: i64::try_from(result.took.as_micros()).unwrap_or(i64::MAX),
            ..unattempted(message)
        };

        let error = update.message.as_deref().filter(|_| failure.is_some());
        let since_received_ms = self.clock.now_ms().saturating_sub(message.received_at_ms);
        self.claims.observer.handed_on(DeliveryAttempt {
            destination: &state.destination.id,
            message_id: &message.id,
            source: &message.source,
            event_id: &message.event_id,
            event_type: &message.event_type,
            entity_id: &message.entity_id,
            attempt: message.attempt,
            status,
            reason: update.reason,
            message: error.map(|error| loggable(error, message)).as_deref(),
            seconds: result.took.as_secs_f64(),
            since_received_seconds: since_received_ms.max(0) as f64 / 1000.0,
            traceparent: message.traceparent.as_deref(),
        });
        Some(update)
    }

    /// Passes an answer to the destination's circuit breaker.
    /// If a pause begins or ends, the scheduler stops or resumes its claims.
    fn record_health(&self, state: &DestinationState, answer: &Answer) {
        let scheduler = &self.claims.scheduler;
        let id = &state.destination.id;
        state.health.record(answer, |pause| match pause {
            Some(pause) => {
                tracing::warn!(
                    target: "sekali::relay::judge",
                    event = "destination.paused",
                    destination = &**id,
                    rest = ?pause,
                    "destination paused after repeated failures; it will be retried automatically"
                );
                scheduler.back_off(id, pause);
            }
            None => {
                tracing::info!(
                    target: "sekali::relay::judge",
                    event = "destination.recovered",
                    destination = &**id,
                    "destination recovered"
                );
                scheduler.recover(id);
            }
        });
    }

    /// Returns the status of a message that was not accepted, and the pause before its next
    /// attempt.
    fn after_failure(
        &self,
        destination: &Destination,
        message: &LeasedMessage,
        failure: &Failure,
    ) -> (Status, Option<Duration>) {
        // The message's event was erased.
        if failure.reason == Reason::PayloadMissing {
            return (Status::Discarded, None);
        }
        if failure.is_permanent {
            return (Status::DeadLetter, None);
        }

        // A wait that an application's handler asks for is limited by time, and not by attempts.
        let is_for_app = message.handler_position.is_some();
        if is_for_app && failure.reason == Reason::WaitingForRow {
            let waited_ms = message
                .waits_since_ms
                .map_or(0, |since_ms| self.clock.now_ms().saturating_sub(since_ms));
            let waited = Duration::from_secs(u64::try_from(waited_ms / 1000).unwrap_or(0));
            let limit = self
                .sources
                .get(&message.source)
                .map_or(WAIT_FOR_ROW, |source| source.wait_for_row);
            return match pause_before_next_check(waited, limit) {
                Some(pause) => (Status::Received, Some(pause)),
                None => (Status::DeadLetter, None),
            };
        }

        // The destination's `Retry-After` replaces the backoff, but grants no further attempt.
        let attempt = u32::try_from(message.attempt).unwrap_or(u32::MAX);
        match destination.retry.after(attempt, fastrand::f64()) {
            Some(backoff) => (Status::Failed, Some(failure.retry_after.unwrap_or(backoff))),
            None => (Status::DeadLetter, None),
        }
    }
}

/// Returns what the handlers did with a message, if it is a customer's state and they have run.
fn handled_state(message: &LeasedMessage, answer: &AppAnswer) -> Option<HandledState> {
    let is_skipped = matches!(answer.reason, Some(Reason::OlderTime | Reason::NoEffect));
    if message.event_type != CUSTOMER_STATE || is_skipped {
        return None;
    }
    let changes = answer.changes();
    Some(HandledState {
        changes: changes.map(|changes| serde_json::Value::from(changes).to_string()),
    })
}

/// Returns a status update that leaves a message pending and counts no attempt.
pub(super) fn unattempted(message: &LeasedMessage) -> SettledMessage {
    SettledMessage {
        seq: message.seq,
        token: message.token.clone(),
        order_key: message.order_key,
        status: Status::Received,
        reason: None,
        message: None,
        http_status: None,
        next_attempt: None,
        attempt: None,
        attempts: message.attempt - 1,
        duration_us: 0,
        decided_at: Instant::now(),
        fence: None,
        state: None,
    }
}

/// Returns the status update that makes a dead letter of a message whose destination is no longer
/// configured.
pub(super) fn retired(message: &LeasedMessage) -> SettledMessage {
    let reason = Reason::DestinationRetired;
    SettledMessage {
        status: Status::DeadLetter,
        reason: Some(reason),
        message: Some(reason.sentence().to_owned()),
        ..unattempted(message)
    }
}

/// Converts a duration to milliseconds, as the store takes them.
pub(super) fn to_ms(span: Duration) -> i64 {
    i64::try_from(span.as_millis()).unwrap_or(i64::MAX)
}
