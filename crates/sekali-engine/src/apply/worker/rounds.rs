//! Runs apply transactions until each leased event is applied, has failed or was taken over by another worker.
//!
//! [`JobSchedule`] chooses the events of each round. This module runs the round and handles its outcome.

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
use crate::sources::effect::{Effect, EffectPlan};
use crate::store::{Leases, ReadLeasedEvents};

/// How a transaction ended.
enum RoundOutcome {
    Applied(BatchResult),
    /// Several events were rolled back, and not all of them need be faulty.
    FailedTogether(Error),
    FailedAlone(Failure),
    /// The one event needs a stored order that cannot be decoded.
    OrderUndecodable(Error),
    /// It has waited for another session's lock, and was rolled back.
    Locked(ForeignLock),
    LeaseLost,
    StoreDown(Error),
}

impl RoundOutcome {
    fn of(result: Result<Result<BatchResult, ForeignLock>, Error>, round: &NextBatch) -> Self {
        match result.map_err(blame_deferred_constraint) {
            Ok(Ok(applied)) => Self::Applied(applied),
            Ok(Err(lock)) => Self::Locked(lock),
            Err(
                error @ (Error::Effect { .. } | Error::Together { .. } | Error::LostLease { .. }),
            ) if round.range.len() > 1 => Self::FailedTogether(error),
            // A row was absent, which may mean something else if rows are checked first.
            Err(Error::Together { places, failure })
                if !round.checks_rows_first && !places.is_empty() =>
            {
                Self::FailedTogether(Error::Together { places, failure })
            }
            Err(Error::Effect { failure, .. } | Error::Together { failure, .. }) => {
                Self::FailedAlone(failure)
            }
            Err(Error::LostLease { .. }) => Self::LeaseLost,
            Err(error) if error.is_undecodable_order() => {
                if round.range.len() > 1 {
                    Self::FailedTogether(error)
                } else {
                    Self::OrderUndecodable(error)
                }
            }
            Err(error) => Self::StoreDown(error),
        }
    }
}

impl Worker {
    /// Applies events in short transactions. If effects take much longer than they did recently, the remaining events
    /// wait for a later claim.
    pub(crate) async fn apply(&self, events: &Arc<[MatchedEvent]>, leases: &Mutex<Leases>) {
        let events = &self.postpone_awaiting(events, leases).await;
        let mut schedule = JobSchedule::new(events);
        while let Some(round) = schedule.next(&self.claims, leases) {
            let batch = &events[round.range.clone()];
            let began = Instant::now();
            let result = self.run_round(events, &round, leases).await;
            let took = began.elapsed();
            match RoundOutcome::of(result, &round) {
                RoundOutcome::Applied(mut applied) => {
                    let finished = applied.done.len() + applied.rolled_back.len();
                    let attempted = &batch[..finished];
                    self.record_cost(attempted, applied.took);
                    self.fits.rows.note_applied(attempted);
                    for handed in applied.handed.drain(..) {
                        handed.reservation.hand_over(handed.chunk, handed.messages);
                    }
                    self.finish(events, round.range, &applied, leases).await;
                    schedule.advance(finished, applied.took);
                }
                RoundOutcome::FailedTogether(error) => {
                    self.claims.observer.rolled_back(batch.len());
                    self.record_cost(batch, took);
                    schedule.isolate(round, &error);
                }
                RoundOutcome::FailedAlone(failure) => {
                    self.record_cost(batch, took);
                    let index = round.range.start;
                    self.effects_failed(
                        events,
                        &[RolledBack {
                            index,
                            failure,
                            took,
                        }],
                        leases,
                    )
                    .await;
                    schedule.advance(1, took);
                }
                // A retry might run while an operator is halfway through the repair.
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
                    if let Err(error) = self.fits.after_lock(&self.claims.store, batch, &lock).await
                    {
                        return self.back_off(&[], leases, &error).await;
                    }
                    let is_explained = batch.iter().any(|one| self.fits.refusal(one).is_some());
                    let remaining = &events[round.range.start..];
                    match batch {
                        _ if is_explained => {}
                        [prepared] => {
                            self.claims.scheduler.record_failure(source_of(prepared));
                            let hold = self.fits.locked_out(prepared, lock);
                            self.hold(prepared, leases, hold, took).await;
                            schedule.advance(1, took);
                        }
                        _ => schedule.separate(round),
                    }
                    self.hold_obstructed(remaining, leases).await;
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

    /// Holds those of some events that are still leased, and would wait for a lock that is known by now.
    async fn hold_obstructed(&self, events: &[MatchedEvent], leases: &Mutex<Leases>) {
        for prepared in events {
            let is_leased = lock_leases(leases).holding([prepared.event.seq].into_iter()) > 0;
            if is_leased && let Some(hold) = self.fits.refusal(prepared) {
                self.hold(prepared, leases, hold, Duration::ZERO).await;
            }
        }
    }

    /// Runs a round's transaction. If it fails after one of its tables was altered, it runs again with the new types.
    async fn run_round(
        &self,
        events: &Arc<[MatchedEvent]>,
        round: &NextBatch,
        leases: &Mutex<Leases>,
    ) -> Result<Result<BatchResult, ForeignLock>, Error> {
        let store = &self.claims.store;
        loop {
            let changes = self.fits.tables.changes();
            let transaction = self.transaction(events, round, lock_leases(leases).clone());
            let error = match store.write_unless_locked(transaction).await {
                Ok(Ok(Some(applied))) => return Ok(Ok(applied)),
                Ok(Ok(None)) => continue,
                Ok(Err(lock)) => return Ok(Err(lock)),
                Err(error) => error,
            };
            let tables = self.fits.tables_of(&events[round.range.clone()]);
            if store.is_alone() || tables.is_empty() || !is_caused_by_statement(&error) {
                return Err(error);
            }
            let (fits, tables) = (
                self.fits.clone(),
                tables.into_iter().map(str::to_owned).collect(),
            );
            let refreshed = store.read(RefreshTables { fits, tables }).await;
            if refreshed.is_err() || self.fits.tables.changes() == changes {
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

    /// Records events whose effects failed. For a while, their sources share no transaction with other sources.
    async fn effects_failed(
        &self,
        events: &Arc<[MatchedEvent]>,
        failed: &[RolledBack],
        leases: &Mutex<Leases>,
    ) {
        for one in failed {
            self.claims
                .scheduler
                .record_failure(source_of(&events[one.index]));
        }
        self.fail_or_hold(events, failed, leases).await;
    }

    /// Records the failures of events, or holds those whose effects no longer fit their tables.
    pub(super) async fn fail_or_hold(
        &self,
        events: &Arc<[MatchedEvent]>,
        failed: &[RolledBack],
        leases: &Mutex<Leases>,
    ) {
        let waiting = failed
            .iter()
            .filter(|one| one.failure.reason == Reason::WaitingForRow);
        let note = NoteWaiting {
            sources: self.sources.clone(),
            owners: self.owners.clone(),
            events: events.clone(),
            indexes: waiting.map(|one| one.index).collect(),
        };
        if note.is_useful()
            && let Err(error) = self.claims.store.write(note).await
        {
            // The next attempt notes them.
            self.claims.store_failed(NoteWaiting::STEP, &error);
        }
        let mut all = Vec::with_capacity(failed.len());
        for RolledBack {
            index,
            failure,
            took,
        } in failed
        {
            let prepared = &events[*index];
            match self
                .fits
                .after_failure(&self.claims.store, prepared, failure.reason)
                .await
            {
                Ok(None) => all.push(FailingEvent {
                    event: &prepared.event,
                    failure,
                    row_keys: self.row_keys(prepared),
                    took: *took,
                }),
                Ok(Some(hold)) => self.hold(prepared, leases, hold, *took).await,
                // The leases of the rest are released, so they run again without having used up an attempt.
                Err(error) => {
                    self.claims.store_failed("check a failed effect", &error);
                    tokio::time::sleep(ERROR_BACKOFF).await;
                    break;
                }
            }
        }
        self.fail_all(all, leases).await;
    }

    /// Drops an event that another worker took over. A chunk is taken over as a whole, so this checks all other leases
    /// too.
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
            .read(leases, |taken| ReadLeasedEvents { taken })
            .await
        {
            self.claims
                .store_failed("read what is still claimed", &error);
        }
        // If the event still appears to be leased to this worker, that lease is left to expire.
        lock_leases(leases).forget(event.seq);
    }

    fn transaction(
        &self,
        events: &Arc<[MatchedEvent]>,
        round: &NextBatch,
        leases: Leases,
    ) -> Apply {
        let range = round.range.clone();
        let longest = events[range.clone()]
            .iter()
            .flat_map(|prepared| &prepared.source.effects)
            .filter_map(Effect::timeout)
            .max();
        let only = (range.len() == 1).then(|| &events[range.start]);
        let is_last_try = only
            .is_some_and(|only| only.event.attempt >= i64::from(only.source.retry.max_attempts));
        let budget = if self.claims.store.is_alone() {
            self.claims.limits.apply_budget
        } else {
            self.claims.limits.lease / 3
        };
        let options = BatchOptions {
            uses_savepoints: round.has_savepoints,
            checks_rows_first: round.checks_rows_first,
            effect_timeout: self.claims.limits.effect_timeout,
            preempt_after: if is_last_try {
                // On the last attempt, deliveries wait longer. Otherwise a slow event could never be applied under
                // steady load.
                self.claims.limits.effect_timeout / 4
            } else {
                self.claims.limits.apply_budget
            },
        };
        let plans = events[range.clone()]
            .iter()
            .flat_map(|prepared| &prepared.plans);
        let rows = plans.flat_map(|(_, plan)| plan).map(EffectPlan::len).sum();
        Apply {
            events: events.clone(),
            range,
            sources: self.sources.clone(),
            owners: self.owners.clone(),
            fits: self.fits.clone(),
            indexes_row_keys: self.grants.row_keys,
            leases,
            options,
            budget,
            effects_budget: self.claims.scheduler.claim_time_limit(),
            lease_ms: self.claims.lease_ms(),
            longest_effect: time_limit(
                longest
                    .unwrap_or_default()
                    .max(self.claims.limits.effect_timeout),
                rows,
            ),
            in_order: self.in_order.clone(),
            relay: self.relay.clone(),
            created_at: Instant::now(),
        }
    }

    /// Follows up on a commit: drops the leases, wakes consumers, reports the events and records those that failed.
    async fn finish(
        &self,
        all: &Arc<[MatchedEvent]>,
        range: Range<usize>,
        applied: &BatchResult,
        leases: &Mutex<Leases>,
    ) {
        let events = &all[range.clone()];
        self.claims.observer.applied_batch(applied.done.len());
        let done: HashSet<i64> = applied
            .done
            .iter()
            .map(|done| events[done.index].event.seq)
            .collect();
        lock_leases(leases).finish(|seq| done.contains(&seq));
        for done in &applied.done {
            let settlement = &done.settlement;
            let answer = applied
                .answers
                .iter()
                .find(|(seq, _)| *seq == settlement.seq);
            lock_leases(leases).note(settlement.seq, || Answered {
                status: settlement.status,
                reason: settlement.reason,
                answer: answer.map(|(_, answer)| answer.clone()),
            });
        }
        for problem in &applied.message_errors {
            tracing::error!(
                target: "sekali::worker::rounds",
                event = "message.build_failed",
                problem,
                "could not build a message; it is now a dead letter"
            );
        }
        if applied.has_woken {
            self.claims.wake.announce();
        } else if applied
            .done
            .iter()
            .any(|done| done.settlement.status.is_pending())
        {
            self.claims.wake.announce_scheduled();
        }
        if applied.has_messages {
            self.relay.iter().for_each(RelayHandover::note_queued);
            self.delivery_wakes.iter().for_each(WakeSignal::announce);
        }
        self.report(events, &applied.done);
        let failed = applied.rolled_back.iter().map(|one| RolledBack {
            index: range.start + one.index,
            failure: one.failure.clone(),
            took: one.took,
        });
        self.effects_failed(all, &Vec::from_iter(failed), leases)
            .await;
        self.wake_awaiting(events, &applied.done).await;
    }

    async fn back_off(&self, batch: &[MatchedEvent], leases: &Mutex<Leases>, error: &Error) {
        self.claims.store_failed("apply events", error);
        if let ([prepared], Error::Closed) = (batch, error) {
            // The store is running but the transaction returned nothing, so this event caused a panic.
            let failure = Failure {
                reason: Reason::EffectFailed,
                message: "the apply transaction panicked".into(),
                is_permanent: false,
                retry_after: None,
            };
            return self
                .fail(&prepared.event, leases, &failure, Duration::ZERO)
                .await;
        }
        // Sekali's own reads of a user's table fail in this way. The next claim holds the events whose effects do not fit.
        let failed = if is_caused_by_statement(error) {
            batch
        } else {
            &[]
        };
        for prepared in failed {
            let checked =
                self.fits
                    .after_failure(&self.claims.store, prepared, Reason::EffectFailed);
            if checked.await.is_err() {
                break;
            }
        }
        tokio::time::sleep(ERROR_BACKOFF).await;
    }

    fn report(&self, events: &[MatchedEvent], done: &[EventOutcome]) {
        for done in done {
            let event = &events[done.index].event;
            let since_occurred_ms = event
                .position
                .occurred_at
                .map(|at| self.clock.now_ms().saturating_sub(at / 1_000_000));
            self.claims.observer.settled(Settled {
                status: done.settlement.status,
                reason: done.settlement.reason,
                message: done.settlement.message.as_deref(),
                since_occurred_seconds: since_occurred_ms.map(|ms| ms as f64 / 1000.0),
                has_version_conflict: done.has_version_conflict,
                is_version_regressed: done.is_version_regressed,
                tie: done.tie,
                seconds: done.took.as_secs_f64(),
                ..settled(event)
            });
        }
    }
}

/// Returns whether the database refused a statement or a value, which a change to a table can cause.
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
