//! The worker: claims due events, applies them, and records the result of each attempt.
//!
//! # The way of an event
//!
//! A claim leases a fair share of each source's due events (`queue::claims`). The leases are
//! renewed during the work, so a live worker keeps its events. Before any transaction, `prepare`
//! checks each event's payload and plans its effects. The `worker` then chooses which events share
//! a transaction, and a `batch` takes those through three steps:
//!
//! 1. `load` locks what the whole batch is likely to need, with a fixed number of statements.
//!    Later it reads any fact that a decision finds missing.
//! 2. `decide` calls `sekali_order::decide`, which does no I/O, until no fact is missing.
//!    It turns the answer into the event's status.
//! 3. `write` gives the decided writes their values, and runs those of the whole batch together.
//!
//! An event that was taken over from a dead worker gets a transaction of its own, since it may be
//! what killed that worker.
//!
//! # If an event cannot be applied
//!
//! | what happens                                | result                                          | see                |
//! | ------------------------------------------- | ----------------------------------------------- | ------------------ |
//! | an effect fails                             | the batch runs again, and only that event fails | `worker::schedule` |
//! | a row that the event needs is absent        | the event waits for the row                     | `awaited`          |
//! | an effect's table was altered, or is locked | the event is held                               | `schema_checks`    |
//! | the database is unavailable                 | the events are released, and use up no attempt  | `worker::rounds`   |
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
use sekali_sources::{Sources, Work};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use crate::queue::claims::{ERROR_BACKOFF, LeasedJob, SourceQueue, lock_leases};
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
pub use schema_checks::{find_table_lock, find_table_risks};
pub(crate) use side_paths::forward::groups::AllForwardGroups;
pub use side_paths::synchronous::Applier;
pub use side_paths::synchronous::LeasedEvent;
pub(crate) use worker::Worker;
use worker::filtering::{PreparedEvents, RunningFilters, WorkerTurn};
pub(crate) use worker::watchdog::Watchdog;

/// How many claims of a source may wait for its provider.
/// They occupy no worker, so nothing else would limit them.
const FETCHING_CLAIMS: u32 = 3;

/// How many notices a claim may always take. A claim usually grows when its effects prove to be
/// cheap, but notices have no effects to measure. And notices share a read of the provider's API
/// only if they are in the same claim.
const FETCHING_CLAIM_LEN: usize = 64;

/// Returns a queue for each source, including retired ones.
pub(crate) fn source_queues(sources: &Sources, retired: &[String]) -> Vec<SourceQueue> {
    let new_queue = |id: Arc<str>, work: Work, forward_cost: Duration| SourceQueue {
        id,
        concurrency: work.concurrency,
        weight: work.weight,
        min_claim_len: 1,
        forward_cost,
    };

    // Until a forward has been measured, assume that it takes its whole timeout.
    let configured = sources.iter().map(|source| {
        let timeout = source.forward.as_ref().map(|forward| forward.timeout);
        let mut queue = new_queue(source.id.clone(), source.work, timeout.unwrap_or_default());
        if source.fetch().is_some() {
            queue.concurrency.get_or_insert(FETCHING_CLAIMS);
            queue.min_claim_len = FETCHING_CLAIM_LEN;
        }
        queue
    });

    let retired = retired
        .iter()
        .filter(|id| sources.get(id).is_none())
        .map(|id| new_queue(id.as_str().into(), Work::default(), Duration::ZERO));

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

    /// Claims and applies events until the stop signal.
    /// Events that are leased by then are finished or released.
    pub(crate) async fn run(self) {
        let worker = Arc::new(self);
        let mut detached = JoinSet::new();
        worker.claims.scheduler.mark_all_pending();

        while let Some(job) = worker.claims.next_job().await {
            // Free the background tasks that have ended.
            while detached.try_join_next().is_some() {}

            // A job that reports itself as slow goes on in a background task, so that this worker
            // can take the next job.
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

    /// Applies the events of a job while it renews their leases.
    /// Then it releases the events that are not finished.
    pub(crate) async fn work(self: Arc<Self>, job: LeasedJob, is_slow: Arc<Notify>) {
        // If a claim has emptied the queue of several chunks, events are streaming in, and more are
        // likely to follow.
        if job.leases.chunks.len() > 1 && !job.leases.has_more_work {
            self.claims.scheduler.record_stream();
        }

        let leases = Mutex::new(job.leases);
        let mut turn = Some(WorkerTurn {
            slots: job.slots,
            is_slow,
        });
        let apply = async {
            if let Some(mut handed_over) = job.events {
                while let Some(events) = handed_over.next(&leases).await {
                    self.apply_events(events.into(), &leases, turn.as_mut())
                        .await;
                }
            } else {
                self.apply_leased(&leases, turn.as_mut()).await;
                // If another node queued these events, it may have queued more.
                // That node's notifications can be late or absent.
                self.claims.scheduler.mark_all_pending();
            }
        };
        tokio::select! {
            () = apply => {}
            () = self.claims.renew(&leases) => {}
        }

        drop(turn);
        let unfinished = leases.into_inner().unwrap_or_else(PoisonError::into_inner);
        self.claims.release(unfinished).await;
    }

    /// Applies events that the caller has admitted under these leases, however long they take.
    ///
    /// One pass may run out of time, so passes are repeated as long as each finishes an event.
    /// The rest is released.
    pub(crate) async fn apply_own(&self, mut events: Vec<ClaimedEvent>, leases: Leases) {
        let leases = Mutex::new(leases);
        let apply = async {
            let mut len_before_pass = usize::MAX;
            while !events.is_empty() && events.len() < len_before_pass {
                len_before_pass = events.len();
                self.apply_events(events.clone().into(), &leases, None)
                    .await;
                events.retain(|event| {
                    lock_leases(&leases).leased_prefix_len([event.seq].into_iter()) > 0
                });
            }
        };
        tokio::select! {
            () = apply => {}
            () = self.claims.renew(&leases) => {}
        }

        let unfinished = leases.into_inner().unwrap_or_else(PoisonError::into_inner);
        self.claims.release(unfinished).await;
    }

    /// Reads the leased events and applies those that are visible.
    async fn apply_leased(&self, leases: &Mutex<Leases>, turn: Option<&mut WorkerTurn>) {
        // A recent event may still be in memory, but it may have been erased in the database since.
        // A rollback then undoes its writes, but not an HTTP request. So the copy in memory is used
        // only if a rollback can undo all that the source does.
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

    /// Prepares and applies leased events.
    /// `turn` is `None` unless they come from a worker's claim or a hand-over.
    async fn apply_events(
        &self,
        events: LeasedRows<ClaimedEvent>,
        leases: &Mutex<Leases>,
        mut turn: Option<&mut WorkerTurn>,
    ) {
        for event in &events.leased {
            self.claims
                .observer
                .claimed(&event.source, event.waited_ms as f64 / 1000.0);
        }

        // The claim holds a slot of each source that it has asked for.
        // Free the slots of sources without events for other workers.
        if let Some(turn) = &mut turn {
            let sources: BTreeSet<&str> =
                events.leased.iter().map(|event| &*event.source).collect();
            if turn.slots.keep_only(|source| sources.contains(source)) {
                self.claims.wake.notify_one();
            }
        }

        let mut leased = events.leased;
        let notices = Vec::from_iter(
            leased.extract_if(.., |event| event.allowed_effects == AllowedEffects::None),
        );

        // jq filters run on other threads.
        // Meanwhile, the events of sources without filters are applied.
        let (unfiltered, mut filtering) = RunningFilters::start(self, leased);
        self.apply_prepared(
            PreparedEvents::of(&self.sources, unfiltered, Duration::MAX),
            leases,
        )
        .await;
        while let Some(events_of_source) = filtering.next(turn.as_deref_mut()).await {
            self.apply_prepared(events_of_source, leases).await;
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

    /// Fails or holds the events that must not be tried.
    /// It forwards the others if their source has a forward, and applies them.
    async fn apply_prepared(&self, mut events: PreparedEvents, leases: &Mutex<Leases>) {
        for (event, failure) in &events.unusable {
            self.fail(event, leases, failure, events.took).await;
        }

        if let Err(error) = self.ask_for_customers(&events.usable).await {
            // The events stay leased, and are released with the job.
            self.claims
                .store_failed("note the customers to read", &error);
            return tokio::time::sleep(ERROR_BACKOFF).await;
        }

        if !self.mirrors.is_empty()
            && let Err(error) = Box::pin(self.write_mirrors(&mut events.usable)).await
        {
            self.claims.store_failed("write the mirror", &error);
            return tokio::time::sleep(ERROR_BACKOFF).await;
        }

        let mut usable = Vec::with_capacity(events.usable.len());
        for matched in events.usable {
            match &matched.excluded {
                None => {}
                // The event has no plans. It is still applied, which records why it did nothing.
                Some(Exclusion::Environment(environment)) => {
                    matched.source.log_exclusion(*environment)
                }
                Some(Exclusion::Contradiction(problem)) => {
                    self.fail_contradicted(&matched.event, leases, problem)
                        .await;
                    continue;
                }
            }
            match self.schema_checks.hold_before_try(&matched) {
                Some(hold) => self.hold(&matched, leases, hold, Duration::ZERO).await,
                None => usable.push(matched),
            }
        }

        // Events without a forward go first, so that they do not wait for another source's
        // application.
        let is_forwarded = |matched: &MatchedEvent| {
            matched.source.forward.is_some()
                || matched.event.stored_answer.is_some()
                || matched.event.has_damaged_answer
        };
        let forwarded = usable
            .extract_if(.., |matched| is_forwarded(matched))
            .collect();
        self.apply_usable(usable, leases).await;
        let mut answered = self.forward_all(forwarded, leases).await;

        // The single event of a synchronous request shares its transaction with those of other
        // requests. A retry does not, because it is likely to fail again, and would roll back the
        // others.
        let is_waited_for = |matched: &MatchedEvent| {
            lock_leases(leases)
                .waiting_deliveries
                .contains_key(&matched.event.seq)
        };
        let can_share_transaction =
            answered.len() == 1 && answered[0].event.attempt == 1 && is_waited_for(&answered[0]);
        if can_share_transaction {
            self.commit_together(answered.remove(0), leases).await;
        } else {
            self.commit_answered(answered, leases).await;
        }
    }

    /// Applies the event of a synchronous request together with those of other requests whose
    /// forwards have ended.
    async fn commit_together(&self, matched: MatchedEvent, leases: &Mutex<Leases>) {
        let source = matched.source.id.clone();
        let Some(groups) = self.forward_groups.get(&source) else {
            return self.commit_answered(vec![matched], leases).await;
        };

        let max_len = || async {
            groups.gather().await;
            self.claims.scheduler.transaction_len(repeat(&*source))
        };

        // This runs once for the whole group, under the leases of all members.
        let commit = |members: Vec<(MatchedEvent, Leases)>| async move {
            let (events, leases_of_members): (Vec<_>, Vec<_>) = members.into_iter().unzip();
            let group_len = events.len();
            let joint = Mutex::new(Leases::join_requests(leases_of_members));
            self.commit_answered(events, &joint).await;
            let joint = Arc::new(joint.into_inner().unwrap_or_else(PoisonError::into_inner));
            vec![joint; group_len]
        };

        let member = (matched, lock_leases(leases).clone());
        if let Some(joint) = groups.commits.join(member, max_len, commit).await {
            lock_leases(leases).update_from_joint(&joint);
        }
    }

    /// Stores the answers that applications gave to forwarded events, and then applies the events.
    async fn commit_answered(&self, answered: Vec<MatchedEvent>, leases: &Mutex<Leases>) {
        self.store_answers(&answered).await;
        self.apply_usable(answered, leases).await;
    }

    /// Applies events, those of the fastest sources first, and charges the time to their sources.
    async fn apply_usable(&self, mut usable: Vec<MatchedEvent>, leases: &Mutex<Leases>) {
        let began = Instant::now();
        self.claims.scheduler.sort_by_cost(&mut usable, source_of);
        let usable: Arc<[MatchedEvent]> = usable.into();
        self.apply(&usable, leases).await;

        let sources = usable.iter().map(source_of);
        self.claims.scheduler.charge_time(sources, began.elapsed());
    }
}
