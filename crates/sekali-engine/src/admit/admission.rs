//! Admission: the group commit that stores verified events in the inbox.
//!
//! Each transaction takes the deliveries that queued during the previous commit. There is no timer, so an idle receiver
//! answers after one insert, and a busy one gets full batches. If the queue is full, a delivery is refused at once. A
//! delivery gets its receipt only after the commit. The events of one request are stored together or not at all.

use std::sync::Arc;

use sekali_db::Compression;
use sekali_db::error::{Error, Result};
use sekali_model::event::{Delivery, Receipt, Rejected};
use sekali_model::in_flight::InFlight;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::queue::claims::QueueConsumer;
use crate::store::{Grants, payloads};

mod batch;
mod rejected;

/// A handle for storing deliveries in the inbox. Clones share it.
#[derive(Clone)]
pub struct Admission {
    queue: mpsc::Sender<QueuedRequest>,
    rejected: mpsc::Sender<Rejected>,
    overflow: Arc<rejected::RejectionOverflow>,
    releaser: batch::LeaseReleaser,
    compression: Compression,
}

/// Releases the leases in a request's receipts if the request is cancelled before it reads them.
struct ReceiptGuard {
    receipts: oneshot::Receiver<Result<Vec<Receipt>>>,
    releaser: batch::LeaseReleaser,
}

impl Drop for ReceiptGuard {
    fn drop(&mut self) {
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

/// The background tasks of admission. They end once every [`Admission`] is dropped and their queues are empty.
pub struct AdmissionTasks {
    tasks: Vec<JoinHandle<()>>,
}

impl Admission {
    /// Starts the tasks that write deliveries and rejections.
    pub(crate) fn start(claims: QueueConsumer, grants: Grants) -> (Self, AdmissionTasks) {
        let (store, limits) = (claims.store.clone(), claims.limits);
        let (queue, waiting) = mpsc::channel(limits.admission_queue_len);
        let (rejected, refused) = mpsc::channel(limits.rejected_queue_len);
        let overflow = Arc::new(rejected::RejectionOverflow::default());
        // SQLite has only one writer.
        let batches_at_once = if store.is_alone() {
            1
        } else {
            limits.admission_batches_at_once
        };
        let releaser = batch::LeaseReleaser(Arc::new(claims.clone()));
        let batches = batch::BatchWriter {
            releaser: releaser.clone(),
            // It reads the marks of erasures.
            has_fast_path: grants.erasures,
            claims,
            in_flight: InFlight::default(),
        };
        let (supervisor, compression) = (store.supervisor().clone(), store.compression());
        let rows = rejected::RejectionWriter::new(
            store,
            limits.rejected_rows_per_minute,
            overflow.clone(),
        );
        let requests = Arc::new(Mutex::new(batch::AdmissionQueue::new(waiting)));
        let mut tasks: Vec<_> = (0..batches_at_once)
            .map(|_| {
                supervisor.vital().spawn(
                    "admission",
                    (batches.clone(), requests.clone()),
                    |(batches, requests)| batches.run(requests),
                )
            })
            .collect();
        tasks.push(supervisor.spawn(
            "refusals",
            Arc::new(Mutex::new((rows, refused))),
            |state| async move {
                let (rows, refused) = &mut *state.lock().await;
                rows.run(refused).await;
            },
        ));
        (
            Self {
                queue,
                rejected,
                overflow,
                releaser,
                compression,
            },
            AdmissionTasks { tasks },
        )
    }

    /// Stores a delivery, and returns its receipt once it is on disk.
    #[doc(hidden)]
    pub async fn submit(&self, delivery: Delivery) -> Result<Receipt> {
        let mut receipts = self.submit_all(vec![delivery]).await?;
        receipts.pop().ok_or(Error::Closed)
    }

    /// Stores the events of one request in one transaction, and returns their receipts in the same order.
    ///
    /// If one cannot be stored, all fail, and the sender repeats the whole request. If two have the same id, the second
    /// is treated as if it had come in a later request.
    #[doc(hidden)]
    pub async fn submit_all(&self, mut deliveries: Vec<Delivery>) -> Result<Vec<Receipt>> {
        if deliveries.is_empty() {
            return Ok(Vec::new());
        }
        // Here it runs on the request's own task, and delays no commit.
        for delivery in &mut deliveries {
            payloads::compress(&mut delivery.event, self.compression);
        }
        let (answer, receipts) = oneshot::channel();
        self.queue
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

    /// Records a rejected delivery in the background. Above the limits it is only counted.
    pub fn reject(&self, rejected: Rejected) {
        if let Err(mpsc::error::TrySendError::Full(rejected)) = self.rejected.try_send(rejected) {
            self.overflow.count(&rejected);
        }
    }
}

impl AdmissionTasks {
    /// Waits until everything that queued is written, at most until `end`.
    pub async fn finish(self, end: Instant) {
        for task in self.tasks {
            // A sender that is still waiting gets no answer, and retries.
            let _ = tokio::time::timeout_at(end, task).await;
        }
    }
}
