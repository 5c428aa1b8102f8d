//! Applies the events of one transaction in order.
//! Each event is compared with its entity's state after the previous event.
//!
//! [`transaction`] creates a [`Batch`], calls [`Batch::process`] for each event, and stores the
//! results. The writes of an event are usually not run at once. They are buffered, so that those of
//! many events share a statement, until [`Batch::flush`].
//!
//! # If an event cannot be applied
//!
//! - **It is found out before any write.** The order makes the event wait, as for an earlier
//!   version, or refuses it. Or a value cannot be converted to its column's type. The event writes
//!   nothing, and gets the status `received` if it waits, or else `dead_letter`. The batch goes on
//!   and commits.
//! - **An effect fails, and the batch has no savepoints.** The error ends the transaction, and all
//!   events are rolled back. The worker runs them again, usually with savepoints. If the event was
//!   alone in its batch, the worker records its failure.
//! - **An effect fails in a savepoint.** Only that event is rolled back, and the others commit. It
//!   is listed in [`Batch::rolled_back`], and the worker records its failure afterwards. The whole
//!   transaction still ends if the effect timed out or was preempted, or if the event has locked
//!   more of the order than the batch had locked before.
//!
//! Example: the second of three events violates a check constraint. The first transaction is rolled
//! back. The next one commits the first and the third event, and the second then becomes a dead
//! letter.
//!
//! # Checking rows first
//!
//! A batch first assumes that every row which its events need exists, because asking would cost
//! round trips. If a write misses such a row, the transaction is rolled back. It runs again with
//! `checks_rows_first`: each decision then asks whether the rows exist, and each event's writes are
//! flushed before the next event is decided. On SQLite, rows are always checked first.
//!
//! If a write misses its row even then, the effect fails with the reason `waiting_for_row`. The
//! event is rolled back as after any other failure, but then waits for the row without using up an
//! attempt.

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

use sekali_db::Conn;
use sekali_db::error::{Error, Result};
use sekali_model::event::{ClaimedEvent, EntityKey, StoredAnswer};
use sekali_order::{ApplyOptions, Comparison, DecisionMode, Disposition, EffectDecision};
use sekali_sources::handler::Event;

use super::decide::decide;
use super::decide::settlement::{
    attempt_rows, dead_letter, encode_answers, status_update, waiting,
};
use super::load::{EventWithValues, SnapshotLoader, readable_ahead};
use super::prepare::MatchedEvent;
use super::write::messages::{MessageBuffer, PendingMessage};
use super::write::{
    EffectResult, EventEffect, RowsChanged, WriteBuffer, WriteStep, steps, take_transition,
};
use crate::store::{
    Attempt, PositionRow, StatusUpdate, conflicting, record_positions, settle, wake_followers,
    wake_transition_and_row_waits,
};

mod answers;
pub(super) mod outcome;
mod savepoints;
mod successors;
pub(super) mod transaction;
pub(super) mod waiting;

use outcome::{EventOutcome, RolledBack};

/// How a batch runs its effects.
#[derive(Clone, Copy)]
pub(crate) struct BatchOptions {
    /// Whether each event runs in a savepoint.
    pub(crate) uses_savepoints: bool,
    /// Whether decisions ask if the rows that they need exist. It is set after a try has failed.
    pub(crate) checks_rows_first: bool,
    /// The default timeout for the statements of one event.
    pub(crate) effect_timeout: Duration,
    /// On SQLite, an effect that has run for this long is interrupted if deliveries are waiting.
    pub(crate) preempt_after: Duration,
}

/// What became of one event, before its buffered writes have run.
struct EventDecision<'e> {
    update: StatusUpdate,
    /// How the event compares with its entity. `None` if the event waits.
    comparison: Option<Comparison>,
    /// What was decided for each plan. It is empty if the event waits or is a dead letter.
    effects: Vec<EffectDecision<'e>>,
}

/// The events of one transaction and their results so far.
pub(crate) struct Batch<'e> {
    events: &'e [EventWithValues<'e>],
    pub(crate) loader: SnapshotLoader<'e>,
    now_ms: i64,
    /// Whether decisions ask if rows exist.
    /// Each event's writes are then flushed at once, and not grouped with those of others.
    checks_rows_first: bool,
    /// Whether each event runs in a savepoint.
    uses_savepoints: bool,
    /// The events that have an entity, in batch order.
    entity_events: Vec<(&'e EntityKey, &'e ClaimedEvent)>,
    /// The `seq` of each event whose version conflicts with an event of an earlier transaction.
    conflicts: HashSet<i64>,
    /// The answers that handlers returned, by `seq`.
    handler_answers: Vec<(i64, StoredAnswer)>,
    /// Whether all positions were saved at the start of the transaction.
    positions_saved: bool,
    pub(crate) writes: WriteBuffer<'e>,
    /// The events that were decided and not rolled back, in order.
    /// That includes dead letters and events that wait.
    pub(crate) done: Vec<EventOutcome>,
    /// The events that failed and were rolled back to their savepoints.
    pub(crate) rolled_back: Vec<RolledBack>,
    /// The attempts of the last entries of `done`. They become rows at the next flush.
    pending_attempts: Vec<PendingAttempt<'e>>,
    /// How many entries of `done` have their status written to the inbox already.
    saved_statuses: usize,
    /// How many waiting events became due.
    pub(crate) woken: u64,
    /// The attempt rows of the events whose writes were flushed.
    pub(crate) attempts: Vec<Attempt>,
    /// The messages for the outbox.
    pub(crate) messages: MessageBuffer<'e>,
}

/// An attempt whose writes may still be buffered, so its outcome is not final.
struct PendingAttempt<'e> {
    comparison: Option<Comparison>,
    effects: Vec<EffectDecision<'e>>,
    took: Duration,
}

impl<'e> Batch<'e> {
    /// Creates a batch for events whose entities `loader` has locked.
    pub(crate) async fn begin(
        options: BatchOptions,
        conn: &mut Conn<'_>,
        events: &'e [EventWithValues<'e>],
        mut loader: SnapshotLoader<'e>,
        now_ms: i64,
    ) -> Result<Self> {
        let entity_events: Vec<(&EntityKey, &ClaimedEvent)> = events
            .iter()
            .filter_map(|event| Some((event.for_order.key()?, &event.matched.event)))
            .collect();

        // Only a version that counts changes is unique, so only such versions can conflict.
        let has_counted_versions = events
            .iter()
            .any(|event| event.matched.source.mapping.counts_changes());
        let conflicts = if has_counted_versions {
            conflicting(conn, &entity_events).await?
        } else {
            HashSet::new()
        };

        // Some sources compare an event with the other events of its entity, in this transaction or
        // another. Those are found by their positions, so the positions are saved now. Otherwise
        // they are saved with the results.
        let positions_saved = events
            .iter()
            .any(|event| event.matched.source.needs_entity_history());
        if positions_saved {
            record_positions(conn, entity_events.iter().map(position_row)).await?;

            let compared = events.iter().filter(|event| is_compared_with_recent(event));
            let keys = compared.filter_map(|event| event.for_order.key().cloned());
            loader.read_recent_ahead(conn, keys.collect()).await?;
        }

        // On SQLite a query needs no round trip, so assuming that rows exist would save nothing.
        let checks_rows_first = conn.is_local() || options.checks_rows_first;

        let matched = events.iter().map(|event| event.matched).collect();
        Ok(Self {
            events,
            loader,
            now_ms,
            checks_rows_first,
            uses_savepoints: options.uses_savepoints,
            entity_events,
            conflicts,
            handler_answers: Vec::new(),
            positions_saved,
            writes: WriteBuffer::new(
                options.effect_timeout,
                options.preempt_after,
                checks_rows_first,
            ),
            done: Vec::with_capacity(events.len()),
            rolled_back: Vec::new(),
            pending_attempts: Vec::with_capacity(events.len()),
            saved_statuses: 0,
            woken: 0,
            attempts: Vec::with_capacity(events.len()),
            messages: MessageBuffer::for_events(conn, matched).await?,
        })
    }

    /// Locks the guarded rows of many events at once, and reads their values.
    /// That saves each of those events a flush and a query.
    ///
    /// If a read fails, the error blames all events that shared it.
    pub(crate) async fn read_guards(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        // In these modes, each event's writes are flushed anyway.
        if self.checks_rows_first || self.uses_savepoints {
            return Ok(());
        }

        for plans in readable_ahead(self.events) {
            let (event_index, plan_index) = plans[0];
            let owner = EventEffect::new(event_index, self.events[event_index].matched, plan_index);
            let began = self.writes.begin_unbuffered(conn, owner.effect).await?;
            let read = self
                .loader
                .read_guarded_ahead(conn, self.events, &plans)
                .await;
            match self.writes.end_unbuffered(conn, owner, began, read) {
                Err(Error::Effect { failure, .. }) => {
                    let places = plans.iter().map(|(index, _)| *index).collect();
                    return Err(Error::Together { places, failure });
                }
                result => result?,
            }
        }
        Ok(())
    }

    /// Applies the event at `index`, adds its outcome to `done`, and wakes the events that waited
    /// for it.
    ///
    /// If the event was rolled back to its savepoint, it is added to `rolled_back` instead, and the
    /// result is still `Ok`. Any `Err` ends the transaction. It may be caused by an earlier event,
    /// whose buffered writes were flushed here.
    pub(crate) async fn process(&mut self, conn: &mut Conn<'_>, index: usize) -> Result<()> {
        let began = Instant::now();
        let matched = self.events[index].matched;
        let key = self.events[index].for_order.key();

        // With contiguous versions, the gate asks the database for gaps.
        // So the earlier events must be written first.
        let is_contiguous = matched.source.ordering.contiguous;
        if is_contiguous {
            self.save_statuses(conn).await?;
        }

        let decided = if self.uses_savepoints {
            self.apply_in_savepoint(conn, index).await?
        } else {
            Some(self.apply(conn, index).await?)
        };
        let Some(EventDecision {
            update,
            comparison,
            effects,
        }) = decided
        else {
            return Ok(());
        };

        self.loader
            .snapshot
            .finished
            .insert(update.seq, update.status);
        let took_transition = effects.iter().any(|effect| effect.new_state().is_some());
        let is_finished = !update.status.is_pending();
        self.done.push(EventOutcome {
            index,
            has_version_conflict: comparison
                .is_some_and(|comparison| comparison.has_version_conflict),
            is_version_regressed: comparison
                .is_some_and(|comparison| comparison.is_version_regressed),
            tie: comparison.and_then(|comparison| comparison.tie),
            update,
            took: Duration::ZERO,
        });
        self.pending_attempts.push(PendingAttempt {
            comparison,
            effects,
            took: began.elapsed(),
        });

        // Example: versions are contiguous, and version 3 arrived before version 2, so it waits.
        // Finishing version 2 wakes it.
        if let Some(key) = key
            && is_contiguous
            && is_finished
        {
            self.save_statuses(conn).await?;
            self.woken +=
                wake_followers(conn, key, matched.event.position.version, self.now_ms).await?;
        }

        // Events of the entity may be waiting for the state that this event has led to.
        if let Some(key) = key
            && took_transition
        {
            self.save_statuses(conn).await?;
            self.woken += wake_transition_and_row_waits(conn, key, self.now_ms).await?;
        }
        Ok(())
    }

    /// Runs the buffered writes. The outcomes of their events are then final, so it also builds
    /// their attempt rows.
    pub(crate) async fn flush(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        self.writes.flush(conn).await?;
        let mut results = self.writes.take_results();

        // The time of a grouped write is split evenly among the events.
        let sharing_events = u32::try_from(self.pending_attempts.len().max(1)).unwrap_or(u32::MAX);
        let time_share = self.writes.take_unattributed() / sharing_events;

        let first_pending = self.done.len() - self.pending_attempts.len();
        for (outcome, attempt) in self.done[first_pending..]
            .iter_mut()
            .zip(self.pending_attempts.drain(..))
        {
            let matched = self.events[outcome.index].matched;

            // A write may have found out what the decision could not know, such as that an update
            // found no row. The event's status is then derived again. It keeps its message unless
            // the new status has one.
            let mut decisions = attempt.effects;
            let is_own = |result: &mut EffectResult| result.event_index == outcome.index;
            let own_results = Vec::from_iter(results.extract_if(.., is_own));
            let has_results = !own_results.is_empty();
            note_results(matched, &mut decisions, own_results);
            if has_results && let Some(comparison) = &attempt.comparison {
                let revised = status_update(matched, &decisions, comparison);
                outcome.update = StatusUpdate {
                    message: revised.message.or(outcome.update.message.take()),
                    ..revised
                };
            }

            let decisions_json = serde_json::to_string(&decisions).unwrap_or_default();
            outcome.took = attempt.took + time_share;
            let rows = attempt_rows(
                matched,
                &outcome.update,
                decisions_json,
                self.now_ms,
                outcome.took,
            );
            self.attempts.extend(rows);
        }
        Ok(())
    }

    /// Flushes, and then writes the statuses so far to the inbox, so that later queries of this
    /// transaction see them.
    async fn save_statuses(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        self.flush(conn).await?;
        let answers = encode_answers(&self.answers());
        settle(conn, self.unsaved_statuses(), &answers, self.now_ms).await?;
        self.saved_statuses = self.done.len();
        self.loader.recent_ahead.clear();
        Ok(())
    }

    /// Lists the status updates that still have to be written to the inbox.
    pub(crate) fn unsaved_statuses(&self) -> impl Iterator<Item = &StatusUpdate> {
        self.done[self.saved_statuses..]
            .iter()
            .map(|outcome| &outcome.update)
    }

    /// Returns the positions of the events in `done`, unless all positions were saved at the start.
    pub(crate) fn unsaved_positions(&self) -> Vec<PositionRow<'e>> {
        if self.positions_saved {
            return Vec::new();
        }

        let done: HashSet<i64> = self.done.iter().map(|outcome| outcome.update.seq).collect();
        self.entity_events
            .iter()
            .filter(|(_, event)| done.contains(&event.seq))
            .map(position_row)
            .collect()
    }

    /// Decides an event, and runs or buffers its writes.
    ///
    /// An event that the order makes wait, or that is refused, writes nothing, and is returned as
    /// `Ok` with that status. An effect that fails is an `Err`.
    async fn apply(&mut self, conn: &mut Conn<'_>, index: usize) -> Result<EventDecision<'e>> {
        let event = &self.events[index];
        let matched = event.matched;

        let mode = DecisionMode::Apply(ApplyOptions {
            now_ms: self.now_ms,
            checks_rows_first: self.checks_rows_first,
            has_version_conflict: self.has_version_conflict(matched),
        });
        let decision = decide(conn, &mut self.loader, &mut self.writes, index, event, mode).await?;
        let comparison = decision.comparison;

        // All values are converted before the first write, so an event with a bad value has nothing
        // to roll back.
        let without_writes = |update: StatusUpdate| EventDecision {
            comparison: if update.status.is_pending() {
                None
            } else {
                Some(comparison)
            },
            update,
            effects: Vec::new(),
        };
        let steps = match steps(conn, &self.loader, event, decision.writes).await? {
            Ok(steps) => steps,
            Err(failure) => return Ok(without_writes(dead_letter(matched, &failure))),
        };
        match decision.disposition {
            Disposition::Apply => {}
            Disposition::Refuse(failure) => {
                return Ok(without_writes(dead_letter(matched, &failure)));
            }
            Disposition::Wait(reason, until_ms) => {
                return Ok(without_writes(waiting(matched, reason, until_ms)));
            }
        }

        self.writes.begin_event(conn, event.for_order.key()).await?;
        for (plan_index, step) in steps {
            let owner = EventEffect::new(index, matched, plan_index);
            self.run_step(conn, owner, step, comparison.is_late())
                .await?;
        }
        if self.checks_rows_first {
            self.writes.flush_event(conn).await?;
        }

        // The next event is decided against the order as this event leaves it.
        self.loader.snapshot.record(decision.changes);
        let mut update = status_update(matched, &decision.effects, &comparison);

        // This event may show that two earlier events with the same time were applied in the wrong
        // order.
        let mut note = None;
        for successor in &decision.successors {
            if self.write_again(conn, index, successor).await? {
                note = Some(format!(
                    "this event shows that {} is newer, so the rows of that event were written again",
                    successor.event.position.event_id
                ));
            }
        }
        update.message = update.message.or(note);

        if let Some(placement) = decision.placement {
            self.messages
                .assign_sort_keys(conn, matched, placement, None)
                .await?;
        }

        Ok(EventDecision {
            update,
            comparison: Some(comparison),
            effects: decision.effects,
        })
    }

    /// Passes a row, statements or a message to its buffer.
    /// A transition or a handler runs at once, after a flush.
    ///
    /// `is_stale` says whether a newer event of the entity was already applied.
    async fn run_step(
        &mut self,
        conn: &mut Conn<'_>,
        owner: EventEffect<'e>,
        step: WriteStep<'e>,
        is_stale: bool,
    ) -> Result<()> {
        let matched = owner.matched;

        match step {
            WriteStep::Row(row) => self.writes.add_row(conn, owner, row).await?,
            WriteStep::Statements(run) => self.writes.add_statements(conn, owner, run).await?,
            WriteStep::Transition(planned, on) => {
                take_transition(conn, &mut self.writes, owner, planned, on).await?
            }
            WriteStep::Message(planned) => self.messages.push(PendingMessage {
                matched,
                effect: owner.effect,
                planned,
                is_stale,
                has_derived_id: self.messages.earlier.derives_ids(matched.event.seq),
            }),
            WriteStep::Handler(handler) => {
                let (headers, body) = matched.payload.clone().unwrap_or_default();
                let event = Event::of(&matched.event, is_stale, headers, body);
                let answer = self.writes.run_handler(conn, owner, handler, event).await?;
                self.handler_answers.push((matched.event.seq, answer));
            }
        }
        Ok(())
    }

    /// Returns whether an earlier event of the entity, stored or in this batch, has the same
    /// version and different content.
    ///
    /// Example: two events both claim to be version 5 of an order, with different totals. The
    /// second has a conflict, and the first has none. Imported objects never conflict, and neither
    /// do versions that are times.
    fn has_version_conflict(&self, matched: &MatchedEvent) -> bool {
        let event = &matched.event;
        if !matched.source.mapping.counts_changes() || event.position.is_import() {
            return false;
        }
        if self.conflicts.contains(&event.seq) {
            return true;
        }

        // `conflicts` covers earlier transactions.
        // That leaves the events before this one in the batch.
        let Some(version) = event.position.version else {
            return false;
        };
        let mut entity_events = self.entity_events.iter();
        let Some(index) = entity_events.position(|(_, other)| other.seq == event.seq) else {
            return false;
        };
        let (key, _) = self.entity_events[index];
        self.entity_events[..index]
            .iter()
            .any(|(other_key, other)| {
                other.position.version == Some(version)
                    && !other.position.is_import()
                    && *other_key == key
                    && !is_same_content(event, other)
            })
    }
}

/// Adds what an event's writes have found out to the decisions about its effects.
fn note_results(
    matched: &MatchedEvent,
    decisions: &mut [EffectDecision<'_>],
    results: Vec<EffectResult>,
) {
    // An effect with a list has changed nothing only if each of its rows is equal.
    let mut are_all_equal = BTreeMap::new();
    for result in &results {
        if let RowsChanged::OneCompared { is_equal } = result.rows {
            *are_all_equal.entry(result.plan_index).or_insert(true) &= is_equal;
        }
    }
    for (plan_index, _) in are_all_equal.into_iter().filter(|(_, is_equal)| *is_equal) {
        decisions[plan_index].leave_rows_equal();
    }

    for result in results {
        let decision = &mut decisions[result.plan_index];
        let effect = matched.effect(result.plan_index);
        match result.rows {
            RowsChanged::OneAbsent => decision.miss_row(),
            RowsChanged::OneDeleted => {
                decision.lacks_deleted_row(effect.key().map_or("", |key| key.table()))
            }
            RowsChanged::ByStatement(rows) => decision.count_statements(rows),
            RowsChanged::OneCompared { .. } | RowsChanged::Unknown => {}
        }
    }
}

/// Returns whether an event's decision is nearly certain to ask for its entity's recent events.
/// Others ask only if they are late or tied.
fn is_compared_with_recent(event: &EventWithValues<'_>) -> bool {
    let is_replay = event.matched.event.before_replay.is_some();
    event.matched.source.mapping.links_events() && (event.for_order.needs_sort_key || is_replay)
}

fn position_row<'e>((key, event): &(&'e EntityKey, &'e ClaimedEvent)) -> PositionRow<'e> {
    (key, event.position.version, event.seq)
}

/// Compares the content of two events as the store does: by content hash if both have one, or else
/// by fingerprint.
fn is_same_content(event: &ClaimedEvent, other: &ClaimedEvent) -> bool {
    match (&event.content_hash, &other.content_hash) {
        (Some(hash), Some(other_hash)) => hash == other_hash,
        _ => event.fingerprint == other.fingerprint,
    }
}
