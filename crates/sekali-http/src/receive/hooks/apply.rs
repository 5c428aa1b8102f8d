//! Applies the event of a synchronous source before answering. Duplicates get the stored answer.

use sekali_engine::apply::LeasedEvent;
use sekali_model::event::{Answered, NewEvent, Receipt, StoredAnswer};
use sekali_model::observer;
use sekali_model::reason::{Outcome, Reason, Status};

use super::HookRequest;
use super::admit::LogLabels;
use super::refuse::RETRY_AFTER;
use crate::receive::answer::{CustomBody, HttpAnswer};

impl HookRequest<'_> {
    /// Applies the event if this request got its lease, and builds the answer.
    pub(super) async fn answer_applied(
        &self,
        receipt: Receipt,
        event: NewEvent,
        labels: LogLabels,
        drift_ms: Option<i64>,
    ) -> HttpAnswer {
        let mut outcome = (receipt.outcome, receipt.reason);
        let mut stored = receipt.stored;
        if let (Some(lease), Some(seq)) = (receipt.lease, receipt.seq) {
            let held = LeasedEvent {
                seq,
                lease,
                event,
                received_at: self.received_at,
            };
            (outcome, stored) = self.apply(held, &labels.event_id).await;
        }
        let (outcome, reason) = outcome;
        self.state.observer.received(observer::Received {
            event_type: Some(&labels.event_type),
            event_id: Some(&labels.event_id),
            entity_id: Some(&labels.entity_id),
            ..self.observed(outcome, reason, drift_ms)
        });
        let retries = matches!(outcome, Outcome::Failed)
            || outcome == Outcome::InProgress && self.source.http_status(outcome) != 200;
        HttpAnswer {
            status: stored
                .as_ref()
                .map_or_else(|| self.source.http_status(outcome), |stored| stored.status),
            outcome,
            reason: reason.filter(|_| outcome != Outcome::Duplicate),
            event_id: Some(labels.event_id),
            request_id: self.request_id.clone(),
            retry_after: retries.then_some(RETRY_AFTER),
            closes_connection: false,
            body: stored.map(CustomBody::stored),
        }
    }

    /// Applies the leased event, waiting for the result until `answer_within` has passed.
    async fn apply(
        &self,
        held: LeasedEvent,
        event_id: &str,
    ) -> ((Outcome, Option<Reason>), Option<StoredAnswer>) {
        let within = self.state.config.answer_within;
        let left = within.saturating_sub(self.started.elapsed());
        let applied = self.state.applier.apply_leased(&self.source.id, held);
        match tokio::time::timeout(left, applied).await {
            Ok(Ok(answered)) => self.settled(answered, event_id),
            // The event is stored, so a worker will apply it later.
            Ok(Err(error)) => {
                tracing::warn!(
                    target: "sekali::receiver::hooks::apply",
                    event = "event.sync_apply_failed",
                    source = &*self.source.id,
                    event_id,
                    error = sekali_model::error::chain(&error),
                    "could not apply the event during its request; a worker will retry it"
                );
                ((Outcome::Failed, Some(Reason::StoreUnavailable)), None)
            }
            Err(_) => ((Outcome::Accepted, None), None),
        }
    }

    fn settled(
        &self,
        answered: Answered,
        event_id: &str,
    ) -> ((Outcome, Option<Reason>), Option<StoredAnswer>) {
        let outcome = match answered.status {
            status if status.awaits_retry(answered.reason) => Outcome::Failed,
            status if status.is_pending() => Outcome::Accepted,
            status => {
                let answers = &self.source.sender.answers;
                let stored = answered.answer.unwrap_or_else(|| {
                    StoredAnswer::of(answers, (status, answered.reason), event_id)
                });
                let outcome = match status {
                    Status::Processed => Outcome::Processed,
                    Status::DeadLetter => Outcome::GivenUp,
                    _ => Outcome::Ignored,
                };
                return ((outcome, answered.reason), Some(stored));
            }
        };
        ((outcome, answered.reason), None)
    }
}
