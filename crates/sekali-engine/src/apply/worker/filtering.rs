//! Prepares events that have jq filters on separate threads, so that a slow filter delays no other source.
//!
//! If filters are slow, the worker moves its claim to a background task and takes the next one. The slow source gets
//! one event at a time until a run is fast again, which bounds the number of such tasks.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use sekali_model::error::Failure;
use sekali_model::event::ClaimedEvent;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::Worker;
use crate::apply::prepare::{MatchedEvent, prepare};
use crate::queue::claims::{FairScheduler, SlotGuard};

use crate::sources::effect::Effect;
use crate::sources::source::Sources;

/// How long a worker waits for filters.
const SLOW_AFTER: Duration = Duration::from_millis(250);

/// Ties a claim to the worker that runs it.
pub(crate) struct WorkerTurn {
    pub(crate) holding: SlotGuard,
    /// Notified to make the worker move the claim to a background task.
    pub(crate) is_slow: Arc<Notify>,
}

/// The result of preparing some events.
#[derive(Default)]
pub(crate) struct PreparedEvents {
    pub(crate) usable: Vec<MatchedEvent>,
    pub(crate) unusable: Vec<(ClaimedEvent, Failure)>,
    pub(crate) took: Duration,
}

impl PreparedEvents {
    /// Prepares events until `budget` is used up. The rest stay leased and are released when the claim ends.
    pub(crate) fn of(sources: &Sources, events: Vec<ClaimedEvent>, budget: Duration) -> Self {
        let (mut planned, began) = (Self::default(), Instant::now());
        planned.usable.reserve_exact(events.len());
        for event in events {
            match prepare(sources, event, false) {
                Ok(prepared) => planned.usable.push(prepared),
                Err(refused) => planned.unusable.push(*refused),
            }
            planned.took = began.elapsed();
            if planned.took > budget {
                break;
            }
        }
        planned
    }
}

/// The preparations that are running.
pub(crate) struct RunningFilters<'w> {
    scheduler: &'w FairScheduler,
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
        let mut known = HashMap::new();
        for event in events {
            let has_filters = worker.sources.get(&event.source).is_some_and(|source| {
                *known
                    .entry(&source.id)
                    .or_insert_with(|| source.effects.iter().any(Effect::has_filter))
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
            let (sources, budget) = (
                worker.sources.clone(),
                filtering.scheduler.claim_time_limit(),
            );
            filtering
                .running
                .spawn_blocking(move || (source, PreparedEvents::of(&sources, events, budget)));
        }
        (unfiltered, filtering)
    }

    /// Waits for the next source whose events are prepared.
    pub(crate) async fn next(&mut self, turn: Option<&mut WorkerTurn>) -> Option<PreparedEvents> {
        let joined = match tokio::time::timeout(SLOW_AFTER, self.running.join_next()).await {
            Ok(joined) => joined,
            Err(_) => {
                if let Some(turn) = turn {
                    for source in &self.sources {
                        self.scheduler.back_off(source, Duration::ZERO);
                    }
                    turn.holding.keep(|source| self.sources.contains(source));
                    turn.is_slow.notify_one();
                }
                self.running.join_next().await
            }
        };
        let (source, planned) = match joined? {
            Ok(done) => done,
            // After the panic the lease expires and the attempt counts. A released event would be retried forever.
            Err(error) => std::panic::resume_unwind(error.try_into_panic().ok()?),
        };
        if planned.took < SLOW_AFTER {
            self.scheduler.recover(&source);
        }
        self.sources.remove(&source);
        Some(planned)
    }
}
