//! Hands new events from admission straight to an idle worker of the same process.
//!
//! Admission reserves the worker, writes the chunk already leased, and passes the events in memory after the commit.
//! The database then looks exactly as it does after a claim, so renewals, failures and takeovers need no rule of their
//! own.
//!
//! If a source's events follow each other closely, the worker waits for a moment, and later batches join its hand-over.
//! One transaction then applies them all. The [policy](super::policy) decides how long that is.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use sekali_model::event::{ClaimedEvent, Delivery, InitialState};
use tokio::sync::{mpsc, oneshot};

use super::policy::HANDOVER_INTERVAL;
use super::{LeasedJob, QueueConsumer, SlotGuard, lock_leases};
use crate::store::{Leases, WorkerLease};

/// The workers that wait for a job or for more events. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct IdleWorkers(Arc<Mutex<HandoverState>>);

#[derive(Default)]
struct HandoverState {
    idle: Vec<IdleWorker>,
    /// The latest hand-over of each source.
    latest: HashMap<Arc<str>, OpenHandover>,
}

/// A worker, with the ticket by which it withdraws.
struct IdleWorker {
    ticket: u64,
    job: oneshot::Sender<LeasedJob>,
}

/// A hand-over, and how much it has so far.
struct OpenHandover {
    handover: Weak<Handover>,
    len: usize,
    bytes: usize,
}

impl IdleWorkers {
    fn lock(&self) -> MutexGuard<'_, HandoverState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A committed chunk with its events, and when it was handed over.
type HandedOverChunk = (i64, Vec<ClaimedEvent>, Instant);

/// One worker's job, to which one or more admissions contribute. If none of them commits, dropping it frees the worker.
struct Handover {
    lease: WorkerLease,
    began: Instant,
    lease_duration: Duration,
    /// Until then, later batches may join.
    open_until: Instant,
    /// Its length is bounded by the size of a claim.
    chunks: mpsc::UnboundedSender<HandedOverChunk>,
    /// Taken by the first admission that commits.
    unstarted: Mutex<Option<UnstartedHandover>>,
}

struct UnstartedHandover {
    // Dropped before the worker wakes, which may then claim from this source.
    holding: SlotGuard,
    chunks: mpsc::UnboundedReceiver<HandedOverChunk>,
    worker: oneshot::Sender<LeasedJob>,
}

/// A worker that waits for an admission to commit.
pub(crate) struct Reservation {
    pub(crate) lease: WorkerLease,
    handover: Arc<Handover>,
}

/// The worker's end of a hand-over.
pub(crate) struct HandedEvents {
    chunks: mpsc::UnboundedReceiver<HandedOverChunk>,
    /// Keeps the channel open for later batches.
    open: Option<Arc<Handover>>,
}

impl QueueConsumer {
    /// Reserves a worker for a batch, if one is idle or waits for more, and a claim would take all of its events.
    pub(crate) fn reserve(&self, batch: &[Delivery]) -> Option<Reservation> {
        self.reserve_with(batch, |source| self.scheduler.handover_delay(source))
    }

    /// Reserves the caller as the worker for a batch. Also returns the channel through which it gets the job.
    pub(crate) fn reserve_for_caller(
        &self,
        batch: &[Delivery],
    ) -> Option<(Reservation, oneshot::Receiver<LeasedJob>)> {
        let (job, handed) = oneshot::channel();
        self.idle.lock().idle = vec![IdleWorker { ticket: 0, job }];
        let worker = self.reserve_with(batch, |_| Duration::ZERO)?;
        Some((worker, handed))
    }

    fn reserve_with(
        &self,
        batch: &[Delivery],
        delay: impl Fn(&str) -> Duration,
    ) -> Option<Reservation> {
        let source = &batch.first()?.source.id;
        let is_uniform = batch.iter().all(|delivery| {
            delivery.event.initial_state == InitialState::Due && delivery.source.id == *source
        });
        if !is_uniform || *self.stop.borrow() {
            return None;
        }
        let len = batch.len();
        let bytes: usize = batch.iter().map(|delivery| delivery.event.body.len()).sum();
        let (mut waiting, now) = (self.idle.lock(), Instant::now());
        if let Some(latest) = waiting.latest.get_mut(source)
            && let Some(handover) = latest.handover.upgrade()
            && now < handover.open_until
            && latest.bytes + bytes <= self.limits.claim_bytes
            && self.scheduler.may_join_handover(source, latest.len + len)
        {
            latest.len += len;
            latest.bytes += bytes;
            return Some(Reservation::of(handover));
        }
        if waiting.idle.is_empty() {
            return None;
        }
        let (sender, chunks) = mpsc::unbounded_channel();
        let unstarted = UnstartedHandover {
            holding: self.scheduler.reserve_handover(source, len)?,
            chunks,
            worker: waiting.idle.pop()?.job,
        };
        let handover = Arc::new(Handover {
            lease: self.new_lease(),
            began: now,
            lease_duration: self.limits.lease,
            open_until: now + delay(source),
            chunks: sender,
            unstarted: Mutex::new(Some(unstarted)),
        });
        let joinable = OpenHandover {
            handover: Arc::downgrade(&handover),
            len,
            bytes,
        };
        waiting.latest.insert(source.clone(), joinable);
        Some(Reservation::of(handover))
    }

    /// Waits until this worker is woken, or admission hands it a job.
    pub(super) async fn idle(&self) -> Option<LeasedJob> {
        let (job, mut handed) = oneshot::channel();
        let (ticket, mut stop) = (fastrand::u64(..), self.stop.clone());
        self.idle.lock().idle.push(IdleWorker { ticket, job });
        tokio::select! {
            job = &mut handed => return job.ok(),
            () = self.wake.wait() => self.scheduler.mark_all_pending(),
            _ = stop.wait_for(|stop| *stop) => {}
        }
        if self
            .idle
            .lock()
            .idle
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
    fn of(handover: Arc<Handover>) -> Self {
        Self {
            lease: handover.lease.clone(),
            handover,
        }
    }

    /// Sends the events of a committed chunk to the worker. If the worker is gone, the lease expires.
    pub(crate) fn hand_over(self, chunk: i64, events: Vec<ClaimedEvent>) {
        let Self { lease, handover } = self;
        let _ = handover.chunks.send((chunk, events, Instant::now()));
        let unstarted = handover
            .unstarted
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        let Some(UnstartedHandover {
            holding,
            chunks,
            worker,
        }) = unstarted
        else {
            return;
        };
        let taken = Leases {
            token: lease.token,
            ..Leases::default()
        };
        taken
            .deadline
            .holds(handover.began, handover.lease_duration);
        let open = Some(handover);
        let _ = worker.send(LeasedJob {
            taken,
            holding,
            events: Some(HandedEvents { chunks, open }),
        });
    }
}

impl HandedEvents {
    /// Waits for the events of the next transactions, and adds their chunks to `leases`. Returns `None` if no more can come.
    ///
    /// The first call usually returns all. An admission that is slow to commit does not hold up the others.
    pub(crate) async fn next(&mut self, leases: &Mutex<Leases>) -> Option<Vec<ClaimedEvent>> {
        if let Some(handover) = self.open.take()
            && handover.open_until > Instant::now()
        {
            tokio::time::sleep_until(handover.open_until.into()).await;
        }
        let mut all = Vec::new();
        let mut add = |(chunk, events, handed_at): HandedOverChunk| {
            let seqs = events.iter().map(|event| event.seq).collect();
            lock_leases(leases).chunks.push((chunk, seqs));
            let waited_ms = i64::try_from(handed_at.elapsed().as_millis()).unwrap_or(0);
            all.extend(events.into_iter().map(|event| ClaimedEvent {
                waited_ms: event.waited_ms.saturating_add(waited_ms),
                ..event
            }));
        };
        add(self.chunks.recv().await?);
        let committing = async {
            while let Some(chunk) = self.chunks.recv().await {
                add(chunk);
            }
        };
        let _ = tokio::time::timeout(HANDOVER_INTERVAL, committing).await;
        Some(all)
    }
}
