//! Stores the events of a request atomically and builds one answer for all of them.

use sekali_db::error::{DbErrorKind, Error};
use sekali_model::event::{Delivery, NewEvent, Receipt};
use sekali_model::observer;
use sekali_model::reason::{Outcome, Reason};

use super::HookRequest;
use super::refuse::RefusedDelivery;
use crate::receive::answer::{CustomBody, HttpAnswer};

/// The fields that identify an event in logs and refusals.
pub(super) struct LogLabels {
    pub(super) event_id: String,
    pub(super) event_type: String,
    pub(super) entity_id: String,
    payload_hash: [u8; 32],
}

impl LogLabels {
    fn of(event: &NewEvent) -> Self {
        Self {
            event_id: event.event_id.clone(),
            event_type: event.event_type.clone(),
            entity_id: event.entity_id.clone(),
            payload_hash: event.payload_hash,
        }
    }
}

impl From<LogLabels> for RefusedDelivery {
    fn from(labels: LogLabels) -> Self {
        Self {
            event_id: Some(labels.event_id),
            event_type: Some(labels.event_type),
            entity_id: Some(labels.entity_id),
            payload_hash: Some(labels.payload_hash),
            ..Self::default()
        }
    }
}

impl HookRequest<'_> {
    /// Stores all events of a request, or none, and builds the answer.
    ///
    /// `only_if_known` is set if the signed time is outside the window, and says on which side. The
    /// events are then accepted only as duplicates. `drift_ms` is the signature's age, and is only
    /// reported.
    pub(super) async fn admit(
        &self,
        events: Vec<NewEvent>,
        only_if_known: Option<Reason>,
        drift_ms: Option<i64>,
    ) -> HttpAnswer {
        // If the Redis lock is taken, another request is handling the same event right now.
        let Some(lock) = self.lock(&events).await else {
            let details = events
                .first()
                .map(|event| RefusedDelivery::from(LogLabels::of(event)))
                .unwrap_or_default();
            return self.refuse(Outcome::InProgress, Reason::BeingProcessed, details);
        };

        let refusal = events.iter().find_map(|event| event.refusal);
        let answer = self
            .store_and_answer(events, refusal, only_if_known, drift_ms)
            .await;
        // Release before answering, so that an immediate retry does not find the lock held.
        lock.release().await;

        // A synchronous request has answered with its event's result.
        match refusal {
            Some(reason) if answer.status < 300 => HttpAnswer {
                status: self.source.http_status(Outcome::Malformed),
                outcome: Outcome::Malformed,
                reason: Some(reason),
                body: None,
                ..answer
            },
            _ => answer,
        }
    }

    /// Submits the events to admission, and waits for their commit.
    /// A synchronous request then applies its event.
    async fn store_and_answer(
        &self,
        events: Vec<NewEvent>,
        refusal: Option<Reason>,
        only_if_known: Option<Reason>,
        drift_ms: Option<i64>,
    ) -> HttpAnswer {
        let mut labels: Vec<LogLabels> = events.iter().map(LogLabels::of).collect();
        // A synchronous request has only one event.
        // It keeps a copy, to apply the event without reading it back.
        let sync_event = if self.source.is_synchronous() {
            events.first().cloned()
        } else {
            None
        };

        let deliveries = events
            .into_iter()
            .map(|event| self.delivery_of(event, only_if_known))
            .collect();
        let commit = self.state.admission.submit_all(deliveries);
        let mut receipts = match tokio::time::timeout(self.state.config.answer_within, commit).await
        {
            Ok(Ok(receipts)) => receipts,
            Ok(Err(error)) => return self.refuse_not_stored(Some(&error), labels, drift_ms),
            Err(_timed_out) => return self.refuse_not_stored(None, labels, drift_ms),
        };
        self.state.store_health.record_success();

        if let Some(event) = sync_event
            && let Some(receipt) = receipts.pop()
            && let Some(labels) = labels.pop()
        {
            return Box::pin(self.apply_and_answer(receipt, event, labels, drift_ms)).await;
        }
        // Metrics and the log count what the sender is told.
        if refusal.is_some() {
            for receipt in receipts
                .iter_mut()
                .filter(|receipt| receipt.outcome != Outcome::Timestamp)
            {
                receipt.outcome = Outcome::Malformed;
                receipt.reason = refusal;
            }
        }
        self.report_receipts(&receipts, &labels, drift_ms);
        self.answer_for_receipts(&receipts, labels)
    }

    fn delivery_of(&self, event: NewEvent, only_if_known: Option<Reason>) -> Delivery {
        Delivery {
            source: self.source.sender.clone(),
            event: NewEvent {
                traceparent: self.trace.clone().or(event.traceparent),
                ..event
            },
            received_at: self.received_at_ms,
            started: self.started,
            remote_address: self.remote.map(|remote| remote.to_string()),
            only_if_known,
        }
    }

    /// Asks the sender to retry, because admission failed with `error`, or timed out if that is
    /// `None`.
    ///
    /// After a timeout the events may still be committed. The sender's retry is then a duplicate.
    fn refuse_not_stored(
        &self,
        error: Option<&Error>,
        labels: Vec<LogLabels>,
        drift_ms: Option<i64>,
    ) -> HttpAnswer {
        // Only a timeout or an unavailable database makes the receiver unready.
        // A full queue or one faulty request does not.
        if error.is_none_or(is_store_unavailable) {
            self.state.store_health.record_failure();
        }

        let reason = match error {
            Some(Error::Busy { .. }) => Reason::QueueFull,
            Some(Error::Closed) if self.state.is_stopping() => Reason::ShuttingDown,
            _ => Reason::StoreUnavailable,
        };
        let first_event = labels.into_iter().next();
        let details = RefusedDelivery {
            signature_valid: self.signature_valid_if_verified(),
            drift_ms,
            ..first_event.map(RefusedDelivery::from).unwrap_or_default()
        };
        self.refuse(Outcome::Unavailable, reason, details)
    }

    /// Reports the outcome of each event to the observer.
    /// Only the first report has the request's trace context.
    fn report_receipts(&self, receipts: &[Receipt], labels: &[LogLabels], drift_ms: Option<i64>) {
        for (index, (receipt, labels)) in receipts.iter().zip(labels).enumerate() {
            let mut observed = observer::Received {
                event_type: Some(&labels.event_type),
                event_id: Some(&labels.event_id),
                entity_id: Some(&labels.entity_id),
                ..self.observation(receipt.outcome, receipt.reason, drift_ms)
            };
            if index > 0 {
                observed.traceparent = None;
            }
            self.state.observer.received(observed);
        }
    }

    /// Builds the answer to a request from the most significant outcome among its events.
    /// A request without events is `Accepted`.
    ///
    /// Example: a request has a duplicate and a new event, and is answered as `Accepted`. If it
    /// also has a variant, it is answered as `InconsistentDuplicate`. The new event is stored in
    /// both cases.
    fn answer_for_receipts(&self, receipts: &[Receipt], labels: Vec<LogLabels>) -> HttpAnswer {
        let most_significant = receipts
            .iter()
            .max_by_key(|receipt| significance(receipt.outcome));
        let outcome = most_significant.map_or(Outcome::Accepted, |receipt| receipt.outcome);
        let reason = most_significant.and_then(|receipt| receipt.reason);

        // The answer names an event only if the request has exactly one.
        let event_id = match <[LogLabels; 1]>::try_from(labels) {
            Ok([labels]) => Some(labels.event_id),
            Err(_) => None,
        };
        // Every outcome but a refused time gets the source's body for success.
        // That includes variants and replays.
        let body = if outcome == Outcome::Timestamp {
            None
        } else {
            CustomBody::for_success(&self.source.sender.answers)
        };

        HttpAnswer {
            status: self.source.http_status(outcome),
            outcome,
            reason: reason_for_sender(outcome, reason),
            event_id,
            request_id: self.request_id.clone(),
            retry_after_secs: None,
            closes_connection: false,
            body,
        }
    }

    /// Describes the request for the observer, without the labels of any event.
    pub(super) fn observation(
        &self,
        outcome: Outcome,
        reason: Option<Reason>,
        drift_ms: Option<i64>,
    ) -> observer::Received<'_> {
        observer::Received {
            source: &self.source.id,
            event_type: None,
            event_id: None,
            entity_id: None,
            outcome,
            reason,
            seconds: self.started.elapsed().as_secs_f64(),
            drift_seconds: drift_ms.map(|drift_ms| drift_ms as f64 / 1000.0),
            traceparent: self.trace.as_deref(),
            caller: self.caller_trace.as_deref(),
        }
    }
}

/// Returns the reason to put into an answer.
/// A duplicate's reason, such as its expired time, is recorded but not sent.
pub(super) fn reason_for_sender(outcome: Outcome, reason: Option<Reason>) -> Option<Reason> {
    if outcome == Outcome::Duplicate {
        None
    } else {
        reason
    }
}

/// Returns whether admission failed because the database is unavailable.
fn is_store_unavailable(error: &Error) -> bool {
    matches!(error, Error::Store { source, .. } if source.kind() == DbErrorKind::Unavailable)
}

/// Ranks outcomes by their significance to the sender. The highest one decides the answer.
fn significance(outcome: Outcome) -> u8 {
    match outcome {
        Outcome::Duplicate => 0,
        Outcome::Replay => 1,
        Outcome::Accepted => 2,
        Outcome::InconsistentDuplicate => 3,
        _ => 4,
    }
}
