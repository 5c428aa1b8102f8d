//! The tasks that form batches: what queued while the last one committed, within the limits on rows and bytes.
//!
//! A batch is made of whole groups, so that the events of one request commit together. A group that is larger than the
//! limits is a batch of its own. Where transactions commit beside each other, one batch is filled while another commits,
//! and goes once that is on disk, or once it is as large itself: full batches cost an event less than small ones, and with
//! little to do nobody waits. Only one task at a time takes from the queue.

use std::ops::Range;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::{Mutex, mpsc, oneshot};

use super::QueuedRequest;
use crate::model::error::{DbErrorKind, Error, Result, chain};
use crate::model::event::{ClaimedEvent, Delivery, Receipt};
use crate::model::in_flight::InFlight;
use crate::model::limits::Limits;
use crate::model::reason::Outcome;
use crate::queue::claims::{QueueConsumer, Reservation};
use crate::store::{Admit, AdmitAtOnce, Admitted, Leases};

/// The place of a request's deliveries in a batch, and who waits for their receipts.
type BatchSlot = (Range<usize>, ReceiptSender);
type ReceiptSender = oneshot::Sender<Result<Vec<Receipt>>>;

/// Takes back what nobody waits for any more.
#[derive(Clone)]
pub(super) struct LeaseReturner(pub(super) Arc<QueueConsumer>);

impl LeaseReturner {
    /// Gives the workers what a request would have applied itself.
    pub(super) fn take(&self, receipts: Vec<Receipt>) {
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
    pub(super) returns: LeaseReturner,
    pub(super) in_flight: InFlight,
}

/// What waits for admission.
pub(super) struct AdmissionQueue {
    waiting: mpsc::Receiver<QueuedRequest>,
    /// The request that would have burst the last batch.
    held: Option<QueuedRequest>,
}

impl AdmissionQueue {
    pub(super) fn new(waiting: mpsc::Receiver<QueuedRequest>) -> Self {
        let held = None;
        Self { waiting, held }
    }

    /// Waits for a request and takes with it what waits already, or comes until it is time to go; `None` once nobody can
    /// send any more.
    async fn take(&mut self, limits: &Limits, in_flight: &InFlight) -> Option<Vec<QueuedRequest>> {
        let first = match self.held.take() {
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
                    // The sender is this process's own.
                    _ = others.changed() => continue,
                },
            };
            let Some(next) = next else { break };
            rows += next.deliveries.len();
            bytes += next.bytes();
            if bytes > limits.admission_batch_bytes || rows > limits.admission_batch_len {
                self.held = Some(next);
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
            let Some(batch) = turn.take(&self.claims.limits, &self.in_flight).await else {
                return;
            };
            let events = batch.iter().map(|pending| pending.deliveries.len()).sum();
            let _going = self.in_flight.enter(events);
            drop(turn);
            self.commit(batch).await;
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
        // The events of one request commit together, and what one statement leaves commits later.
        let are_apart = waiting.len() == deliveries.len();
        if are_apart
            && self.claims.store.has_native_statements()
            && deliveries.iter().any(AdmitAtOnce::takes)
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
            // A request can only fail itself: the others get their own transaction.
            Err(error) if waiting.len() > 1 && !fails_all(&error) => {
                self.write_each(&deliveries, waiting).await;
            }
            Err(error) => fail(error, waiting.into_iter().map(|(_, answer)| answer)),
        }
    }

    /// Admits in one statement what can be, answers that, and returns what is left.
    async fn commit_at_once(
        &self,
        deliveries: Arc<[Delivery]>,
        waiting: Vec<BatchSlot>,
    ) -> (Vec<Delivery>, Vec<BatchSlot>) {
        let worker = self.claims.reserve(&deliveries);
        let at_once = AdmitAtOnce {
            lease: worker.as_ref().map(|worker| worker.lease.clone()),
            deliveries: deliveries.clone(),
        };
        match self.claims.store.write_at_once(at_once).await {
            Ok(Admitted { receipts, leased }) => {
                let stored = deliveries
                    .iter()
                    .zip(&receipts)
                    .filter_map(|(delivery, receipt)| Some((delivery, receipt.as_ref()?)));
                self.admitted(stored, worker.zip(leased));
                let mut left = (Vec::new(), Vec::new());
                for ((delivery, (_, answer)), receipt) in
                    deliveries.iter().zip(waiting).zip(receipts)
                {
                    match receipt {
                        Some(receipt) => self.answer(answer, vec![receipt]),
                        None => {
                            let place = left.0.len();
                            left.0.push(delivery.clone());
                            left.1.push((place..place + 1, answer));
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
            // Whose failure it is shows on the long way.
            Err(_) => (deliveries.to_vec(), waiting),
        }
    }

    /// Hands receipts out. Whoever went away in the meantime will send again, and get the duplicate's answer.
    fn answer(&self, answer: ReceiptSender, receipts: Vec<Receipt>) {
        if let Err(Ok(receipts)) = answer.send(Ok(receipts)) {
            self.returns.take(receipts);
        }
    }

    /// Gives each request a transaction of its own, as long as the store can have any.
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
        let Admitted { receipts, leased } = self
            .claims
            .store
            .write_first(admit)
            .await
            .inspect_err(|error| self.failed(deliveries.len(), error))?;
        self.admitted(deliveries.iter().zip(&receipts), worker.zip(leased));
        Ok(receipts)
    }

    /// Hands the new events to the worker that holds their parcel, or wakes one.
    fn admitted<'r>(
        &self,
        stored: impl Iterator<Item = (&'r Delivery, &'r Receipt)> + Clone,
        leased: Option<(Reservation, i64)>,
    ) {
        if let len @ 1.. = stored.clone().count() {
            self.claims.observer.admitted_batch(len);
        }
        // A request that holds a lease applies its event itself.
        let mut new = stored
            .filter(|(_, receipt)| receipt.outcome == Outcome::Accepted && receipt.lease.is_none());
        if let Some((worker, chunk)) = leased {
            let events = new.filter_map(|(delivery, receipt)| {
                Some(ClaimedEvent {
                    waited_ms: i64::try_from(delivery.started.elapsed().as_millis())
                        .unwrap_or(i64::MAX),
                    ..ClaimedEvent::new(
                        &delivery.event,
                        &delivery.source.id,
                        receipt.seq?,
                        None,
                        delivery.received_at,
                    )
                })
            });
            worker.hand_over(chunk, events.collect());
        } else if new.next().is_some() {
            // Before the sender is answered, so that its next event is not handed over ahead of this one.
            self.claims.scheduler.mark_all_pending();
            self.claims.wake.announce();
        }
    }

    fn failed(&self, len: usize, error: &Error) {
        self.claims.observer.store_failed("admit deliveries");
        tracing::error!(
            target: "sekali::admission::batch", deliveries = len,
            error = chain(error),
            "an admission transaction failed"
        );
    }
}

/// Tells whether a failure is the store's, so that every other transaction would meet it too.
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
