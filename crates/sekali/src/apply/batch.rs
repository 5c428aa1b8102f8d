//! The events of one apply transaction, each held against its entity as the events before it left that.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use super::columns::EntityUpdate;
use super::decide::{Decision, attempt_rows, decide, given_up, settlement, waiting};
use super::gate::{Gate, Verdict, gate};
use super::inherit::inherit;
use super::messages::PendingMessage;
use super::prepare::Prepared;
use super::steps::{Readiness, judge};
use super::tie::Placed;
use super::transaction::{Apply, EventOutcome};
use super::writes::Writes;
use crate::db::Conn;
use crate::model::error::Result;
use crate::model::event::{ClaimedEvent, EntityKey, StoredAnswer};
use crate::model::order::TieRule;
use crate::model::reason::{Reason, Status};
use crate::sources::effect::{Effect, EffectAction, Plan};
use crate::sources::handler::Event;
use crate::store::{
    Attempt, EntityState, PositionRow, Settlement, conflicting, note_positions, settle,
    wake_followers, wake_steps,
};

mod answers;
mod overtaken;
mod rows;
mod savepoints;
mod successors;

pub(super) use answers::kept;
use rows::convert_rows;
pub(super) use savepoints::RolledBack;

/// What was decided about one event.
struct EventDecision<'e> {
    settlement: Settlement,
    verdict: Option<Verdict>,
    decisions: Vec<Decision<'e>>,
    /// Whether a state machine took a step, so that others may follow.
    took_step: bool,
}

/// An event that has no effect now.
impl From<Settlement> for EventDecision<'_> {
    fn from(settlement: Settlement) -> Self {
        Self {
            settlement,
            verdict: None,
            decisions: Vec::new(),
            took_step: false,
        }
    }
}

/// The events of one transaction, as far as it came.
pub(super) struct Batch<'e> {
    events: &'e [Prepared],
    now: i64,
    /// Whether each event's writes go alone.
    is_careful: bool,
    /// Whether an event that fails is undone alone.
    uses_savepoints: bool,
    /// The events that are about an entity, in their order.
    about: Vec<(&'e EntityKey, &'e ClaimedEvent)>,
    /// The events whose versions others claim that came in earlier transactions.
    conflicts: HashSet<i64>,
    /// What handlers answered.
    given: Vec<(i64, StoredAnswer)>,
    /// Whether the positions of the events are noted already.
    is_noted: bool,
    pub(super) writes: Writes<'e>,
    pub(super) done: Vec<EventOutcome>,
    pub(super) rolled_back: Vec<RolledBack>,
    /// What has to be told about the last of those, once their writes were done.
    pending_attempts: Vec<PendingAttempt<'e>>,
    /// How many of those that are done are settled.
    settled: usize,
    /// How many waiting events became due.
    pub(super) woken: u64,
    pub(super) attempts: Vec<Attempt>,
    /// What the events are handed on as.
    pub(super) handed: Vec<PendingMessage<'e>>,
}

/// An event whose writes may wait still, so that its outcome is not known whole.
struct PendingAttempt<'e> {
    verdict: Option<Verdict>,
    decisions: Vec<Decision<'e>>,
    took: Duration,
}

impl<'e> Batch<'e> {
    pub(super) async fn begin(
        apply: &Apply,
        conn: &mut Conn<'_>,
        (events, keys): (&'e [Prepared], &'e [Option<EntityKey>]),
        now: i64,
    ) -> Result<Self> {
        let about: Vec<(&EntityKey, &ClaimedEvent)> = keys
            .iter()
            .zip(events)
            .filter_map(|(key, prepared)| Some((key.as_ref()?, &prepared.event)))
            .collect();
        let conflicts = if events
            .iter()
            .any(|prepared| prepared.source.mapping.counts_changes())
        {
            conflicting(conn, &about).await?
        } else {
            HashSet::new()
        };
        // The others of its entity are found by that, in this transaction or another.
        let looks_around = |prepared: &Prepared| prepared.source.looks_around();
        let is_noted = events.iter().any(looks_around);
        if is_noted {
            note_positions(conn, about.iter().map(noted)).await?;
        }
        Ok(Self {
            events,
            now,
            is_careful: conn.is_local() || apply.uses_savepoints,
            uses_savepoints: apply.uses_savepoints,
            about,
            conflicts,
            given: Vec::new(),
            is_noted,
            writes: Writes::new(apply.effect_timeout, apply.gives_way_after),
            done: Vec::with_capacity(events.len()),
            rolled_back: Vec::new(),
            pending_attempts: Vec::with_capacity(events.len()),
            settled: 0,
            woken: 0,
            attempts: Vec::with_capacity(events.len()),
            handed: Vec::new(),
        })
    }

    /// Applies the next event.
    pub(super) async fn take(
        &mut self,
        conn: &mut Conn<'_>,
        (index, prepared): (usize, &'e Prepared),
        entity: Option<(&'e EntityKey, &mut EntityState)>,
    ) -> Result<()> {
        let began = Instant::now();
        let key = entity.as_ref().map(|(key, _)| *key);
        let is_contiguous = prepared.source.ordering.contiguous;
        if is_contiguous {
            // Whether its turn has come is asked of the database, which has to know of the events before.
            self.settle(conn).await?;
        }
        let judged = if self.uses_savepoints {
            self.apply_in_savepoint(conn, index, prepared, entity)
                .await?
        } else {
            Some(self.apply(conn, index, prepared, entity).await?)
        };
        let Some(judged) = judged else {
            return Ok(());
        };
        let EventDecision {
            settlement,
            verdict,
            decisions,
            took_step,
        } = judged;
        let is_passed = !settlement.status.is_pending();
        self.done.push(EventOutcome {
            index,
            has_version_conflict: verdict.is_some_and(|verdict| verdict.has_version_conflict),
            is_version_regressed: verdict.is_some_and(|verdict| verdict.is_version_regressed),
            tie: verdict.and_then(|verdict| verdict.tie),
            settlement,
            took: Duration::ZERO,
        });
        self.pending_attempts.push(PendingAttempt {
            verdict,
            decisions,
            took: began.elapsed(),
        });
        if let (Some(key), true) = (key, is_contiguous && is_passed) {
            self.settle(conn).await?;
            self.woken +=
                wake_followers(conn, key, prepared.event.position.version, self.now).await?;
        }
        if let (Some(key), true) = (key, took_step) {
            self.settle(conn).await?;
            self.woken += wake_steps(conn, key, self.now).await?;
        }
        Ok(())
    }

    /// Has everything done that waits, and writes down what was tried and how it went.
    pub(super) async fn flush(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        self.writes.flush(conn).await?;
        let unchanged = self.writes.take_unchanged();
        let share = self.writes.take_together()
            / u32::try_from(self.pending_attempts.len().max(1)).unwrap_or(u32::MAX);
        let first = self.done.len() - self.pending_attempts.len();
        for (done, pending_attempts) in self.done[first..]
            .iter_mut()
            .zip(self.pending_attempts.drain(..))
        {
            let prepared = &self.events[done.index];
            let mut decisions = pending_attempts.decisions;
            let is_unchanged = |effect: &Effect| {
                unchanged
                    .iter()
                    .any(|(index, other)| *index == done.index && std::ptr::eq(*other, effect))
            };
            let left = decisions
                .iter_mut()
                .zip(&prepared.plans)
                .filter(|(_, (effect, _))| is_unchanged(&prepared.source.effects[*effect]))
                .map(|(decision, _)| decision.leave_unchanged())
                .count();
            if let (Some(verdict), 1..) = (pending_attempts.verdict, left) {
                done.settlement = settlement(prepared, &decisions, verdict);
            }
            let told = serde_json::to_string(&decisions).unwrap_or_default();
            done.took = pending_attempts.took + share;
            let rows = attempt_rows(prepared, &done.settlement, told, self.now, done.took);
            self.attempts.extend(rows);
        }
        Ok(())
    }

    /// Has everything done that waits, and settles the events that are done.
    async fn settle(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        self.flush(conn).await?;
        let kept = kept(&self.answers());
        settle(conn, self.unsettled(), &kept, self.now).await?;
        self.settled = self.done.len();
        Ok(())
    }

    pub(super) fn unsettled(&self) -> impl Iterator<Item = &Settlement> {
        self.done[self.settled..]
            .iter()
            .map(|done| &done.settlement)
    }

    /// Returns the positions of the events that are done and not noted yet.
    pub(super) fn unsaved_positions(&self) -> Vec<PositionRow<'e>> {
        let done: HashSet<i64> = self.done.iter().map(|done| done.settlement.seq).collect();
        self.about
            .iter()
            .filter(|(_, event)| !self.is_noted && done.contains(&event.seq))
            .map(noted)
            .collect()
    }

    async fn apply(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
        prepared: &'e Prepared,
        mut entity: Option<(&'e EntityKey, &mut EntityState)>,
    ) -> Result<EventDecision<'e>> {
        if let Some((key, state)) = &mut entity {
            inherit(conn, prepared, key, state).await?;
        }
        let known = entity.as_ref().map(|(key, state)| (*key, &**state));
        let has_conflict = self.has_conflict(prepared);
        let verdict = match gate(conn, prepared, known, has_conflict, self.now).await? {
            Gate::Open(verdict) => verdict,
            Gate::WaitsUntil(until) => {
                return Ok(waiting(prepared, Reason::WaitingForVersion, until).into());
            }
        };
        if let Some((key, _)) = known
            && let Some(failure) = self.overtaken(conn, prepared, key).await?
        {
            return Ok(given_up(prepared, &failure).into());
        }
        let mut decisions = decide(prepared, &verdict);
        let mut update = None;
        if let Some((key, state)) = known {
            let begun = EntityUpdate::begin(
                conn,
                prepared,
                &Placed::of(prepared, key),
                state,
                verdict.standing,
            )
            .await?;
            update.insert(begun).limit(&mut decisions);
        }
        let rows = match convert_rows(conn, prepared, &decisions, update.as_ref()).await? {
            Ok(rows) => rows,
            Err(failure) => {
                return Ok(EventDecision {
                    verdict: Some(verdict),
                    ..given_up(prepared, &failure).into()
                });
            }
        };
        let state = (known.map(|(_, state)| state), self.now);
        let event = (index, prepared);
        match judge(conn, &mut self.writes, event, &mut decisions, state).await? {
            Readiness::Come => {}
            Readiness::WaitsUntil(until, reason) => {
                return Ok(waiting(prepared, reason, until).into());
            }
            Readiness::Missing(failure) => return Ok(given_up(prepared, &failure).into()),
        }
        let is_guarded = !known.is_some_and(|(_, state)| state.was_reset);
        self.writes.begin(conn, known.map(|(key, _)| key)).await?;
        for ((decision, (effect, plan)), row) in decisions.iter().zip(&prepared.plans).zip(rows) {
            let effect = &prepared.source.effects[*effect];
            if let Some(row) = row {
                self.writes
                    .add(conn, index, effect, row, is_guarded)
                    .await?;
            } else if let (true, Ok(plan)) = (decision.runs(), plan) {
                self.run(conn, index, effect, plan, decision).await?;
            }
        }
        if self.is_careful {
            self.writes.flush_alone(conn).await?;
        }
        let mut settlement = settlement(prepared, &decisions, verdict);
        if let (Some((_, state)), Some(update), Status::Processed) =
            (&mut entity, update, settlement.status)
        {
            update.finish(&decisions, state);
        }
        if let (Some((key, state)), Some(TieRule::Sequence)) = (entity, verdict.tie) {
            let note = self.write_successors(conn, index, key, state).await?;
            settlement.message = settlement.message.or(note);
        }
        Ok(EventDecision {
            settlement,
            verdict: Some(verdict),
            took_step: decisions
                .iter()
                .any(|decision| decision.reaches().is_some()),
            decisions,
        })
    }

    /// Runs an effect other than the write of a row, now or together with others.
    async fn run(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
        effect: &'e Effect,
        plan: &'e Plan,
        decision: &Decision<'_>,
    ) -> Result<()> {
        let of = (index, effect);
        match (effect.act(), plan) {
            (EffectAction::Statements(statements), Plan::Statements(cells)) => {
                let call = (&statements.statement_batch, cells.as_slice());
                return self.writes.call(conn, of, call).await;
            }
            (EffectAction::Step(transition), Plan::Step(step)) => {
                let began = self.writes.alone(conn, effect).await?;
                let ran = transition.run(conn, step).await;
                self.writes.ran(conn, of, began, ran)?;
            }
            (EffectAction::Message(handing), Plan::Message(planned)) => {
                self.handed.push(PendingMessage {
                    prepared: &self.events[index],
                    effect: effect.name(),
                    to: &handing.to,
                    planned,
                    is_stale: decision.is_stale(),
                })
            }
            (EffectAction::Handler(handler), Plan::Handler) => {
                let prepared = &self.events[index];
                let payload = prepared.payload.clone().unwrap_or_default();
                let event = Event::of(&prepared.event, decision.is_stale(), payload);
                let seq = prepared.event.seq;
                let answer = self.writes.handle(conn, of, &**handler, event).await?;
                self.given.push((seq, answer));
            }
            _ => {}
        }
        Ok(())
    }

    /// Tells whether another event, noted before or earlier in the batch, claims the same version with other content.
    fn has_conflict(&self, prepared: &Prepared) -> bool {
        let event = &prepared.event;
        if !prepared.source.mapping.counts_changes() {
            return false;
        }
        if self.conflicts.contains(&event.seq) {
            return true;
        }
        let place = self
            .about
            .iter()
            .position(|(_, other)| other.seq == event.seq);
        let (Some(place), Some(version)) = (place, event.position.version) else {
            return false;
        };
        let (key, mut earlier) = (self.about[place].0, self.about[..place].iter());
        earlier.any(|(other_key, other)| {
            other.position.version == Some(version)
                && *other_key == key
                && !is_same_content(event, other)
        })
    }
}

fn noted<'e>((key, event): &(&'e EntityKey, &'e ClaimedEvent)) -> PositionRow<'e> {
    (key, event.position.version, event.seq)
}

/// Compares the content of two events as the store does.
fn is_same_content(one: &ClaimedEvent, other: &ClaimedEvent) -> bool {
    match (&one.content_hash, &other.content_hash) {
        (Some(one), Some(other)) => one == other,
        _ => one.fingerprint == other.fingerprint,
    }
}
