//! Where a message goes: it is done, tried again, or given up.

use std::time::Duration;

use super::outgoing::said;
use super::{DestinationState, Relay, SendResult};
use crate::model::observer::DeliveryAttempt;
use crate::model::reason::{Reason, Status};
use crate::store::{HeldMessage, NextAttempt, SettledMessage};

impl Relay {
    /// Says where a message goes after an attempt; `None` where there was none, so that it is given back.
    pub(super) fn judge(
        &self,
        place: &DestinationState,
        tried: &SendResult,
    ) -> Option<SettledMessage> {
        let (message, answer) = (&tried.message, tried.answer.as_ref()?);
        let (shares, id) = (&self.claims.scheduler, &place.destination.id);
        place.health.note(answer, |rest| match rest {
            Some(rest) => {
                tracing::warn!(target: "sekali::relay::judge", destination = &**id, ?rest, "the destination is left alone");
                shares.rest(id, rest);
            }
            None => {
                tracing::info!(target: "sekali::relay::judge", destination = &**id, "the destination takes messages again");
                shares.recover(id);
            }
        });
        let attempt = u32::try_from(message.attempt).unwrap_or(u32::MAX);
        let failure = answer.failure.as_ref();
        let again_in = failure
            .filter(|failure| !failure.is_permanent)
            .and_then(|failure| {
                let after = place.destination.retry.after(attempt, fastrand::f64());
                after.map(|after| failure.retry_after.unwrap_or(after))
            });
        let status = match (failure, again_in) {
            (None, _) => Status::Processed,
            // Its event was erased.
            (Some(failure), _) if failure.reason == Reason::PayloadMissing => Status::Discarded,
            (Some(_), Some(_)) => Status::Failed,
            (Some(_), None) => Status::DeadLetter,
        };
        let sent = SettledMessage {
            status,
            reason: failure.map(|failure| failure.reason),
            message: failure.map(|failure| said(failure, message, &self.sources)),
            http_status: answer.http_status,
            again: again_in.map(ms).map(NextAttempt::In),
            attempt: Some(message.attempt),
            attempts: message.attempt,
            duration_us: i64::try_from(tried.took.as_micros()).unwrap_or(i64::MAX),
            ..stands(message)
        };
        let since_ms = self.clock.now_ms().saturating_sub(message.received_at);
        self.claims.observer.handed_on(DeliveryAttempt {
            destination: &place.destination.id,
            message_id: &message.id,
            source: &message.source,
            event_id: &message.event_id,
            event_type: &message.event_type,
            entity_id: &message.entity_id,
            attempt: message.attempt,
            status,
            reason: sent.reason,
            message: sent.message.as_deref(),
            seconds: tried.took.as_secs_f64(),
            since_received_seconds: since_ms.max(0) as f64 / 1000.0,
            traceparent: message.traceparent.as_deref(),
        });
        Some(sent)
    }
}

/// Returns a message as it stands, with no attempt.
pub(super) fn stands(message: &HeldMessage) -> SettledMessage {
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
        fence: None,
    }
}

/// Gives up a message whose destination is configured no more.
pub(super) fn retired(message: &HeldMessage) -> SettledMessage {
    let reason = Reason::DestinationRetired;
    SettledMessage {
        status: Status::DeadLetter,
        reason: Some(reason),
        message: Some(reason.sentence().to_owned()),
        ..stands(message)
    }
}

pub(super) fn ms(span: Duration) -> i64 {
    i64::try_from(span.as_millis()).unwrap_or(i64::MAX)
}
