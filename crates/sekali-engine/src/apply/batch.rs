//! Applies the events of one transaction in order. Each event is compared with its entity's state after the previous
//! one.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::{ClaimedEvent, EntityKey, StoredAnswer};
use sekali_model::order::{Standing, TieRule};
use sekali_model::reason::{Reason, Status};

use super::decide::{
    Decision, attempt_rows, dead_letter, decide, encode_answers, lacks_grant, settlement, waiting,
};
use super::gate::{Comparison, Gate, gate};
use super::inherit::inherit;
use super::messages::{Messages, PendingMessage, derives_ids};
use super::order::{EventOrder, Ledger, Target};
use super::outcome::{EventOutcome, RolledBack};
use super::placement::{Compared, Occasion, Placing};
use super::prepare::Prepared;
use super::ready::{NotReady, Readying};
use super::steps::Step;
use super::transitions::{Readiness, check_transitions, take_transition};
use super::writes::{EffectResult, EventEffect, RowsChanged, Writes};
use crate::sources::handler::Event;
use crate::store::{
    Attempt, PositionRow, Settlement, conflicting, record_positions, settle, wake_followers,
    wake_steps,
};

mod answers;

mod savepoints;
mod successors;

/// How a batch runs its effects.
#[derive(Clone, Copy)]
pub(super) struct BatchOptions {
    /// Whether each event runs in a savepoint.
    pub(super) uses_savepoints: bool,
    /// Whether the events are readied [carefully](super::ready), because a first try has failed.
    pub(super) is_careful: bool,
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
    /// The entity of each event.
    keys: &'e [Option<EntityKey>],
    /// What each of its plans writes.
    targets: &'e [Vec<Target<'e>>],
    pub(super) ledger: Ledger<'e>,
    now: i64,
    /// Whether each event is readied carefully. Its writes are then flushed at once, instead of being grouped with others'.
    is_careful: bool,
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
    pub(super) messages: Messages<'e>,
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
        targets: &'e [Vec<Target<'e>>],
        ledger: Ledger<'e>,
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
        // SQLite has no round trips to save.
        let is_careful = conn.is_local() || options.is_careful;
        Ok(Self {
            events,
            keys,
            targets,
            ledger,
            now,
            is_careful,
            uses_savepoints: options.uses_savepoints,
            entity_events,
            conflicts,
            handler_answers: Vec::new(),
            positions_saved,
            writes: Writes::new(options.effect_timeout, options.preempt_after, is_careful),
            done: Vec::with_capacity(events.len()),
            rolled_back: Vec::new(),
            pending_attempts: Vec::with_capacity(events.len()),
            settled: 0,
            woken: 0,
            attempts: Vec::with_capacity(events.len()),
            messages: Messages::default(),
        })
    }

    /// Applies the event at `index`, records its outcome, and wakes the events that waited for it.
    pub(super) async fn process(&mut self, conn: &mut Conn<'_>, index: usize) -> Result<()> {
        let began = Instant::now();
        let prepared = &self.events[index];
        let key = self.keys[index].as_ref();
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
        let mut results = self.writes.take_results();
        let share = self.writes.take_unattributed()
            / u32::try_from(self.pending_attempts.len().max(1)).unwrap_or(u32::MAX);
        let first = self.done.len() - self.pending_attempts.len();
        for (done, attempt) in self.done[first..]
            .iter_mut()
            .zip(self.pending_attempts.drain(..))
        {
            let prepared = &self.events[done.index];
            let mut decisions = attempt.decisions;
            let mut has_results = false;
            for result in results.extract_if(.., |result| result.index == done.index) {
                has_results = true;
                note_result(prepared, &mut decisions, result);
            }
            if let Some(comparison) = attempt.comparison.filter(|_| has_results) {
                let settled = settlement(prepared, &decisions, comparison);
                done.settlement = Settlement {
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
    async fn apply(&mut self, conn: &mut Conn<'_>, index: usize) -> Result<EventDecision<'e>> {
        let (prepared, key, targets) = (
            &self.events[index],
            self.keys[index].as_ref(),
            &self.targets[index],
        );
        if let Some((key, state)) =
            key.and_then(|key| Some((key, self.ledger.entities.get_mut(key)?)))
        {
            inherit(conn, prepared, key, state).await?;
        }
        let entity = key.map(|key| (key, &self.ledger.entities[key]));
        let origins = entity.map(|(key, state)| state.origins(key)).transpose()?;
        let last_reset = origins.as_ref().and_then(|origins| origins.epoch);
        let comparison = match gate(
            conn,
            prepared,
            entity,
            last_reset,
            self.has_conflict(prepared),
            self.now,
        )
        .await?
        {
            Gate::Open(comparison) => comparison,
            Gate::WaitsUntil(until) => {
                return Ok(waiting(prepared, Reason::WaitingForVersion, until).into());
            }
        };
        let compared = Compared::if_for_app(prepared, entity, last_reset, comparison);
        let refused = |not_ready| {
            Ok(EventDecision {
                comparison: Some(comparison),
                ..give_up(prepared, not_ready)?.into()
            })
        };
        let mut decisions = decide(prepared, &comparison);
        let mut order = EventOrder::begin(
            conn,
            &self.ledger,
            prepared,
            key.zip(origins),
            comparison.standing,
        )
        .await?;
        let mut readying = Readying::new(prepared, &mut order, &mut self.ledger, self.is_careful);
        let steps = match readying.all(conn, targets, &mut decisions).await {
            Ok(steps) => steps,
            Err(not_ready) => return refused(not_ready),
        };
        let state = key.map(|key| &readying.ledger.entities[key]);
        match check_transitions(
            conn,
            &mut self.writes,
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
        if let Err(not_ready) = readying.record_transitions(conn, targets, &decisions).await {
            return refused(not_ready);
        }
        self.run_effects(conn, index, &decisions, steps).await?;
        let mut settlement = settlement(prepared, &decisions, comparison);
        order.finish(
            &mut self.ledger,
            settlement.status == Status::Processed,
            kept_state(prepared, &decisions),
        );
        // A late event may be the one that the tied events follow.
        let is_late =
            comparison.standing == Standing::Stale(Reason::OlderTime) && !comparison.precedes_reset;
        if let Some(key) = key.filter(|_| is_late || comparison.tie == Some(TieRule::Sequence)) {
            let note = self.write_successors(conn, index, key).await?;
            settlement.message = settlement.message.or(note);
        }
        if let Some(compared) = compared {
            self.place_messages(conn, prepared, &compared).await?;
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

    /// Completes an event's messages to applications.
    async fn place_messages(
        &mut self,
        conn: &mut Conn<'_>,
        prepared: &Prepared,
        compared: &Compared,
    ) -> Result<()> {
        let settlements = self.done.iter().map(|done| &done.settlement);
        let finished: Vec<i64> = settlements
            .filter(|done| done.status.is_applied())
            .map(|done| done.seq)
            .collect();
        let occasion = Occasion::Apply(&finished);
        self.messages
            .place(
                conn,
                &Placing {
                    prepared,
                    compared,
                    occasion,
                },
            )
            .await
    }

    /// Runs or buffers the effects of one event, in their configured order.
    async fn run_effects(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
        decisions: &[Decision<'_>],
        steps: Vec<Vec<Step<'e>>>,
    ) -> Result<()> {
        let prepared = &self.events[index];
        self.writes.begin(conn, self.keys[index].as_ref()).await?;
        for (place, (decision, steps)) in decisions.iter().zip(steps).enumerate() {
            let effect = &prepared.source.effects[prepared.plans[place].0];
            for step in steps {
                self.run_step(
                    conn,
                    EventEffect {
                        index,
                        place,
                        effect,
                        prepared,
                    },
                    step,
                    decision,
                )
                .await?;
            }
        }
        if self.is_careful {
            self.writes.flush_event(conn).await?;
        }
        Ok(())
    }

    async fn run_step(
        &mut self,
        conn: &mut Conn<'_>,
        owner: EventEffect<'e>,
        step: Step<'e>,
        decision: &Decision<'_>,
    ) -> Result<()> {
        let (prepared, is_stale) = (owner.prepared, decision.is_stale());
        match step {
            Step::Row(row) => self.writes.add_row(conn, owner, row).await?,
            Step::Statements(run) => self.writes.add_statements(conn, owner, run).await?,
            // A transition can be ignored after it was readied.
            Step::Transition(..) if !decision.runs() => {}
            Step::Transition(planned, on) => {
                take_transition(conn, &mut self.writes, owner, planned, on).await?
            }
            Step::Message(planned) => self.messages.push(PendingMessage {
                prepared,
                effect: owner.effect,
                planned,
                is_stale,
                has_derived_id: derives_ids(conn, prepared).await?,
            }),
            Step::Handler(handler) => {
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

/// Adds what a write has found out to the decision about its effect.
fn note_result(prepared: &Prepared, decisions: &mut [Decision<'_>], result: EffectResult) {
    let (decision, effect) = (
        &mut decisions[result.place],
        &prepared.source.effects[prepared.plans[result.place].0],
    );
    match result.rows {
        RowsChanged::OneAbsent => decision.miss_row(),
        RowsChanged::OneDeleted => {
            decision.lacks_deleted_row(effect.key().map_or("", |key| key.table()))
        }
        RowsChanged::ByStatement(rows) => decision.count_statements(rows),
        RowsChanged::Unknown => {}
    }
}

/// Returns the new state of the machine that keeps its state with the entity. A state in a user's column is not copied there.
fn kept_state<'d>(prepared: &Prepared, decisions: &'d [Decision<'_>]) -> Option<&'d str> {
    let mut effects = decisions.iter().zip(&prepared.plans);
    effects
        .find(|(_, (index, _))| prepared.source.effects[*index].keeps_state())?
        .0
        .new_state()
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

/// Makes a dead letter of an event that cannot be readied, unless the store is at fault.
fn give_up(prepared: &Prepared, not_ready: NotReady) -> Result<Settlement> {
    match not_ready {
        NotReady::Refused(failure) => Ok(dead_letter(prepared, &failure)),
        NotReady::LacksGrant(message) => Ok(lacks_grant(prepared, message)),
        NotReady::Store(error) => Err(error),
    }
}
