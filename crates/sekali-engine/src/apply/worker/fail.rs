//! Records a failed attempt, and schedules a retry, holds the event or makes it a dead letter.

use std::collections::{HashMap, HashSet};
use std::sync::Mutex;
use std::time::Duration;

use sekali_db::error::{DbErrorKind, Error, Result};
use sekali_model::error::Failure;
use sekali_model::event::{Answered, ClaimedEvent};
use sekali_model::observer::Settled;
use sekali_model::reason::{Detail, Reason, Status};
use sekali_model::retry::{Retry, pause_of_wait};

use super::{Worker, settled};
use crate::apply::decide::settlement::delivery_answer;
use crate::apply::prepare::MatchedEvent;
use crate::apply::schema_checks::{HoldCause, HoldDecision};
use crate::queue::claims::lock_leases;
use crate::store::row_keys::RowKeyEntry;
use crate::store::{
    Attempt, FailedAttempt, Leases, ReadWaits, RecordFailures, StallMessage, StatusUpdate,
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
pub(in crate::apply) struct NextState {
    pub(in crate::apply) status: Status,
    pub(in crate::apply) reason: Reason,
    pub(in crate::apply) detail: Option<Detail>,
    pub(in crate::apply) next_attempt_in: Option<Duration>,
    pub(in crate::apply) refunds_attempt: bool,
}

/// An event that has failed.
pub(super) struct FailingEvent<'e> {
    pub(super) event: &'e ClaimedEvent,
    pub(super) failure: &'e Failure,
    /// The keys of its planned rows, so that a search for those finds it.
    pub(super) row_keys: Vec<RowKeyEntry>,
    pub(super) took: Duration,
}

/// An event, what to record about it, and how long its attempt took.
type FailureRecord<'e> = (&'e ClaimedEvent, FailedAttempt, Duration);

impl Worker {
    /// Records a failed attempt and reports it to the observer.
    pub(crate) async fn fail(
        &self,
        event: &ClaimedEvent,
        leases: &Mutex<Leases>,
        failure: &Failure,
        took: Duration,
    ) {
        let failed = FailingEvent {
            event,
            failure,
            row_keys: Vec::new(),
            took,
        };
        self.fail_all(vec![failed], leases).await;
    }

    pub(super) fn row_keys(&self, prepared: &MatchedEvent) -> Vec<RowKeyEntry> {
        if self.grants.row_keys {
            prepared.row_keys()
        } else {
            Vec::new()
        }
    }

    /// Records failed attempts in one transaction, and reports them to the observer.
    pub(super) async fn fail_all(&self, all: Vec<FailingEvent<'_>>, leases: &Mutex<Leases>) {
        let waiting: Vec<i64> = all
            .iter()
            .filter(|failed| failed.event.waited_for == Some(Reason::WaitingForRow))
            .map(|failed| failed.event.seq)
            .collect();
        let waits = if waiting.is_empty() {
            HashMap::new()
        } else {
            match self.claims.store.read(ReadWaits(waiting)).await {
                Ok(waits) => waits,
                Err(error) => return self.claims.store_failed("record a failed attempt", &error),
            }
        };
        let mut records = Vec::with_capacity(all.len());
        for FailingEvent {
            event,
            failure,
            row_keys,
            took,
        } in all
        {
            let next =
                self.next_state(event, failure, waits.get(&event.seq).map(|wait| wait.since));
            let record = self.failure_record(event, leases, &failure.message, took, next);
            records.push((event, FailedAttempt { row_keys, ..record }, took));
        }
        self.record(&records, leases).await;
    }

    /// Makes an event wait for its effect to fit its table again, or for a lock. That uses up no attempt.
    pub(crate) async fn hold(
        &self,
        prepared: &MatchedEvent,
        leases: &Mutex<Leases>,
        hold: HoldDecision<'_>,
        took: Duration,
    ) {
        let (event, row_keys) = (&prepared.event, self.row_keys(prepared));
        let age = age(event, self.clock.now_ms());
        let pause = match hold.obstacle {
            HoldCause::Misfit | HoldCause::TableLock => age.clamp(MIN_HOLD, MAX_HOLD),
            // With jitter, each event is sometimes the first to be tried.
            HoldCause::RowLock => (age / 4)
                .clamp(MIN_ROW_HOLD, MAX_ROW_HOLD)
                .mul_f64(0.5 + fastrand::f64() / 2.0),
        };
        let (detail, message) = match hold.obstacle {
            HoldCause::Misfit => (Detail::WaitingForTable, StallMessage::Database(&hold.cause)),
            HoldCause::TableLock | HoldCause::RowLock => {
                (Detail::WaitingForLock, StallMessage::Lock(&hold.cause))
            }
        };
        let next = NextState {
            status: Status::Received,
            reason: Reason::EffectFailed,
            detail: Some(detail),
            next_attempt_in: Some(pause),
            refunds_attempt: true,
        };
        let message = message.to_string();
        let record = self.failure_record(event, leases, &message, took, next);
        self.record(
            &[(event, FailedAttempt { row_keys, ..record }, took)],
            leases,
        )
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
    pub(in crate::apply) async fn leave(
        &self,
        event: &ClaimedEvent,
        leases: &Mutex<Leases>,
        message: &str,
        next: NextState,
    ) {
        let record = self.failure_record(event, leases, message, Duration::ZERO, next);
        self.record(&[(event, record, Duration::ZERO)], leases)
            .await;
    }

    /// Writes records together. If that fails, it writes each alone, so that a lost lease affects only its own event.
    async fn record(&self, records: &[FailureRecord<'_>], leases: &Mutex<Leases>) {
        if records.len() > 1 && self.try_record(records, leases).await.is_ok() {
            return;
        }
        for record @ (event, ..) in records {
            // It may have been in the chunk of an earlier one, whose lease was lost.
            if lock_leases(leases).holding([event.seq].into_iter()) == 0 {
                continue;
            }
            match self.try_record(std::slice::from_ref(record), leases).await {
                Ok(()) => {}
                Err(Error::LostLease { .. }) => self.drop_lost_lease(event, leases).await,
                Err(error) => {
                    self.claims.store_failed("record a failed attempt", &error);
                    // Each further record would wait for its own timeout.
                    if matches!(error, Error::Store { source, .. } if matches!(source.kind(), DbErrorKind::Unavailable | DbErrorKind::Interrupted))
                    {
                        return;
                    }
                }
            }
        }
    }

    async fn try_record(
        &self,
        records: &[FailureRecord<'_>],
        leases: &Mutex<Leases>,
    ) -> Result<()> {
        let done: HashSet<i64> = records.iter().map(|(event, ..)| event.seq).collect();
        let transaction = RecordFailures {
            failed: records
                .iter()
                .map(|(_, failed, _)| failed.clone())
                .collect(),
            left: lock_leases(leases).remainders_after(|seq| done.contains(&seq)),
            lease_ms: self.claims.lease_ms(),
        };
        self.claims.store.write(transaction).await?;
        // They may be due again at once, and so may the events that waited for them.
        self.claims.wake.announce();
        lock_leases(leases).finish(|seq| done.contains(&seq));
        for (event, failed, took) in records {
            let StatusUpdate { status, reason, .. } = failed.settlement;
            lock_leases(leases).note(event.seq, || Answered {
                status,
                reason,
                answer: None,
            });
            self.claims.observer.settled(Settled {
                status,
                reason,
                message: failed.settlement.message.as_deref(),
                seconds: took.as_secs_f64(),
                ..settled(event)
            });
        }
        Ok(())
    }

    /// Decides whether the event waits, is retried or becomes a dead letter.
    fn next_state(
        &self,
        event: &ClaimedEvent,
        failure: &Failure,
        waits_since: Option<i64>,
    ) -> NextState {
        let (source, now_ms) = (self.sources.get(&event.source), self.clock.now_ms());
        if let Some(source) = source
            && failure.reason == Reason::WaitingForRow
        {
            // Time in a backlog or as a dead letter does not count as waiting.
            let since = if event.waited_for == Some(Reason::WaitingForRow) {
                waits_since.unwrap_or(event.received_at)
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
            return wait_for_row(waited, limit);
        }
        let retry = source.map(|source| source.retry).unwrap_or_default();
        retry_or_give_up(event, failure, retry, now_ms)
    }

    /// Builds the record of a failed attempt.
    fn failure_record(
        &self,
        event: &ClaimedEvent,
        leases: &Mutex<Leases>,
        message: &str,
        took: Duration,
        next_state: NextState,
    ) -> FailedAttempt {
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
        let message = event.private.to_stored(message);
        let reason = Some(reason);
        let ms = |span: Duration| i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
        let settlement = StatusUpdate {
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
        let waits = source.zip(lock_leases(leases).waited_for(event.seq));
        FailedAttempt {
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

pub(in crate::apply) fn age(event: &ClaimedEvent, now_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(now_ms.saturating_sub(event.received_at)).unwrap_or(0))
}

pub(in crate::apply) fn retry_or_give_up(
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
