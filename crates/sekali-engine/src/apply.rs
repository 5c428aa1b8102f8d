//! The worker: claims due events, applies them, and records the result of each attempt.
//!
//! Each event is `prepare`d before its transaction. A `batch` then takes it through three steps:
//!
//! 1. `load` locks and reads what is known of its entity and rows.
//! 2. `decide` asks the pure crate `sekali_order` what it writes.
//! 3. `write` runs that.
//!
//! The `worker` decides which events share a transaction. A claim leases a fair share of each source (`queue::claims`), and one transaction applies several events.
//! If it fails, it rolls back and its events run again in isolation. So only the faulty event fails, and
//! it costs the others one more round. Events taken over from a dead worker run alone from the start.
//!
//! Leases are renewed during the work, so a live worker keeps its events.
//!
//! Replays, imports, notices and forwards are in [`side_paths`].

use std::collections::BTreeSet;
use std::iter::repeat;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use sekali_model::event::ClaimedEvent;
use sekali_model::facts::AllowedEffects;
use sekali_model::limits::Limits;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use crate::queue::claims::{ERROR_BACKOFF, LeasedJob, SourceQueue, lock_leases};
use crate::sources::source::{Sources, Work};
use crate::store::{LeasedRows, Leases};

mod awaited;
mod batch;
mod decide;
mod load;
mod missing_row;
mod prepare;
mod schema_checks;
pub mod side_paths;
mod worker;
mod write;

pub(crate) use load::OwnerCache;
use prepare::{Exclusion, MatchedEvent, source_of};
pub(crate) use schema_checks::SchemaChecks;
pub use schema_checks::find_table_lock;
pub(crate) use side_paths::forward::groups::AllForwardGroups;
pub use side_paths::synchronous::Applier;
pub use side_paths::synchronous::LeasedEvent;
pub(crate) use worker::Worker;
use worker::filtering::{PreparedEvents, RunningFilters, WorkerTurn};
pub(crate) use worker::watchdog::Watchdog;

/// How many claims of a source may wait for its provider. They occupy no worker, so nothing else would limit them.
const FETCHING_CLAIMS: u32 = 3;

/// How many notices a claim may always take. They have no effects whose cost would let it grow, and only those of one claim share a read.
const FETCHING_CLAIM_LEN: usize = 64;

/// Returns a queue for each source, including retired ones.
pub(crate) fn source_queues(sources: &Sources, retired: &[String]) -> Vec<SourceQueue> {
    let queue = |id: Arc<str>, work: Work, forward_cost: Duration| SourceQueue {
        id,
        concurrency: work.concurrency,
        weight: work.weight,
        least: 1,
        forward_cost,
    };
    // Until a forward has been measured, assume that it takes its whole timeout.
    let configured = sources.iter().map(|source| {
        let timeout = source.forward.as_ref().map(|forward| forward.timeout);
        let mut queue = queue(source.id.clone(), source.work, timeout.unwrap_or_default());
        if source.fetch().is_some() {
            queue.concurrency.get_or_insert(FETCHING_CLAIMS);
            queue.least = FETCHING_CLAIM_LEN;
        }
        queue
    });
    let retired = retired
        .iter()
        .filter(|id| sources.get(id).is_none())
        .map(|id| queue(id.as_str().into(), Work::default(), Duration::ZERO));
    configured.chain(retired).collect()
}

/// Returns the longest lease that an event can have.
pub(crate) fn longest_lease(sources: &Sources, limits: &Limits) -> Duration {
    sources
        .iter()
        .filter_map(|source| source.sync_lease)
        .fold(limits.lease, Duration::max)
}

impl Worker {
    /// Replaces the stop signal.
    pub(crate) fn until(mut self, stop_signal: watch::Receiver<bool>) -> Self {
        self.claims.stop = stop_signal;
        self
    }

    /// Runs until the stop signal. Events that are leased by then are finished or released.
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

    /// Applies the events of a job, and releases those that are left.
    pub(crate) async fn work(self: Arc<Self>, job: LeasedJob, is_slow: Arc<Notify>) {
        if job.taken.chunks.len() > 1 && !job.taken.is_more {
            self.claims.scheduler.record_stream();
        }
        let leases = Mutex::new(job.taken);
        let mut turn = Some(WorkerTurn {
            holding: job.holding,
            is_slow,
        });
        let apply = async {
            if let Some(mut handed) = job.events {
                while let Some(events) = handed.next(&leases).await {
                    self.apply_events(events.into(), &leases, turn.as_mut())
                        .await;
                }
            } else {
                self.apply_leased(&leases, turn.as_mut()).await;
                // If another node queued these events, it may have queued more. Its notifications can be late or
                // absent.
                self.claims.scheduler.mark_all_pending();
            }
        };
        tokio::select! {
            () = apply => {}
            () = self.claims.renew(&leases) => {}
        }
        drop(turn);
        let left = leases.into_inner().unwrap_or_else(PoisonError::into_inner);
        self.claims.release(left).await;
    }

    /// Applies events that the caller has admitted under these leases, however long they take.
    pub(crate) async fn apply_own(&self, mut events: Vec<ClaimedEvent>, leases: Leases) {
        let leases = Mutex::new(leases);
        let apply = async {
            let mut before = usize::MAX;
            while (1..before).contains(&events.len()) {
                before = events.len();
                self.apply_events(events.clone().into(), &leases, None)
                    .await;
                events.retain(|event| lock_leases(&leases).holding([event.seq].into_iter()) > 0);
            }
        };
        tokio::select! {
            () = apply => {}
            () = self.claims.renew(&leases) => {}
        }
        let left = leases.into_inner().unwrap_or_else(PoisonError::into_inner);
        self.claims.release(left).await;
    }

    /// Reads the leased events and applies those that are visible.
    async fn apply_leased(&self, leases: &Mutex<Leases>, turn: Option<&mut WorkerTurn>) {
        // An event in memory may have been erased since. A rollback undoes its writes, but not an HTTP request.
        let can_be_undone = |id: &str| {
            self.sources
                .get(id)
                .is_some_and(|source| !source.needs_raw_payload() && source.fetch().is_none())
        };
        match self.claims.read_events(leases, can_be_undone).await {
            Ok(events) => self.apply_events(events, leases, turn).await,
            Err(error) => {
                self.claims.store_failed("read what was claimed", &error);
                tokio::time::sleep(ERROR_BACKOFF).await;
            }
        }
    }

    async fn apply_events(
        &self,
        events: LeasedRows<ClaimedEvent>,
        leases: &Mutex<Leases>,
        mut turn: Option<&mut WorkerTurn>,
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
        let mut held = events.held;
        let notices = Vec::from_iter(
            held.extract_if(.., |event| event.allowed_effects == AllowedEffects::None),
        );
        let (unfiltered, mut filtering) = RunningFilters::start(self, held);
        self.apply_prepared(
            PreparedEvents::of(&self.sources, unfiltered, Duration::MAX),
            leases,
        )
        .await;
        while let Some(planned) = filtering.next(turn.as_deref_mut()).await {
            self.apply_prepared(planned, leases).await;
        }
        if !notices.is_empty() {
            Box::pin(self.fetch_all(notices, leases, turn)).await;
        }
        if !events.unseen.is_empty() {
            tracing::warn!(
                target: "sekali::worker",
                event = "queue.events_unseen",
                events = events.unseen.len(),
                "queued events are not visible in the inbox; retrying"
            );
            tokio::time::sleep(ERROR_BACKOFF).await;
        }
    }

    async fn apply_prepared(&self, planned: PreparedEvents, leases: &Mutex<Leases>) {
        for (event, failure) in &planned.unusable {
            self.fail(event, leases, failure, planned.took).await;
        }
        let mut usable = Vec::with_capacity(planned.usable.len());
        for prepared in planned.usable {
            match &prepared.excluded {
                None => {}
                Some(Exclusion::Environment(own)) => prepared.source.log_exclusion(*own),
                Some(Exclusion::Contradiction(problem)) => {
                    self.fail_contradicted(&prepared.event, leases, problem)
                        .await;
                    continue;
                }
            }
            match self.fits.refusal(&prepared) {
                Some(hold) => self.hold(&prepared, leases, hold, Duration::ZERO).await,
                None => usable.push(prepared),
            }
        }
        let is_forwarded = |prepared: &MatchedEvent| {
            prepared.source.forward.is_some()
                || prepared.event.stored_answer.is_some()
                || prepared.event.has_damaged_answer
        };
        let forwarded = usable
            .extract_if(.., |prepared| is_forwarded(prepared))
            .collect();
        // Events without a forward go first, so that they do not wait for another source's application.
        self.apply_usable(usable, leases).await;
        let answered = self.forward_all(forwarded, leases).await;
        let is_waited_for = |prepared: &MatchedEvent| {
            lock_leases(leases)
                .answers
                .contains_key(&prepared.event.seq)
        };
        match <[MatchedEvent; 1]>::try_from(answered) {
            // A retry is likely to fail again, and would roll back the others.
            Ok([prepared]) if prepared.event.attempt == 1 && is_waited_for(&prepared) => {
                self.commit_together(prepared, leases).await;
            }
            Ok(one) => self.commit_answered(one.into(), leases).await,
            Err(answered) => self.commit_answered(answered, leases).await,
        }
    }

    /// Applies the event of a synchronous request together with those of other requests whose forwards have ended.
    async fn commit_together(&self, prepared: MatchedEvent, leases: &Mutex<Leases>) {
        let source = prepared.source.id.clone();
        let Some(groups) = self.forward_groups.get(&source) else {
            return self.commit_answered(vec![prepared], leases).await;
        };
        let max_len = || async {
            groups.gather().await;
            self.claims.scheduler.transaction_len(repeat(&*source))
        };
        let commit = |members: Vec<(MatchedEvent, Leases)>| async move {
            let (events, all): (Vec<_>, Vec<_>) = members.into_iter().unzip();
            let (len, joint) = (events.len(), Mutex::new(Leases::join_requests(all)));
            self.commit_answered(events, &joint).await;
            let joint = Arc::new(joint.into_inner().unwrap_or_else(PoisonError::into_inner));
            vec![joint; len]
        };
        let member = (prepared, lock_leases(leases).clone());
        if let Some(joint) = groups.commits.join(member, max_len, commit).await {
            lock_leases(leases).follow(&joint);
        }
    }

    /// Applies events that their applications have answered.
    async fn commit_answered(&self, answered: Vec<MatchedEvent>, leases: &Mutex<Leases>) {
        self.store_answers(&answered).await;
        self.apply_usable(answered, leases).await;
    }

    /// Applies events, those of the fastest sources first.
    async fn apply_usable(&self, mut usable: Vec<MatchedEvent>, leases: &Mutex<Leases>) {
        let began = Instant::now();
        self.claims.scheduler.sort(&mut usable, source_of);
        let usable: Arc<[MatchedEvent]> = usable.into();
        self.apply(&usable, leases).await;
        let sources = usable.iter().map(source_of);
        self.claims.scheduler.charge_time(sources, began.elapsed());
    }
}
