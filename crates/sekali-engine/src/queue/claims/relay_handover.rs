//! Hands new messages from an apply transaction straight to the relay of the same process.
//!
//! It works like [the hand-over of events](super::handover): the chunk is written already leased,
//! and the messages follow in memory after the commit. The relay starts a task for each job, so
//! only a slot of the destination is reserved.

use std::sync::Arc;
use std::time::Instant;

use tokio::sync::mpsc;

use super::{LeasedJob, QueueConsumer, SlotGuard};
use crate::store::{LeasedMessage, Leases, WorkerLease};

/// The most jobs that can wait for the relay to start them.
/// Each holds a slot, so there are only a few per destination.
const QUEUE_LEN: usize = 256;

/// Leased messages for the relay.
pub(crate) struct HandedMessages {
    pub(crate) job: LeasedJob,
    /// `None` if the relay has to read the messages, for example to find their predecessors.
    pub(crate) messages: Option<Vec<LeasedMessage>>,
}

/// The workers' end of the hand-over. Clones share it.
#[derive(Clone)]
pub(crate) struct RelayHandover {
    relay: Arc<QueueConsumer>,
    jobs: mpsc::Sender<HandedMessages>,
}

/// A slot of a destination, reserved until an apply transaction commits.
/// Dropping the reservation frees the slot.
pub(crate) struct RelayReservation {
    pub(crate) lease: WorkerLease,
    began: Instant,
    relay: Arc<QueueConsumer>,
    /// `None` once the messages are handed over, as is `channel_permit`.
    slot: Option<SlotGuard>,
    /// Room for the job in the channel, so that sending it after the commit cannot fail or wait.
    channel_permit: Option<mpsc::OwnedPermit<HandedMessages>>,
}

impl RelayHandover {
    /// Returns both ends for the relay that consumes `relay`.
    /// Nothing is reserved once the relay's end is closed.
    pub(crate) fn new(relay: QueueConsumer) -> (Self, mpsc::Receiver<HandedMessages>) {
        let (jobs, handed) = mpsc::channel(QUEUE_LEN);
        let relay = Arc::new(relay);
        (Self { relay, jobs }, handed)
    }

    /// Reserves a slot for `len` new messages. Returns `None` if they have to be queued for a claim
    /// instead, for example because they would overtake queued messages or exceed the size of a
    /// claim.
    ///
    /// `began` is the start of the apply transaction.
    /// The messages' lease starts no earlier than that.
    pub(crate) fn reserve(
        &self,
        destination: &str,
        len: usize,
        began: Instant,
    ) -> Option<RelayReservation> {
        let channel_permit = self.jobs.clone().try_reserve_owned().ok()?;

        // The lease counts from the start of the transaction, but the relay first renews it a third
        // of a lease after the hand-over. After a slow transaction, that could be too late.
        //
        // Example: with a lease of 30 s, a transaction that has run for 25 s would get its first
        // renewal at 35 s.
        if began.elapsed() > self.relay.limits.lease / 3 {
            return None;
        }

        let slot = self
            .relay
            .scheduler
            .reserve_handover(&destination.into(), len)?;
        Some(RelayReservation {
            lease: self.relay.new_lease(),
            began,
            relay: self.relay.clone(),
            slot: Some(slot),
            channel_permit: Some(channel_permit),
        })
    }

    /// Records that messages were queued instead, so that later ones are not handed over ahead of
    /// them.
    pub(crate) fn note_queued(&self) {
        self.relay.scheduler.mark_all_pending();
    }
}

impl RelayReservation {
    /// Sends a committed chunk to the relay. `chunk` is its id with the `seq` of each message.
    pub(crate) fn hand_over(
        mut self,
        chunk: (i64, Vec<i64>),
        messages: Option<Vec<LeasedMessage>>,
    ) {
        let leases = Leases {
            token: self.lease.token.clone(),
            chunks: vec![chunk],
            ..Leases::default()
        };
        leases
            .deadline
            .record_renewal(self.began, self.relay.limits.lease);

        if let Some((permit, slot)) = self.channel_permit.take().zip(self.slot.take()) {
            let job = LeasedJob {
                leases,
                slots: slot,
                events: None,
            };
            permit.send(HandedMessages { job, messages });
        }
    }
}

impl Drop for RelayReservation {
    fn drop(&mut self) {
        // If nothing was handed over, there are two reasons to announce work. The relay may have
        // found every slot taken meanwhile. And if the commit succeeded but its answer was lost,
        // the chunk has a lease that will expire.
        if self.slot.take().is_some() {
            self.relay.wake.announce();
        }
    }
}
