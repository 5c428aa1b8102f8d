//! The worker: claims due events, applies them, and records what became of each attempt.
//!
//! A claim takes of each source what can be done in a moment ([`crate::queue::claims`]), and a transaction applies several events
//! together. If that fails, nothing of it is kept, and its events are applied again with more care ([`schedule`]), so that an event
//! only ever fails itself and costs the others one more round. Events that were taken over from a worker that died run alone from the
//! start. While a worker is at it, its leases are renewed, so that no worker that lives is ever taken over.

use std::collections::{BTreeSet, HashSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use crate::model::clock::Clock;
use crate::model::event::ClaimedEvent;
use crate::model::limits::Limits;
use crate::model::observer::Settled;
use crate::model::reason::Status;
use crate::queue::claims::{ERROR_BACKOFF, Job, QueueConsumer, SourceQueue};
use crate::queue::wake::Wake;
use crate::sources::forward::Forwarder;
use crate::sources::source::{Sources, Work};
use crate::store::{LeasedRows, Leases, ReadLeasedEvents};

mod batch;
mod chain;
mod changes;
mod columns;
mod decide;
mod fail;
mod filtering;
mod forward;
mod gate;
mod inherit;
mod messages;
mod null_columns;
mod prepare;
mod rebuild;
mod replay;
mod rounds;
mod schedule;
mod steps;
mod synchronous;
mod tie;
mod transaction;
mod watchdog;
mod writes;

pub use changes::{ColumnChange, changes};
use fail::Failed;
use filtering::{Filtering, PreparedEvents, WorkerTurn};
pub use null_columns::null_columns;
use prepare::Prepared;
pub use rebuild::{Rebuild, Rebuilt};
pub use synchronous::{Applier, Held};
pub(crate) use watchdog::Watchdog;

/// What all workers of a process share.
#[derive(Clone)]
pub(crate) struct Worker {
    pub(crate) claims: QueueConsumer,
    pub(crate) sources: Sources,
    pub(crate) clock: Clock,
    /// Sends events to applications.
    pub(crate) forwarder: Option<Arc<dyn Forwarder>>,
    /// The destinations that get messages about one entity one after the other.
    pub(crate) in_order: Arc<HashSet<Arc<str>>>,
    /// Wakes whoever hands messages on.
    pub(crate) handing: Arc<[Wake]>,
}

/// Returns the lines of events: one for each source, also for those that are configured no more.
pub(crate) fn lines(sources: &Sources, retired: &[String]) -> Vec<SourceQueue> {
    let line = |id: Arc<str>, work: Work, cost: Option<Duration>| SourceQueue {
        id,
        concurrency: work.concurrency,
        weight: work.weight,
        least: 1,
        cost,
    };
    // An application takes as long as it may until it is known better.
    let configured = sources.iter().map(|source| {
        let call = source.forward.as_ref().map(|forward| forward.timeout);
        line(source.id.clone(), source.work, call)
    });
    let retired = retired
        .iter()
        .filter(|id| sources.get(id).is_none())
        .map(|id| line(id.as_str().into(), Work::default(), None));
    configured.chain(retired).collect()
}

/// Returns the longest time for which an event may be held.
pub(crate) fn longest_lease(sources: &Sources, limits: &Limits) -> Duration {
    sources
        .iter()
        .filter_map(|source| source.held_for)
        .fold(limits.lease, Duration::max)
}

impl Worker {
    /// Has it listen to another one who tells it to stop.
    pub(crate) fn until(mut self, ended: watch::Receiver<bool>) -> Self {
        self.claims.stop = ended;
        self
    }

    /// Works until it is told to stop; what it holds then is finished or given back.
    pub(crate) async fn run(self) {
        let (worker, mut detached) = (Arc::new(self), JoinSet::new());
        worker.claims.scheduler.mark_all_pending();
        while let Some(job) = worker.claims.next().await {
            while detached.try_join_next().is_some() {}
            let is_slow = Arc::new(Notify::new());
            let mut work = Box::pin(worker.clone().work(job, is_slow.clone()));
            tokio::select! {
                () = &mut work => {}
                () = is_slow.notified() => {
                    let wake = worker.claims.wake.clone();
                    detached.spawn(work.map(move |()| wake.notify_one()));
                }
            }
        }
        while detached.join_next().await.is_some() {}
    }

    async fn work(self: Arc<Self>, job: Job, is_slow: Arc<Notify>) {
        let taken = Mutex::new(job.taken);
        let turn = Some(WorkerTurn {
            holding: job.holding,
            is_slow,
        });
        let apply = async {
            if let Some(events) = job.events {
                self.apply_events(events.into(), &taken, turn).await;
            } else {
                self.apply_taken(&taken, turn).await;
                // If these came from another node, more may have come meanwhile, and hints are late or absent.
                self.claims.scheduler.mark_all_pending();
            }
        };
        tokio::select! {
            () = apply => {}
            () = self.claims.renew(&taken) => {}
        }
        let left = taken.into_inner().unwrap_or_else(PoisonError::into_inner);
        self.claims.release(left).await;
    }

    /// Applies what is held, as far as it can be read.
    async fn apply_taken(&self, taken: &Mutex<Leases>, turn: Option<WorkerTurn>) {
        match self
            .claims
            .read(taken, |taken| ReadLeasedEvents { taken })
            .await
        {
            Ok(events) => self.apply_events(events, taken, turn).await,
            Err(error) => {
                self.claims.store_failed("read what was claimed", &error);
                tokio::time::sleep(ERROR_BACKOFF).await;
            }
        }
    }

    async fn apply_events(
        &self,
        events: LeasedRows<ClaimedEvent>,
        taken: &Mutex<Leases>,
        mut turn: Option<WorkerTurn>,
    ) {
        for event in &events.held {
            self.claims
                .observer
                .claimed(&event.source, event.waited_ms as f64 / 1000.0);
        }
        if let Some(turn) = &mut turn {
            let sources: BTreeSet<&str> = events.held.iter().map(|event| &*event.source).collect();
            if turn.holding.keep(|source| sources.contains(source)) {
                self.claims.wake.notify_one();
            }
        }
        let (plain, mut filtering) = Filtering::start(self, events.held);
        self.apply_planned(
            PreparedEvents::of(&self.sources, plain, Duration::MAX),
            taken,
        )
        .await;
        while let Some(planned) = filtering.next(turn.as_mut()).await {
            self.apply_planned(planned, taken).await;
        }
        if !events.unseen.is_empty() {
            tracing::warn!(
                target: "sekali::worker", events = events.unseen.len(),
                "queued events were not seen in the inbox; they are looked for again"
            );
            tokio::time::sleep(ERROR_BACKOFF).await;
        }
    }

    async fn apply_planned(&self, planned: PreparedEvents, taken: &Mutex<Leases>) {
        for (event, failure) in &planned.unusable {
            self.fail(
                event,
                taken,
                Failed {
                    failure,
                    took: planned.took,
                },
            )
            .await;
        }
        let calls = |prepared: &Prepared| {
            prepared.source.forward.is_some() || prepared.event.stored_answer.is_some()
        };
        let (calling, others) = planned.usable.into_iter().partition(calls);
        // They do not wait for somebody else's application.
        self.apply_usable(others, taken).await;
        let answered = self.forward_all(calling, taken).await;
        self.apply_usable(answered, taken).await;
    }

    /// Applies events, first those that are quickly done.
    async fn apply_usable(&self, mut usable: Vec<Prepared>, taken: &Mutex<Leases>) {
        let began = Instant::now();
        self.claims.scheduler.sort(&mut usable, source_of);
        let usable: Arc<[Prepared]> = usable.into();
        self.apply(&usable, taken).await;
        let sources = usable.iter().map(source_of);
        self.claims.scheduler.was_at(sources, began.elapsed());
    }
}

fn source_of(prepared: &Prepared) -> &str {
    &prepared.event.source
}

fn settled(event: &ClaimedEvent) -> Settled<'_> {
    Settled {
        source: &event.source,
        event_id: &event.position.event_id,
        event_type: &event.event_type,
        entity_id: &event.entity_id,
        attempt: event.attempt,
        status: Status::Processing,
        reason: None,
        message: None,
        since_occurred_seconds: None,
        has_version_conflict: false,
        is_version_regressed: false,
        tie: None,
        waited_seconds: event.waited_ms as f64 / 1000.0,
        seconds: 0.0,
        traceparent: event.traceparent.as_deref(),
    }
}
