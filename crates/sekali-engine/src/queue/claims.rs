//! Workers lease due work, a fair share per source, and renew the leases while they work.
//!
//! Event workers and the message relay both use this module.
//! For the relay, each destination counts as a source. A job goes through these steps:
//!
//! 1. [`QueueConsumer::next_job`] waits for work.
//!    Either the worker claims it from the database, or admission hands it over in memory.
//! 2. [`QueueConsumer::read_leased`] reads the leased rows, unless they are in memory already.
//! 3. [`QueueConsumer::renew`] runs beside the work, so that no other worker takes over from one
//!    that is still alive.
//! 4. [`QueueConsumer::release`] gives back whatever the worker leaves unfinished.
//!
//! The [`FairScheduler`] decides which sources a claim includes, and the [`ClaimDueWork`]
//! transaction chooses the rows. Two of the scheduler's terms appear here:
//!
//! - A source is *pending* if it may have due work. That is a guess in memory, which saves claims
//!   that would find nothing. Every wake-up marks all sources as pending. A claim clears the flag
//!   of each source that it includes, and sets it again if it leaves due work of that source in the
//!   queue (a *backlog*).
//! - A *slot* is one place within a source's concurrency limit. A paused source has none.
//!   A source is *claimable* if it is pending and has a free slot.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sekali_db::error::{Error, Result};
use sekali_db::{Store, Transaction};
use sekali_model::error::chain;
use sekali_model::limits::Limits;
use sekali_model::observer::Observer;
use tokio::sync::watch;

use crate::queue::congestion::Congestion;
use crate::queue::wake::WakeSignal;
use crate::store::{
    ClaimDueWork, FairShare, LeasedRows, Leases, QueueTables, ReadQueueBounds, ReleaseLeases,
    RenewLeases, WorkerLease,
};

mod handover;
mod low_water_mark;
mod policy;
mod recent;
mod relay_handover;
mod scheduler;
mod slots;
mod source_queue;

pub(crate) use handover::{HandedEvents, IdleWorkers, Reservation};
pub(crate) use policy::CAUTIOUS_LEN;
pub(crate) use recent::RecentChunks;
pub(crate) use relay_handover::{HandedMessages, RelayHandover, RelayReservation};
pub(crate) use scheduler::FairScheduler;
pub(crate) use slots::SlotGuard;
pub(crate) use source_queue::SourceQueue;

/// The pause after a database error.
pub(crate) const ERROR_BACKOFF: Duration = Duration::from_secs(1);
/// How many times leased rows are read, at most, while some of them are not visible yet.
const MAX_READS: u32 = 8;
/// The pause after the first of those reads.
/// Each later pause is longer by the same amount: 5 ms, 10 ms, 15 ms.
const READ_BACKOFF: Duration = Duration::from_millis(5);

/// Leased work for one worker.
pub(crate) struct LeasedJob {
    /// The leases on the job's rows. They can be empty, as [`found_nothing`] explains.
    pub(crate) leases: Leases,
    /// A slot of each source that the claim included, even if that source had no work.
    /// Dropping the guard frees them.
    pub(crate) slots: SlotGuard,
    /// The events, if admission handed them over. Otherwise the worker has to read them.
    pub(crate) events: Option<HandedEvents>,
}

/// Claims, renews and releases the work of one queue.
/// All workers of that queue have a clone, and the clones share their state.
#[derive(Clone)]
pub(crate) struct QueueConsumer {
    /// The tables of the queue: those of events, or those of messages.
    pub(crate) queue: &'static QueueTables,
    pub(crate) store: Store,
    pub(crate) limits: Limits,
    pub(crate) observer: Arc<dyn Observer>,
    /// Wakes an idle worker when there may be work to claim.
    pub(crate) wake: WakeSignal,
    /// Becomes `true` when the workers have to stop claiming.
    pub(crate) stop: watch::Receiver<bool>,
    pub(crate) scheduler: FairScheduler,
    /// The workers to which admission can hand new events directly.
    pub(crate) idle: IdleWorkers,
    /// The events that this process has just queued. `None` if this process has no workers.
    pub(crate) recent: Option<RecentChunks>,
    /// Makes the relay wait while admission is overloaded.
    pub(crate) congestion: Congestion,
    /// A random number that keeps this process's lease tokens distinct from those of other
    /// processes.
    pub(crate) token_prefix: u64,
    /// The number of lease tokens created so far, which keeps them distinct from each other.
    pub(crate) token_counter: Arc<AtomicU64>,
    /// The latest failure of the store, until the watchdog takes it.
    pub(crate) store_error: Arc<Mutex<Option<String>>>,
}

impl QueueConsumer {
    /// Waits for the next job, which this worker either claims or is handed by admission.
    /// Returns `None` once the engine stops.
    ///
    /// A database error is never returned. It is reported, and the claim is tried again after
    /// [`ERROR_BACKOFF`]. The stop signal does not interrupt a claim, so a job that was leased
    /// meanwhile is still returned.
    ///
    /// Example: 300 events of one source are queued, a claim takes at most 256, and two workers are
    /// idle. A wake-up reaches the first worker. It claims 256 events and wakes the second worker,
    /// which claims the other 44.
    pub(crate) async fn next_job(&self) -> Option<LeasedJob> {
        let mut stop = self.stop.clone();
        while !*stop.borrow() {
            // A wake-up may have come while no worker was idle.
            // It does not say which source has work, so any of them may.
            let was_woken = self.wake.take_pending();
            if was_woken {
                self.scheduler.mark_all_pending();
            }

            // If no source is both pending and below its limit, the worker waits without querying
            // the database.
            if !self.scheduler.is_any_claimable() {
                match self.wait_for_wake_or_handover().await {
                    Some(handed_job) => return Some(handed_job),
                    // The worker was woken, the engine is stopping, or a hand-over was cancelled.
                    None => continue,
                }
            }

            // During a steady stream, claims are spaced out so that each finds a larger batch.
            // A backlog is never delayed.
            if let Some(delay) = self.scheduler.claim_delay() {
                tokio::time::sleep(delay).await;
                continue;
            }

            // The scheduler takes a slot of each source that it includes, and clears that source's
            // pending flag.
            self.update_low_water_marks().await;
            let (shares, slots) = self.scheduler.next_claim();
            match self.claim(shares).await {
                // Nothing is due. The slots are freed, and the worker goes idle unless some source
                // is still claimable.
                Ok(leases) if found_nothing(&leases) => {}
                Ok(leases) => {
                    // A wake-up reaches only one worker.
                    // So that worker wakes the next one if there is more to claim.
                    let has_work_left = leases.has_more_work || self.scheduler.is_any_claimable();
                    if has_work_left {
                        self.wake.notify_one();
                    }
                    return Some(LeasedJob::claimed(leases, slots));
                }
                Err(error) => {
                    // The pending flags were cleared for this claim, but the work may still be in
                    // the queue.
                    self.scheduler.mark_all_pending();
                    drop(slots);

                    self.store_failed(self.queue.claim_step, &error);
                    tokio::select! {
                        () = tokio::time::sleep(ERROR_BACKOFF) => {}
                        _ = stop.changed() => {}
                    }
                }
            }
        }
        None
    }

    /// Claims once, without waiting and whether or not a source is pending.
    /// Returns `None` if nothing is due.
    pub(crate) async fn next_due(&self) -> Result<Option<LeasedJob>> {
        let (shares, slots) = self.scheduler.next_claim();
        let leases = self.claim(shares).await?;
        if found_nothing(&leases) {
            return Ok(None);
        }
        Ok(Some(LeasedJob::claimed(leases, slots)))
    }

    /// Creates a token that no other lease has.
    fn new_token(&self) -> String {
        format!(
            "{:016x}-{}",
            self.token_prefix,
            self.token_counter.fetch_add(1, Ordering::Relaxed)
        )
    }

    /// Creates the token and duration for a chunk that is inserted already leased, as in a
    /// hand-over. This writes nothing.
    pub(crate) fn new_lease(&self) -> WorkerLease {
        WorkerLease {
            token: self.new_token(),
            ms: self.lease_ms(),
        }
    }

    /// Leases due work in one transaction, up to each source's fair share.
    /// All rows of a claim get the same token.
    ///
    /// If `shares` is empty, no source is eligible. The result is then empty, and no query runs.
    pub(crate) async fn claim(&self, shares: Vec<FairShare>) -> Result<Leases> {
        if shares.is_empty() {
            return Ok(Leases::default());
        }

        let included_sources: Vec<_> = shares.iter().map(|share| share.source.clone()).collect();
        let claim = ClaimDueWork {
            queue: self.queue,
            shares,
            max_len: self.limits.claim_len,
            max_bytes: i64::try_from(self.limits.claim_bytes).unwrap_or(i64::MAX),
            lease_ms: self.lease_ms(),
            token: self.new_token(),
        };

        // The database starts the lease at some time during the transaction. The worker's own
        // deadline counts from before that, so the worker never believes that it holds a lease
        // which has expired.
        //
        // Example: a claim for a lease of 30 s starts at 10:00:00 and returns at 10:00:02.
        // The worker relies on it until 10:00:30.
        let began = Instant::now();
        let leases = self.store.write(claim).await?;
        leases.deadline.record_renewal(began, self.limits.lease);

        // A source whose due work did not all fit into this claim has a backlog, and becomes
        // pending again.
        self.scheduler
            .record_backlog(&included_sources, &leases.backlogged_sources);
        self.scheduler
            .count_claimed(leases.chunks.len() + leases.scheduled.len());
        Ok(leases)
    }

    /// Moves the low-water marks, at which claims start to scan the queue.
    /// Runs no query unless a refresh is due.
    pub(crate) async fn update_low_water_marks(&self) {
        let Some(old_marks) = self.scheduler.begin_refresh() else {
            return;
        };

        let began = Instant::now();
        let query = ReadQueueBounds {
            queue: self.queue,
            from: old_marks.clone(),
        };
        // After an error the old marks are still valid, and the next refresh catches up.
        if let Ok(bounds) = self.store.read(query).await {
            self.scheduler.finish_refresh(&old_marks, &bounds, began);
        }
    }

    pub(crate) fn lease_ms(&self) -> i64 {
        i64::try_from(self.limits.lease.as_millis()).unwrap_or(i64::MAX)
    }

    /// Reads the leased rows with the transaction that `new_query` creates, and retries while some
    /// of them are not visible.
    ///
    /// On MySQL, a claim can lock a row that a plain read just after it cannot see yet. After
    /// [`MAX_READS`] reads, the incomplete result is returned, and is no error. The rows that are
    /// still invisible stay in `leases`, so the caller can release them for a later claim. Rows
    /// that are *gone* (finished, erased or taken over) are removed from `leases`, and cause no
    /// retry.
    ///
    /// A database error is returned at once, and leaves `leases` unchanged.
    pub(crate) async fn read_leased<E, T>(
        &self,
        leases: &Mutex<Leases>,
        new_query: impl Fn(Leases) -> T,
    ) -> Result<LeasedRows<E>>
    where
        T: Transaction<Output = LeasedRows<E>>,
    {
        let mut reads = 0;
        loop {
            let current_leases = lock_leases(leases).clone();
            let rows = self.store.read(new_query(current_leases)).await?;
            reads += 1;

            let is_all_visible = rows.is_complete();
            if is_all_visible || reads == MAX_READS {
                lock_leases(leases).remove(|seq| rows.gone.contains(&seq));
                return Ok(rows);
            }
            tokio::time::sleep(READ_BACKOFF * reads).await;
        }
    }

    /// Renews the leases after every third of their duration.
    /// This never returns: the caller drops it when the work is done.
    ///
    /// A failed renewal is reported, and the next one comes at its usual time. The deadline moves
    /// only after a success. Rows that another worker has taken over are skipped without an error.
    ///
    /// Example: a lease of 30 s is claimed at 0 s. The renewal at 10 s fails, so the deadline stays
    /// at 30 s. The renewal at 20 s succeeds, and moves the deadline to 50 s.
    pub(crate) async fn renew(&self, leases: &Mutex<Leases>) {
        loop {
            tokio::time::sleep(self.limits.lease / 3).await;

            let renew = RenewLeases {
                queue: self.queue,
                leases: lock_leases(leases).clone(),
                lease_ms: self.lease_ms(),
            };
            let began = Instant::now();
            match self.store.write(renew).await {
                Ok(()) => lock_leases(leases)
                    .deadline
                    .record_renewal(began, self.limits.lease),
                Err(error) => self.store_failed("renew leases", &error),
            }
        }
    }

    /// Releases the leases of unfinished work, and wakes workers here and on other nodes to claim
    /// it. The work keeps its place in the queue. If `leases` is empty, nothing is written and no
    /// worker is woken.
    ///
    /// A failure is only logged, and is not retried.
    /// Workers are still woken, but the work has to wait until its leases expire.
    ///
    /// Example: a worker claims 100 events, and the engine stops after 40.
    /// Another node can claim the other 60 at once.
    pub(crate) async fn release(&self, leases: Leases) {
        if leases.is_empty() {
            return;
        }

        let release = ReleaseLeases {
            queue: self.queue,
            leases,
        };
        if let Err(error) = self.store.write(release).await {
            tracing::warn!(
                target: "sekali::claims",
                event = "lease.release_failed",
                error = chain(&error),
                "could not release leases; the work continues when they expire"
            );
        }
        self.wake.announce();
    }

    /// Returns the latest failure of the store, if there was one since the last call.
    pub(crate) fn take_store_error(&self) -> Option<String> {
        self.store_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }

    /// Reports a database error to the observer and the log, and keeps it for
    /// [`Self::take_store_error`].
    pub(crate) fn store_failed(&self, step: &'static str, error: &Error) {
        self.observer.store_failed(step);
        *self
            .store_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(chain(error));
        tracing::error!(
            target: "sekali::claims",
            event = "store.failed",
            error = chain(error),
            "the {} could not {step}",
            self.queue.consumer_name
        );
    }
}

impl LeasedJob {
    /// Creates the job for a claim, whose rows still have to be read.
    fn claimed(leases: Leases, slots: SlotGuard) -> Self {
        Self {
            leases,
            slots,
            events: None,
        }
    }
}

/// Returns whether a claim leased no rows, and also saw none that another claim could take.
///
/// A claim can lease nothing and still have `has_more_work` set. That happens if it finds only
/// chunks whose leases have expired. It then schedules their events one by one, for the next claims
/// to take. Such a claim becomes a job with empty leases, so that the next worker is woken as after
/// any other claim.
fn found_nothing(leases: &Leases) -> bool {
    leases.is_empty() && !leases.has_more_work
}

/// Locks a worker's leases, which its work and their renewal share.
pub(crate) fn lock_leases(leases: &Mutex<Leases>) -> MutexGuard<'_, Leases> {
    leases.lock().unwrap_or_else(PoisonError::into_inner)
}
