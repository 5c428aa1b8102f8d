//! Prepares events that have jq filters on separate threads, so that a slow filter delays no other
//! source.
//!
//! If filters are slow, the worker moves its claim to a background task and takes the next one. The
//! slow source gets one event at a time until a run is fast again, which bounds the number of such
//! tasks.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use sekali_model::error::Failure;
use sekali_model::event::ClaimedEvent;
use sekali_sources::{Effect, Sources};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::Worker;
use crate::apply::prepare::{MatchedEvent, prepare};
use crate::queue::claims::{FairScheduler, SlotGuard};

/// How long a worker waits for filters before it moves the claim to a background task.
const SLOW_AFTER: Duration = Duration::from_millis(250);

/// Ties a claim to the worker that runs it.
pub(crate) struct WorkerTurn {
    /// The slots that the claim takes of its sources' concurrency.
    pub(crate) slots: SlotGuard,
    /// Notified to make the worker move the claim to a background task.
    pub(crate) is_slow: Arc<Notify>,
}

/// The result of preparing some events.
#[derive(Default)]
pub(crate) struct PreparedEvents {
    pub(crate) usable: Vec<MatchedEvent>,
    /// The events that could not be prepared. Their failures are not recorded yet.
    pub(crate) unusable: Vec<(ClaimedEvent, Failure)>,
    /// How long it took to prepare all of them.
    pub(crate) took: Duration,
}

impl PreparedEvents {
    /// Prepares events until `budget` is used up.
    /// The rest stay leased and are released when the claim ends.
    pub(crate) fn of(sources: &Sources, events: Vec<ClaimedEvent>, budget: Duration) -> Self {
        let began = Instant::now();
        let mut result = Self::default();
        result.usable.reserve_exact(events.len());

        for event in events {
            match prepare(sources, event, false) {
                Ok(matched) => result.usable.push(matched),
                Err(refused) => result.unusable.push(*refused),
            }
            result.took = began.elapsed();
            if result.took > budget {
                break;
            }
        }
        result
    }
}

/// The threads that prepare a claim's events, one for each source with filters.
pub(crate) struct RunningFilters<'w> {
    scheduler: &'w FairScheduler,
    /// The sources whose events [`Self::next`] has not returned yet.
    sources: HashSet<String>,
    running: JoinSet<(String, PreparedEvents)>,
}

impl<'w> RunningFilters<'w> {
    /// Starts to prepare the events of sources with filters, and returns the others.
    pub(crate) fn start(
        worker: &'w Worker,
        events: Vec<ClaimedEvent>,
    ) -> (Vec<ClaimedEvent>, Self) {
        let mut unfiltered = Vec::with_capacity(events.len());
        let mut filtered = HashMap::<String, Vec<ClaimedEvent>>::new();
        let mut has_filters_by_source = HashMap::new();
        for event in events {
            let has_filters = worker.sources.get(&event.source).is_some_and(|source| {
                *has_filters_by_source
                    .entry(&source.id)
                    .or_insert_with(|| source.effects.iter().any(Effect::needs_filter_helper))
            });
            if has_filters {
                filtered
                    .entry(event.source.clone())
                    .or_default()
                    .push(event);
            } else {
                unfiltered.push(event);
            }
        }

        let mut filtering = Self {
            scheduler: &worker.claims.scheduler,
            sources: filtered.keys().cloned().collect(),
            running: JoinSet::new(),
        };
        for (source, events) in filtered {
            let sources = worker.sources.clone();
            let budget = filtering.scheduler.claim_time_limit();
            filtering
                .running
                .spawn_blocking(move || (source, PreparedEvents::of(&sources, events, budget)));
        }

        (unfiltered, filtering)
    }

    /// Waits for the next source whose events are prepared. Returns `None` if no source is left.
    pub(crate) async fn next(&mut self, turn: Option<&mut WorkerTurn>) -> Option<PreparedEvents> {
        let joined = match tokio::time::timeout(SLOW_AFTER, self.running.join_next()).await {
            Ok(joined) => joined,
            Err(_) => {
                // The filters are slow. Their sources get one event per claim, and the worker moves
                // on to another claim.
                if let Some(turn) = turn {
                    for source in &self.sources {
                        self.scheduler.back_off(source, Duration::ZERO);
                    }
                    turn.slots.keep_only(|source| self.sources.contains(source));
                    turn.is_slow.notify_one();
                }
                self.running.join_next().await
            }
        };

        let (source, events) = match joined? {
            Ok(done) => done,
            // A panic is passed on, so that the lease expires and the attempt counts.
            // A released event would be retried forever.
            Err(error) => std::panic::resume_unwind(error.try_into_panic().ok()?),
        };
        if events.took < SLOW_AFTER {
            self.scheduler.recover(&source);
        }
        self.sources.remove(&source);
        Some(events)
    }
}
