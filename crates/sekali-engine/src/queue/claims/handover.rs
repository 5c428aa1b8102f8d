//! Hands new events from admission straight to an idle worker of the same process.
//!
//! Admission reserves the worker, writes the chunk already leased, and passes the events in memory after the commit.
//! The database then looks exactly as it does after a claim, so renewals, failures and takeovers need no rule of their
//! own.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sekali_model::event::{ClaimedEvent, Delivery, InitialState};
use tokio::sync::oneshot;

use super::{Job, QueueConsumer, SlotGuard};
use crate::store::{Leases, WorkerLease};

/// The workers that wait for a job, each with a ticket by which it withdraws. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct IdleWorkers(Arc<Mutex<Vec<IdleWorker>>>);

struct IdleWorker {
    ticket: u64,
    job: oneshot::Sender<Job>,
}

impl IdleWorkers {
    fn lock(&self) -> MutexGuard<'_, Vec<IdleWorker>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A worker that waits for an admission to commit. Dropping this frees it.
pub(crate) struct Reservation {
    pub(crate) lease: WorkerLease,
    began: Instant,
    lease_duration: Duration,
    // Dropped before the worker wakes, which may then claim from this source.
    holding: SlotGuard,
    worker: oneshot::Sender<Job>,
}

impl QueueConsumer {
    /// Reserves a worker for a batch, if one is idle and a claim would take just this batch.
    pub(crate) fn reserve(&self, batch: &[Delivery]) -> Option<Reservation> {
        let source = &batch.first()?.source.id;
        let is_uniform = batch.iter().all(|delivery| {
            delivery.event.initial_state == InitialState::Due && delivery.source.id == *source
        });
        let mut idle = self.idle.lock();
        if !is_uniform || idle.is_empty() || *self.stop.borrow() {
            return None;
        }
        Some(Reservation {
            holding: self.scheduler.reserve_handover(source, batch.len())?,
            worker: idle.pop()?.job,
            lease: WorkerLease {
                token: self.new_token(),
                ms: self.lease_ms(),
            },
            began: Instant::now(),
            lease_duration: self.limits.lease,
        })
    }

    /// Reserves the caller as the worker for a batch. Also returns the channel through which it gets the job.
    pub(crate) fn reserve_for_caller(
        &self,
        batch: &[Delivery],
    ) -> Option<(Reservation, oneshot::Receiver<Job>)> {
        let (job, handed) = oneshot::channel();
        *self.idle.lock() = vec![IdleWorker { ticket: 0, job }];
        self.reserve(batch).map(|worker| (worker, handed))
    }

    /// Waits until this worker is woken, or admission hands it a job.
    pub(super) async fn idle(&self) -> Option<Job> {
        let (job, mut handed) = oneshot::channel();
        let (ticket, mut stop) = (fastrand::u64(..), self.stop.clone());
        self.idle.lock().push(IdleWorker { ticket, job });
        tokio::select! {
            job = &mut handed => return job.ok(),
            () = self.wake.wait() => self.scheduler.mark_all_pending(),
            _ = stop.wait_for(|stop| *stop) => {}
        }
        if self
            .idle
            .lock()
            .extract_if(.., |worker| worker.ticket == ticket)
            .next()
            .is_some()
        {
            return None;
        }
        // This worker is reserved, so another one has to claim.
        self.wake.notify_one();
        handed.await.ok()
    }
}

impl Reservation {
    /// Sends the events of a committed chunk to the worker.
    pub(crate) fn hand_over(self, chunk: i64, events: Vec<ClaimedEvent>) {
        let taken = Leases {
            token: self.lease.token,
            chunks: vec![(chunk, events.iter().map(|event| event.seq).collect())],
            ..Leases::default()
        };
        taken.deadline.holds(self.began, self.lease_duration);
        // If the worker is gone, the lease expires.
        let _ = self.worker.send(Job {
            taken,
            holding: self.holding,
            events: Some(events),
        });
    }
}
