//! What became of each event of an apply transaction.

use std::time::Duration;

use sekali_model::error::Failure;
use sekali_model::order::TieRule;

use crate::store::StatusUpdate;

/// The outcome of an event that commits with its batch.
/// The event may be applied, wait or be a dead letter.
pub(crate) struct EventOutcome {
    /// The event's index in the batch.
    pub(crate) index: usize,
    /// The event's new status in the inbox.
    pub(crate) update: StatusUpdate,
    /// Whether another event has the same version and different content.
    pub(crate) has_version_conflict: bool,
    /// Whether the event has a lower version than its entity, but a later time.
    pub(crate) is_version_regressed: bool,
    /// The rule that decided the order, if there was a tie.
    pub(crate) tie: Option<TieRule>,
    /// How long the event took, including its share of grouped writes.
    pub(crate) took: Duration,
}

/// An event that failed and wrote nothing. The worker still has to record the failure.
pub(crate) struct RolledBack {
    /// The event's index in the batch, or in the list of events that is passed with this value.
    pub(crate) index: usize,
    pub(crate) failure: Failure,
    pub(crate) took: Duration,
}
