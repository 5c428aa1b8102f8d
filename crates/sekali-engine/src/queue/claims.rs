//! Workers lease due work, a fair share per source, and renew the leases while they work.
//!
//! Event workers and the message relay both use this. Renewal ensures that a live worker is never taken over. A worker
//! releases the leases of any work that it leaves unfinished.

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
/// How often leased rows that are not visible yet are read before they are left for later. The pause between reads
/// grows by `READ_BACKOFF` each time.
const MAX_READS: u32 = 8;
const READ_BACKOFF: Duration = Duration::from_millis(5);

/// Leased work for one worker.
pub(crate) struct LeasedJob {
    pub(crate) taken: Leases,
    pub(crate) holding: SlotGuard,
    /// The events, if admission handed them over. Otherwise they have to be read.
    pub(crate) events: Option<HandedEvents>,
}

/// The state that all workers of one queue share. Clones share it.
#[derive(Clone)]
pub(crate) struct QueueConsumer {
    pub(crate) queue: &'static QueueTables,
    pub(crate) store: Store,
    pub(crate) limits: Limits,
    pub(crate) observer: Arc<dyn Observer>,
    pub(crate) wake: WakeSignal,
    pub(crate) stop: watch::Receiver<bool>,
    pub(crate) scheduler: FairScheduler,
    pub(crate) idle: IdleWorkers,
    /// `None` if this process has no workers.
    pub(crate) recent: Option<RecentChunks>,
    pub(crate) congestion: Congestion,
    /// A random number that keeps this process's lease tokens distinct from those of other processes.
    pub(crate) node: u64,
    pub(crate) count: Arc<AtomicU64>,
    /// The latest failure of the store, until the watchdog takes it.
    pub(crate) store_error: Arc<Mutex<Option<String>>>,
}

impl QueueConsumer {
    /// Waits for the next job. Returns `None` once the engine stops.
    pub(crate) async fn next(&self) -> Option<LeasedJob> {
        let mut stop = self.stop.clone();
        while !*stop.borrow() {
            if self.wake.take() {
                self.scheduler.mark_all_pending();
            }
            if !self.scheduler.is_any_claimable() {
                match self.idle().await {
                    Some(job) => return Some(job),
                    None => continue,
                }
            }
            if let Some(delay) = self.scheduler.claim_delay() {
                tokio::time::sleep(delay).await;
                continue;
            }
            self.update_low_water_marks().await;
            let (shares, holding) = self.scheduler.next();
            match self.claim(shares).await {
                Ok(taken) if taken.is_empty() && !taken.is_more => {}
                Ok(taken) => {
                    if taken.is_more || self.scheduler.is_any_claimable() {
                        self.wake.notify_one();
                    }
                    return Some(LeasedJob {
                        taken,
                        holding,
                        events: None,
                    });
                }
                Err(error) => {
                    self.scheduler.mark_all_pending();
                    drop(holding);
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

    /// Claims due work without waiting for any.
    pub(crate) async fn next_due(&self) -> Result<Option<LeasedJob>> {
        let (shares, holding) = self.scheduler.next();
        let taken = self.claim(shares).await?;
        Ok((!taken.is_empty() || taken.is_more).then_some(LeasedJob {
            taken,
            holding,
            events: None,
        }))
    }

    fn new_token(&self) -> String {
        format!(
            "{:016x}-{}",
            self.node,
            self.count.fetch_add(1, Ordering::Relaxed)
        )
    }

    pub(crate) fn new_lease(&self) -> WorkerLease {
        WorkerLease {
            token: self.new_token(),
            ms: self.lease_ms(),
        }
    }

    /// Leases due work, up to each source's fair share.
    pub(crate) async fn claim(&self, shares: Vec<FairShare>) -> Result<Leases> {
        if shares.is_empty() {
            // No source is eligible.
            return Ok(Leases::default());
        }
        let asked: Vec<_> = shares.iter().map(|share| share.source.clone()).collect();
        let claim = ClaimDueWork {
            queue: self.queue,
            shares,
            max_len: self.limits.claim_len,
            max_bytes: i64::try_from(self.limits.claim_bytes).unwrap_or(i64::MAX),
            lease_ms: self.lease_ms(),
            token: self.new_token(),
        };
        let began = Instant::now();
        let taken = self.store.write(claim).await?;
        taken.deadline.holds(began, self.limits.lease);
        self.scheduler.record_backlog(&asked, &taken.waiting);
        self.scheduler
            .count_claimed(taken.chunks.len() + taken.scheduled.len());
        Ok(taken)
    }

    /// Refreshes the low-water marks if a refresh is due.
    pub(crate) async fn update_low_water_marks(&self) {
        let Some(from) = self.scheduler.begin_refresh() else {
            return;
        };
        let began = Instant::now();
        let query = ReadQueueBounds {
            queue: self.queue,
            from: from.clone(),
        };
        // After an error the old marks are still valid, and the next refresh catches up.
        if let Ok(bounds) = self.store.read(query).await {
            self.scheduler.finish_refresh(&from, &bounds, began);
        }
    }

    pub(crate) fn lease_ms(&self) -> i64 {
        i64::try_from(self.limits.lease.as_millis()).unwrap_or(i64::MAX)
    }

    /// Reads the leased rows, and retries if some are not visible yet.
    pub(crate) async fn read<E, T>(
        &self,
        taken: &Mutex<Leases>,
        read: impl Fn(Leases) -> T,
    ) -> Result<LeasedRows<E>>
    where
        T: Transaction<Output = LeasedRows<E>>,
    {
        let mut tries = 0;
        loop {
            let leases = lock_leases(taken).clone();
            let seen = self.store.read(read(leases)).await?;
            tries += 1;
            if seen.is_whole() || tries == MAX_READS {
                lock_leases(taken).remove(|seq| seen.gone.contains(&seq));
                return Ok(seen);
            }
            tokio::time::sleep(READ_BACKOFF * tries).await;
        }
    }

    /// Renews the leases until this future is dropped.
    pub(crate) async fn renew(&self, taken: &Mutex<Leases>) {
        loop {
            tokio::time::sleep(self.limits.lease / 3).await;
            let renew = RenewLeases {
                queue: self.queue,
                taken: lock_leases(taken).clone(),
                lease_ms: self.lease_ms(),
            };
            let began = Instant::now();
            match self.store.write(renew).await {
                Ok(()) => lock_leases(taken).deadline.holds(began, self.limits.lease),
                Err(error) => self.store_failed("renew leases", &error),
            }
        }
    }

    /// Releases the leases of unfinished work.
    pub(crate) async fn release(&self, taken: Leases) {
        if taken.is_empty() {
            return;
        }
        let queue = self.queue;
        if let Err(error) = self.store.write(ReleaseLeases { queue, taken }).await {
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

/// Locks a worker's leases.
pub(crate) fn lock_leases(taken: &Mutex<Leases>) -> MutexGuard<'_, Leases> {
    taken.lock().unwrap_or_else(PoisonError::into_inner)
}
