//! Runs apply transactions until each leased event is applied, has failed or was taken over by
//! another worker.
//!
//! A round is one transaction. [`JobSchedule`] chooses its events.
//! This module runs it, and handles its [`RoundOutcome`].
//!
//! Example: the second of three events violates a check constraint. The first round is rolled back
//! as a whole. The second round has a savepoint for each event, and commits the first and the
//! third. The second event is then recorded as a dead letter.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use sekali_db::error::{DbErrorKind, Error};
use sekali_db::{ForeignLock, Transaction as _};
use sekali_model::error::{Failure, chain};
use sekali_model::event::{Answered, ClaimedEvent};
use sekali_model::observer::Settled;
use sekali_model::reason::{Detail, Reason};
use sekali_sources::app::read_summary;
use sekali_sources::{Effect, EffectPlan};

use super::fail::FailingEvent;
use super::schedule::{JobSchedule, NextBatch};
use super::{Worker, settled};
use crate::apply::batch::BatchOptions;
use crate::apply::batch::outcome::{EventOutcome, RolledBack};
use crate::apply::batch::transaction::{Apply, BatchResult};
use crate::apply::batch::waiting::NoteWaiting;
use crate::apply::prepare::{MatchedEvent, source_of};
use crate::apply::schema_checks::RefreshTables;
use crate::apply::write::{blame_deferred_constraint, time_limit};
use crate::queue::claims::{ERROR_BACKOFF, RelayHandover, lock_leases};
use crate::queue::wake::WakeSignal;
use crate::store::{Leases, ReadLeasedEvents};

/// How a transaction ended.
enum RoundOutcome {
    /// The transaction has committed. Some of its events may have failed in their savepoints.
    Committed(BatchResult),
    /// The transaction was rolled back, and it is not certain which event is at fault, if any.
    /// The events run again.
    FailedTogether(Error),
    /// The only event of the round has failed.
    FailedAlone(Failure),
    /// The only event of the round needs a stored order that cannot be decoded.
    OrderUndecodable(Error),
    /// The transaction has waited for another session's lock, and was rolled back.
    Locked(ForeignLock),
    /// The transaction has written nothing, because the effects have to be checked first.
    TableChanged,
    /// Another worker has taken over the only event of the round.
    LeaseLost,
    /// Any other error, such as an unavailable database. It ends the job.
    StoreDown(Error),
}

/// The result of a round's transaction. The inner error is another session's lock, to which the
/// transaction has given way. `None` means that a table has changed.
type RoundResult = Result<Result<Option<BatchResult>, ForeignLock>, Error>;

impl RoundOutcome {
    fn of(result: RoundResult, round: &NextBatch) -> Self {
        let error = match result {
            Ok(Ok(Some(committed))) => return Self::Committed(committed),
            Ok(Ok(None)) => return Self::TableChanged,
            Ok(Err(lock)) => return Self::Locked(lock),
            Err(error) => blame_deferred_constraint(error),
        };

        let has_several_events = round.range.len() > 1;
        match error {
            Error::Effect { .. } | Error::Together { .. } | Error::LostLease { .. }
                if has_several_events =>
            {
                Self::FailedTogether(error)
            }
            // The event assumed that a row exists, and it was absent.
            // If rows are checked first, the event may still succeed.
            Error::Together { ref places, .. }
                if !round.checks_rows_first && !places.is_empty() =>
            {
                Self::FailedTogether(error)
            }
            Error::Effect { failure, .. } | Error::Together { failure, .. } => {
                Self::FailedAlone(failure)
            }
            Error::LostLease { .. } => Self::LeaseLost,
            _ if !error.is_undecodable_order() => Self::StoreDown(error),
            _ if has_several_events => Self::FailedTogether(error),
            _ => Self::OrderUndecodable(error),
        }
    }
}

impl Worker {
    /// Applies events in short transactions.
    ///
    /// It leaves the remaining events leased, for the caller to release, if the store fails, the
    /// node stops, or effects take much longer than they did recently.
    pub(crate) async fn apply(&self, events: &Arc<[MatchedEvent]>, leases: &Mutex<Leases>) {
        let events = &self.postpone_awaiting(events, leases).await;
        let mut schedule = JobSchedule::new(events);

        while let Some(round) = schedule.next(&self.claims, leases) {
            let batch = &events[round.range.clone()];
            let began = Instant::now();
            let result = self.run_round(events, &round, leases).await;
            let took = began.elapsed();

            match RoundOutcome::of(result, &round) {
                RoundOutcome::Committed(mut committed) => {
                    let finished = committed.done.len() + committed.rolled_back.len();
                    let attempted = &batch[..finished];
                    self.record_cost(attempted, committed.took);
                    self.schema_checks.rows.note_applied(attempted);
                    for handed in committed.handed.drain(..) {
                        handed.reservation.hand_over(handed.chunk, handed.messages);
                    }
                    self.after_commit(events, round.range, &committed, leases)
                        .await;
                    schedule.advance(finished, committed.took);
                }
                RoundOutcome::FailedTogether(error) => {
                    self.claims.observer.rolled_back(batch.len());
                    self.record_cost(batch, took);
                    schedule.isolate(round, &error);
                }
                RoundOutcome::FailedAlone(failure) => {
                    self.record_cost(batch, took);
                    let failed = RolledBack {
                        index: round.range.start,
                        failure,
                        took,
                    };
                    self.effects_failed(events, &[failed], leases).await;
                    schedule.advance(1, took);
                }
                // The event gets no retry, because that might run while an operator is halfway
                // through repairing the order.
                RoundOutcome::OrderUndecodable(error) => {
                    self.give_up(
                        &batch[0].event,
                        leases,
                        Reason::EffectFailed,
                        Detail::OrderUndecodable,
                        &chain(&error),
                    )
                    .await;
                    schedule.advance(1, took);
                }
                RoundOutcome::Locked(lock) => {
                    if let Err(error) = self
                        .schema_checks
                        .after_lock(&self.claims.store, batch, &lock)
                        .await
                    {
                        return self.back_off(&[], leases, &error).await;
                    }

                    // If a check has found the locked table, `hold_obstructed` holds its events.
                    // Otherwise only a transaction with a single event shows which event meets the
                    // lock.
                    let is_lock_known = batch
                        .iter()
                        .any(|matched| self.schema_checks.hold_before_try(matched).is_some());
                    let remaining = &events[round.range.start..];
                    if !is_lock_known {
                        if let [matched] = batch {
                            self.claims.scheduler.record_failure(source_of(matched));
                            let hold = self.schema_checks.hold_after_lock_wait(matched, lock);
                            self.hold(matched, leases, hold, took).await;
                            schedule.advance(1, took);
                        } else {
                            schedule.separate(round);
                        }
                    }
                    self.hold_obstructed(remaining, leases).await;
                }
                RoundOutcome::TableChanged => {
                    let store = &self.claims.store;
                    if let Err(error) = self.schema_checks.after_change(store, batch).await {
                        return self.back_off(&[], leases, &error).await;
                    }
                    self.hold_obstructed(&events[round.range.start..], leases)
                        .await;
                }
                RoundOutcome::LeaseLost => {
                    self.drop_lost_lease(&batch[0].event, leases).await;
                    schedule.advance(1, Duration::ZERO);
                }
                RoundOutcome::StoreDown(error) => {
                    return self.back_off(batch, leases, &error).await;
                }
            }
        }
    }

    /// Holds those of the events that are still leased and would meet an obstacle that is known by
    /// now, such as a lock.
    async fn hold_obstructed(&self, events: &[MatchedEvent], leases: &Mutex<Leases>) {
        for matched in events {
            let is_leased =
                lock_leases(leases).leased_prefix_len([matched.event.seq].into_iter()) > 0;
            if is_leased && let Some(hold) = self.schema_checks.hold_before_try(matched) {
                self.hold(matched, leases, hold, Duration::ZERO).await;
            }
        }
    }

    /// Runs a round's transaction.
    ///
    /// If the transaction fails after one of its tables was altered, it runs again with the new
    /// column types.
    async fn run_round(
        &self,
        events: &Arc<[MatchedEvent]>,
        round: &NextBatch,
        leases: &Mutex<Leases>,
    ) -> RoundResult {
        let store = &self.claims.store;
        loop {
            let changes_before = self.schema_checks.tables.changes();
            let transaction = self.transaction(events, round, lock_leases(leases).clone());
            let error = match store.write_unless_locked(transaction).await {
                Ok(Ok(Some(committed))) => return Ok(Ok(Some(committed))),
                Ok(Ok(None))
                    if self
                        .schema_checks
                        .is_unchecked(&events[round.range.clone()]) =>
                {
                    return Ok(Ok(None));
                }
                // The transaction has only stored the owner of a table, or has met a check.
                Ok(Ok(None)) => continue,
                Ok(Err(lock)) => return Ok(Err(lock)),
                Err(error) => error,
            };

            // The cached column types may be to blame.
            // On SQLite they are not, since each transaction begins by refreshing them.
            let tables = self.schema_checks.tables_of(&events[round.range.clone()]);
            if store.is_alone() || tables.is_empty() || !is_caused_by_statement(&error) {
                return Err(error);
            }
            let refresh = RefreshTables {
                watch: self.schema_checks.tables.clone(),
                tables: tables.into_iter().map(str::to_owned).collect(),
            };
            let refreshed = store.read(refresh).await;
            if refreshed.is_err() || self.schema_checks.tables.changes() == changes_before {
                return Err(error);
            }
        }
    }

    /// Reports to the scheduler how long these events took.
    fn record_cost(&self, events: &[MatchedEvent], took: Duration) {
        self.claims
            .scheduler
            .record_cost(events.iter().map(source_of), took);
    }

    /// Records events whose effects failed.
    /// For a while, their sources share no transaction with other sources.
    async fn effects_failed(
        &self,
        events: &Arc<[MatchedEvent]>,
        failed: &[RolledBack],
        leases: &Mutex<Leases>,
    ) {
        for event in failed {
            self.claims
                .scheduler
                .record_failure(source_of(&events[event.index]));
        }
        self.fail_or_hold(events, failed, leases).await;
    }

    /// Records the failures of events.
    /// If an event's effect no longer matches its table, the event is held instead.
    pub(super) async fn fail_or_hold(
        &self,
        events: &Arc<[MatchedEvent]>,
        failed: &[RolledBack],
        leases: &Mutex<Leases>,
    ) {
        // An event that waits for a row is noted with that row, so that the event which creates the
        // row can take its values.
        let waiting = failed
            .iter()
            .filter(|event| event.failure.reason == Reason::WaitingForRow);
        let note = NoteWaiting {
            sources: self.sources.clone(),
            owners: self.owners.clone(),
            events: events.clone(),
            indexes: waiting.map(|event| event.index).collect(),
        };
        if note.is_useful()
            && let Err(error) = self.claims.store.write(note).await
        {
            // The events are noted again at their next attempt.
            self.claims.store_failed(NoteWaiting::STEP, &error);
        }

        let mut failing = Vec::with_capacity(failed.len());
        for RolledBack {
            index,
            failure,
            took,
        } in failed
        {
            let matched = &events[*index];
            match self
                .schema_checks
                .after_failure(&self.claims.store, matched, failure.reason)
                .await
            {
                Ok(None) => failing.push(FailingEvent {
                    event: &matched.event,
                    failure,
                    row_keys: matched.row_keys(),
                    took: *took,
                }),
                Ok(Some(hold)) => self.hold(matched, leases, hold, *took).await,
                // This event and the later ones stay leased.
                // They are released with the job, and run again without losing an attempt.
                Err(error) => {
                    self.claims.store_failed("check a failed effect", &error);
                    tokio::time::sleep(ERROR_BACKOFF).await;
                    break;
                }
            }
        }

        self.fail_all(failing, leases).await;
    }

    /// Drops an event that another worker has taken over. A chunk is taken over as a whole, so this
    /// also reads which of the other events are still leased.
    pub(crate) async fn drop_lost_lease(&self, event: &ClaimedEvent, leases: &Mutex<Leases>) {
        tracing::warn!(
            target: "sekali::worker::rounds",
            event = "event.lease_lost",
            source = event.source,
            event_id = event.position.event_id,
            entity_id = event.entity_id,
            event_type = event.event_type,
            "the event was taken over by another worker; this attempt was rolled back"
        );

        if let Err(error) = self
            .claims
            .read_leased(leases, |taken| ReadLeasedEvents { leases: taken })
            .await
        {
            self.claims
                .store_failed("read what is still claimed", &error);
        }

        // If the event still appears to be leased to this worker, that lease is left to expire.
        lock_leases(leases).forget(event.seq);
    }

    /// Builds a round's transaction, with its time limits.
    fn transaction(
        &self,
        events: &Arc<[MatchedEvent]>,
        round: &NextBatch,
        leases: Leases,
    ) -> Apply {
        let limits = &self.claims.limits;
        let batch = &events[round.range.clone()];

        // SQLite has one writer, so deliveries wait for the whole transaction.
        // Elsewhere it only has to end well within its lease.
        let budget = if self.claims.store.is_alone() {
            limits.apply_budget
        } else {
            limits.lease / 3
        };

        // On an event's last attempt, deliveries wait longer.
        // Otherwise a slow event could never be applied under steady load.
        let is_last_try = match batch {
            [only] => only.event.attempt >= i64::from(only.source.retry.max_attempts),
            _ => false,
        };
        let preempt_after = if is_last_try {
            limits.effect_timeout / 4
        } else {
            limits.apply_budget
        };
        let options = BatchOptions {
            uses_savepoints: round.has_savepoints,
            checks_rows_first: round.checks_rows_first,
            effect_timeout: limits.effect_timeout,
            preempt_after,
        };

        // An effect may have a timeout of its own, and a write of many rows gets more time.
        let longest_timeout = batch
            .iter()
            .flat_map(|matched| &matched.source.effects)
            .filter_map(Effect::timeout)
            .fold(limits.effect_timeout, Duration::max);
        let plans = batch.iter().flat_map(|matched| &matched.plans);
        let row_count = plans
            .flat_map(|(_, plan)| plan)
            .map(EffectPlan::row_count)
            .sum();

        Apply {
            events: events.clone(),
            range: round.range.clone(),
            sources: self.sources.clone(),
            owners: self.owners.clone(),
            schema_checks: self.schema_checks.clone(),
            leases,
            options,
            budget,
            effects_budget: self.claims.scheduler.claim_time_limit(),
            lease_ms: self.claims.lease_ms(),
            longest_effect: time_limit(longest_timeout, row_count),
            in_order: self.in_order.clone(),
            relay: self.relay.clone(),
            created_at: Instant::now(),
        }
    }

    /// Follows up on the commit of `all[range]`: drops the leases, wakes consumers, reports the
    /// events and records those that failed.
    async fn after_commit(
        &self,
        all: &Arc<[MatchedEvent]>,
        range: Range<usize>,
        committed: &BatchResult,
        leases: &Mutex<Leases>,
    ) {
        let events = &all[range.clone()];
        self.claims.observer.applied_batch(committed.done.len());

        // The committed events are no longer leased, and synchronous requests can have their
        // answers.
        let done_seqs: HashSet<i64> = committed
            .done
            .iter()
            .map(|outcome| events[outcome.index].event.seq)
            .collect();
        lock_leases(leases).finish(|seq| done_seqs.contains(&seq));
        for outcome in &committed.done {
            let update = &outcome.update;
            let answer = committed.answers.iter().find(|(seq, _)| *seq == update.seq);
            lock_leases(leases).record_answer(update.seq, || Answered {
                status: update.status,
                reason: update.reason,
                answer: answer.map(|(_, answer)| answer.clone()),
            });
        }

        for problem in &committed.message_errors {
            tracing::error!(
                target: "sekali::worker::rounds",
                event = "message.build_failed",
                problem,
                "could not build a message; it is now a dead letter"
            );
        }

        // Announce the work that the commit has made due or scheduled.
        // Otherwise idle workers and relays would find it late.
        let is_waiting = |outcome: &EventOutcome| outcome.update.status.is_pending();
        if committed.has_woken {
            self.claims.wake.announce();
        } else if committed.done.iter().any(is_waiting) {
            self.claims.wake.announce_scheduled();
        }
        if committed.has_messages {
            self.relay.iter().for_each(RelayHandover::note_queued);
            self.delivery_wakes.iter().for_each(WakeSignal::announce);
        }

        self.report(events, &committed.done);

        // The events that were rolled back to their savepoints are still leased.
        // Their failures get a transaction of their own.
        let failed = committed.rolled_back.iter().map(|event| RolledBack {
            index: range.start + event.index,
            failure: event.failure.clone(),
            took: event.took,
        });
        self.effects_failed(all, &Vec::from_iter(failed), leases)
            .await;
        self.wake_awaiting(events, &committed.done).await;
    }

    /// Reports an error of the store, and pauses before the job ends.
    /// No event uses up an attempt, unless it has caused a panic.
    async fn back_off(&self, batch: &[MatchedEvent], leases: &Mutex<Leases>, error: &Error) {
        self.claims.store_failed("apply events", error);

        if let [matched] = batch
            && matches!(error, Error::Closed)
        {
            // The store is running but the transaction returned nothing, so this event caused a
            // panic.
            let failure = Failure {
                reason: Reason::EffectFailed,
                message: "the apply transaction panicked".into(),
                is_permanent: false,
                retry_after: None,
            };
            return self
                .fail(&matched.event, leases, &failure, Duration::ZERO)
                .await;
        }

        // If a user's table was altered, one of Sekali's own reads of it may be refused, which is
        // an error of the store. Check the effects now, so that the next claim holds the events of
        // those that no longer match.
        if is_caused_by_statement(error) {
            for matched in batch {
                let checked = self
                    .schema_checks
                    .after_failure(&self.claims.store, matched, Reason::EffectFailed)
                    .await;
                if checked.is_err() {
                    break;
                }
            }
        }

        tokio::time::sleep(ERROR_BACKOFF).await;
    }

    /// Reports the outcomes of committed events to the observer.
    fn report(&self, events: &[MatchedEvent], done: &[EventOutcome]) {
        for outcome in done {
            let event = &events[outcome.index].event;
            let since_occurred_ms = event
                .position
                .occurred_at
                .map(|time_ns| self.clock.now_ms().saturating_sub(time_ns / 1_000_000));
            // Which handlers ran is no error, and is too frequent to compare with the body.
            let error = outcome.update.message.as_deref();
            let error = error.filter(|message| read_summary(message).is_none());
            self.claims.observer.settled(Settled {
                status: outcome.update.status,
                reason: outcome.update.reason,
                message: error.map(|error| event.loggable(error)).as_deref(),
                since_occurred_seconds: since_occurred_ms.map(|ms| ms as f64 / 1000.0),
                has_version_conflict: outcome.has_version_conflict,
                is_version_regressed: outcome.is_version_regressed,
                tie: outcome.tie,
                seconds: outcome.took.as_secs_f64(),
                ..settled(event)
            });
        }
    }
}

/// Returns whether the database refused a statement or a value, which a change to a table can
/// cause.
fn is_caused_by_statement(error: &Error) -> bool {
    match error {
        Error::Effect { failure, .. } | Error::Together { failure, .. } => {
            !failure.reason.is_interruption()
        }
        Error::Store { source, .. } => {
            source.kind() == DbErrorKind::Other || source.kind().refuses_row()
        }
        _ => false,
    }
}
