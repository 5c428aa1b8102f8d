//! Decides whether a message is done, is retried, or becomes a dead letter.

use std::time::{Duration, Instant};

use sekali_model::error::Failure;
use sekali_model::observer::DeliveryAttempt;
use sekali_model::reason::{Reason, Status};
use sekali_model::retry::{WAIT_FOR_ROW, pause_of_wait};

use super::outgoing::redacted_error;
use super::{DestinationState, Relay, SendResult};
use crate::sources::outbox::Destination;
use crate::store::{LeasedMessage, NextAttempt, SettledMessage};

impl Relay {
    /// Returns a message's settlement, and reports the attempt to the circuit breaker and the observer. Returns `None`
    /// if the message was not sent, so that its lease is released.
    pub(super) fn judge(
        &self,
        state: &DestinationState,
        result: &SendResult,
    ) -> Option<SettledMessage> {
        let (message, answer) = (&result.message, result.answer.as_ref()?);
        let (scheduler, id) = (&self.claims.scheduler, &state.destination.id);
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
        let failure = answer.failure.as_ref();
        let (status, again) = match failure {
            None => (Status::Processed, None),
            Some(failure) => self.after_failure(&state.destination, message, failure),
        };
        let waits = status == Status::Received;
        let handled = result.handled.as_ref();
        let sent = SettledMessage {
            status,
            reason: failure
                .map(|failure| failure.reason)
                .or(handled.and_then(|handled| handled.reason)),
            message: failure
                .map(|failure| redacted_error(failure, message, &self.sources))
                .or(handled.map(|handled| handled.summary.clone())),
            http_status: answer.http_status,
            again: again.map(ms).map(NextAttempt::In),
            // Only the start of a wait has an attempt row.
            attempt: (!waits || message.waits_since.is_none()).then_some(message.attempt),
            attempts: message.attempt - i64::from(waits),
            duration_us: i64::try_from(result.took.as_micros()).unwrap_or(i64::MAX),
            ..unattempted(message)
        };
        let since_ms = self.clock.now_ms().saturating_sub(message.received_at);
        self.claims.observer.handed_on(DeliveryAttempt {
            destination: &state.destination.id,
            message_id: &message.id,
            source: &message.source,
            event_id: &message.event_id,
            event_type: &message.event_type,
            entity_id: &message.entity_id,
            attempt: message.attempt,
            status,
            reason: sent.reason,
            message: sent.message.as_deref(),
            seconds: result.took.as_secs_f64(),
            since_received_seconds: since_ms.max(0) as f64 / 1000.0,
            traceparent: message.traceparent.as_deref(),
        });
        Some(sent)
    }

    /// Returns the status of a message that was not accepted, and the pause before its next attempt.
    fn after_failure(
        &self,
        to: &Destination,
        message: &LeasedMessage,
        failure: &Failure,
    ) -> (Status, Option<Duration>) {
        let (status, again) = match failure.reason {
            // Its event was erased.
            Reason::PayloadMissing => return (Status::Discarded, None),
            _ if failure.is_permanent => (Status::DeadLetter, None),
            Reason::WaitingForRow if message.placed.is_some() => {
                let waited_ms = message
                    .waits_since
                    .map_or(0, |since| self.clock.now_ms().saturating_sub(since));
                let waited = Duration::from_secs(u64::try_from(waited_ms / 1000).unwrap_or(0));
                let limit = self
                    .sources
                    .get(&message.source)
                    .map_or(WAIT_FOR_ROW, |source| source.wait_for_row);
                (Status::Received, pause_of_wait(waited, limit))
            }
            _ => {
                let attempt = u32::try_from(message.attempt).unwrap_or(u32::MAX);
                let again = to.retry.after(attempt, fastrand::f64());
                (
                    Status::Failed,
                    again.map(|after| failure.retry_after.unwrap_or(after)),
                )
            }
        };
        (again.map_or(Status::DeadLetter, |_| status), again)
    }
}

/// Returns a settlement that leaves a message pending and counts no attempt.
pub(super) fn unattempted(message: &LeasedMessage) -> SettledMessage {
    SettledMessage {
        seq: message.seq,
        token: message.token.clone(),
        order_key: message.order_key,
        status: Status::Received,
        reason: None,
        message: None,
        http_status: None,
        again: None,
        attempt: None,
        attempts: message.attempt - 1,
        duration_us: 0,
        decided_at: Instant::now(),
        fence: None,
    }
}

/// Returns the dead-letter settlement for a message whose destination is no longer configured.
pub(super) fn retired(message: &LeasedMessage) -> SettledMessage {
    let reason = Reason::DestinationRetired;
    SettledMessage {
        status: Status::DeadLetter,
        reason: Some(reason),
        message: Some(reason.sentence().to_owned()),
        ..unattempted(message)
    }
}

pub(super) fn ms(span: Duration) -> i64 {
    i64::try_from(span.as_millis()).unwrap_or(i64::MAX)
}
