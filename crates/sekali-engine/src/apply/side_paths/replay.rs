//! Runs replays: applies or delivers stored events again, at the rate that an operator chose.
//!
//! Every process that applies events looks for replays. A conditional update of the replay's row
//! lets only one of them commit each batch. Events to apply are queued in the inbox, so ordering
//! and guards still hold. Messages to deliver are planned here as if the event had just arrived,
//! and do not touch the user's tables.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_model::error::chain;
use sekali_model::reason::{ReplayStatus, Status};
use sekali_order::DecisionMode;
use sekali_sources::{Filter, Sources};

use crate::apply::decide::compare_for_sending;
use crate::apply::load::{OwnerCache, SnapshotLoader};
use crate::apply::prepare::{MatchedEvent, prepare};
use crate::apply::worker::Worker;
use crate::apply::write::messages::{MessageBuffer, PendingMessage, planned_messages};
use crate::queue::wake::WakeSignal;
use crate::store::{
    ChangeReplay, ChooseReplayed, ListEndingReplays, ListReplays, NextEvents, OutcomeCounter,
    ReadPast, ReplayProgress, ReplayRow, StoreOutcome, UnleasedEvent, advance_replay,
    count_replayed, deliver_again,
};

/// The pause after another process committed the batch first.
const CONFLICT_BACKOFF: Duration = Duration::from_millis(100);
/// The maximum number of events in a batch.
const MAX_BATCH_LEN: i64 = 200;
/// After this time a batch takes no more events.
const BATCH_BUDGET: Duration = Duration::from_secs(1);
/// The maximum number of replays that run at once. The others wait.
const MAX_CONCURRENT_REPLAYS: i64 = 16;
/// The bounds of the pause between two looks at a replay whose last events have not ended.
/// Within them, it is as long as the wait has been, since a paused destination may take days.
const MIN_OUTCOME_PAUSE: Duration = Duration::from_millis(250);
const MAX_OUTCOME_PAUSE: Duration = Duration::from_secs(600);

impl Worker {
    /// Runs replays until the stop signal.
    pub(crate) async fn replay(self, wake: WakeSignal) {
        let mut stop = self.claims.stop.clone();
        let mut next_looks = HashMap::new();
        while !*stop.borrow() {
            let mut pause = self.advance_replays().await;
            match self.store_outcomes(&mut next_looks).await {
                Ok(next_look) => pause = pause.min(next_look),
                Err(error) => self.claims.store_failed(StoreOutcome::STEP, &error),
            }
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = wake.wait() => {}
                _ = stop.changed() => {}
            }
        }
    }

    /// Runs one batch of each replay.
    /// Returns the time until the next is due.
    async fn advance_replays(&self) -> Duration {
        let running = ListReplays {
            status: Some(ReplayStatus::Running),
            limit: MAX_CONCURRENT_REPLAYS,
        };
        let replays = match self.claims.store.read(running).await {
            Ok(replays) => replays,
            Err(error) => {
                self.claims.store_failed("look for replays", &error);
                return self.claims.limits.poll;
            }
        };

        let mut pause = Duration::MAX;
        for replay in replays {
            match self.advance_replay(&replay).await {
                Ok(wait) => pause = pause.min(wait),
                Err(error) => {
                    let id = &replay.id;
                    let error = chain(&error);
                    tracing::warn!(
                        target: "sekali::worker::replay",
                        event = "replay.failed",
                        replay = id,
                        error,
                        "could not continue a replay"
                    );
                }
            }
        }
        pause
    }

    /// Stores the outcome of each replay whose events have all ended.
    /// Returns the time until it has to look at one of the others again.
    ///
    /// `next_looks` has that time and the count so far for each of those, by the replay's id.
    async fn store_outcomes(
        &self,
        next_looks: &mut HashMap<String, (Instant, OutcomeCounter)>,
    ) -> Result<Duration> {
        let store = &self.claims.store;
        let replays = store.read(ListEndingReplays).await?;
        next_looks.retain(|id, _| replays.iter().any(|replay| replay.id == *id));

        for replay in replays {
            let id = replay.id.clone();
            let look = next_looks.entry(id.clone());
            let (next_look, counter) =
                look.or_insert_with(|| (Instant::now(), OutcomeCounter::default()));
            if *next_look > Instant::now() {
                continue;
            }

            let waited_ms = self.clock.now_ms() - replay.ended_at.unwrap_or_default();
            let waited = Duration::from_millis(waited_ms.try_into().unwrap_or(0));
            let pause = waited.clamp(MIN_OUTCOME_PAUSE, MAX_OUTCOME_PAUSE);
            *next_look = Instant::now() + pause;

            let outcome = counter.of_replay(store, &replay).await?;
            if outcome.is_final() {
                next_looks.remove(&id);
                store.write(StoreOutcome { id, outcome }).await?;
            }
        }

        let first = next_looks.values().map(|(at, _)| at).min();
        Ok(first.map_or(Duration::MAX, |at| {
            at.saturating_duration_since(Instant::now())
        }))
    }

    /// Runs the next batch of a replay. Returns how long to pause.
    async fn advance_replay(&self, replay: &ReplayRow) -> Result<Duration> {
        if replay.has_unreadable_filter() {
            let pause = ChangeReplay {
                id: replay.id.clone(),
                to: ReplayStatus::Paused,
            };
            self.claims.store.write(pause).await?;
            let problem = "paused, because this version cannot read its filter; \
                           upgrade and resume it, or cancel it";
            return Err(Error::Conflict {
                problem: problem.into(),
            });
        }

        let wait_ms = replay.due_at.saturating_sub(self.clock.now_ms());
        if wait_ms > 0 {
            return Ok(Duration::from_millis(wait_ms.unsigned_abs()));
        }
        if !self.can_run(replay) {
            // A node with an older configuration would find nothing to do, and skip every event.
            return Ok(self.claims.limits.poll);
        }

        // A batch has at most one second's worth of events.
        // `next_seq` is where the following batch starts.
        let next_events = NextEvents {
            filter: replay.filter.clone(),
            from: replay.next_seq,
            below: replay.end_seq,
            limit: usize::try_from(replay.per_second.clamp(1, MAX_BATCH_LEN)).unwrap_or(1),
        };
        let store = &self.claims.store;
        let (seqs, mut next_seq) = store.read(next_events).await?;
        let choose = ChooseReplayed {
            seqs: seqs.clone(),
            filter: Some(replay.filter.clone()),
            scope: replay.scope(),
            may_repeat: replay.may_repeat,
            sources: self.sources.clone(),
        };

        let mut skipped = 0;
        let needs_bodies = replay.destination.is_some() || replay.payload_filter.is_some();
        let action = if needs_bodies {
            let mut unsent = HashSet::new();
            if replay.destination.is_some() {
                let choices = store.read(choose.clone()).await?;
                let left_out = choices.iter().filter(|choice| choice.effects.is_err());
                unsent.extend(left_out.map(|choice| choice.seq));
            }

            // The events that do not fit into this read are left for the following batch.
            let read = ReadPast { seqs: seqs.clone() };
            let (events, read_count) = self.claims.store.read(read).await?;
            next_seq = seqs.get(read_count).copied().unwrap_or(next_seq);

            // So are those that are not reached in time.
            // Filters may be slow, and other replays are waiting.
            let mut events = events.into_iter();
            let began = Instant::now();
            let events_in_time = std::iter::from_fn(|| {
                if began.elapsed() < BATCH_BUDGET {
                    events.next()
                } else {
                    None
                }
            });
            let action = self.select_events(replay, events_in_time, &unsent, &mut skipped)?;
            if let Some(first_unreached) = events.next() {
                next_seq = first_unreached.event.seq;
            }
            action
        } else {
            ReplayAction::Apply(seqs)
        };

        // The pause after a batch keeps the operator's rate.
        // Example: at 1,000 events a second, 200 events are followed by 200 ms.
        let selected = i64::try_from(action.len()).unwrap_or(i64::MAX);
        let pause_ms = selected.saturating_mul(1000) / replay.per_second.max(1);
        let progress = ReplayProgress {
            id: replay.id.clone(),
            from: replay.next_seq,
            to: next_seq,
            is_end: next_seq >= replay.end_seq,
            pause_ms,
        };
        let batch = ReplayBatch {
            progress: progress.clone(),
            action,
            skipped,
            choose,
            note: replay.note(),
            in_order: self.in_order.clone(),
        };
        let has_advanced = self.claims.store.write(batch).await?;
        if !has_advanced {
            return Ok(CONFLICT_BACKOFF);
        }

        self.claims.wake.announce();
        self.delivery_wakes.iter().for_each(WakeSignal::announce);
        if progress.is_end {
            tracing::info!(
                target: "sekali::worker::replay",
                event = "replay.finished",
                replay = progress.id,
                "replay finished"
            );
        }
        Ok(Duration::from_millis(pause_ms.try_into().unwrap_or(0)))
    }

    /// Returns whether this node's configuration has the replay's destination and effects.
    fn can_run(&self, replay: &ReplayRow) -> bool {
        let sources = || self.sources.iter();
        let delivers_to = |to: &String| {
            let mut effects = sources().flat_map(|source| &source.effects);
            effects.any(|effect| effect.destination() == Some(to))
        };
        let has_effect = |name: &String| {
            let mut names = sources().flat_map(|source| source.replayable_names(None));
            names.any(|own| own == name)
        };
        replay.destination.iter().all(delivers_to)
            && replay.effects.iter().flatten().all(has_effect)
    }

    /// Selects the events that match the payload filter, and plans their messages if the replay has
    /// a destination.
    ///
    /// Adds to `skipped` the events that are damaged, fail the filter with an error, have nothing
    /// to deliver, or are among the `unsent` ones that the replay leaves out.
    fn select_events(
        &self,
        replay: &ReplayRow,
        events: impl Iterator<Item = UnleasedEvent>,
        unsent: &HashSet<i64>,
        skipped: &mut usize,
    ) -> Result<ReplayAction> {
        let filter = replay
            .payload_filter
            .as_deref()
            .map(Filter::parse)
            .transpose()
            .map_err(|problem| Error::Conflict { problem })?;

        let mut seqs = Vec::new();
        let mut planned = Vec::new();
        for past in events {
            let event = &past.event;
            let is_match = match (&past.damage, &filter) {
                (Some(damage), _) => Err(damage.clone()),
                (None, Some(filter)) => filter.try_choose(event.body.as_deref()),
                (None, None) => Ok(true),
            };

            match (is_match, &replay.destination) {
                (Ok(false), _) => {}
                (Ok(true), _) if unsent.contains(&event.seq) => *skipped += 1,
                (Ok(true), None) => seqs.push(event.seq),
                (Ok(true), Some(to)) => match plan_delivery(&self.sources, past, to) {
                    Some(messages) => planned.push(messages),
                    None => *skipped += 1,
                },
                (Err(error), _) => {
                    tracing::warn!(
                        target: "sekali::worker::replay",
                        event = "replay.event_skipped",
                        replay = replay.id,
                        event_id = event.position.event_id,
                        error = event.loggable(&error),
                        "replay skipped an event because its payload filter failed or its stored data is damaged"
                    );
                    *skipped += 1;
                }
            }
        }

        Ok(match &replay.destination {
            None => ReplayAction::Apply(seqs),
            Some(to) => ReplayAction::Deliver {
                to: to.as_str().into(),
                events: planned,
            },
        })
    }
}

/// The work of one batch.
enum ReplayAction {
    /// Queues the events to be applied again.
    Apply(Vec<i64>),
    /// Delivers the events to one destination.
    Deliver {
        to: Arc<str>,
        events: Vec<ReplayedMessages>,
    },
}

/// An event whose messages are delivered again.
pub(in crate::apply) struct ReplayedMessages {
    matched: MatchedEvent,
    status: Status,
    /// Whether another event set the current position of its entity.
    /// Its messages are then marked as stale.
    is_superseded: bool,
}

impl ReplayAction {
    fn len(&self) -> usize {
        match self {
            Self::Apply(seqs) => seqs.len(),
            Self::Deliver { events, .. } => events.len(),
        }
    }
}

/// Builds the messages of events for one destination.
/// Those for an application's handlers get sort keys.
async fn messages_for<'e>(
    conn: &mut Conn<'_>,
    sources: &Sources,
    events: &'e [ReplayedMessages],
    to: &str,
    now_ms: i64,
) -> Result<MessageBuffer<'e>> {
    let is_for_app = |matched| {
        planned_messages(matched)
            .any(|message| *message.planned.to == *to && message.effect.is_for_app())
    };

    // Lock what the sort keys depend on, entities first. An entity is needed if its events report
    // the values that they replace, which orders tied events. An order's payment history is needed
    // if the handlers follow its states.
    let linked_entities: Vec<_> = events
        .iter()
        .map(|event| &event.matched)
        .filter(|matched| matched.source.mapping.links_events() && is_for_app(matched))
        .filter_map(|matched| matched.event.entity())
        .collect();
    let mut loader = SnapshotLoader::new(sources, &OwnerCache::default(), now_ms);
    loader.lock_entities(conn, linked_entities, &[]).await?;
    let followed_entries: Vec<_> = events
        .iter()
        .filter_map(|event| Some(event.matched.handler_state_for(to)?.entry().clone()))
        .collect();
    loader.lock_entries(conn, &followed_entries, &[]).await?;

    let mut messages = MessageBuffer::default();
    for ReplayedMessages {
        matched,
        is_superseded,
        ..
    } in events
    {
        for message in planned_messages(matched).filter(|message| *message.planned.to == *to) {
            messages.push(PendingMessage {
                is_stale: *is_superseded,
                ..message
            });
        }

        if is_for_app(matched) {
            let followed = matched.handler_state_for(to);
            let (_, placement) = compare_for_sending(
                conn,
                &mut loader,
                matched,
                DecisionMode::Replay,
                true,
                followed,
            )
            .await?;
            if let Some(placement) = placement {
                messages
                    .assign_sort_keys(conn, matched, placement, Some(to))
                    .await?;
            }
        }
    }

    if !followed_entries.is_empty() {
        loader.save_entries(conn).await?;
    }
    Ok(messages)
}

/// Plans an event's messages for a destination. Returns `None` if a replay skips the event.
pub(in crate::apply) fn plan_delivery(
    sources: &Sources,
    past: UnleasedEvent,
    to: &str,
) -> Option<ReplayedMessages> {
    // A pending event is delivered when it is applied. A dead letter is never delivered.
    if !past.status.is_applied() {
        return None;
    }

    let matched = prepare(sources, past.event, true).ok()?;
    if !has_messages(&matched, to) {
        return None;
    }
    Some(ReplayedMessages {
        matched,
        status: past.status,
        is_superseded: past.is_superseded,
    })
}

fn has_messages(matched: &MatchedEvent, to: &str) -> bool {
    matched
        .plans
        .iter()
        .any(|(index, _)| matched.source.effects[*index].destination() == Some(to))
}

/// Advances a replay's cursor and replays the events that it passes.
struct ReplayBatch {
    progress: ReplayProgress,
    action: ReplayAction,
    /// How many events were skipped during selection.
    skipped: usize,
    /// Decides what runs for the events to apply.
    choose: ChooseReplayed,
    note: String,
    in_order: Arc<HashSet<Arc<str>>>,
}

impl Transaction for ReplayBatch {
    /// `false` if the replay changed in the meantime, and nothing was done.
    type Output = bool;
    const STEP: &'static str = "continue a replay";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        let now = conn.now_ms().await.step(Self::STEP)?;

        // The cursor moves in the same transaction as the work, and only from where this batch
        // began. So no batch runs twice.
        //
        // Example: two nodes both select the events 1 to 200.
        // The second finds the cursor at 201, and changes nothing.
        if !advance_replay(conn, &self.progress, now).await? {
            return Ok(false);
        }

        let (replayed, refused) = match &self.action {
            ReplayAction::Apply(seqs) => self.apply(conn, seqs).await?,
            ReplayAction::Deliver { to, events } => {
                let messages = messages_for(conn, &self.choose.sources, events, to, now).await?;
                let messages = messages.rows(&self.in_order);
                let statuses: Vec<_> = events
                    .iter()
                    .map(|event| (event.matched.event.seq, event.status))
                    .collect();
                deliver_again(conn, &messages, &statuses, &self.note, now).await?;
                (events.len(), 0)
            }
        };
        count_replayed(conn, &self.progress.id, replayed, refused + self.skipped).await?;
        Ok(true)
    }
}

impl ReplayBatch {
    /// Queues events to be applied again. Returns how many were queued and how many were refused.
    async fn apply(&self, conn: &mut Conn<'_>, seqs: &[i64]) -> Result<(usize, usize)> {
        let choose = ChooseReplayed {
            seqs: seqs.to_vec(),
            ..self.choose.clone()
        };
        let queued = choose.queue(conn, &self.note).await?;
        Ok((queued, seqs.len() - queued))
    }
}
