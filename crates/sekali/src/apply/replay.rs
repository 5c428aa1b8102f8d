//! Replays: stored events that are applied again or handed on anew, on purpose and no faster than an operator wants.
//!
//! Every process that applies events looks for replays; the row of each has only one of them do a step. What is applied again
//! waits in the inbox like everything else, so that order and guards count. What is handed on is planned here as if its event
//! had just come, and does nothing to the user's tables.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Worker;
use super::messages::PendingMessage;
use super::prepare::{Prepared, prepare};
use crate::db::{Conn, Transaction};
use crate::model::error::{DbErrorKind, Error, Result, StepContext as _, chain};
use crate::model::reason::{ReplayStatus, Status};
use crate::queue::wake::Wake;
use crate::sources::effect::{EffectAction, Filter, Plan};
use crate::store::{
    ListReplays, Moved, NextEvents, PastEvent, ReadPast, Redrive, ReplayRow, count_replayed,
    deliver_again, move_replay,
};

/// How long it rests where another process did the step.
const CONFLICT_BACKOFF: Duration = Duration::from_millis(100);
/// How many events a step takes at most.
const STEP_LEN: i64 = 200;
/// After how long a step looks at no further event.
const STEP_WITHIN: Duration = Duration::from_secs(1);
/// How many replays go on beside each other; the others wait.
const AT_ONCE: i64 = 16;

impl Worker {
    /// Goes on with replays until it is told to stop.
    pub(crate) async fn replay(self, due: Wake) {
        let mut stop = self.claims.stop.clone();
        while !*stop.borrow() {
            let Some(rest) = self.go_on_with_replays().await else {
                return;
            };
            tokio::select! {
                            () = tokio::time::sleep(rest) => {}
            () = due.wait() => {}
                            _ = stop.changed() => {}
                        }
        }
    }

    /// Does a step of each replay; returns after how long there is something to do again, `None` where it may not.
    async fn go_on_with_replays(&self) -> Option<Duration> {
        let running = ListReplays {
            status: Some(ReplayStatus::Running),
            limit: AT_ONCE,
        };
        let replays = match self.claims.store.read(running).await {
            Ok(replays) => replays,
            Err(Error::Store { source, .. }) if source.kind() == DbErrorKind::Forbidden => {
                let error = source.to_string();
                tracing::warn!(
                    target: "sekali::worker::replay", error,
                    "this role may not replay events; grant it the right and start anew"
                );
                return None;
            }
            Err(error) => {
                self.claims.store_failed("look for replays", &error);
                return Some(self.claims.limits.poll);
            }
        };
        let mut rest = Duration::MAX;
        for replay in replays {
            match self.replay_on(&replay).await {
                Ok(wait) => rest = rest.min(wait),
                Err(error) => {
                    let (id, error) = (&replay.id, chain(&error));
                    tracing::warn!(target: "sekali::worker::replay", replay = id, error, "a replay could not go on");
                }
            }
        }
        Some(rest)
    }

    /// Does the next events of a replay; returns how long it rests.
    async fn replay_on(&self, replay: &ReplayRow) -> Result<Duration> {
        let wait = replay.due_at.saturating_sub(self.clock.now_ms());
        if let Some(wait) = u64::try_from(wait).ok().filter(|wait| *wait > 0) {
            return Ok(Duration::from_millis(wait));
        }
        if let Some(to) = &replay.destination
            && !self.knows(to)
        {
            // A node with an older configuration would find nothing to hand on, and pass over all of it.
            return Ok(self.claims.limits.poll);
        }
        let next = NextEvents {
            filter: replay.filter.clone(),
            from: replay.next_seq,
            below: replay.end_seq,
            limit: usize::try_from(replay.per_second.clamp(1, STEP_LEN)).unwrap_or(1),
        };
        let (seqs, mut to) = self.claims.store.read(next).await?;
        let mut passed_over = 0;
        let again = if replay.destination.is_none() && replay.payload_filter.is_none() {
            ReplayAction::Apply(seqs)
        } else {
            let read = ReadPast { seqs: seqs.clone() };
            let (events, looked_at) = self.claims.store.read(read).await?;
            // The others had no room.
            to = seqs.get(looked_at).copied().unwrap_or(to);
            // Filters may be slow, and other replays wait.
            let (mut events, began) = (events.into_iter(), Instant::now());
            let in_time =
                std::iter::from_fn(|| (began.elapsed() < STEP_WITHIN).then(|| events.next())?);
            let again = self.choose(replay, in_time, &mut passed_over)?;
            to = events.next().map_or(to, |next| next.event.seq);
            again
        };
        let chosen = i64::try_from(again.len()).unwrap_or(i64::MAX);
        let rest_ms = chosen.saturating_mul(1000) / replay.per_second.max(1);
        let moved = Moved {
            id: replay.id.clone(),
            from: replay.next_seq,
            to,
            is_end: to >= replay.end_seq,
            rest_ms,
        };
        let step = ReplayBatch {
            moved: moved.clone(),
            again,
            passed_over,
            force: replay.force,
            note: replay.note(),
            in_order: self.in_order.clone(),
        };
        if !self.claims.store.write(step).await? {
            return Ok(CONFLICT_BACKOFF);
        }
        self.claims.wake.announce();
        self.handing.iter().for_each(Wake::announce);
        if moved.is_end {
            tracing::info!(target: "sekali::worker::replay", replay = moved.id, "a replay is done");
        }
        Ok(Duration::from_millis(rest_ms.try_into().unwrap_or(0)))
    }

    /// Tells whether any source hands events on to a destination.
    fn knows(&self, to: &str) -> bool {
        self.sources
            .iter()
            .flat_map(|source| &source.effects)
            .any(|effect| effect.destination() == Some(to))
    }

    /// Chooses the events whose bodies are meant, and plans what they are handed on as.
    fn choose(
        &self,
        replay: &ReplayRow,
        events: impl Iterator<Item = PastEvent>,
        passed_over: &mut usize,
    ) -> Result<ReplayAction> {
        let filter = replay
            .payload_filter
            .as_deref()
            .map(Filter::parse)
            .transpose()
            .map_err(|problem| Error::Conflict { problem })?;
        let (mut seqs, mut planned) = (Vec::new(), Vec::new());
        for PastEvent {
            event,
            status,
            is_passed,
        } in events
        {
            let is_meant = filter
                .as_ref()
                .map_or(Ok(true), |filter| filter.try_choose(event.body.as_deref()));
            // What is on its way is handed on by itself, and what is not applied never is.
            let is_done = !status.is_pending() && status != Status::DeadLetter;
            match (is_meant, &replay.destination) {
                (Ok(false), _) => {}
                (Ok(true), None) => seqs.push(event.seq),
                (Ok(true), Some(to)) => {
                    match is_done.then(|| prepare(&self.sources, event, true)) {
                        Some(Ok(prepared)) if has_messages(&prepared, to) => {
                            planned.push(ReplayedMessages {
                                prepared,
                                status,
                                is_passed,
                            })
                        }
                        _ => *passed_over += 1,
                    }
                }
                (Err(error), _) => {
                    tracing::warn!(
                        target: "sekali::worker::replay", replay = replay.id,
                        event_id = event.position.event_id,
                        error,
                        "a replay passed over an event"
                    );
                    *passed_over += 1;
                }
            }
        }
        Ok(match &replay.destination {
            None => ReplayAction::Apply(seqs),
            Some(to) => ReplayAction::HandOn {
                to: to.as_str().into(),
                events: planned,
            },
        })
    }
}

/// What a step does again.
enum ReplayAction {
    /// It has the inbox apply events.
    Apply(Vec<i64>),
    /// It hands events on to one destination.
    HandOn {
        to: Arc<str>,
        events: Vec<ReplayedMessages>,
    },
}

/// An event that is handed on anew.
struct ReplayedMessages {
    prepared: Prepared,
    status: Status,
    is_passed: bool,
}

impl ReplayAction {
    fn len(&self) -> usize {
        match self {
            Self::Apply(seqs) => seqs.len(),
            Self::HandOn { events, .. } => events.len(),
        }
    }
}

/// Lists the messages that an event becomes for a destination.
fn handed<'e>(
    event: &'e ReplayedMessages,
    to: &'e Arc<str>,
) -> impl Iterator<Item = PendingMessage<'e>> {
    let prepared = &event.prepared;
    prepared.plans.iter().filter_map(move |(index, plan)| {
        let effect = &prepared.source.effects[*index];
        match (effect.act(), plan) {
            (EffectAction::Message(handing), Ok(Plan::Message(planned))) if handing.to == *to => {
                Some(PendingMessage {
                    prepared,
                    effect: effect.name(),
                    to,
                    planned,
                    is_stale: event.is_passed,
                })
            }
            _ => None,
        }
    })
}

fn has_messages(prepared: &Prepared, to: &str) -> bool {
    prepared
        .plans
        .iter()
        .any(|(index, _)| prepared.source.effects[*index].destination() == Some(to))
}

/// Moves a replay on, and does the events that are between its old and its new place.
struct ReplayBatch {
    moved: Moved,
    again: ReplayAction,
    /// How many events were left out while they were chosen.
    passed_over: usize,
    force: bool,
    note: String,
    in_order: Arc<HashSet<Arc<str>>>,
}

impl Transaction for ReplayBatch {
    /// Whether it was this step that moved it.
    type Output = bool;
    const STEP: &'static str = "go on with a replay";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        if !move_replay(conn, &self.moved, now).await? {
            return Ok(false);
        }
        let (replayed, refused) = match &self.again {
            ReplayAction::Apply(seqs) => self.apply(conn, seqs).await?,
            ReplayAction::HandOn { to, events } => {
                let messages: Vec<_> = events
                    .iter()
                    .flat_map(|event| handed(event, to))
                    .map(|one| one.message(&self.in_order))
                    .collect();
                let stand: Vec<_> = events
                    .iter()
                    .map(|event| (event.prepared.event.seq, event.status))
                    .collect();
                deliver_again(conn, &messages, &stand, &self.note, now).await?;
                (events.len(), 0)
            }
        };
        count_replayed(conn, &self.moved.id, replayed, refused + self.passed_over).await?;
        Ok(true)
    }
}

impl ReplayBatch {
    /// Has the inbox apply events again; counts them, and those that it refuses.
    async fn apply(&self, conn: &mut Conn<'_>, seqs: &[i64]) -> Result<(usize, usize)> {
        let redrive = Redrive {
            seqs: seqs.to_vec(),
            force: self.force,
            note: Some(self.note.clone()),
        };
        let armed = match redrive.run(conn).await {
            Err(Error::Conflict { .. }) => 0,
            armed => armed?,
        };
        Ok((armed, seqs.len() - armed))
    }
}
