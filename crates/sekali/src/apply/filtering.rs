//! Prepares the events of sources with jq filters on threads of their own, so that a slow filter holds up no other source.
//!
//! If filters are slow, the worker leaves its claim to a task and takes the next one. The slow source gets one event at a time
//! until a run is quick again, which bounds the number of such tasks.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::Worker;
use super::prepare::{Prepared, prepare};
use crate::model::error::Failure;
use crate::model::event::ClaimedEvent;
use crate::queue::claims::{FairScheduler, SlotGuard};
use crate::sources::effect::Effect;
use crate::sources::source::Sources;

/// How long a worker waits for filters.
const SLOW_AFTER: Duration = Duration::from_millis(250);

/// A worker's turn at the events of one claim.
pub(super) struct WorkerTurn {
    pub(super) holding: SlotGuard,
    /// Notified if the worker should not wait for the end.
    pub(super) is_slow: Arc<Notify>,
}

/// Events after their preparation.
#[derive(Default)]
pub(super) struct PreparedEvents {
    pub(super) usable: Vec<Prepared>,
    pub(super) unusable: Vec<(ClaimedEvent, Failure)>,
    pub(super) took: Duration,
}

impl PreparedEvents {
    /// Prepares events until `budget` is used up. The others stay claimed, and are given back in the end.
    pub(super) fn of(sources: &Sources, events: Vec<ClaimedEvent>, budget: Duration) -> Self {
        let (mut planned, began) = (Self::default(), Instant::now());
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
pub(super) struct Filtering<'w> {
    shares: &'w FairScheduler,
    sources: HashSet<String>,
    running: JoinSet<(String, PreparedEvents)>,
}

impl<'w> Filtering<'w> {
    /// Starts to prepare the events of sources with filters, and returns the others.
    pub(super) fn start(
        worker: &'w Worker,
        events: Vec<ClaimedEvent>,
    ) -> (Vec<ClaimedEvent>, Self) {
        let (mut plain, mut filtered) = (
            Vec::with_capacity(events.len()),
            HashMap::<String, Vec<ClaimedEvent>>::new(),
        );
        for event in events {
            if worker
                .sources
                .get(&event.source)
                .is_some_and(|source| source.effects.iter().any(Effect::has_filter))
            {
                filtered
                    .entry(event.source.clone())
                    .or_default()
                    .push(event);
            } else {
                plain.push(event);
            }
        }
        let mut filtering = Self {
            shares: &worker.claims.scheduler,
            sources: filtered.keys().cloned().collect(),
            running: JoinSet::new(),
        };
        for (source, events) in filtered {
            let (sources, budget) = (worker.sources.clone(), filtering.shares.longest());
            filtering
                .running
                .spawn_blocking(move || (source, PreparedEvents::of(&sources, events, budget)));
        }
        (plain, filtering)
    }

    /// Waits for the next source whose events are prepared.
    pub(super) async fn next(&mut self, turn: Option<&mut WorkerTurn>) -> Option<PreparedEvents> {
        let joined = match tokio::time::timeout(SLOW_AFTER, self.running.join_next()).await {
            Ok(joined) => joined,
            Err(_) => {
                if let Some(turn) = turn {
                    for source in &self.sources {
                        self.shares.rest(source, Duration::ZERO);
                    }
                    turn.holding.keep(|source| self.sources.contains(source));
                    turn.is_slow.notify_one();
                }
                self.running.join_next().await
            }
        };
        let (source, planned) = match joined? {
            Ok(done) => done,
            // The lease then runs out, and the attempt counts. Given back, the event would be tried for ever.
            Err(error) => std::panic::resume_unwind(error.try_into_panic().ok()?),
        };
        if planned.took < SLOW_AFTER {
            self.shares.recover(&source);
        }
        self.sources.remove(&source);
        Some(planned)
    }
}
