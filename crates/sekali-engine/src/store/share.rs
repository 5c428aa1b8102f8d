//! The part of one source's queue that a claim reads: where it starts, and how much it may take.

use std::sync::Arc;

/// Maximum number of chunks that a claim considers per source.
const MAX_CHUNKS: i64 = 64;

/// The limits of a claim for one source.
#[derive(Clone, Debug)]
pub(crate) struct FairShare {
    pub(crate) source: Arc<str>,
    /// Maximum number of events.
    pub(crate) max_len: usize,
    /// Where the claim starts to scan.
    pub(crate) from: QueueHead,
}

/// The low-water mark of a source queue.
/// Claims start here to skip the index entries of finished rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueHead {
    /// No chunk has a lower id.
    pub(crate) chunk_id: i64,
    /// No scheduled event is due before this time, in milliseconds UTC.
    pub(crate) due_at_ms: i64,
}

impl FairShare {
    /// Returns `max_len` as an SQL parameter.
    pub(super) fn limit(&self) -> i64 {
        i64::try_from(self.max_len).unwrap_or(i64::MAX)
    }

    /// Returns how many chunks the claim reads.
    /// Each has at least one event, so more than `max_len` cannot be used.
    pub(super) fn chunk_limit(&self) -> i64 {
        self.limit().min(MAX_CHUNKS)
    }
}
