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
    /// Stores all events of a request, or none.
    pub(super) async fn admit(
        &self,
        events: Vec<NewEvent>,
        only_if_known: Option<Reason>,
        drift_ms: Option<i64>,
    ) -> HttpAnswer {
        let Some(lock) = self.lock(&events).await else {
            let details = events
                .first()
                .map(|event| RefusedDelivery::from(LogLabels::of(event)))
                .unwrap_or_default();
            return self.refuse(Outcome::InProgress, Reason::BeingProcessed, details);
        };
        let answer = self.admit_all(events, only_if_known, drift_ms).await;
        // Release before answering, so that an immediate retry does not find the lock held.
        lock.release().await;
        answer
    }

    async fn admit_all(
        &self,
        events: Vec<NewEvent>,
        only_if_known: Option<Reason>,
        drift_ms: Option<i64>,
    ) -> HttpAnswer {
        let mut labels: Vec<LogLabels> = events.iter().map(LogLabels::of).collect();
        // A synchronous request keeps a copy of its event, to apply it without reading it back.
        let sync_event = self
            .source
            .is_synchronous()
            .then(|| events.first().cloned())
            .flatten();
        let delivery = |event: NewEvent| Delivery {
            source: self.source.sender.clone(),
            event: NewEvent {
                traceparent: self.trace.clone().or(event.traceparent),
                ..event
            },
            received_at: self.received_at,
            started: self.started,
            remote_address: self.remote.map(|remote| remote.to_string()),
            only_if_known,
        };
        let deliveries = events.into_iter().map(delivery).collect();
        let admitted = self.state.admission.submit_all(deliveries);
        match tokio::time::timeout(self.state.config.answer_within, admitted).await {
            Ok(Ok(mut receipts)) => {
                self.state.store_health.record_success();
                if let Some(event) = sync_event
                    && let (Some(receipt), Some(labels)) = (receipts.pop(), labels.pop())
                {
                    return Box::pin(self.answer_applied(receipt, event, labels, drift_ms)).await;
                }
                self.admitted(&receipts, labels, drift_ms)
            }
            failed => {
                if failed.as_ref().map_or(true, is_store_unavailable) {
                    self.state.store_health.record_failure();
                }
                let reason = match failed {
                    Ok(Err(Error::Busy { .. })) => Reason::QueueFull,
                    Ok(Err(Error::Closed)) if self.state.is_stopping() => Reason::ShuttingDown,
                    _ => Reason::StoreUnavailable,
                };
                let first = labels.into_iter().next();
                let details = RefusedDelivery {
                    signature_valid: self.source.is_signed().then_some(true),
                    drift_ms,
                    ..first.map(RefusedDelivery::from).unwrap_or_default()
                };
                self.refuse(Outcome::Unavailable, reason, details)
            }
        }
    }

    /// Builds the answer to a request from the most significant outcome among its events.
    fn admitted(
        &self,
        receipts: &[Receipt],
        labels: Vec<LogLabels>,
        drift_ms: Option<i64>,
    ) -> HttpAnswer {
        for (index, (receipt, labels)) in receipts.iter().zip(&labels).enumerate() {
            let observed = self.observed(receipt.outcome, receipt.reason, drift_ms);
            self.state.observer.received(observer::Received {
                traceparent: observed.traceparent.filter(|_| index == 0),
                event_type: Some(&labels.event_type),
                event_id: Some(&labels.event_id),
                entity_id: Some(&labels.entity_id),
                ..observed
            });
        }
        let most_significant = receipts
            .iter()
            .max_by_key(|receipt| significance(receipt.outcome));
        let outcome = most_significant.map_or(Outcome::Accepted, |receipt| receipt.outcome);
        let reason = most_significant.and_then(|receipt| receipt.reason);
        let is_success = !matches!(outcome, Outcome::Timestamp);
        HttpAnswer {
            status: self.source.http_status(outcome),
            outcome,
            reason: reason.filter(|_| outcome != Outcome::Duplicate),
            event_id: match <[LogLabels; 1]>::try_from(labels) {
                Ok([labels]) => Some(labels.event_id),
                Err(_) => None,
            },
            request_id: self.request_id.clone(),
            retry_after: None,
            closes_connection: false,
            body: is_success
                .then(|| CustomBody::for_success(&self.source.sender.answers))
                .flatten(),
        }
    }

    pub(super) fn observed(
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
            caller: self.caller.as_deref(),
        }
    }
}

/// Returns whether admission failed because the database is unavailable.
fn is_store_unavailable(failed: &Result<Vec<Receipt>, Error>) -> bool {
    match failed {
        Err(Error::Store { source, .. }) => source.kind() == DbErrorKind::Unavailable,
        _ => false,
    }
}

/// Ranks outcomes by their significance to the sender.
fn significance(outcome: Outcome) -> u8 {
    match outcome {
        Outcome::Duplicate => 0,
        Outcome::Replay => 1,
        Outcome::Accepted => 2,
        Outcome::InconsistentDuplicate => 3,
        _ => 4,
    }
}
