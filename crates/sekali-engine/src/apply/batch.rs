//! Applies the events of one transaction in order. Each event is compared with its entity's state after the previous
//! one.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::{ClaimedEvent, EntityKey, StoredAnswer};
use sekali_model::order::TieRule;
use sekali_model::reason::{Reason, Status};

use super::columns::EntityUpdate;
use super::decide::{
    Decision, attempt_rows, dead_letter, decide, encode_answers, settlement, waiting,
};
use super::gate::{Comparison, Gate, LockedEntity, gate};
use super::inherit::inherit;
use super::messages::PendingMessage;
use super::outcome::{EventOutcome, RolledBack};
use super::prepare::Prepared;
use super::tie::PositionedEvent;
use super::transitions::{Readiness, check_transitions};
use super::writes::{EventEffect, Writes};
use crate::sources::effect::{Effect, PlannedStatements};
use crate::sources::handler::Event;
use crate::store::{
    Attempt, PositionRow, Settlement, conflicting, record_positions, settle, wake_followers,
    wake_steps,
};

mod answers;
mod overtaken;
mod ready;
mod savepoints;
mod successors;

use ready::{ReadyPlan, ReadyPlans, ready_plans};

/// How a batch runs its effects.
#[derive(Clone, Copy)]
pub(super) struct BatchOptions {
    /// Whether each event runs in a savepoint.
    pub(super) uses_savepoints: bool,
    /// The default timeout for the statements of one event.
    pub(super) effect_timeout: Duration,
    /// After this time an effect is interrupted if deliveries are waiting.
    pub(super) preempt_after: Duration,
}

/// The decisions about one event and its effects.
struct EventDecision<'e> {
    settlement: Settlement,
    comparison: Option<Comparison>,
    decisions: Vec<Decision<'e>>,
    /// Whether a state machine changed its state, which may unblock waiting events.
    took_transition: bool,
}

/// The decision for an event that runs no effect in this attempt.
impl From<Settlement> for EventDecision<'_> {
    fn from(settlement: Settlement) -> Self {
        Self {
            settlement,
            comparison: None,
            decisions: Vec::new(),
            took_transition: false,
        }
    }
}

/// The events of one transaction and their results so far.
pub(super) struct Batch<'e> {
    events: &'e [Prepared],
    now: i64,
    /// Whether writes are flushed after each event, instead of being grouped across events.
    flushes_each_event: bool,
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
    pub(super) writes: Writes<'e>,
    pub(super) done: Vec<EventOutcome>,
    pub(super) rolled_back: Vec<RolledBack>,
    /// The attempts of the last entries of `done`. They become rows at the next flush.
    pending_attempts: Vec<PendingAttempt<'e>>,
    /// How many entries of `done` are already written to the inbox.
    settled: usize,
    /// How many waiting events became due.
    pub(super) woken: u64,
    pub(super) attempts: Vec<Attempt>,
    /// The messages for the outbox.
    pub(super) messages: Vec<PendingMessage<'e>>,
}

/// An attempt whose writes may still be buffered, so its outcome is not final.
struct PendingAttempt<'e> {
    comparison: Option<Comparison>,
    decisions: Vec<Decision<'e>>,
    took: Duration,
}

impl<'e> Batch<'e> {
    pub(super) async fn begin(
        options: BatchOptions,
        conn: &mut Conn<'_>,
        events: &'e [Prepared],
        keys: &'e [Option<EntityKey>],
        now: i64,
    ) -> Result<Self> {
        let entity_events: Vec<(&EntityKey, &ClaimedEvent)> = keys
            .iter()
            .zip(events)
            .filter_map(|(key, prepared)| Some((key.as_ref()?, &prepared.event)))
            .collect();
        let conflicts = if events
            .iter()
            .any(|prepared| prepared.source.mapping.counts_changes())
        {
            conflicting(conn, &entity_events).await?
        } else {
            HashSet::new()
        };
        // Events of one entity find each other by these rows, in this transaction or another.
        let positions_saved = events
            .iter()
            .any(|prepared| prepared.source.needs_entity_history());
        if positions_saved {
            record_positions(conn, entity_events.iter().map(position_row)).await?;
        }
        Ok(Self {
            events,
            now,
            flushes_each_event: conn.is_local() || options.uses_savepoints,
            uses_savepoints: options.uses_savepoints,
            entity_events,
            conflicts,
            handler_answers: Vec::new(),
            positions_saved,
            writes: Writes::new(options.effect_timeout, options.preempt_after),
            done: Vec::with_capacity(events.len()),
            rolled_back: Vec::new(),
            pending_attempts: Vec::with_capacity(events.len()),
            settled: 0,
            woken: 0,
            attempts: Vec::with_capacity(events.len()),
            messages: Vec::new(),
        })
    }

    /// Applies the event at `index`, records its outcome, and wakes the events that waited for it.
    pub(super) async fn process(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
        entity: Option<LockedEntity<'e, '_>>,
    ) -> Result<()> {
        let began = Instant::now();
        let prepared = &self.events[index];
        let key = entity.as_ref().map(|entity| entity.key);
        let is_contiguous = prepared.source.ordering.contiguous;
        if is_contiguous {
            // The gate asks the database for gaps, so the earlier events must be written first.
            self.settle(conn).await?;
        }
        let decided = if self.uses_savepoints {
            self.apply_in_savepoint(conn, index, entity).await?
        } else {
            Some(self.apply(conn, index, entity).await?)
        };
        let Some(decided) = decided else {
            return Ok(());
        };
        let EventDecision {
            settlement,
            comparison,
            decisions,
            took_transition,
        } = decided;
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
            decisions,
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
    pub(super) async fn flush(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        self.writes.flush(conn).await?;
        let unchanged = self.writes.take_unchanged();
        let share = self.writes.take_unattributed()
            / u32::try_from(self.pending_attempts.len().max(1)).unwrap_or(u32::MAX);
        let first = self.done.len() - self.pending_attempts.len();
        for (done, attempt) in self.done[first..]
            .iter_mut()
            .zip(self.pending_attempts.drain(..))
        {
            let prepared = &self.events[done.index];
            let mut decisions = attempt.decisions;
            let is_unchanged = |effect: &Effect| {
                unchanged
                    .iter()
                    .any(|other| other.index == done.index && std::ptr::eq(other.effect, effect))
            };
            let unchanged_count = decisions
                .iter_mut()
                .zip(&prepared.plans)
                .filter(|(_, (effect, _))| is_unchanged(&prepared.source.effects[*effect]))
                .map(|(decision, _)| decision.mark_unchanged())
                .count();
            if let Some(comparison) = attempt.comparison
                && unchanged_count > 0
            {
                done.settlement = settlement(prepared, &decisions, comparison);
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

    pub(super) fn unsettled(&self) -> impl Iterator<Item = &Settlement> {
        self.done[self.settled..]
            .iter()
            .map(|done| &done.settlement)
    }

    /// Returns the positions of finished events that still have to be saved.
    pub(super) fn unsaved_positions(&self) -> Vec<PositionRow<'e>> {
        let done: HashSet<i64> = self.done.iter().map(|done| done.settlement.seq).collect();
        self.entity_events
            .iter()
            .filter(|(_, event)| !self.positions_saved && done.contains(&event.seq))
            .map(position_row)
            .collect()
    }

    /// Runs all checks that can make the event wait or fail, then its effects, and finally updates its entity.
    async fn apply(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
        mut entity: Option<LockedEntity<'e, '_>>,
    ) -> Result<EventDecision<'e>> {
        let prepared = &self.events[index];
        if let Some(LockedEntity { key, state }) = &mut entity {
            inherit(conn, prepared, key, state).await?;
        }
        let locked = entity.as_ref();
        let has_conflict = self.has_conflict(prepared);
        let comparison = match gate(conn, prepared, locked, has_conflict, self.now).await? {
            Gate::Open(comparison) => comparison,
            Gate::WaitsUntil(until) => {
                return Ok(waiting(prepared, Reason::WaitingForVersion, until).into());
            }
        };
        if let Some(LockedEntity { key, .. }) = locked
            && let Some(failure) = self.overtaken(conn, prepared, key).await?
        {
            return Ok(dead_letter(prepared, &failure).into());
        }
        let mut decisions = decide(prepared, &comparison);
        let mut update = None;
        if let Some(LockedEntity { key, state }) = locked {
            let begun = EntityUpdate::begin(
                conn,
                prepared,
                &PositionedEvent::of(prepared, key),
                state,
                comparison.standing,
            )
            .await?;
            update.insert(begun).limit(&mut decisions);
        }
        let plans = match ready_plans(conn, prepared, &decisions, update.as_ref()).await? {
            Ok(plans) => plans,
            Err(failure) => {
                return Ok(EventDecision {
                    comparison: Some(comparison),
                    ..dead_letter(prepared, &failure).into()
                });
            }
        };
        let state = locked.map(|entity| &*entity.state);
        let writes = &mut self.writes;
        match check_transitions(
            conn,
            writes,
            index,
            prepared,
            &mut decisions,
            state,
            self.now,
        )
        .await?
        {
            Readiness::Ready => {}
            Readiness::WaitsUntil(until, reason) => {
                return Ok(waiting(prepared, reason, until).into());
            }
            Readiness::Fails(failure) => return Ok(dead_letter(prepared, &failure).into()),
        }
        self.run_effects(conn, index, locked, &decisions, plans)
            .await?;
        let mut settlement = settlement(prepared, &decisions, comparison);
        if settlement.status == Status::Processed
            && let (Some(entity), Some(update)) = (&mut entity, update)
        {
            update.finish(&decisions, entity.state);
        }
        if comparison.tie == Some(TieRule::Sequence)
            && let Some(LockedEntity { key, state }) = entity
        {
            let note = self.write_successors(conn, index, key, state).await?;
            settlement.message = settlement.message.or(note);
        }
        Ok(EventDecision {
            settlement,
            comparison: Some(comparison),
            took_transition: decisions
                .iter()
                .any(|decision| decision.new_state().is_some()),
            decisions,
        })
    }

    /// Runs or buffers the effects of one event, in their configured order.
    async fn run_effects(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
        entity: Option<&LockedEntity<'e, '_>>,
        decisions: &[Decision<'_>],
        plans: ReadyPlans<'e>,
    ) -> Result<()> {
        let prepared = &self.events[index];
        let is_guarded = !entity.is_some_and(|entity| entity.state.was_reset);
        self.writes
            .begin(conn, entity.map(|entity| entity.key))
            .await?;
        for ((decision, (effect, _)), plan) in decisions.iter().zip(&prepared.plans).zip(plans) {
            // A transition can be ignored after its plan was made ready.
            if let Some(plan) = plan.filter(|_| decision.runs()) {
                let effect = &prepared.source.effects[*effect];
                let owner = EventEffect { index, effect };
                self.run_plan(conn, owner, plan, decision.is_stale(), is_guarded)
                    .await?;
            }
        }
        if self.flushes_each_event {
            self.writes.flush_event(conn).await?;
        }
        Ok(())
    }

    /// Runs or buffers one effect. `is_guarded` says whether a row's version column may block its write.
    async fn run_plan(
        &mut self,
        conn: &mut Conn<'_>,
        owner: EventEffect<'e>,
        plan: ReadyPlan<'e>,
        is_stale: bool,
        is_guarded: bool,
    ) -> Result<()> {
        let (prepared, effect) = (&self.events[owner.index], owner.effect);
        match plan {
            ReadyPlan::Row(row) => self.writes.add_row(conn, owner, row, is_guarded).await?,
            ReadyPlan::Statements(PlannedStatements { statements, cells }) => {
                self.writes
                    .add_statements(conn, owner, &statements.statement_batch, cells)
                    .await?;
            }
            ReadyPlan::Transition(transition) => {
                let began = self.writes.begin_unbuffered(conn, effect).await?;
                let result = transition.run(conn, prepared.source.time_offset()).await;
                self.writes.end_unbuffered(conn, owner, began, result)?;
            }
            ReadyPlan::Message(planned) => self.messages.push(PendingMessage {
                prepared,
                effect: effect.name(),
                planned,
                is_stale,
            }),
            ReadyPlan::Handler(handler) => {
                let (headers, body) = prepared.payload.clone().unwrap_or_default();
                let event = Event::of(&prepared.event, is_stale, headers, body);
                let answer = self.writes.run_handler(conn, owner, handler, event).await?;
                self.handler_answers.push((prepared.event.seq, answer));
            }
        }
        Ok(())
    }

    /// Returns whether an earlier event, stored or in this batch, has the same version and different content.
    fn has_conflict(&self, prepared: &Prepared) -> bool {
        let event = &prepared.event;
        if !prepared.source.mapping.counts_changes() {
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
                    && *other_key == key
                    && !is_same_content(event, other)
            })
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
