//! Applies the events of synchronous sources while their senders wait for the answer.
//!
//! A worker does this under the lease that the request got at admission, with the usual gate,
//! transaction and retries. A failed event is retried by the next delivery or by a worker,
//! whichever comes first.
//!
//! As in admission, requests share a transaction.
//! That lowers the cost per event under load and adds no delay when idle.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use sekali_db::error::{Error, Result};
use sekali_model::event::{Answered, ClaimedEvent, NewEvent, RequestLease};
use sekali_model::in_flight::InFlight;
use sekali_sources::Source;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use crate::apply::worker::Worker;
use crate::queue::claims::lock_leases;
use crate::store::{LeasedRows, Leases, ReadAnswers, WaitingDelivery};

mod routes;

/// An event that is leased to a request.
#[derive(Clone, Debug)]
pub struct LeasedEvent {
    /// The event's number in the inbox.
    pub seq: i64,
    /// The lease.
    pub lease: RequestLease,
    /// The event as it was stored.
    pub event: NewEvent,
    /// When the delivery arrived, in milliseconds UTC.
    /// Identifies the delivery row that gets the result.
    pub received_at: i64,
}

/// The maximum number of concurrent transactions per source, if the store has more than one writer.
const MAX_CONCURRENT_TRANSACTIONS: usize = 4;
/// The longest that a request waits for its batch to fill.
const MAX_BATCH_WAIT: Duration = Duration::from_millis(20);
/// The maximum number of concurrent forwards per source.
const MAX_CONCURRENT_FORWARDS: usize = 256;
/// The maximum body bytes queued per source, including those of requests that no longer wait.
const WAITING_BYTES: usize = 64 << 20;

/// Applies events for synchronous requests. Clones share the same queues.
#[derive(Clone)]
pub struct Applier {
    queues: Arc<HashMap<Arc<str>, RequestQueue>>,
}

/// The requests of one source.
struct RequestQueue {
    worker: Arc<Worker>,
    queue: mpsc::Sender<WaitingRequest>,
    byte_budget: Arc<Semaphore>,
}

/// A request that waits for its event.
struct WaitingRequest {
    source: Arc<str>,
    leased: LeasedEvent,
    queued_at: Instant,
    is_caller_waiting: Arc<AtomicBool>,
    answer: oneshot::Sender<Result<Answered>>,
    /// The request's share of [`WAITING_BYTES`]. A request that gets none is not queued.
    byte_budget: Option<OwnedSemaphorePermit>,
}

/// Clears the shared flag when the caller stops waiting.
#[derive(Default)]
struct CallerGuard(Arc<AtomicBool>);

impl Drop for CallerGuard {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

impl Applier {
    /// Starts a worker for each synchronous source, with that source's lease duration.
    /// The tasks end when all clones are dropped and nothing is in flight.
    pub(crate) fn start(worker: &Worker) -> (Self, Vec<JoinHandle<()>>) {
        let mut queues = HashMap::new();
        let mut tasks = Vec::new();
        for source in worker.sources.iter() {
            let Some(lease) = source.sync_lease else {
                continue;
            };

            let mut worker = worker.clone();
            worker.claims.limits.lease = lease;
            // A running batch ignores the stop signal, because its senders are waiting.
            let stop = std::mem::replace(&mut worker.claims.stop, watch::channel(false).1);

            let (queue, waiting) = mpsc::channel(worker.claims.limits.admission_queue_len);
            let worker = Arc::new(worker);
            let state = (
                worker.clone(),
                source.clone(),
                Arc::new(tokio::sync::Mutex::new(waiting)),
                stop,
            );
            tasks.push(worker.claims.store.supervisor().vital().spawn(
                "synchronous source",
                state,
                |(worker, source, waiting, stop)| async move {
                    worker.serve(source, &mut *waiting.lock().await, stop).await;
                },
            ));

            let requests = RequestQueue {
                worker,
                queue,
                byte_budget: Arc::new(Semaphore::new(WAITING_BYTES)),
            };
            queues.insert(source.id.clone(), requests);
        }

        let queues = Arc::new(queues);
        (Self { queues }, tasks)
    }

    /// Applies an event that is leased to a request.
    /// The work continues even if the caller stops waiting.
    pub async fn apply_leased(&self, source: &str, leased: LeasedEvent) -> Result<Answered> {
        let requests = self.queues.get(source).ok_or(Error::Closed)?;
        let (answer, answered) = oneshot::channel();
        let caller = CallerGuard(Arc::new(AtomicBool::new(true)));
        let len = leased.event.body.len().min(WAITING_BYTES) as u32;
        let waiting = WaitingRequest {
            source: source.into(),
            leased,
            queued_at: Instant::now(),
            is_caller_waiting: caller.0.clone(),
            answer,
            byte_budget: requests
                .byte_budget
                .clone()
                .try_acquire_many_owned(len)
                .ok(),
        };

        // The request is refused if the source's queue is full, either in bytes or in requests.
        let refused = if waiting.byte_budget.is_some() {
            requests
                .queue
                .try_send(waiting)
                .err()
                .map(TrySendError::into_inner)
        } else {
            Some(waiting)
        };
        if let Some(waiting) = refused {
            // Release the lease so that a worker or the next delivery can take the event at once.
            requests.worker.claims.release(leases_of([&waiting])).await;
            return Err(Error::Busy { queue: "apply" });
        }

        answered.await.map_err(|_| Error::Closed)?
    }
}

impl Worker {
    /// Applies the events of a source's requests until the channel closes.
    async fn serve(
        self: Arc<Self>,
        source: Arc<Source>,
        waiting: &mut mpsc::Receiver<WaitingRequest>,
        stop: watch::Receiver<bool>,
    ) {
        let has_forward = source.forward.is_some();
        let concurrency: u32 = if has_forward {
            MAX_CONCURRENT_FORWARDS as u32
        } else if self.claims.store.is_alone() {
            1
        } else {
            MAX_CONCURRENT_TRANSACTIONS as u32
        };
        let slots = Arc::new(Semaphore::new(concurrency as usize));
        let in_flight = InFlight::default();

        while let Some(first) = waiting.recv().await {
            // The semaphore is never closed.
            let slot = slots.clone().acquire_owned().await;
            let max_len = if has_forward {
                // One slow forward must not delay the answer to another request.
                // The requests still share transactions, in `forward_groups`.
                1
            } else {
                self.claims
                    .scheduler
                    .transaction_len(std::iter::repeat(&*source.id))
            };
            let batch = gather(first, waiting, max_len, &in_flight).await;

            let in_flight_guard = in_flight.enter(batch.len());
            let worker = self.clone();
            let is_stopped = *stop.borrow();
            tokio::spawn(async move {
                worker.apply_requests(batch, is_stopped).await;
                drop((in_flight_guard, slot));
            });
        }

        // All slots are free only once every batch has ended.
        let _all_slots = slots.acquire_many(concurrency).await;
    }

    /// Applies a batch and answers its requests. During shutdown, it releases the leases instead.
    async fn apply_requests(&self, batch: Vec<WaitingRequest>, is_stopped: bool) {
        let leases = Mutex::new(leases_of(&batch));
        let applied = async {
            if is_stopped {
                return;
            }
            match from_memory(&batch, self.claims.limits.lease) {
                Some(events) => self.apply_events(events, &leases, None).await,
                None => self.apply_leased(&leases, None).await,
            }
        };
        tokio::select! {
            () = applied => {}
            () = self.claims.renew(&leases) => {}
        }

        let mut answers = lock_leases(&leases).take_answered();
        let unfinished = leases.into_inner().unwrap_or_else(PoisonError::into_inner);
        self.claims.release(unfinished).await;

        if answers.len() < batch.len() {
            // Another worker has finished the remaining events, or will.
            let seqs = batch.iter().map(|waiting| waiting.leased.seq).collect();
            let read = self.claims.store.read(ReadAnswers { seqs }).await;
            answers.extend(read.unwrap_or_default());
        }

        for waiting in batch {
            let answered = answers.remove(&waiting.leased.seq).ok_or(Error::Closed);
            // A sender that disconnected gets the answer when it retries.
            let _ = waiting.answer.send(answered);
        }
    }
}

/// Collects a batch of up to `max_len` requests.
///
/// It takes the requests that are queued already. It waits for more only while the batch is smaller
/// than the number of requests in flight, and for at most [`MAX_BATCH_WAIT`]. So a request to an
/// idle source never waits.
async fn gather(
    first: WaitingRequest,
    waiting: &mut mpsc::Receiver<WaitingRequest>,
    max_len: usize,
    in_flight: &InFlight,
) -> Vec<WaitingRequest> {
    let mut batch = vec![first];
    let mut in_flight_count = in_flight.subscribe();
    let end = tokio::time::Instant::now() + MAX_BATCH_WAIT;
    while batch.len() < max_len {
        let next = match waiting.try_recv() {
            Ok(next) => Some(next),
            Err(_) if batch.len() >= *in_flight_count.borrow_and_update() => None,
            Err(_) => tokio::select! {
                next = waiting.recv() => next,
                // This cannot fail, because `in_flight` keeps the channel open.
                _ = in_flight_count.changed() => continue,
                // Do not wait for a slow batch that is in flight.
                () = tokio::time::sleep_until(end) => None,
            },
        };
        let Some(next) = next else { break };
        batch.push(next);
    }
    batch
}

/// Builds the events from memory, which saves reading what was just written. Returns `None` if they
/// have to be read, because one of them is not new or has been queued for half of its lease.
fn from_memory(batch: &[WaitingRequest], lease: Duration) -> Option<LeasedRows<ClaimedEvent>> {
    let is_fresh = |waiting: &WaitingRequest| {
        waiting.leased.lease.is_new && waiting.queued_at.elapsed() < lease / 2
    };
    if !batch.iter().all(is_fresh) {
        return None;
    }
    let events: Vec<_> = batch.iter().map(claimed_event).collect();
    Some(events.into())
}

/// Returns a request's event as a claim would have read it.
fn claimed_event(waiting: &WaitingRequest) -> ClaimedEvent {
    let leased = &waiting.leased;
    ClaimedEvent::new(
        &leased.event,
        &waiting.source,
        leased.seq,
        Some(&leased.lease.token),
        leased.received_at,
    )
}

/// Combines the leases of requests. All of them have the same token.
fn leases_of<'w>(batch: impl IntoIterator<Item = &'w WaitingRequest>) -> Leases {
    let mut leases = Leases::default();
    for waiting in batch {
        let leased = &waiting.leased;
        leases.token.clone_from(&leased.lease.token);
        leases.scheduled.push(leased.seq);
        let delivery = WaitingDelivery {
            received_at_ms: leased.received_at,
            is_caller_waiting: waiting.is_caller_waiting.clone(),
            was_taken_over: leased.lease.was_taken_over,
        };
        leases.waiting_deliveries.insert(leased.seq, delivery);
    }
    leases
}
