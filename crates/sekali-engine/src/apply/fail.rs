//! Records a failed attempt, and either schedules a retry or makes the event a dead letter.

use std::sync::Mutex;
use std::time::Duration;

use sekali_db::error::{Error, Result};
use sekali_model::error::{Failure, storable};
use sekali_model::event::{Answered, ClaimedEvent};
use sekali_model::observer::Settled;
use sekali_model::reason::{Reason, Status};
use sekali_model::retry::{Retry, pause_of_wait};

use super::decide::delivery_answer;
use super::worker::{Worker, settled};
use crate::queue::claims::held;
use crate::store::{Attempt, Leases, ReadWaitingSince, RecordFailure, Settlement};

/// Up to this age, an event can be preempted by incoming deliveries without using up attempts.
const PREEMPTION_GRACE: Duration = Duration::from_secs(60);

/// The event's next state after a failure.
struct NextState {
    status: Status,
    reason: Reason,
    next_attempt_in: Option<Duration>,
    refunds_attempt: bool,
}

impl Worker {
    /// Records a failed attempt and reports it to the observer.
    pub(super) async fn fail(
        &self,
        event: &ClaimedEvent,
        leases: &Mutex<Leases>,
        failure: &Failure,
        took: Duration,
    ) {
        let fail = match self.next_state(event, failure).await {
            Ok(next_state) => self.failure_record(event, leases, failure, took, next_state),
            Err(error) => return self.claims.store_failed("record a failed attempt", &error),
        };
        let (status, reason) = (fail.settlement.status, fail.settlement.reason);
        let message = fail.settlement.message.clone();
        match self.claims.store.write(fail).await {
            Ok(()) => {
                // It may be due again at once, and so may the events that waited for it.
                self.claims.wake.announce();
                held(leases).finish(|seq| seq == event.seq);
                held(leases).note(event.seq, || Answered {
                    status,
                    reason,
                    answer: None,
                });
                self.claims.observer.settled(Settled {
                    status,
                    reason,
                    message: message.as_deref(),
                    seconds: took.as_secs_f64(),
                    ..settled(event)
                });
            }
            Err(Error::LostLease { .. }) => self.drop_lost_lease(event, leases).await,
            Err(error) => self.claims.store_failed("record a failed attempt", &error),
        }
    }

    /// Decides whether the event waits, is retried or becomes a dead letter.
    async fn next_state(&self, event: &ClaimedEvent, failure: &Failure) -> Result<NextState> {
        let (source, now_ms) = (self.sources.get(&event.source), self.clock.now_ms());
        if let Some(source) = source
            && failure.reason == Reason::WaitingForRow
        {
            // Time in a backlog or as a dead letter does not count as waiting.
            let since = if event.waited_for == Some(Reason::WaitingForRow) {
                self.claims
                    .store
                    .read(ReadWaitingSince { seq: event.seq })
                    .await?
                    .unwrap_or(event.received_at)
            } else {
                now_ms
            };
            let waited = Duration::from_secs(u64::try_from((now_ms - since) / 1000).unwrap_or(0));
            return Ok(wait_for_row(waited, source.wait_for_row));
        }
        let retry = source.map(|source| source.retry).unwrap_or_default();
        Ok(retry_or_give_up(event, failure, retry, now_ms))
    }

    /// Builds the transaction that records a failed attempt.
    fn failure_record(
        &self,
        event: &ClaimedEvent,
        leases: &Mutex<Leases>,
        failure: &Failure,
        took: Duration,
        next_state: NextState,
    ) -> RecordFailure {
        let now_ms = self.clock.now_ms();
        let source = self.sources.get(&event.source);
        let NextState {
            status,
            reason,
            next_attempt_in,
            refunds_attempt,
        } = next_state;
        let waits_again = reason == Reason::WaitingForRow && event.waited_for == Some(reason);
        let message = storable(&event.private.left_out_of(&failure.message));
        let reason = Some(reason);
        let ms = |span: Duration| i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
        let settlement = Settlement {
            seq: event.seq,
            token: event.token.clone(),
            status,
            reason,
            message: Some(message.clone()),
            next_attempt_at: None,
            attempts: event.attempt - i64::from(refunds_attempt),
        };
        let waits = source.zip(held(leases).waited_for(event.seq));
        RecordFailure {
            answer: waits.map(|(source, at)| delivery_answer(source, &settlement, at)),
            settlement,
            next_attempt_in_ms: next_attempt_in.map(ms),
            attempt: (!waits_again).then(|| Attempt {
                seq: event.seq,
                attempt: event.attempt,
                started_at: now_ms.saturating_sub(ms(took)),
                duration_us: i64::try_from(took.as_micros()).unwrap_or(i64::MAX),
                status,
                reason,
                message: Some(message.clone()),
                decisions: "[]".into(),
            }),
            entity: event.entity(),
            version: event.position.version,
            has_followers: source.is_some_and(|source| source.ordering.contiguous),
            left: held(leases).remainders_after(|seq| seq == event.seq),
            lease_ms: self.claims.lease_ms(),
        }
    }
}

/// Reschedules an event that needs a missing row, until `limit`.
fn wait_for_row(waited: Duration, limit: Duration) -> NextState {
    if let Some(pause) = pause_of_wait(waited, limit) {
        NextState {
            status: Status::Received,
            reason: Reason::WaitingForRow,
            next_attempt_in: Some(pause),
            refunds_attempt: true,
        }
    } else {
        NextState {
            status: Status::DeadLetter,
            reason: Reason::Constraint,
            next_attempt_in: None,
            refunds_attempt: false,
        }
    }
}

fn retry_or_give_up(
    event: &ClaimedEvent,
    failure: &Failure,
    retry: Retry,
    now_ms: i64,
) -> NextState {
    let age_ms = u64::try_from(now_ms.saturating_sub(event.received_at)).unwrap_or(0);
    // Preemption is not the event's fault. It only costs attempts if it keeps happening.
    if failure.reason == Reason::Preempted && Duration::from_millis(age_ms) < PREEMPTION_GRACE {
        return NextState {
            status: Status::Received,
            reason: failure.reason,
            next_attempt_in: Some(retry.delay(1, fastrand::f64())),
            refunds_attempt: true,
        };
    }
    let attempt = u32::try_from(event.attempt).unwrap_or(u32::MAX);
    let next_attempt_in = if failure.is_permanent {
        None
    } else {
        retry
            .after(attempt, fastrand::f64())
            .map(|after| failure.retry_after.unwrap_or(after))
    };
    let status = match next_attempt_in {
        Some(_) => Status::Failed,
        None => Status::DeadLetter,
    };
    NextState {
        status,
        reason: failure.reason,
        next_attempt_in,
        refunds_attempt: false,
    }
}
