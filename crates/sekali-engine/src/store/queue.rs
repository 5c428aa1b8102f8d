//! The two queues: events to apply and messages to deliver.
//!
//! Each consists of a chunk table and the scheduled rows of the inbox or outbox. Both use the same
//! code to claim, renew and release leases and to find the low-water mark ([`super::claim`]).

use super::{chunks, scheduled};

/// The tables of a queue.
pub(crate) struct QueueTables {
    /// Consumer name, used in log messages.
    pub(crate) consumer_name: &'static str,
    /// Name of the claim step, used in errors and metrics.
    pub(crate) claim_step: &'static str,
    /// Whether its rows can have [low priority](super::low_priority).
    pub(super) has_low_priority: bool,
    pub(super) chunks: &'static chunks::ChunkTable,
    pub(super) scheduled: &'static scheduled::ScheduledTable,
}

/// Events, queued per source.
pub(crate) static EVENTS: QueueTables = QueueTables {
    consumer_name: "worker",
    claim_step: "claim events",
    has_low_priority: false,
    chunks: &chunks::OF_EVENTS,
    scheduled: &scheduled::OF_EVENTS,
};

/// Messages, queued per destination.
pub(crate) static MESSAGES: QueueTables = QueueTables {
    consumer_name: "relay",
    claim_step: "claim messages",
    has_low_priority: true,
    chunks: &chunks::OF_MESSAGES,
    scheduled: &scheduled::OF_MESSAGES,
};
