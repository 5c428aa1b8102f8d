//! Records a failed attempt, and schedules a retry, holds the event or makes it a dead letter.

use std::sync::Mutex;
use std::time::Duration;

use sekali_db::error::{Error, Result};
use sekali_model::error::{Failure, storable};
use sekali_model::event::{Answered, ClaimedEvent};
use sekali_model::observer::Settled;
use sekali_model::reason::{Detail, Reason, Status};
use sekali_model::retry::{Retry, pause_of_wait};

use super::{Worker, settled};
use crate::apply::decide::settlement::delivery_answer;
use crate::apply::fit::{Hold, Obstacle};
use crate::apply::prepare::Prepared;
use crate::queue::claims::held;
use crate::store::row_keys::RowKeyEntry;
use crate::store::{
    Attempt, LOCK_PREFIX, Leases, ReadWaitingSince, RecordFailure, STALL_PREFIX, Settlement,
};

/// Up to this age, an event can be preempted by incoming deliveries without using up attempts.
const PREEMPTION_GRACE: Duration = Duration::from_secs(60);

/// A held event is tried again after its own age, within these bounds. Usually the node that held it wakes it sooner.
const MIN_HOLD: Duration = Duration::from_secs(10);
const MAX_HOLD: Duration = Duration::from_secs(300);

/// Nothing wakes an event that waits for a row's lock. It is tried again after a quarter of its age, within these bounds.
const MIN_ROW_HOLD: Duration = Duration::from_secs(2);
const MAX_ROW_HOLD: Duration = Duration::from_secs(60);

/// The event's next state after a failure.
pub(super) struct NextState {
    pub(super) status: Status,
    pub(super) reason: Reason,
    pub(super) detail: Option<Detail>,
    pub(super) next_attempt_in: Option<Duration>,
    pub(super) refunds_attempt: bool,
}

impl Worker {
    /// Records a failed attempt and reports it to the observer.
    pub(crate) async fn fail(
        &self,
        event: &ClaimedEvent,
        leases: &Mutex<Leases>,
        failure: &Failure,
        took: Duration,
    ) {
        self.fail_with_keys(event, Vec::new(), leases, failure, took)
            .await;
    }

    /// Records the failed attempt of an event whose effects are planned, so that a search for their rows finds it.
    pub(crate) async fn fail_planned(
        &self,
        prepared: &Prepared,
        leases: &Mutex<Leases>,
        failure: &Failure,
        took: Duration,
    ) {
        self.fail_with_keys(
            &prepared.event,
            self.row_keys(prepared),
            leases,
            failure,
            took,
        )
        .await;
    }

    fn row_keys(&self, prepared: &Prepared) -> Vec<RowKeyEntry> {
        if self.grants.row_keys {
            prepared.row_keys()
        } else {
            Vec::new()
        }
    }

    async fn fail_with_keys(
        &self,
        event: &ClaimedEvent,
        row_keys: Vec<RowKeyEntry>,
        leases: &Mutex<Leases>,
        failure: &Failure,
        took: Duration,
    ) {
        match self.next_state(event, failure).await {
            Ok(next) => {
                let record = self.failure_record(event, leases, &failure.message, took, next);
                self.record(event, leases, RecordFailure { row_keys, ..record }, took)
                    .await;
            }
            Err(error) => self.claims.store_failed("record a failed attempt", &error),
        }
    }

    /// Makes an event wait for its effect to fit its table again, or for a lock. That uses up no attempt.
    pub(crate) async fn hold(
        &self,
        prepared: &Prepared,
        leases: &Mutex<Leases>,
        hold: Hold<'_>,
        took: Duration,
    ) {
        let (event, row_keys) = (&prepared.event, self.row_keys(prepared));
        let age = age(event, self.clock.now_ms());
        let pause = match hold.obstacle {
            Obstacle::Misfit | Obstacle::TableLock => age.clamp(MIN_HOLD, MAX_HOLD),
            // With jitter, each event is sometimes the first to be tried.
            Obstacle::RowLock => (age / 4)
                .clamp(MIN_ROW_HOLD, MAX_ROW_HOLD)
                .mul_f64(0.5 + fastrand::f64() / 2.0),
        };
        let (detail, prefix) = match hold.obstacle {
            Obstacle::Misfit => (Detail::WaitingForTable, ""),
            Obstacle::TableLock | Obstacle::RowLock => (Detail::WaitingForLock, LOCK_PREFIX),
        };
        let next = NextState {
            status: Status::Received,
            reason: Reason::EffectFailed,
            detail: Some(detail),
            next_attempt_in: Some(pause),
            refunds_attempt: true,
        };
        let message = format!("{STALL_PREFIX}{prefix}{}", hold.cause);
        let record = self.failure_record(event, leases, &message, took, next);
        self.record(event, leases, RecordFailure { row_keys, ..record }, took)
            .await;
        hold.done();
    }

    /// Makes a dead letter of an event that contradicts its signature.
    pub(crate) async fn fail_contradicted(
        &self,
        event: &ClaimedEvent,
        leases: &Mutex<Leases>,
        problem: &str,
    ) {
        let detail = Detail::SignatureContradicted;
        self.give_up(event, leases, Reason::FieldInvalid, detail, problem)
            .await;
    }

    /// Makes a dead letter of an event, however many attempts it has left.
    pub(crate) async fn give_up(
        &self,
        event: &ClaimedEvent,
        leases: &Mutex<Leases>,
        reason: Reason,
        detail: Detail,
        problem: &str,
    ) {
        let next = NextState {
            status: Status::DeadLetter,
            reason,
            detail: Some(detail),
            next_attempt_in: None,
            refunds_attempt: false,
        };
        self.leave(event, leases, problem, next).await;
    }

    /// Gives an event that has run nothing its next state.
    pub(super) async fn leave(
        &self,
        event: &ClaimedEvent,
        leases: &Mutex<Leases>,
        message: &str,
        next: NextState,
    ) {
        let record = self.failure_record(event, leases, message, Duration::ZERO, next);
        self.record(event, leases, record, Duration::ZERO).await;
    }

    async fn record(
        &self,
        event: &ClaimedEvent,
        leases: &Mutex<Leases>,
        fail: RecordFailure,
        took: Duration,
    ) {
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
            // The event that creates the row may be held.
            let limit = if self.fits.is_any_held() || self.fits.rows.is_any_held() {
                Duration::MAX
            } else {
                source.wait_for_row
            };
            return Ok(wait_for_row(waited, limit));
        }
        let retry = source.map(|source| source.retry).unwrap_or_default();
        Ok(retry_or_give_up(event, failure, retry, now_ms))
    }

    /// Builds the transaction that records a failed attempt.
    fn failure_record(
        &self,
        event: &ClaimedEvent,
        leases: &Mutex<Leases>,
        message: &str,
        took: Duration,
        next_state: NextState,
    ) -> RecordFailure {
        let now_ms = self.clock.now_ms();
        let source = self.sources.get(&event.source);
        let NextState {
            status,
            reason,
            detail,
            next_attempt_in,
            refunds_attempt,
        } = next_state;
        let waits_again = matches!(reason, Reason::WaitingForRow | Reason::EffectFailed)
            && status == Status::Received
            && event.waited_for == Some(reason);
        let message = storable(&event.private.left_out_of(message));
        let reason = Some(reason);
        let ms = |span: Duration| i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
        let settlement = Settlement {
            seq: event.seq,
            token: event.token.clone(),
            status,
            reason,
            detail,
            was_tried: event.waited_for.is_some(),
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
            row_keys: Vec::new(),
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
            detail: None,
            next_attempt_in: Some(pause),
            refunds_attempt: true,
        }
    } else {
        NextState {
            status: Status::DeadLetter,
            reason: Reason::Constraint,
            detail: Some(Detail::WaitTimedOut),
            next_attempt_in: None,
            refunds_attempt: false,
        }
    }
}

pub(super) fn age(event: &ClaimedEvent, now_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(now_ms.saturating_sub(event.received_at)).unwrap_or(0))
}

pub(super) fn retry_or_give_up(
    event: &ClaimedEvent,
    failure: &Failure,
    retry: Retry,
    now_ms: i64,
) -> NextState {
    // Preemption is not the event's fault. It only costs attempts if it keeps happening.
    if failure.reason == Reason::Preempted && age(event, now_ms) < PREEMPTION_GRACE {
        return NextState {
            status: Status::Received,
            reason: failure.reason,
            detail: None,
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
        detail: None,
        next_attempt_in,
        refunds_attempt: false,
    }
}
