//! Applies the event of a synchronous source before answering. Duplicates get the stored answer.

use sekali_engine::apply::LeasedEvent;
use sekali_model::event::{Answered, NewEvent, Receipt, StoredAnswer};
use sekali_model::observer;
use sekali_model::reason::{Outcome, Reason, Status};

use super::HookRequest;
use super::admit::{LogLabels, reason_for_sender};
use super::refuse::RETRY_AFTER_SECS;
use crate::receive::answer::{CustomBody, HttpAnswer};

/// What became of a synchronous request's event.
struct SyncOutcome {
    outcome: Outcome,
    reason: Option<Reason>,
    /// The answer for this request, if the event is finished or a dead letter.
    final_answer: Option<StoredAnswer>,
}

impl SyncOutcome {
    /// Creates the outcome for an event that will be tried again, or is still being applied.
    fn unfinished(outcome: Outcome, reason: Option<Reason>) -> Self {
        Self {
            outcome,
            reason,
            final_answer: None,
        }
    }
}

impl HookRequest<'_> {
    /// Applies the event if this request got its lease, and builds the answer.
    /// Without the lease, the receipt decides the answer.
    pub(super) async fn apply_and_answer(
        &self,
        receipt: Receipt,
        event: NewEvent,
        labels: LogLabels,
        drift_ms: Option<i64>,
    ) -> HttpAnswer {
        let SyncOutcome {
            outcome,
            reason,
            final_answer,
        } = if let Some(lease) = receipt.lease
            && let Some(seq) = receipt.seq
        {
            let leased = LeasedEvent {
                seq,
                lease,
                event,
                received_at: self.received_at_ms,
            };
            self.apply(leased, &labels.event_id).await
        } else {
            SyncOutcome {
                outcome: receipt.outcome,
                reason: receipt.reason,
                final_answer: receipt.stored,
            }
        };

        self.state.observer.received(observer::Received {
            event_type: Some(&labels.event_type),
            event_id: Some(&labels.event_id),
            entity_id: Some(&labels.entity_id),
            ..self.observation(outcome, reason, drift_ms)
        });

        let status = match &final_answer {
            Some(answer) => answer.status,
            None => self.source.http_status(outcome),
        };
        // A source may answer `InProgress` with 200, and its sender then does not retry.
        let retry_after_secs = match outcome {
            Outcome::Failed => Some(RETRY_AFTER_SECS),
            Outcome::InProgress if self.source.http_status(outcome) != 200 => {
                Some(RETRY_AFTER_SECS)
            }
            _ => None,
        };
        HttpAnswer {
            status,
            outcome,
            reason: reason_for_sender(outcome, reason),
            event_id: Some(labels.event_id),
            request_id: self.request_id.clone(),
            retry_after_secs,
            closes_connection: false,
            body: final_answer.map(CustomBody::stored),
        }
    }

    /// Applies the leased event, and waits for the result until `answer_within` has passed since
    /// the request arrived.
    async fn apply(&self, leased: LeasedEvent, event_id: &str) -> SyncOutcome {
        let answer_within = self.state.config.answer_within;
        let time_left = answer_within.saturating_sub(self.started.elapsed());
        let applied = self.state.applier.apply_leased(&self.source.id, leased);

        match tokio::time::timeout(time_left, applied).await {
            Ok(Ok(answered)) => self.outcome_of_attempt(answered, event_id),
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
                SyncOutcome::unfinished(Outcome::Failed, Some(Reason::StoreUnavailable))
            }
            // The event is stored and may still succeed, so the request gets the status for
            // `Accepted`.
            Err(_timed_out) => SyncOutcome::unfinished(Outcome::Accepted, None),
        }
    }

    /// Converts the status in which an attempt has left the event to the request's outcome.
    fn outcome_of_attempt(&self, answered: Answered, event_id: &str) -> SyncOutcome {
        let Answered {
            status,
            reason,
            answer,
        } = answered;
        if status.awaits_retry(reason) {
            return SyncOutcome::unfinished(Outcome::Failed, reason);
        }
        // The event has not failed, but is waiting for something.
        if status.is_pending() {
            return SyncOutcome::unfinished(Outcome::Accepted, reason);
        }

        let answers = &self.source.sender.answers;
        let answer =
            answer.unwrap_or_else(|| StoredAnswer::of(answers, (status, reason), event_id));
        let outcome = match status {
            Status::Processed => Outcome::Processed,
            Status::DeadLetter => Outcome::GivenUp,
            _ => Outcome::Ignored,
        };
        SyncOutcome {
            outcome,
            reason,
            final_answer: Some(answer),
        }
    }
}
