//! Applies the events of one transaction in order. Each event is compared with its entity's state after the previous
//! one.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use sekali_db::Conn;
use sekali_db::error::{Error, Result};
use sekali_model::event::{ClaimedEvent, EntityKey, StoredAnswer};
use sekali_order::{ApplyOptions, Comparison, DecisionMode, Disposition, EffectDecision};

use super::decide::decide;
use super::decide::settlement::{
    attempt_rows, dead_letter, encode_answers, lacks_grant, settlement, waiting,
};
use super::load::{EventWithValues, SnapshotLoader, readable_ahead};
use super::prepare::MatchedEvent;
use super::write::messages::{MessageBuffer, PendingMessage, derives_ids};
use super::write::{
    EffectResult, EventEffect, RowsChanged, WriteBuffer, WriteStep, steps, take_transition,
};
use crate::sources::handler::Event;
use crate::store::{
    Attempt, PositionRow, StatusUpdate, conflicting, record_positions, settle, wake_followers,
    wake_steps,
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
    /// Whether rows are checked before the events are decided, because a first try has failed.
    pub(crate) checks_rows_first: bool,
    /// The default timeout for the statements of one event.
    pub(crate) effect_timeout: Duration,
    /// After this time an effect is interrupted if deliveries are waiting.
    pub(crate) preempt_after: Duration,
}

/// What became of one event, before its buffered writes have run.
struct EventDecision<'e> {
    settlement: StatusUpdate,
    /// `None` if it waits.
    comparison: Option<Comparison>,
    effects: Vec<EffectDecision<'e>>,
}

/// The events of one transaction and their results so far.
pub(crate) struct Batch<'e> {
    events: &'e [EventWithValues<'e>],
    pub(crate) loader: SnapshotLoader<'e>,
    now: i64,
    /// Whether rows are checked before an event is decided. Its writes are then flushed at once, instead of being grouped with others'.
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
    pub(crate) done: Vec<EventOutcome>,
    pub(crate) rolled_back: Vec<RolledBack>,
    /// The attempts of the last entries of `done`. They become rows at the next flush.
    pending_attempts: Vec<PendingAttempt<'e>>,
    /// How many entries of `done` are already written to the inbox.
    settled: usize,
    /// How many waiting events became due.
    pub(crate) woken: u64,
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
    pub(crate) async fn begin(
        options: BatchOptions,
        conn: &mut Conn<'_>,
        events: &'e [EventWithValues<'e>],
        loader: SnapshotLoader<'e>,
        now: i64,
    ) -> Result<Self> {
        let entity_events: Vec<(&EntityKey, &ClaimedEvent)> = events
            .iter()
            .filter_map(|planned| Some((planned.event.key()?, &planned.prepared.event)))
            .collect();
        let conflicts = if events
            .iter()
            .any(|planned| planned.prepared.source.mapping.counts_changes())
        {
            conflicting(conn, &entity_events).await?
        } else {
            HashSet::new()
        };
        // Events of one entity find each other by these rows, in this transaction or another.
        let positions_saved = events
            .iter()
            .any(|planned| planned.prepared.source.needs_entity_history());
        if positions_saved {
            record_positions(conn, entity_events.iter().map(position_row)).await?;
        }
        // SQLite has no round trips to save.
        let checks_rows_first = conn.is_local() || options.checks_rows_first;
        Ok(Self {
            events,
            loader,
            now,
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
            settled: 0,
            woken: 0,
            attempts: Vec::with_capacity(events.len()),
            messages: MessageBuffer::default(),
        })
    }

    /// Locks the guarded rows of many events at once, and reads their values.
    pub(crate) async fn read_guards(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        // Each event's writes are flushed anyway.
        if self.checks_rows_first || self.uses_savepoints {
            return Ok(());
        }
        for plans in readable_ahead(self.events) {
            let (index, place) = plans[0];
            let owner = EventEffect::new(index, self.events[index].prepared, place);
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

    /// Applies the event at `index`, records its outcome, and wakes the events that waited for it.
    pub(crate) async fn process(&mut self, conn: &mut Conn<'_>, index: usize) -> Result<()> {
        let began = Instant::now();
        let prepared = self.events[index].prepared;
        let key = self.events[index].event.key();
        let is_contiguous = prepared.source.ordering.contiguous;
        if is_contiguous {
            // The gate asks the database for gaps, so the earlier events must be written first.
            self.settle(conn).await?;
        }
        let decided = if self.uses_savepoints {
            self.apply_in_savepoint(conn, index).await?
        } else {
            Some(self.apply(conn, index).await?)
        };
        let Some(EventDecision {
            settlement,
            comparison,
            effects,
        }) = decided
        else {
            return Ok(());
        };
        self.loader
            .snapshot
            .finished
            .insert(settlement.seq, settlement.status);
        // A new state may unblock waiting events.
        let took_transition = effects.iter().any(|effect| effect.new_state().is_some());
        let is_finished = !settlement.status.is_pending();
        self.done.push(EventOutcome {
            index,
            has_version_conflict: comparison
                .is_some_and(|comparison| comparison.has_version_conflict),
            is_version_regressed: comparison
                .is_some_and(|comparison| comparison.is_version_regressed),
            tie: comparison.and_then(|comparison| comparison.tie),
            settlement,
            took: Duration::ZERO,
        });
        self.pending_attempts.push(PendingAttempt {
            comparison,
            effects,
            took: began.elapsed(),
        });
        if let Some(key) = key
            && is_contiguous
            && is_finished
        {
            self.settle(conn).await?;
            self.woken +=
                wake_followers(conn, key, prepared.event.position.version, self.now).await?;
        }
        if let Some(key) = key
            && took_transition
        {
            self.settle(conn).await?;
            self.woken += wake_steps(conn, key, self.now).await?;
        }
        Ok(())
    }

    /// Runs the buffered writes and creates the attempt rows of their events.
    pub(crate) async fn flush(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        self.writes.flush(conn).await?;
        let mut results = self.writes.take_results();
        let share = self.writes.take_unattributed()
            / u32::try_from(self.pending_attempts.len().max(1)).unwrap_or(u32::MAX);
        let first = self.done.len() - self.pending_attempts.len();
        for (done, attempt) in self.done[first..]
            .iter_mut()
            .zip(self.pending_attempts.drain(..))
        {
            let prepared = self.events[done.index].prepared;
            let mut decisions = attempt.effects;
            let mut has_results = false;
            for result in results.extract_if(.., |result| result.index == done.index) {
                has_results = true;
                note_result(prepared, &mut decisions, result);
            }
            if has_results && let Some(comparison) = &attempt.comparison {
                let settled = settlement(prepared, &decisions, comparison);
                done.settlement = StatusUpdate {
                    message: settled.message.or(done.settlement.message.take()),
                    ..settled
                };
            }
            let decisions_json = serde_json::to_string(&decisions).unwrap_or_default();
            done.took = attempt.took + share;
            let rows = attempt_rows(
                prepared,
                &done.settlement,
                decisions_json,
                self.now,
                done.took,
            );
            self.attempts.extend(rows);
        }
        Ok(())
    }

    /// Flushes, then writes the status of each finished event to the inbox.
    async fn settle(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        self.flush(conn).await?;
        let answers = encode_answers(&self.answers());
        settle(conn, self.unsettled(), &answers, self.now).await?;
        self.settled = self.done.len();
        Ok(())
    }

    pub(crate) fn unsettled(&self) -> impl Iterator<Item = &StatusUpdate> {
        self.done[self.settled..]
            .iter()
            .map(|done| &done.settlement)
    }

    /// Returns the positions of finished events that still have to be saved.
    pub(crate) fn unsaved_positions(&self) -> Vec<PositionRow<'e>> {
        let done: HashSet<i64> = self.done.iter().map(|done| done.settlement.seq).collect();
        self.entity_events
            .iter()
            .filter(|(_, event)| !self.positions_saved && done.contains(&event.seq))
            .map(position_row)
            .collect()
    }

    /// Decides an event, and runs its writes unless it waits or fails.
    async fn apply(&mut self, conn: &mut Conn<'_>, index: usize) -> Result<EventDecision<'e>> {
        let planned = &self.events[index];
        let prepared = planned.prepared;
        let occasion = DecisionMode::Apply(ApplyOptions {
            now_ms: self.now,
            checks_rows_first: self.checks_rows_first,
            has_version_conflict: self.has_conflict(prepared),
        });
        let decision = decide(
            conn,
            &mut self.loader,
            &mut self.writes,
            index,
            planned,
            occasion,
        )
        .await?;
        let comparison = decision.comparison;
        let unapplied = |settlement: StatusUpdate| EventDecision {
            comparison: (!settlement.status.is_pending()).then_some(comparison),
            settlement,
            effects: Vec::new(),
        };
        let steps = match (
            steps(conn, &self.loader, planned, decision.writes).await?,
            decision.disposition,
        ) {
            (Ok(steps), Disposition::Apply) => steps,
            (Err(failure), _) | (_, Disposition::Refuse(failure)) => {
                return Ok(unapplied(dead_letter(prepared, &failure)));
            }
            (_, Disposition::LacksGrant(message)) => {
                return Ok(unapplied(lacks_grant(prepared, message)));
            }
            (_, Disposition::Wait(reason, until)) => {
                return Ok(unapplied(waiting(prepared, reason, until)));
            }
        };
        self.writes.begin(conn, planned.event.key()).await?;
        for (place, step) in steps {
            let owner = EventEffect::new(index, prepared, place);
            self.run_step(conn, owner, step, comparison.is_late())
                .await?;
        }
        if self.checks_rows_first {
            self.writes.flush_event(conn).await?;
        }
        self.loader.snapshot.record(decision.changes);
        let mut settlement = settlement(prepared, &decision.effects, &comparison);
        let mut note = None;
        for successor in &decision.successors {
            if self.write_again(conn, index, successor).await? {
                note = Some(format!(
                    "this event shows that {} is newer, so the rows of that event were written again",
                    successor.event.position.event_id
                ));
            }
        }
        settlement.message = settlement.message.or(note);
        if let Some(placement) = decision.placement {
            self.messages.place(conn, prepared, placement, None).await?;
        }
        Ok(EventDecision {
            settlement,
            comparison: Some(comparison),
            effects: decision.effects,
        })
    }

    /// Runs or buffers a step. `is_stale` says whether a newer event of the entity was already applied.
    async fn run_step(
        &mut self,
        conn: &mut Conn<'_>,
        owner: EventEffect<'e>,
        step: WriteStep<'e>,
        is_stale: bool,
    ) -> Result<()> {
        let prepared = owner.prepared;
        match step {
            WriteStep::Row(row) => self.writes.add_row(conn, owner, row).await?,
            WriteStep::Statements(run) => self.writes.add_statements(conn, owner, run).await?,
            WriteStep::Transition(planned, on) => {
                take_transition(conn, &mut self.writes, owner, planned, on).await?
            }
            WriteStep::Message(planned) => self.messages.push(PendingMessage {
                prepared,
                effect: owner.effect,
                planned,
                is_stale,
                has_derived_id: derives_ids(conn, prepared).await?,
            }),
            WriteStep::Handler(handler) => {
                let (headers, body) = prepared.payload.clone().unwrap_or_default();
                let event = Event::of(&prepared.event, is_stale, headers, body);
                let answer = self.writes.run_handler(conn, owner, handler, event).await?;
                self.handler_answers.push((prepared.event.seq, answer));
            }
        }
        Ok(())
    }

    /// Returns whether an earlier event, stored or in this batch, has the same version and different content.
    fn has_conflict(&self, prepared: &MatchedEvent) -> bool {
        let event = &prepared.event;
        if !prepared.source.mapping.counts_changes() || event.position.is_import() {
            return false;
        }
        if self.conflicts.contains(&event.seq) {
            return true;
        }
        let index = self
            .entity_events
            .iter()
            .position(|(_, other)| other.seq == event.seq);
        let (Some(index), Some(version)) = (index, event.position.version) else {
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

/// Adds what a write has found out to the decision about its effect.
fn note_result(
    prepared: &MatchedEvent,
    decisions: &mut [EffectDecision<'_>],
    result: EffectResult,
) {
    let decision = &mut decisions[result.place];
    let effect = prepared.effect(result.place);
    match result.rows {
        RowsChanged::OneAbsent => decision.miss_row(),
        RowsChanged::OneDeleted => {
            decision.lacks_deleted_row(effect.key().map_or("", |key| key.table()))
        }
        RowsChanged::ByStatement(rows) => decision.count_statements(rows),
        RowsChanged::Unknown => {}
    }
}

fn position_row<'e>((key, event): &(&'e EntityKey, &'e ClaimedEvent)) -> PositionRow<'e> {
    (key, event.position.version, event.seq)
}

/// Compares the content of two events as the store does.
fn is_same_content(one: &ClaimedEvent, other: &ClaimedEvent) -> bool {
    match (&one.content_hash, &other.content_hash) {
        (Some(one), Some(other)) => one == other,
        _ => one.fingerprint == other.fingerprint,
    }
}
