//! Applying an event for the request that brought it, whose sender waits for the answer.
//!
//! It is a worker's work under the lease that the request got at admission: the same gate, the same transaction, the same
//! retries. What fails here is tried again by whoever comes first, the next delivery or a worker. Events of several
//! requests go together, as admission does it: full transactions cost an event less than small ones, and with little to do
//! nobody waits.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use super::Worker;
use crate::model::error::{Error, Result};
use crate::model::event::{Answered, ClaimedEvent, NewEvent, RequestLease};
use crate::model::in_flight::InFlight;
use crate::queue::claims::held;
use crate::sources::source::Source;
use crate::store::{LeasedRows, Leases, ReadAnswers, WaitingDelivery};

#[cfg(feature = "axum")]
mod routes;

/// An event that a request holds.
#[derive(Clone, Debug)]
pub struct Held {
    /// The event's number in the inbox.
    pub seq: i64,
    /// The lease.
    pub lease: RequestLease,
    /// The event as it was stored.
    pub event: NewEvent,
    /// When the delivery arrived, whose row is completed.
    pub received_at: i64,
}

/// How many transactions run at once for the requests of one source, where the store has more than one writer.
const AT_ONCE: usize = 4;
/// How long a request waits for others to go with.
const GATHER_WITHIN: Duration = Duration::from_millis(20);
/// How many applications are waited for at once.
const CALLS_AT_ONCE: usize = 256;
/// How many bytes of bodies may wait: those of senders who were answered otherwise in the meantime are among them.
const WAITING_BYTES: usize = 64 << 20;

/// Applies events for requests; clones share it.
#[derive(Clone)]
pub struct Applier {
    lines: Arc<HashMap<Arc<str>, RequestQueue>>,
}

/// The requests of one source.
struct RequestQueue {
    worker: Arc<Worker>,
    queue: mpsc::Sender<WaitingRequest>,
    room: Arc<Semaphore>,
}

/// A request that waits for its event.
struct WaitingRequest {
    source: Arc<str>,
    held: Held,
    since: Instant,
    is_waited: Arc<AtomicBool>,
    answer: oneshot::Sender<Result<Answered>>,
    /// Its share of the bytes that may wait.
    room: Option<OwnedSemaphorePermit>,
}

/// Whether somebody still waits: until this is dropped.
#[derive(Default)]
struct CallerGuard(Arc<AtomicBool>);

impl Drop for CallerGuard {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

impl Applier {
    /// Makes a worker for each source whose senders wait, with the lease that its requests have. The tasks end once every
    /// clone is dropped and nothing is under way.
    pub(crate) fn start(worker: &Worker) -> (Self, Vec<JoinHandle<()>>) {
        let (mut lines, mut tasks) = (HashMap::new(), Vec::new());
        for source in worker.sources.iter() {
            let Some(lease) = source.held_for else {
                continue;
            };
            let mut worker = worker.clone();
            worker.claims.limits.lease = lease;
            // What was begun is done to its end: somebody waits for it.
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
            let line = RequestQueue {
                worker,
                queue,
                room: Arc::new(Semaphore::new(WAITING_BYTES)),
            };
            lines.insert(source.id.clone(), line);
        }
        let lines = Arc::new(lines);
        (Self { lines }, tasks)
    }

    /// Applies an event that a request holds. It goes on to its end even where nobody waits for that any more.
    pub async fn apply(&self, source: &str, held: Held) -> Result<Answered> {
        let line = self.lines.get(source).ok_or(Error::Closed)?;
        let (answer, answered) = oneshot::channel();
        let patience = CallerGuard(Arc::new(AtomicBool::new(true)));
        let len = held.event.body.len().min(WAITING_BYTES) as u32;
        let waiting = WaitingRequest {
            source: source.into(),
            held,
            since: Instant::now(),
            is_waited: patience.0.clone(),
            answer,
            room: line.room.clone().try_acquire_many_owned(len).ok(),
        };
        let refused = match &waiting.room {
            Some(_) => line
                .queue
                .try_send(waiting)
                .err()
                .map(TrySendError::into_inner),
            None => Some(waiting),
        };
        if let Some(waiting) = refused {
            // Others may have it at once.
            line.worker.claims.release(taken([&waiting])).await;
            return Err(Error::Busy { queue: "apply" });
        }
        answered.await.map_err(|_| Error::Closed)?
    }
}

impl Worker {
    /// Applies what the requests of a source hold, until there can be no more.
    async fn serve(
        self: Arc<Self>,
        source: Arc<Source>,
        waiting: &mut mpsc::Receiver<WaitingRequest>,
        stop: watch::Receiver<bool>,
    ) {
        let calls = source.forward.is_some();
        let places: u32 = match (calls, self.claims.store.is_alone()) {
            (true, _) => CALLS_AT_ONCE as u32,
            (false, true) => 1,
            (false, false) => AT_ONCE as u32,
        };
        let room = Arc::new(Semaphore::new(places as usize));
        let in_flight = InFlight::default();
        while let Some(first) = waiting.recv().await {
            // The semaphore is never closed.
            let place = room.clone().acquire_owned().await;
            let most = if calls {
                // One application's answer is not waited for with another's.
                1
            } else {
                self.claims.scheduler.step(std::iter::repeat(&*source.id))
            };
            let batch = gather(first, waiting, most, &in_flight).await;
            let going = in_flight.enter(batch.len());
            let (worker, is_stopped) = (self.clone(), *stop.borrow());
            tokio::spawn(async move {
                worker.apply_held(batch, is_stopped).await;
                drop((going, place));
            });
        }
        let _all = room.acquire_many(places).await;
    }

    /// Applies what requests hold; once the process stops, it is given back instead.
    async fn apply_held(&self, batch: Vec<WaitingRequest>, is_stopped: bool) {
        let taken = Mutex::new(taken(&batch));
        let applied = async {
            match known(&batch, self.claims.limits.lease) {
                _ if is_stopped => {}
                Some(events) => self.apply_events(events, &taken, None).await,
                None => self.apply_taken(&taken, None).await,
            }
        };
        tokio::select! {
            () = applied => {}
            () = self.claims.renew(&taken) => {}
        }
        let mut answers = held(&taken).take_answered();
        let left = taken.into_inner().unwrap_or_else(PoisonError::into_inner);
        self.claims.release(left).await;
        if answers.len() < batch.len() {
            // Somebody else finished them, or will.
            let seqs = batch.iter().map(|waiting| waiting.held.seq).collect();
            let read = self.claims.store.read(ReadAnswers { seqs }).await;
            answers.extend(read.unwrap_or_default());
        }
        for waiting in batch {
            let answered = answers.remove(&waiting.held.seq).ok_or(Error::Closed);
            // Whoever went away gets it when he comes again.
            let _ = waiting.answer.send(answered);
        }
    }
}

/// Gathers requests until there are as many as can be done in a moment, or as in the batches that are under way.
async fn gather(
    first: WaitingRequest,
    waiting: &mut mpsc::Receiver<WaitingRequest>,
    most: usize,
    in_flight: &InFlight,
) -> Vec<WaitingRequest> {
    let (mut batch, mut others) = (vec![first], in_flight.subscribe());
    let end = tokio::time::Instant::now() + GATHER_WITHIN;
    while batch.len() < most {
        let next = match waiting.try_recv() {
            Ok(next) => Some(next),
            Err(_) if batch.len() >= *others.borrow_and_update() => None,
            Err(_) => tokio::select! {
                next = waiting.recv() => next,
                // The sender is this process's own.
                _ = others.changed() => continue,
                // What is under way may be slow, and this is not.
                () = tokio::time::sleep_until(end) => None,
            },
        };
        let Some(next) = next else { break };
        batch.push(next);
    }
    batch
}

/// Returns the events where all of them came for the first time, a moment ago: nobody has to read what was just written.
fn known(batch: &[WaitingRequest], lease: Duration) -> Option<LeasedRows<ClaimedEvent>> {
    let is_sure =
        |waiting: &WaitingRequest| waiting.held.lease.is_new && waiting.since.elapsed() < lease / 2;
    let events = || batch.iter().map(claimed).collect::<Vec<_>>().into();
    batch.iter().all(is_sure).then(events)
}

fn claimed(waiting: &WaitingRequest) -> ClaimedEvent {
    let held = &waiting.held;
    ClaimedEvent::new(
        &held.event,
        &waiting.source,
        held.seq,
        Some(&held.lease.token),
        held.received_at,
    )
}

fn taken<'w>(batch: impl IntoIterator<Item = &'w WaitingRequest>) -> Leases {
    let mut taken = Leases::default();
    for waiting in batch {
        let held = &waiting.held;
        taken.token.clone_from(&held.lease.token);
        taken.scheduled.push(held.seq);
        let waits = WaitingDelivery {
            received_at: held.received_at,
            is_waited: waiting.is_waited.clone(),
            was_taken_over: held.lease.was_taken_over,
        };
        taken.answers.insert(held.seq, waits);
    }
    taken
}
