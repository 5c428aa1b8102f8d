//! Claims: whoever works on a queue takes what is due, of each line its share, and holds it for as long as he is at it.
//!
//! A worker of events and the relay of messages are the same here. While one of them works, its leases are renewed, so that
//! nobody who lives is ever taken over; what he leaves undone he gives back.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::watch;

use crate::db::{Store, Transaction};
use crate::model::error::{Error, Result, chain};
use crate::model::event::ClaimedEvent;
use crate::model::limits::Limits;
use crate::model::observer::Observer;
use crate::queue::wake::Wake;
use crate::store::{
    Claim, FairShare, LeasedRows, Leases, Queue, ReadQueueBounds, ReleaseLeases, Renew,
};

mod handover;
mod low_water_mark;
mod scheduler;
mod slots;
mod source_queue;

pub(crate) use handover::{IdleWorkers, Reservation};
pub(crate) use scheduler::FairScheduler;
pub(crate) use slots::SlotGuard;
pub(crate) use source_queue::SourceQueue;

/// How long one rests after the store failed.
pub(crate) const ERROR_BACKOFF: Duration = Duration::from_secs(1);
/// How often what must be there is read again before it is left for later, and how long it rests between.
const READS: u32 = 8;
const READ_AGAIN: Duration = Duration::from_millis(5);

/// Leased work for one worker.
pub(crate) struct Job {
    pub(crate) taken: Leases,
    pub(crate) holding: SlotGuard,
    /// The events, if admission handed them over. Otherwise they have to be read.
    pub(crate) events: Option<Vec<ClaimedEvent>>,
}

/// What those share who work on a queue; clones share it.
#[derive(Clone)]
pub(crate) struct QueueConsumer {
    pub(crate) queue: &'static Queue,
    pub(crate) store: Store,
    pub(crate) limits: Limits,
    pub(crate) observer: Arc<dyn Observer>,
    pub(crate) wake: Wake,
    pub(crate) stop: watch::Receiver<bool>,
    pub(crate) scheduler: FairScheduler,
    pub(crate) idle: IdleWorkers,
    /// Makes the tokens of this process's leases differ from those of every other.
    pub(crate) node: u64,
    pub(crate) count: Arc<AtomicU64>,
    /// The latest failure of the store, until the watchdog takes it.
    pub(crate) store_error: Arc<Mutex<Option<String>>>,
}

impl QueueConsumer {
    /// Waits for the next job. Returns `None` once the engine stops.
    pub(crate) async fn next(&self) -> Option<Job> {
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
            self.update_low_water_marks().await;
            let (shares, holding) = self.scheduler.next();
            match self.claim(shares).await {
                Ok(taken) if taken.is_empty() && !taken.is_more => {}
                Ok(taken) => {
                    if taken.is_more || self.scheduler.is_any_claimable() {
                        self.wake.notify_one();
                    }
                    return Some(Job {
                        taken,
                        holding,
                        events: None,
                    });
                }
                Err(error) => {
                    self.scheduler.mark_all_pending();
                    drop(holding);
                    self.store_failed(self.queue.claims, &error);
                    tokio::select! {
                        () = tokio::time::sleep(ERROR_BACKOFF) => {}
                        _ = stop.changed() => {}
                    }
                }
            }
        }
        None
    }

    fn new_token(&self) -> String {
        format!(
            "{:016x}-{}",
            self.node,
            self.count.fetch_add(1, Ordering::Relaxed)
        )
    }

    /// Takes what is due of some lines.
    pub(crate) async fn claim(&self, shares: Vec<FairShare>) -> Result<Leases> {
        if shares.is_empty() {
            // Everything there is rests, or has as many at work as it may.
            return Ok(Leases::default());
        }
        let asked: Vec<_> = shares.iter().map(|share| share.source.clone()).collect();
        let claim = Claim {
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
        self.scheduler.left_waiting(&asked, &taken.waiting);
        self.scheduler
            .count_claimed(taken.chunks.len() + taken.scheduled.len());
        Ok(taken)
    }

    /// Looks where the queue begins, where it is time for that.
    pub(crate) async fn update_low_water_marks(&self) {
        let Some(from) = self.scheduler.is_to_look() else {
            return;
        };
        let began = Instant::now();
        let look = ReadQueueBounds {
            queue: self.queue,
            from: from.clone(),
        };
        // Where it fails, the next look knows more.
        if let Ok(ends) = self.store.read(look).await {
            self.scheduler.looked(&from, &ends, began);
        }
    }

    pub(crate) fn lease_ms(&self) -> i64 {
        i64::try_from(self.limits.lease.as_millis()).unwrap_or(i64::MAX)
    }

    /// Reads what was taken; again where something is not seen that must be there.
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
            let now = held(taken).clone();
            let seen = self.store.read(read(now)).await?;
            tries += 1;
            if seen.is_whole() || tries == READS {
                held(taken).remove(|seq| seen.gone.contains(&seq));
                return Ok(seen);
            }
            tokio::time::sleep(READ_AGAIN * tries).await;
        }
    }

    /// Renews what is held for as long as it is asked to.
    pub(crate) async fn renew(&self, taken: &Mutex<Leases>) {
        loop {
            tokio::time::sleep(self.limits.lease / 3).await;
            let renew = Renew {
                queue: self.queue,
                taken: held(taken).clone(),
                lease_ms: self.lease_ms(),
            };
            let began = Instant::now();
            match self.store.write(renew).await {
                Ok(()) => held(taken).deadline.holds(began, self.limits.lease),
                Err(error) => self.store_failed("renew leases", &error),
            }
        }
    }

    /// Gives back what was not worked on, where anything is left.
    pub(crate) async fn release(&self, taken: Leases) {
        if taken.is_empty() {
            return;
        }
        let queue = self.queue;
        if let Err(error) = self.store.write(ReleaseLeases { queue, taken }).await {
            tracing::warn!(
                target: "sekali::claims", error = chain(&error),
                "leases could not be given back; they run out by themselves"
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
            target: "sekali::claims", error = chain(error),
            "the {} could not {step}",
            self.queue.works
        );
    }
}

/// Looks at what is held.
pub(crate) fn held(taken: &Mutex<Leases>) -> MutexGuard<'_, Leases> {
    taken.lock().unwrap_or_else(PoisonError::into_inner)
}
