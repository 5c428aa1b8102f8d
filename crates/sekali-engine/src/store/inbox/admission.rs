//! What the slow and the fast path of admission share: their step, timeout, lease and result.

use sekali_model::timings::Timeout;

use crate::store::chunks::Lease;

/// Names an admission transaction in errors.
pub(super) const ADMIT_STEP: &str = "admit deliveries";
/// Timeout for an admission transaction.
pub(super) const ADMIT_TIMEOUT: Timeout = Timeout::seconds(8);

/// The lease with which a new chunk is written, because a worker or the relay is waiting to take it
/// over in memory.
#[derive(Clone)]
pub struct WorkerLease {
    pub(crate) token: String,
    /// How long the lease lasts, in milliseconds.
    pub(crate) ms: i64,
}

impl WorkerLease {
    /// Returns the lease as it is stored if it begins at `now_ms`.
    pub(in crate::store) fn starting(&self, now_ms: i64) -> Lease<'_> {
        Lease {
            until_ms: now_ms.saturating_add(self.ms),
            token: &self.token,
        }
    }
}

/// The result of an admission.
pub struct AdmissionResult<R> {
    /// One receipt for each delivery, in arrival order.
    pub receipts: Vec<R>,
    /// The id of the chunk that was written under the [`WorkerLease`].
    pub(crate) leased: Option<i64>,
    /// Whether a new event was queued under an id that differs from its delivery's.
    /// The copy in memory is then outdated, so workers must read the event from the database.
    pub(crate) has_renamed: bool,
}
