//! Hands new messages from an apply transaction straight to the relay of the same process.
//!
//! It works like [the hand-over of events](super::handover): the chunk is written already leased, and the messages
//! follow in memory after the commit. The relay starts a task for each job, so only a slot of the destination is reserved.

use std::sync::Arc;
use std::time::Instant;

use tokio::sync::mpsc;

use super::{LeasedJob, QueueConsumer, SlotGuard};
use crate::store::{LeasedMessage, Leases, WorkerLease};

/// Jobs that the relay has not started yet. Each holds a slot, so there are only a few per destination.
const QUEUE_LEN: usize = 256;

/// Leased messages for the relay.
pub(crate) struct HandedMessages {
    pub(crate) job: LeasedJob,
    /// `None` if they have to be read, for example to find their predecessors.
    pub(crate) messages: Option<Vec<LeasedMessage>>,
}

/// The workers' end of the hand-over. Clones share it.
#[derive(Clone)]
pub(crate) struct RelayHandover {
    relay: Arc<QueueConsumer>,
    jobs: mpsc::Sender<HandedMessages>,
}

/// A slot of a destination that waits for an apply transaction to commit. Dropping this frees it.
pub(crate) struct RelayReservation {
    pub(crate) lease: WorkerLease,
    began: Instant,
    relay: Arc<QueueConsumer>,
    holding: Option<SlotGuard>,
    job: Option<mpsc::OwnedPermit<HandedMessages>>,
}

impl RelayHandover {
    /// Returns both ends for the relay that consumes `relay`. Nothing is reserved once the relay's end is closed.
    pub(crate) fn new(relay: QueueConsumer) -> (Self, mpsc::Receiver<HandedMessages>) {
        let (jobs, handed) = mpsc::channel(QUEUE_LEN);
        let relay = Arc::new(relay);
        (Self { relay, jobs }, handed)
    }

    /// Reserves a slot, if a claim would take just these messages. Their lease starts no earlier than `began`.
    pub(crate) fn reserve(
        &self,
        destination: &str,
        len: usize,
        began: Instant,
    ) -> Option<RelayReservation> {
        let job = self.jobs.clone().try_reserve_owned().ok()?;
        // The lease counts from the start of the transaction, and the relay first renews it after another third.
        if began.elapsed() > self.relay.limits.lease / 3 {
            return None;
        }
        let holding = self
            .relay
            .scheduler
            .reserve_handover(&destination.into(), len)?;
        Some(RelayReservation {
            lease: self.relay.new_lease(),
            began,
            relay: self.relay.clone(),
            holding: Some(holding),
            job: Some(job),
        })
    }

    /// Records that messages were queued instead, so that later ones are not handed over ahead of them.
    pub(crate) fn note_queued(&self) {
        self.relay.scheduler.mark_all_pending();
    }
}

impl RelayReservation {
    /// Sends a committed chunk to the relay.
    pub(crate) fn hand_over(
        mut self,
        chunk: (i64, Vec<i64>),
        messages: Option<Vec<LeasedMessage>>,
    ) {
        let taken = Leases {
            token: self.lease.token.clone(),
            chunks: vec![chunk],
            ..Leases::default()
        };
        taken.deadline.holds(self.began, self.relay.limits.lease);
        if let Some((permit, holding)) = self.job.take().zip(self.holding.take()) {
            let job = LeasedJob {
                taken,
                holding,
                events: None,
            };
            permit.send(HandedMessages { job, messages });
        }
    }
}

impl Drop for RelayReservation {
    fn drop(&mut self) {
        // The relay may have found every slot taken meanwhile. And if the answer to the commit was lost, a lease will expire.
        if self.holding.take().is_some() {
            self.relay.wake.announce();
        }
    }
}
