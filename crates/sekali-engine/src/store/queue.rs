//! The two queues: events to apply and messages to deliver.
//!
//! Each consists of a chunk table and the scheduled rows of the inbox or outbox. Both use the same code to claim, renew
//! and release leases and to find the low-water mark ([`super::claim`]).

use super::{chunks, scheduled};

/// The tables of a queue.
pub(crate) struct Queue {
    /// Consumer name, used in log messages.
    pub(crate) works: &'static str,
    /// Name of the claim step, used in errors and metrics.
    pub(crate) claims: &'static str,
    pub(super) chunks: &'static chunks::ChunkTable,
    pub(super) scheduled: &'static scheduled::ScheduledTable,
}

/// Events, queued per source.
pub(crate) static EVENTS: Queue = Queue {
    works: "worker",
    claims: "claim events",
    chunks: &chunks::OF_EVENTS,
    scheduled: &scheduled::OF_EVENTS,
};

/// Messages, queued per destination.
pub(crate) static MESSAGES: Queue = Queue {
    works: "relay",
    claims: "claim messages",
    chunks: &chunks::OF_MESSAGES,
    scheduled: &scheduled::OF_MESSAGES,
};
