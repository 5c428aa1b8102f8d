//! What became of each event of an apply transaction.

use std::time::Duration;

use sekali_model::error::Failure;
use sekali_model::order::TieRule;

use crate::store::StatusUpdate;

/// The result for one event.
pub(crate) struct EventOutcome {
    /// Its index in the batch.
    pub(crate) index: usize,
    pub(crate) settlement: StatusUpdate,
    pub(crate) has_version_conflict: bool,
    pub(crate) is_version_regressed: bool,
    pub(crate) tie: Option<TieRule>,
    /// How long the event took, including its share of grouped writes.
    pub(crate) took: Duration,
}

/// An event that failed and was rolled back to its savepoint.
pub(crate) struct RolledBack {
    /// Its index in the batch.
    pub(crate) index: usize,
    pub(crate) failure: Failure,
    pub(crate) took: Duration,
}
