//! Forms and commits batches of queued requests, within the limits on rows and bytes.
//!
//! A request is never split, so its events commit together. One that exceeds the limits is a batch of its own. If the
//! database allows concurrent writes, one batch fills while another commits. It starts once the other is on disk, or
//! once it is just as large. Full batches cost less per event, and at low load no request waits. Only one task at a
//! time reads the queue.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use sekali_db::error::{DbErrorKind, Error, Result};
use sekali_model::error::chain;
use sekali_model::event::{ClaimedEvent, Delivery, InitialState, Receipt};
use sekali_model::in_flight::InFlight;
use sekali_model::limits::Limits;
use sekali_model::reason::Outcome;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, mpsc, oneshot};

use super::QueuedRequest;
use crate::queue::claims::{QueueConsumer, Reservation};
use crate::store::{AdmissionResult, Admit, FastAdmit, Leases};

/// The range of a request's deliveries in a batch, and the channel for their receipts.
type BatchSlot = (Range<usize>, ReceiptSender);
type ReceiptSender = oneshot::Sender<Result<Vec<Receipt>>>;

/// Releases the leases of synchronous requests that were cancelled.
#[derive(Clone)]
pub(super) struct LeaseReleaser(pub(super) Arc<QueueConsumer>);

impl LeaseReleaser {
    /// Lets the workers apply the events that the request would have applied itself.
    pub(super) fn release(&self, receipts: Vec<Receipt>) {
        let Ok(runtime) = Handle::try_current() else {
            return;
        };
        for receipt in receipts {
            let (Some(lease), Some(seq)) = (receipt.lease, receipt.seq) else {
                continue;
            };
            let taken = Leases {
                token: lease.token,
                scheduled: vec![seq],
                ..Leases::default()
            };
            let claims = self.0.clone();
            runtime.spawn(async move { claims.release(taken).await });
        }
    }
}

#[derive(Clone)]
pub(super) struct BatchWriter {
    pub(super) claims: QueueConsumer,
    pub(super) releaser: LeaseReleaser,
    pub(super) in_flight: InFlight,
    pub(super) has_fast_path: bool,
}

/// The requests that wait for admission.
pub(super) struct AdmissionQueue {
    waiting: mpsc::Receiver<QueuedRequest>,
    /// The request that did not fit into the last batch.
    carried_over: Option<QueuedRequest>,
}

impl AdmissionQueue {
    pub(super) fn new(waiting: mpsc::Receiver<QueuedRequest>) -> Self {
        Self {
            waiting,
            carried_over: None,
        }
    }

    /// Waits for a request, and adds more until the batch should commit. Returns `None` once the channel is closed.
    async fn next_batch(
        &mut self,
        limits: &Limits,
        in_flight: &InFlight,
    ) -> Option<Vec<QueuedRequest>> {
        let first = match self.carried_over.take() {
            Some(pending) => pending,
            None => self.waiting.recv().await?,
        };
        let mut others = in_flight.subscribe();
        let (mut rows, mut bytes) = (first.deliveries.len(), first.bytes());
        let mut batch = vec![first];
        while rows < limits.admission_batch_len {
            let next = match self.waiting.try_recv() {
                Ok(next) => Some(next),
                Err(_) if rows >= *others.borrow_and_update() => None,
                Err(_) => tokio::select! {
                    next = self.waiting.recv() => next,
                    // This cannot fail, because `in_flight` owns the channel's sender.
                    _ = others.changed() => continue,
                },
            };
            let Some(next) = next else { break };
            rows += next.deliveries.len();
            bytes += next.bytes();
            if bytes > limits.admission_batch_bytes || rows > limits.admission_batch_len {
                self.carried_over = Some(next);
                break;
            }
            batch.push(next);
        }
        Some(batch)
    }
}

impl BatchWriter {
    pub(super) async fn run(self, queue: Arc<Mutex<AdmissionQueue>>) {
        loop {
            let mut turn = queue.lock().await;
            let Some(batch) = turn.next_batch(&self.claims.limits, &self.in_flight).await else {
                return;
            };
            let events = batch.iter().map(|pending| pending.deliveries.len()).sum();
            let _guard = self.in_flight.enter(events);
            drop(turn);
            let (requests, began) = (batch.len(), Instant::now());
            self.commit(batch).await;
            let congestion = &self.claims.congestion;
            congestion.record(requests, began.elapsed(), Instant::now());
        }
    }

    async fn commit(&self, batch: Vec<QueuedRequest>) {
        let mut deliveries = Vec::with_capacity(batch.len());
        let mut waiting = Vec::with_capacity(batch.len());
        for pending in batch {
            let start = deliveries.len();
            deliveries.extend(pending.deliveries);
            waiting.push((start..deliveries.len(), pending.answer));
        }
        // The single statement may leave deliveries for a later commit, which would split a request with several
        // events.
        let has_one_event_each = waiting.len() == deliveries.len();
        if has_one_event_each
            && self.has_fast_path
            && FastAdmit::suits(&self.claims.store, &deliveries)
        {
            (deliveries, waiting) = self.commit_at_once(deliveries.into(), waiting).await;
        }
        if waiting.is_empty() {
            return;
        }
        let deliveries: Arc<[Delivery]> = deliveries.into();
        match self.write(deliveries.clone()).await {
            Ok(mut receipts) => {
                for (range, answer) in waiting.into_iter().rev() {
                    self.answer(answer, receipts.split_off(range.start));
                }
            }
            // Retry each request alone, so that only the faulty one fails.
            Err(error) if waiting.len() > 1 && !fails_all(&error) => {
                self.write_each(&deliveries, waiting).await;
            }
            Err(error) => fail(error, waiting.into_iter().map(|(_, answer)| answer)),
        }
    }

    /// The fast path: admits and answers the deliveries that a single statement can store. Returns the others.
    async fn commit_at_once(
        &self,
        deliveries: Arc<[Delivery]>,
        waiting: Vec<BatchSlot>,
    ) -> (Vec<Delivery>, Vec<BatchSlot>) {
        let worker = self.claims.reserve(&deliveries);
        let at_once = FastAdmit {
            lease: worker.as_ref().map(|worker| worker.lease.clone()),
            deliveries: deliveries.clone(),
        };
        match self.claims.store.write_autocommit(at_once).await {
            Ok(AdmissionResult {
                receipts,
                leased,
                has_renamed,
            }) => {
                let stored = deliveries
                    .iter()
                    .zip(&receipts)
                    .filter_map(|(delivery, receipt)| Some((delivery, receipt.as_ref()?)));
                self.admitted(stored, worker.zip(leased), has_renamed);
                let mut left = (Vec::new(), Vec::new());
                for ((delivery, (_, answer)), receipt) in
                    deliveries.iter().zip(waiting).zip(receipts)
                {
                    match receipt {
                        Some(receipt) => self.answer(answer, vec![receipt]),
                        None => {
                            let index = left.0.len();
                            left.0.push(delivery.clone());
                            left.1.push((index..index + 1, answer));
                        }
                    }
                }
                left
            }
            Err(error) if fails_all(&error) => {
                self.failed(deliveries.len(), &error);
                fail(error, waiting.into_iter().map(|(_, answer)| answer));
                (Vec::new(), Vec::new())
            }
            // The slow path finds the faulty request.
            Err(_) => (deliveries.to_vec(), waiting),
        }
    }

    /// Sends a request its receipts. A sender that has disconnected will retry, and be answered as a duplicate.
    fn answer(&self, answer: ReceiptSender, receipts: Vec<Receipt>) {
        if let Err(Ok(receipts)) = answer.send(Ok(receipts)) {
            self.releaser.release(receipts);
        }
    }

    /// Writes each request in its own transaction. Fails the rest if the database becomes unavailable.
    async fn write_each(&self, deliveries: &[Delivery], waiting: Vec<BatchSlot>) {
        let mut waiting = waiting.into_iter();
        while let Some((range, answer)) = waiting.next() {
            match self.write(deliveries[range].into()).await {
                Err(error) if fails_all(&error) => {
                    let _ = answer.send(Err(error));
                    let answers = waiting.map(|(_, answer)| answer);
                    return fail(Error::Busy { queue: "database" }, answers);
                }
                Ok(receipts) => self.answer(answer, receipts),
                Err(error) => drop(answer.send(Err(error))),
            }
        }
    }

    async fn write(&self, deliveries: Arc<[Delivery]>) -> Result<Vec<Receipt>> {
        let worker = self.claims.reserve(&deliveries);
        let admit = Admit {
            deliveries: deliveries.clone(),
            lease: worker.as_ref().map(|worker| worker.lease.clone()),
        };
        let AdmissionResult {
            receipts,
            leased,
            has_renamed,
        } = self
            .claims
            .store
            .write_with_priority(admit)
            .await
            .inspect_err(|error| self.failed(deliveries.len(), error))?;
        self.admitted(
            deliveries.iter().zip(&receipts),
            worker.zip(leased),
            has_renamed,
        );
        Ok(receipts)
    }

    /// Hands the new events to the worker that holds their chunk, or wakes one.
    fn admitted<'r>(
        &self,
        stored: impl Iterator<Item = (&'r Delivery, &'r Receipt)> + Clone,
        leased: Option<(Reservation, i64)>,
        has_renamed: bool,
    ) {
        if let len @ 1.. = stored.clone().count() {
            self.claims.observer.admitted_batch(len);
        }
        // A request that holds a lease applies its event itself.
        let new = stored
            .filter(|(_, receipt)| receipt.outcome == Outcome::Accepted && receipt.lease.is_none());
        if let Some((worker, chunk)) = leased {
            let events = new.filter_map(|(delivery, receipt)| {
                Some(ClaimedEvent {
                    waited_ms: i64::try_from(delivery.started.elapsed().as_millis())
                        .unwrap_or(i64::MAX),
                    ..ClaimedEvent::accepted(delivery, receipt)?
                })
            });
            worker.hand_over(chunk, events.collect());
        } else if new.clone().next().is_some() {
            if let Some(recent) = &self.claims.recent
                && !has_renamed
            {
                let queued =
                    new.filter(|(delivery, _)| delivery.event.initial_state == InitialState::Due);
                recent.add(
                    queued.filter_map(|(delivery, receipt)| {
                        ClaimedEvent::accepted(delivery, receipt)
                    }),
                    Instant::now(),
                );
            }
            // Before the sender is answered, so that its next event is not handed over ahead of this one.
            self.claims.scheduler.mark_all_pending();
            self.claims.wake.announce();
        }
    }

    fn failed(&self, len: usize, error: &Error) {
        // The commit may have succeeded although its answer was lost.
        self.claims.wake.announce_scheduled();
        self.claims.observer.store_failed("admit deliveries");
        self.claims.observer.admission_failed(error);
        tracing::error!(
            target: "sekali::admission::batch",
            event = "store.failed",
            deliveries = len,
            error = chain(error),
            "could not store deliveries"
        );
    }
}

/// Returns whether the database itself failed, so that any other transaction would fail too.
fn fails_all(error: &Error) -> bool {
    match error {
        Error::Closed | Error::Busy { .. } => true,
        Error::Store { source, .. } => matches!(
            source.kind(),
            DbErrorKind::Unavailable | DbErrorKind::Interrupted
        ),
        _ => false,
    }
}

fn fail(error: Error, answers: impl Iterator<Item = ReceiptSender>) {
    let mut error = Some(error);
    for answer in answers {
        let error = error.take();
        let _ = answer.send(Err(error.unwrap_or(Error::Busy { queue: "database" })));
    }
}

impl QueuedRequest {
    fn bytes(&self) -> usize {
        self.deliveries
            .iter()
            .map(|delivery| delivery.event.body.len())
            .sum()
    }
}
