//! Records a failed attempt, and schedules a retry, holds the event or makes it a dead letter.
//!
//! The event's effects were rolled back or never ran, so this is a transaction of its own.
//! It needs the event's lease.
//!
//! | failure                                       | status        | uses up an attempt |
//! | --------------------------------------------- | ------------- | ------------------ |
//! | temporary, and attempts are left              | `failed`      | yes                |
//! | permanent, or on the last attempt             | `dead_letter` | yes                |
//! | a row is missing, within `wait_for_row`       | `received`    | no                 |
//! | a row is still missing after `wait_for_row`   | `dead_letter` | yes                |
//! | the event is held for a table or a lock       | `received`    | no                 |
//! | preempted within a minute of its arrival      | `received`    | no                 |
//!
//! The replay of a finished event is not retried. If it fails, the event gets its earlier state
//! back, and only the attempt's row shows the failure.

use std::collections::{HashMap, HashSet};
use std::sync::Mutex;
use std::time::Duration;

use sekali_db::error::{DbErrorKind, Error, Result};
use sekali_model::error::Failure;
use sekali_model::event::{Answered, ClaimedEvent};
use sekali_model::observer::Settled;
use sekali_model::reason::{Detail, Reason, Status};
use sekali_model::replayed::ReplayExtent;
use sekali_model::retry::{Retry, pause_before_next_check};

use super::{Worker, settled};
use crate::apply::decide::settlement::delivery_answer;
use crate::apply::prepare::MatchedEvent;
use crate::apply::schema_checks::{HoldCause, HoldDecision};
use crate::queue::claims::lock_leases;
use crate::store::row_keys::RowKeyEntry;
use crate::store::{
    Attempt, FailedAttempt, Leases, ReadWaits, RecordFailures, RunningReplay, StatusUpdate,
    stall_message,
};

/// Up to this age, an event can be preempted by incoming deliveries without using up attempts.
const PREEMPTION_GRACE: Duration = Duration::from_secs(60);

/// A held event is tried again after a pause as long as its age, within these bounds.
/// Usually the node that held it wakes it sooner.
const MIN_HOLD: Duration = Duration::from_secs(10);
const MAX_HOLD: Duration = Duration::from_secs(300);

/// Nothing wakes an event that waits for a row's lock.
/// It is tried again after a quarter of its age, within these bounds.
const MIN_ROW_HOLD: Duration = Duration::from_secs(2);
const MAX_ROW_HOLD: Duration = Duration::from_secs(60);

/// The event's next state after a failure.
pub(in crate::apply) struct NextState {
    pub(in crate::apply) status: Status,
    pub(in crate::apply) reason: Reason,
    pub(in crate::apply) detail: Option<Detail>,
    /// `None` for a dead letter.
    pub(in crate::apply) next_attempt_in: Option<Duration>,
    /// Whether this attempt does not count towards the source's `max_attempts`.
    pub(in crate::apply) refunds_attempt: bool,
}

/// An event that has failed.
pub(super) struct FailingEvent<'e> {
    pub(super) event: &'e ClaimedEvent,
    pub(super) failure: &'e Failure,
    /// The keys of the rows that the event would have written, so that a search for one of them
    /// finds the event.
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

    /// Records failed attempts in one transaction, and reports them to the observer.
    pub(super) async fn fail_all(&self, all: Vec<FailingEvent<'_>>, leases: &Mutex<Leases>) {
        // The next pause of an event that was already waiting for a row depends on when that wait
        // began.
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
            let waits_since_ms = waits.get(&event.seq).map(|wait| wait.since_ms);
            let next = self.next_state(event, failure, waits_since_ms);
            let record = self.failure_record(event, leases, &failure.message, took, next);
            records.push((event, FailedAttempt { row_keys, ..record }, took));
        }

        self.record(&records, leases).await;
    }

    /// Makes an event wait until its effect matches its table again, or until a lock is released.
    /// That uses up no attempt.
    pub(crate) async fn hold(
        &self,
        matched: &MatchedEvent,
        leases: &Mutex<Leases>,
        hold: HoldDecision<'_>,
        took: Duration,
    ) {
        let event = &matched.event;
        let row_keys = matched.row_keys();

        let age = age(event, self.clock.now_ms());
        let pause = match hold.cause {
            HoldCause::TableMismatch | HoldCause::TableLock => age.clamp(MIN_HOLD, MAX_HOLD),
            // With jitter, it is not always the same event that is due first, and so gets the try.
            HoldCause::RowLock => (age / 4)
                .clamp(MIN_ROW_HOLD, MAX_ROW_HOLD)
                .mul_f64(0.5 + fastrand::f64() / 2.0),
        };
        let detail = match hold.cause {
            HoldCause::TableMismatch => Detail::WaitingForTable,
            HoldCause::TableLock | HoldCause::RowLock => Detail::WaitingForLock,
        };
        let next = NextState {
            status: Status::Received,
            reason: Reason::EffectFailed,
            detail: Some(detail),
            next_attempt_in: Some(pause),
            refunds_attempt: true,
        };

        let message = stall_message(&hold.description);
        let record = self.failure_record(event, leases, &message, took, next);
        self.record(
            &[(event, FailedAttempt { row_keys, ..record }, took)],
            leases,
        )
        .await;
        hold.confirm_stored();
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
        self.record_next_state(event, leases, problem, next).await;
    }

    /// Stores the next state of an event that has run nothing, and ends its lease.
    pub(in crate::apply) async fn record_next_state(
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

    /// Writes records in one transaction.
    /// If that fails, it writes each alone, so that a lost lease affects only its own event.
    async fn record(&self, records: &[FailureRecord<'_>], leases: &Mutex<Leases>) {
        if records.len() > 1 && self.try_record(records, leases).await.is_ok() {
            return;
        }

        for record @ (event, ..) in records {
            // A lease is lost for a whole chunk, so this event may have gone with an earlier one.
            let is_leased = lock_leases(leases).leased_prefix_len([event.seq].into_iter()) > 0;
            if !is_leased {
                continue;
            }

            match self.try_record(std::slice::from_ref(record), leases).await {
                Ok(()) => {}
                Err(Error::LostLease { .. }) => self.drop_lost_lease(event, leases).await,
                Err(error) => {
                    self.claims.store_failed("record a failed attempt", &error);
                    // Each further record would wait for its own timeout.
                    if is_store_unresponsive(&error) {
                        return;
                    }
                }
            }
        }
    }

    /// Writes records in one transaction.
    /// After the commit, it drops the events' leases and reports them to the observer.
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
            remainders: lock_leases(leases).remainders_after(|seq| done.contains(&seq)),
            lease_ms: self.claims.lease_ms(),
        };
        self.claims.store.write(transaction).await?;

        // The events may be due again at once, and so may the events that waited for them.
        self.claims.wake.announce();
        lock_leases(leases).finish(|seq| done.contains(&seq));

        // A synchronous request may be waiting for the result.
        for (event, failed, took) in records {
            let StatusUpdate { status, reason, .. } = failed.update;
            lock_leases(leases).record_answer(event.seq, || Answered {
                status,
                reason,
                answer: None,
            });
            let message = failed.update.message.as_deref();
            self.claims.observer.settled(Settled {
                status,
                reason,
                message: message.map(|error| event.loggable(error)).as_deref(),
                seconds: took.as_secs_f64(),
                ..settled(event)
            });
        }
        Ok(())
    }

    /// Decides whether the event waits, is retried or becomes a dead letter.
    ///
    /// `waits_since_ms` is when the event began to wait for a row, if it was waiting before this
    /// attempt.
    fn next_state(
        &self,
        event: &ClaimedEvent,
        failure: &Failure,
        waits_since_ms: Option<i64>,
    ) -> NextState {
        let source = self.sources.get(&event.source);
        let now_ms = self.clock.now_ms();

        if let Some(source) = source
            && failure.reason == Reason::WaitingForRow
        {
            // The wait begins with the first try that misses the row.
            // Time in a backlog or as a dead letter does not count.
            //
            // Example: a dead letter from last week is redriven, and its row is absent.
            // It gets the full `wait_for_row`.
            let since_ms = if event.waited_for == Some(Reason::WaitingForRow) {
                waits_since_ms.unwrap_or(event.received_at)
            } else {
                now_ms
            };
            let waited =
                Duration::from_secs(u64::try_from((now_ms - since_ms) / 1000).unwrap_or(0));

            // While any event is held, no wait runs out, because the held event may be the one that
            // creates the row.
            let is_any_held =
                self.schema_checks.is_any_held() || self.schema_checks.rows.is_any_held();
            let limit = if is_any_held {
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
            mut status,
            reason,
            detail,
            mut next_attempt_in,
            refunds_attempt,
        } = next_state;

        // While a finished event waited for a retry, it would look like one that was never booked.
        if event.before_replay.is_some() && status == Status::Failed {
            status = Status::DeadLetter;
            next_attempt_in = None;
        }
        let replay = event.before_replay.clone().map(|before| RunningReplay {
            before,
            extent: ReplayExtent::All,
        });

        let message = event.private.to_stored(message);
        let to_ms = |span: Duration| i64::try_from(span.as_millis()).unwrap_or(i64::MAX);

        // An event that goes on waiting, or stays held, gets an attempt row only the first time.
        let waits_again = matches!(reason, Reason::WaitingForRow | Reason::EffectFailed)
            && status == Status::Received
            && event.waited_for == Some(reason);
        let attempt = if waits_again {
            None
        } else {
            Some(Attempt {
                seq: event.seq,
                attempt: event.attempt,
                started_at_ms: now_ms.saturating_sub(to_ms(took)),
                duration_us: i64::try_from(took.as_micros()).unwrap_or(i64::MAX),
                status,
                reason: Some(reason),
                message: Some(message.clone()),
                decisions: "[]".into(),
            })
        };

        let update = StatusUpdate {
            seq: event.seq,
            token: event.token.clone(),
            status,
            reason: Some(reason),
            detail,
            was_tried: event.waited_for.is_some(),
            message: Some(message),
            next_attempt_at_ms: None,
            attempts: event.attempt - i64::from(refunds_attempt),
            replay,
        };

        // If a synchronous delivery waits for the event, its answer is recorded too.
        let waiting_delivery = source.zip(lock_leases(leases).waiting_delivery_at_ms(event.seq));
        let answer = waiting_delivery
            .map(|(source, received_at_ms)| delivery_answer(source, &update, received_at_ms));

        FailedAttempt {
            answer,
            update,
            next_attempt_in_ms: next_attempt_in.map(to_ms),
            attempt,
            row_keys: Vec::new(),
            entity: event.entity(),
            version: event.position.version,
            has_followers: source.is_some_and(|source| source.ordering.contiguous),
        }
    }
}

/// Returns whether the database could not be reached, or did not answer in time.
fn is_store_unresponsive(error: &Error) -> bool {
    let Error::Store { source, .. } = error else {
        return false;
    };
    matches!(
        source.kind(),
        DbErrorKind::Unavailable | DbErrorKind::Interrupted
    )
}

/// Reschedules an event that needs a missing row.
/// Once it has `waited` for `limit`, it becomes a dead letter.
fn wait_for_row(waited: Duration, limit: Duration) -> NextState {
    if let Some(pause) = pause_before_next_check(waited, limit) {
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

/// Returns the time since the event arrived.
pub(in crate::apply) fn age(event: &ClaimedEvent, now_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(now_ms.saturating_sub(event.received_at)).unwrap_or(0))
}

/// Schedules a retry with backoff.
/// The event becomes a dead letter if the failure is permanent, or no attempt is left.
pub(in crate::apply) fn retry_or_give_up(
    event: &ClaimedEvent,
    failure: &Failure,
    retry: Retry,
    now_ms: i64,
) -> NextState {
    // On SQLite, a slow effect is preempted when deliveries wait.
    // That is not the event's fault, so it only costs attempts if it keeps happening.
    if failure.reason == Reason::Preempted && age(event, now_ms) < PREEMPTION_GRACE {
        return NextState {
            status: Status::Received,
            reason: failure.reason,
            detail: None,
            next_attempt_in: Some(retry.delay(1, fastrand::f64())),
            refunds_attempt: true,
        };
    }

    // A failure may ask for its own pause. That replaces the backoff, but adds no attempt.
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
