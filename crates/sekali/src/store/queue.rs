//! The two queues: of events that are to be applied, and of messages that are to be handed on.
//!
//! Each is a table of parcels beside the table whose rows are parked. What a claim takes, how leases are renewed and given
//! back, and from where on is looked, is the same for both ([`super::claim`]).

use super::{chunks, scheduled};

/// The tables of a queue.
pub(crate) struct Queue {
    /// Who works on it, for messages.
    pub(crate) works: &'static str,
    /// What that one does first.
    pub(crate) claims: &'static str,
    pub(super) chunks: &'static chunks::ChunkTable,
    pub(super) scheduled: &'static scheduled::ScheduledTable,
}

/// Events, in a line for each source.
pub(crate) static EVENTS: Queue = Queue {
    works: "worker",
    claims: "claim events",
    chunks: &chunks::OF_EVENTS,
    scheduled: &scheduled::OF_EVENTS,
};

/// Messages, in a line for each destination.
pub(crate) static MESSAGES: Queue = Queue {
    works: "relay",
    claims: "claim messages",
    chunks: &chunks::OF_MESSAGES,
    scheduled: &scheduled::OF_MESSAGES,
};
