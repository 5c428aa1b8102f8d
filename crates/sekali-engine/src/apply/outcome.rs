//! What became of each event of an apply transaction.

use std::time::Duration;

use sekali_model::error::Failure;
use sekali_model::order::TieRule;

use crate::store::Settlement;

/// The result for one event.
pub(super) struct EventOutcome {
    /// Its index in the batch.
    pub(super) index: usize,
    pub(super) settlement: Settlement,
    pub(super) has_version_conflict: bool,
    pub(super) is_version_regressed: bool,
    pub(super) tie: Option<TieRule>,
    /// How long the event took, including its share of grouped writes.
    pub(super) took: Duration,
}

/// An event that failed and was rolled back to its savepoint.
pub(super) struct RolledBack {
    /// Its index in the batch.
    pub(super) index: usize,
    pub(super) failure: Failure,
    pub(super) took: Duration,
}
