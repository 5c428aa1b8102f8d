//! Hands new events from admission straight to an idle worker of the same process.
//!
//! Admission reserves the worker, writes the chunk already leased, and passes the events in memory
//! after the commit. The database then looks exactly as it does after a claim, so renewals,
//! failures and takeovers need no special rules.
//!
//! If a source's events follow each other closely, the worker waits for a moment, and later batches
//! join its hand-over. One transaction then applies them all. The [policy](super::policy) decides
//! how long the worker waits.
//!
//! Example: a source with quick effects gets events at 0 ms, 5 ms and 12 ms. The first is applied
//! at once. The second reserves a worker, which waits until 25 ms. The third joins that hand-over,
//! so the worker applies the last two together.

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
    /// The latest hand-over of each source. Later batches may be able to join it.
    latest: HashMap<Arc<str>, OpenHandover>,
}

/// A worker that waits for a job.
struct IdleWorker {
    /// A random number by which the worker finds this entry again, to remove it when it stops
    /// waiting.
    ticket: u64,
    job_sender: oneshot::Sender<LeasedJob>,
}

/// A hand-over, with the size of all batches that have reserved it so far.
struct OpenHandover {
    /// Weak, so that this entry keeps neither the worker reserved nor its channel open.
    handover: Weak<Handover>,
    /// The number of events.
    len: usize,
    /// The total size of their bodies.
    bytes: usize,
}

impl IdleWorkers {
    fn lock(&self) -> MutexGuard<'_, HandoverState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A committed chunk on its way to the worker.
struct HandedOverChunk {
    id: i64,
    events: Vec<ClaimedEvent>,
    handed_at: Instant,
}

/// One worker's job, to which one or more admissions contribute.
/// If none of them commits, dropping it frees the worker.
struct Handover {
    lease: WorkerLease,
    /// When the worker was reserved. The worker's deadline counts from here, which is before the
    /// database starts the lease.
    began: Instant,
    lease_duration: Duration,
    /// Until this time, later batches may join.
    open_until: Instant,
    /// Carries committed chunks to the worker.
    /// It needs no bound, because batches stop joining at the size of a claim.
    chunks: mpsc::UnboundedSender<HandedOverChunk>,
    /// Taken by the first admission that commits.
    unstarted: Mutex<Option<UnstartedHandover>>,
}

/// The parts of a job that has not been sent to its worker yet.
struct UnstartedHandover {
    // The order of the fields matters. If no admission commits, dropping `worker` wakes the worker,
    // which may then claim from this source. So the slot has to be freed first.
    slot: SlotGuard,
    chunks: mpsc::UnboundedReceiver<HandedOverChunk>,
    worker: oneshot::Sender<LeasedJob>,
}

/// Admission's end of a hand-over: a worker that waits for the commit of a batch.
pub(crate) struct Reservation {
    /// The lease under which admission has to insert the chunk.
    pub(crate) lease: WorkerLease,
    handover: Arc<Handover>,
}

/// The worker's end of a hand-over.
pub(crate) struct HandedEvents {
    chunks: mpsc::UnboundedReceiver<HandedOverChunk>,
    /// Keeps the hand-over alive for later batches to join, until the first call of [`Self::next`]
    /// has waited for them.
    open: Option<Arc<Handover>>,
}

impl QueueConsumer {
    /// Reserves a worker for a batch.
    /// Returns `None` if the batch has to be queued for a claim instead.
    ///
    /// A worker must be idle, or still be waiting for more events of this source.
    /// And a claim would have to take all of the batch.
    pub(crate) fn reserve(&self, batch: &[Delivery]) -> Option<Reservation> {
        self.reserve_with(batch, |source| self.scheduler.handover_delay(source))
    }

    /// Reserves the caller as the worker for a batch.
    /// Also returns the channel through which it gets the job.
    pub(crate) fn reserve_for_caller(
        &self,
        batch: &[Delivery],
    ) -> Option<(Reservation, oneshot::Receiver<LeasedJob>)> {
        let (job_sender, job_receiver) = oneshot::channel();
        self.idle.lock().idle = vec![IdleWorker {
            ticket: 0,
            job_sender,
        }];
        let reservation = self.reserve_with(batch, |_| Duration::ZERO)?;
        Some((reservation, job_receiver))
    }

    /// Joins the source's open hand-over, or starts a new one.
    /// `open_for` returns how long a new one stays open for a source.
    fn reserve_with(
        &self,
        batch: &[Delivery],
        open_for: impl Fn(&str) -> Duration,
    ) -> Option<Reservation> {
        // A hand-over leases one chunk, and a chunk holds only due events of one source.
        let source = &batch.first()?.source.id;
        let is_one_chunk = batch.iter().all(|delivery| {
            delivery.event.initial_state == InitialState::Due && delivery.source.id == *source
        });
        if !is_one_chunk || *self.stop.borrow() {
            return None;
        }

        let len = batch.len();
        let bytes: usize = batch.iter().map(|delivery| delivery.event.body.len()).sum();
        let mut state = self.idle.lock();
        let now = Instant::now();

        // Join the source's latest hand-over if it is still open, and would not grow beyond the
        // size of a claim.
        if let Some(latest) = state.latest.get_mut(source)
            && let Some(handover) = latest.handover.upgrade()
            && now < handover.open_until
            && latest.bytes + bytes <= self.limits.claim_bytes
            && self.scheduler.may_join_handover(source, latest.len + len)
        {
            latest.len += len;
            latest.bytes += bytes;
            return Some(Reservation::of(handover));
        }

        // A new hand-over needs an idle worker and a slot. The scheduler refuses the slot if the
        // source may have queued events, because this batch would overtake them. The worker leaves
        // the idle list only once the slot is certain.
        if state.idle.is_empty() {
            return None;
        }
        let (chunk_sender, chunk_receiver) = mpsc::unbounded_channel();
        let unstarted = UnstartedHandover {
            slot: self.scheduler.reserve_handover(source, len)?,
            chunks: chunk_receiver,
            worker: state.idle.pop()?.job_sender,
        };
        let handover = Arc::new(Handover {
            lease: self.new_lease(),
            began: now,
            lease_duration: self.limits.lease,
            open_until: now + open_for(source),
            chunks: chunk_sender,
            unstarted: Mutex::new(Some(unstarted)),
        });

        let joinable = OpenHandover {
            handover: Arc::downgrade(&handover),
            len,
            bytes,
        };
        state.latest.insert(source.clone(), joinable);
        Some(Reservation::of(handover))
    }

    /// Lists this worker as idle, and waits. Returns the job if admission hands one over.
    ///
    /// Returns `None` if the worker is woken, if the engine stops, or if admission reserved the
    /// worker and then handed nothing over.
    pub(super) async fn wait_for_wake_or_handover(&self) -> Option<LeasedJob> {
        let (job_sender, mut job_receiver) = oneshot::channel();
        let ticket = fastrand::u64(..);
        let mut stop = self.stop.clone();
        self.idle
            .lock()
            .idle
            .push(IdleWorker { ticket, job_sender });

        tokio::select! {
            job = &mut job_receiver => return job.ok(),
            () = self.wake.wait() => self.scheduler.mark_all_pending(),
            _ = stop.wait_for(|stop| *stop) => {}
        }

        let was_still_idle = self
            .idle
            .lock()
            .idle
            .extract_if(.., |worker| worker.ticket == ticket)
            .next()
            .is_some();
        if was_still_idle {
            return None;
        }

        // Admission has reserved this worker, and may be committing a chunk that is leased to it.
        // If the worker left now, that chunk would wait for its lease to expire. So the worker
        // stays, and passes the wake-up on for another worker to claim.
        self.wake.notify_one();
        job_receiver.await.ok()
    }
}

impl Reservation {
    fn of(handover: Arc<Handover>) -> Self {
        Self {
            lease: handover.lease.clone(),
            handover,
        }
    }

    /// Sends the events of a committed chunk to the worker.
    /// If the worker is gone, the lease expires.
    pub(crate) fn hand_over(self, chunk_id: i64, events: Vec<ClaimedEvent>) {
        let Self { lease, handover } = self;
        let _ = handover.chunks.send(HandedOverChunk {
            id: chunk_id,
            events,
            handed_at: Instant::now(),
        });

        // Only the first admission that commits starts the worker.
        // The others just add their chunks to the channel.
        let unstarted = handover
            .unstarted
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        let Some(UnstartedHandover {
            slot,
            chunks,
            worker,
        }) = unstarted
        else {
            return;
        };

        // The leases start empty. The worker adds each chunk when it receives it.
        let leases = Leases {
            token: lease.token,
            ..Leases::default()
        };
        leases
            .deadline
            .record_renewal(handover.began, handover.lease_duration);
        let open = Some(handover);
        let _ = worker.send(LeasedJob {
            leases,
            slots: slot,
            events: Some(HandedEvents { chunks, open }),
        });
    }
}

impl HandedEvents {
    /// Waits for committed chunks, adds them to `leases`, and returns their events.
    /// Returns `None` if no more can come.
    ///
    /// The first call usually returns all events. An admission that is slow to commit does not hold
    /// up the others, because its events are left for the next call.
    pub(crate) async fn next(&mut self, leases: &Mutex<Leases>) -> Option<Vec<ClaimedEvent>> {
        // The first call waits for later batches to join.
        // After that, only their reservations keep the channel open.
        if let Some(handover) = self.open.take()
            && handover.open_until > Instant::now()
        {
            tokio::time::sleep_until(handover.open_until.into()).await;
        }

        let mut all_events = Vec::new();
        let mut add = |chunk: HandedOverChunk| {
            let seqs = chunk.events.iter().map(|event| event.seq).collect();
            lock_leases(leases).chunks.push((chunk.id, seqs));
            let waited_ms = i64::try_from(chunk.handed_at.elapsed().as_millis()).unwrap_or(0);
            all_events.extend(chunk.events.into_iter().map(|event| ClaimedEvent {
                waited_ms: event.waited_ms.saturating_add(waited_ms),
                ..event
            }));
        };

        // Wait for one chunk however long it takes, and then only briefly for the admissions that
        // are still committing.
        add(self.chunks.recv().await?);
        let add_remaining = async {
            while let Some(chunk) = self.chunks.recv().await {
                add(chunk);
            }
        };
        let _ = tokio::time::timeout(HANDOVER_INTERVAL, add_remaining).await;
        Some(all_events)
    }
}
