//! Admission: the group commit that stores verified events in the inbox.
//!
//! Each transaction takes the deliveries that were queued during the previous commit. There is no
//! timer, so an idle receiver answers after one insert, and a busy one gets full batches. If the
//! queue is full, a delivery is refused at once. On PostgreSQL and MySQL, admission does not share
//! its connections with workers, so they cannot use them up. On SQLite it has priority over other
//! writes.
//!
//! A delivery gets its receipt only after the commit, so a 2xx means that it is on disk. That holds
//! for duplicates too: there is no cache of known ids. The events of one request are stored
//! together or not at all.

use std::sync::Arc;

use sekali_db::Compression;
use sekali_db::error::{Error, Result};
use sekali_model::event::{Delivery, Receipt, Rejected};
use sekali_model::in_flight::InFlight;
use sekali_sources::Sources;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::queue::claims::QueueConsumer;
use crate::store::payloads;

mod batch;
mod rejected;

/// A handle for storing deliveries in the inbox. Clones share it.
#[derive(Clone)]
pub struct Admission {
    requests: mpsc::Sender<QueuedRequest>,
    rejections: mpsc::Sender<Rejected>,
    /// Counts the rejections for which `rejections` has no room.
    overflow: Arc<rejected::RejectionOverflow>,
    releaser: batch::LeaseReleaser,
    compression: Compression,
}

/// Releases the leases in a request's receipts if the request is cancelled before it reads them.
///
/// Example: a synchronous sender disconnects just after its event was committed with a lease.
/// Without the release, no worker could apply the event until that lease expired.
struct ReceiptGuard {
    receipts: oneshot::Receiver<Result<Vec<Receipt>>>,
    releaser: batch::LeaseReleaser,
}

impl Drop for ReceiptGuard {
    fn drop(&mut self) {
        // If the receipts are not here yet, `close` makes the writer's send fail, and the writer
        // releases the leases.
        self.receipts.close();
        if let Ok(Ok(receipts)) = self.receipts.try_recv() {
            self.releaser.release(receipts);
        }
    }
}

/// The events of one request, and the channel for their receipts.
struct QueuedRequest {
    deliveries: Vec<Delivery>,
    answer: oneshot::Sender<Result<Vec<Receipt>>>,
}

/// The background tasks of admission.
/// They end once every [`Admission`] is dropped and their queues are empty.
pub struct AdmissionTasks {
    tasks: Vec<JoinHandle<()>>,
}

impl Admission {
    /// Starts the tasks that write deliveries and rejections.
    pub(crate) fn start(claims: QueueConsumer, sources: &Sources) -> (Self, AdmissionTasks) {
        let store = claims.store.clone();
        let limits = claims.limits;
        let supervisor = store.supervisor().clone();
        let compression = store.compression();
        let (requests, request_receiver) = mpsc::channel(limits.admission_queue_len);
        let (rejections, rejection_receiver) = mpsc::channel(limits.rejected_queue_len);

        // Each task commits one batch at a time. SQLite has only one writer.
        let batches_at_once = if store.is_alone() {
            1
        } else {
            limits.admission_batches_at_once
        };
        let releaser = batch::LeaseReleaser(Arc::new(claims.clone()));
        let batch_writer = batch::BatchWriter {
            releaser: releaser.clone(),
            claims,
            in_flight: InFlight::default(),
        };
        let queue = Arc::new(Mutex::new(batch::AdmissionQueue::new(request_receiver)));
        let mut tasks: Vec<_> = (0..batches_at_once)
            .map(|_| {
                supervisor.vital().spawn(
                    "admission",
                    (batch_writer.clone(), queue.clone()),
                    |(batch_writer, queue)| batch_writer.run(queue),
                )
            })
            .collect();

        let overflow = Arc::new(rejected::RejectionOverflow::default());
        let rejection_writer = rejected::RejectionWriter::new(
            store,
            limits.rejected_rows_per_minute,
            overflow.clone(),
            sources,
        );
        tasks.push(supervisor.spawn(
            "refusals",
            Arc::new(Mutex::new((rejection_writer, rejection_receiver))),
            |state| async move {
                let (writer, receiver) = &mut *state.lock().await;
                writer.run(receiver).await;
            },
        ));

        let admission = Self {
            requests,
            rejections,
            overflow,
            releaser,
            compression,
        };
        (admission, AdmissionTasks { tasks })
    }

    /// Stores a delivery, and returns its receipt once it is on disk.
    pub async fn submit(&self, delivery: Delivery) -> Result<Receipt> {
        let mut receipts = self.submit_all(vec![delivery]).await?;
        receipts.pop().ok_or(Error::Closed)
    }

    /// Stores the events of one request in one transaction, and returns their receipts in the same
    /// order.
    ///
    /// If one event cannot be stored, all fail, and the sender repeats the whole request.
    /// If two events have the same id, the second is treated as if it had come in a later request.
    pub async fn submit_all(&self, mut deliveries: Vec<Delivery>) -> Result<Vec<Receipt>> {
        if deliveries.is_empty() {
            return Ok(Vec::new());
        }

        // Compressing here uses the request's own task, so it delays no commit.
        for delivery in &mut deliveries {
            payloads::compress(&mut delivery.event, self.compression);
        }

        let (answer, receipts) = oneshot::channel();
        self.requests
            .try_send(QueuedRequest { deliveries, answer })
            .map_err(|error| match error {
                mpsc::error::TrySendError::Full(_) => Error::Busy { queue: "admission" },
                mpsc::error::TrySendError::Closed(_) => Error::Closed,
            })?;

        let mut guard = ReceiptGuard {
            receipts,
            releaser: self.releaser.clone(),
        };
        (&mut guard.receipts).await.map_err(|_| Error::Closed)?
    }

    /// Records a rejected delivery in the background.
    /// Above the limits on queue length and rows per minute, it is only counted.
    pub fn reject(&self, rejected: Rejected) {
        if let Err(mpsc::error::TrySendError::Full(rejected)) = self.rejections.try_send(rejected) {
            self.overflow.count(&rejected);
        }
    }
}

impl AdmissionTasks {
    /// Waits until everything in the queues is written, but no longer than until `end`.
    pub async fn finish(self, end: Instant) {
        for task in self.tasks {
            // A sender that is still waiting gets no answer, and retries.
            let _ = tokio::time::timeout_at(end, task).await;
        }
    }
}
