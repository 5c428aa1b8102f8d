//! Forms and commits batches of queued requests, within the limits on rows and bytes.
//!
//! A request is never split, so its events commit together. A request that exceeds the limits is a
//! batch by itself. If a batch fails, its requests are retried one by one, so that only the faulty
//! request fails. If the database is unavailable, the whole batch fails at once.
//!
//! If the database allows concurrent writes, one batch fills while others commit. It starts its
//! commit once it is full, or once the queue is empty and it has as many events as all running
//! commits together. Full batches cost less per event, and at low load no request waits. Only one
//! task at a time reads the queue.
//!
//! Example: a batch of 10 events is being committed, and 3 more arrive. They wait until that commit
//! ends, or until 7 more have arrived. If no commit is running, a single event is committed at
//! once.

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

type ReceiptSender = oneshot::Sender<Result<Vec<Receipt>>>;

/// The requests that are to be committed together.
#[derive(Default)]
struct AdmissionBatch {
    /// The deliveries of all requests, in arrival order.
    deliveries: Vec<Delivery>,
    /// One for each request.
    slots: Vec<BatchSlot>,
}

/// One request's part of a batch.
struct BatchSlot {
    /// The indexes of its deliveries.
    range: Range<usize>,
    answer: ReceiptSender,
}

impl AdmissionBatch {
    fn of(requests: Vec<QueuedRequest>) -> Self {
        let mut batch = Self {
            deliveries: Vec::with_capacity(requests.len()),
            slots: Vec::with_capacity(requests.len()),
        };
        for request in requests {
            batch.push(request.deliveries, request.answer);
        }
        batch
    }

    /// Adds the deliveries of one request.
    fn push(&mut self, deliveries: impl IntoIterator<Item = Delivery>, answer: ReceiptSender) {
        let start = self.deliveries.len();
        self.deliveries.extend(deliveries);
        let range = start..self.deliveries.len();
        self.slots.push(BatchSlot { range, answer });
    }
}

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
            let leases = Leases {
                token: lease.token,
                scheduled: vec![seq],
                ..Leases::default()
            };
            let claims = self.0.clone();
            runtime.spawn(async move { claims.release(leases).await });
        }
    }
}

/// Commits batches, and sends each request its receipts. Every admission task has a clone.
#[derive(Clone)]
pub(super) struct BatchWriter {
    pub(super) claims: QueueConsumer,
    pub(super) releaser: LeaseReleaser,
    /// Counts the events in the running commits of all tasks.
    pub(super) in_flight: InFlight,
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

    /// Waits for a request, and adds more until the batch should commit.
    /// Returns `None` once the channel is closed.
    async fn next_batch(
        &mut self,
        limits: &Limits,
        in_flight: &InFlight,
    ) -> Option<Vec<QueuedRequest>> {
        let first = match self.carried_over.take() {
            Some(request) => request,
            None => self.waiting.recv().await?,
        };
        let mut events_in_flight = in_flight.subscribe();
        let mut events = first.deliveries.len();
        let mut bytes = first.bytes();
        let mut requests = vec![first];

        while events < limits.admission_batch_len {
            let next = match self.waiting.try_recv() {
                Ok(next) => next,
                // The queue is empty, and this batch is as large as the running commits, if there
                // are any.
                Err(_) if events >= *events_in_flight.borrow_and_update() => break,
                // Wait for another request, or for a commit to end.
                Err(_) => tokio::select! {
                    next = self.waiting.recv() => match next {
                        Some(next) => next,
                        None => break,
                    },
                    // This cannot fail, because `in_flight` owns the channel's sender.
                    _ = events_in_flight.changed() => continue,
                },
            };

            events += next.deliveries.len();
            bytes += next.bytes();
            if bytes > limits.admission_batch_bytes || events > limits.admission_batch_len {
                self.carried_over = Some(next);
                break;
            }
            requests.push(next);
        }
        Some(requests)
    }
}

impl BatchWriter {
    /// Commits one batch after another, until the queue is closed and empty.
    pub(super) async fn run(self, shared_queue: Arc<Mutex<AdmissionQueue>>) {
        loop {
            let mut queue = shared_queue.lock().await;
            let Some(requests) = queue.next_batch(&self.claims.limits, &self.in_flight).await
            else {
                return;
            };

            // The batch is counted before the lock is released, so that the next task sees it when
            // it sizes its batch.
            let events = requests
                .iter()
                .map(|request| request.deliveries.len())
                .sum();
            let _in_flight = self.in_flight.enter(events);
            drop(queue);

            let request_count = requests.len();
            let began = Instant::now();
            self.commit(requests).await;
            let congestion = &self.claims.congestion;
            congestion.record(request_count, began.elapsed(), Instant::now());
        }
    }

    /// Stores the requests and answers each of them.
    /// It tries the fast path first, and the slow path for whatever is left.
    async fn commit(&self, requests: Vec<QueuedRequest>) {
        let mut batch = AdmissionBatch::of(requests);

        // The fast path may leave deliveries for a later commit, which would split a request with
        // several events.
        let has_one_event_each = batch.slots.len() == batch.deliveries.len();
        if has_one_event_each && FastAdmit::suits(&self.claims.store, &batch.deliveries) {
            batch = self.commit_on_fast_path(batch).await;
        }
        if batch.slots.is_empty() {
            return;
        }

        let deliveries: Arc<[Delivery]> = batch.deliveries.into();
        let slots = batch.slots;
        match self.write(deliveries.clone()).await {
            Ok(mut receipts) => {
                // Going backwards, each request's receipts are the end of the list.
                for slot in slots.into_iter().rev() {
                    self.answer(slot.answer, receipts.split_off(slot.range.start));
                }
            }
            // Retry each request alone, so that only the faulty one fails.
            Err(error) if slots.len() > 1 && !is_database_failure(&error) => {
                self.write_each(&deliveries, slots).await;
            }
            Err(error) => fail_all(error, slots),
        }
    }

    /// Stores and answers the requests that the fast path can handle. Returns the others.
    /// Each request must have one event.
    async fn commit_on_fast_path(&self, batch: AdmissionBatch) -> AdmissionBatch {
        let deliveries: Arc<[Delivery]> = batch.deliveries.into();
        let slots = batch.slots;
        let worker = self.claims.reserve(&deliveries);
        let admit = FastAdmit {
            lease: worker.as_ref().map(|worker| worker.lease.clone()),
            deliveries: deliveries.clone(),
        };

        let result = match self.claims.store.write_autocommit(admit).await {
            Ok(result) => result,
            Err(error) if is_database_failure(&error) => {
                self.report_failure(deliveries.len(), &error);
                fail_all(error, slots);
                return AdmissionBatch::default();
            }
            // The slow path finds the faulty request. On MySQL, every duplicate comes this way too.
            Err(_) => {
                return AdmissionBatch {
                    deliveries: deliveries.to_vec(),
                    slots,
                };
            }
        };

        let stored = deliveries
            .iter()
            .zip(&result.receipts)
            .filter_map(|(delivery, receipt)| Some((delivery, receipt.as_ref()?)));
        self.notify_workers(stored, worker.zip(result.leased), result.has_renamed);

        let mut remaining = AdmissionBatch::default();
        for ((delivery, slot), receipt) in deliveries.iter().zip(slots).zip(result.receipts) {
            match receipt {
                Some(receipt) => self.answer(slot.answer, vec![receipt]),
                None => remaining.push([delivery.clone()], slot.answer),
            }
        }
        remaining
    }

    /// Sends a request its receipts. A sender that has disconnected will retry, and be answered as
    /// a duplicate.
    fn answer(&self, answer: ReceiptSender, receipts: Vec<Receipt>) {
        if let Err(Ok(receipts)) = answer.send(Ok(receipts)) {
            self.releaser.release(receipts);
        }
    }

    /// Writes each request in its own transaction.
    /// Fails the rest if the database becomes unavailable.
    async fn write_each(&self, deliveries: &[Delivery], slots: Vec<BatchSlot>) {
        let mut slots = slots.into_iter();
        while let Some(BatchSlot { range, answer }) = slots.next() {
            match self.write(deliveries[range].into()).await {
                Ok(receipts) => self.answer(answer, receipts),
                Err(error) if is_database_failure(&error) => {
                    fail_all(copy_of(&error), slots);
                    let _ = answer.send(Err(error));
                    return;
                }
                Err(error) => {
                    let _ = answer.send(Err(error));
                }
            }
        }
    }

    /// Stores deliveries in one transaction on the slow path, and passes the new events on to the
    /// workers.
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
            .inspect_err(|error| self.report_failure(deliveries.len(), error))?;

        let stored = deliveries.iter().zip(&receipts);
        self.notify_workers(stored, worker.zip(leased), has_renamed);
        Ok(receipts)
    }

    /// Hands the new events to the worker whose lease is on their chunk.
    /// If there is none, wakes a worker to claim them.
    ///
    /// `handover` has the reserved worker and the chunk's id.
    fn notify_workers<'r>(
        &self,
        stored: impl Iterator<Item = (&'r Delivery, &'r Receipt)> + Clone,
        handover: Option<(Reservation, i64)>,
        has_renamed: bool,
    ) {
        let stored_count = stored.clone().count();
        if stored_count > 0 {
            self.claims.observer.admitted_batch(stored_count);
        }

        // A request that holds a lease applies its event itself.
        let new_events = stored
            .filter(|(_, receipt)| receipt.outcome == Outcome::Accepted && receipt.lease.is_none());

        if let Some((worker, chunk_id)) = handover {
            let events = new_events.filter_map(|(delivery, receipt)| {
                Some(ClaimedEvent {
                    waited_ms: i64::try_from(delivery.started.elapsed().as_millis())
                        .unwrap_or(i64::MAX),
                    ..ClaimedEvent::accepted(delivery, receipt)?
                })
            });
            worker.hand_over(chunk_id, events.collect());
            return;
        }
        if new_events.clone().next().is_none() {
            return;
        }

        // The cache of recent events saves the worker from reading them back.
        // It must not get an event that was stored under another id than its delivery's.
        if let Some(recent) = &self.claims.recent
            && !has_renamed
        {
            let queued = new_events
                .filter(|(delivery, _)| delivery.event.initial_state == InitialState::Due)
                .filter_map(|(delivery, receipt)| ClaimedEvent::accepted(delivery, receipt));
            recent.add(queued, self.claims.store.clock().now_ms());
        }

        // No events are handed over while others of their source are pending. That is marked before
        // the sender is answered, so that its next event cannot overtake this one.
        self.claims.scheduler.mark_all_pending();
        self.claims.wake.announce();
    }

    /// Logs and counts a batch that could not be stored.
    fn report_failure(&self, len: usize, error: &Error) {
        // The commit may have succeeded although its answer was lost, so workers should look for
        // its events.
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
fn is_database_failure(error: &Error) -> bool {
    match error {
        Error::Closed | Error::Busy { .. } => true,
        Error::Store { source, .. } => matches!(
            source.kind(),
            DbErrorKind::Unavailable | DbErrorKind::Interrupted
        ),
        _ => false,
    }
}

/// Fails requests. An error cannot be cloned, so all but the first get a similar one.
fn fail_all(error: Error, slots: impl IntoIterator<Item = BatchSlot>) {
    let mut slots = slots.into_iter();
    let Some(first) = slots.next() else { return };

    for slot in slots {
        let _ = slot.answer.send(Err(copy_of(&error)));
    }
    let _ = first.answer.send(Err(error));
}

/// Returns an error that names the same cause: a full queue, a shutdown or a failed database.
fn copy_of(error: &Error) -> Error {
    match error {
        Error::Busy { queue } => Error::Busy { queue },
        Error::Closed => Error::Closed,
        _ => Error::Unreachable {
            problem: chain(error),
        },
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

#[cfg(test)]
mod tests {
    use sekali_db::error::DbError;
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn every_request_of_a_failed_batch_learns_the_cause() {
        let outage = Error::Store {
            step: "admit deliveries",
            source: DbError::TooSlow(std::time::Duration::from_secs(5)),
        };
        for error in [outage, Error::Closed, Error::Busy { queue: "database" }] {
            let cause = chain(&error);
            let (senders, answers): (Vec<_>, Vec<_>) = (0..3).map(|_| oneshot::channel()).unzip();
            let slots = senders.into_iter().map(|answer| BatchSlot {
                range: 0..1,
                answer,
            });

            fail_all(error, slots);

            for mut answer in answers {
                assert_eq!(chain(&answer.try_recv().unwrap().unwrap_err()), cause);
            }
        }
    }
}
