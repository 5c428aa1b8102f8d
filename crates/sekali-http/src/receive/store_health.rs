//! Tracks whether the database recently failed to store a delivery, for the readiness check.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How long a failure counts as recent: slightly longer than the `Retry-After` that senders get.
const FAILURE_WINDOW: Duration = Duration::from_secs(6);

/// When a delivery last failed to be stored. All requests share it, without a lock.
pub(super) struct StoreHealth {
    /// The moment from which times are counted.
    since: Instant,
    /// The time of the last failure, from [`Self::now_ms`].
    /// It is 0 if there was none, or a delivery has been stored since.
    last_failure_ms: AtomicU64,
}

impl Default for StoreHealth {
    fn default() -> Self {
        Self {
            since: Instant::now(),
            last_failure_ms: AtomicU64::new(0),
        }
    }
}

impl StoreHealth {
    pub(super) fn record_failure(&self) {
        self.last_failure_ms.store(self.now_ms(), Ordering::Relaxed);
    }

    pub(super) fn record_success(&self) {
        // Every delivery calls this, so avoid writing to shared memory unless the value changes.
        if self.last_failure_ms.load(Ordering::Relaxed) != 0 {
            self.last_failure_ms.store(0, Ordering::Relaxed);
        }
    }

    pub(super) fn failed_recently(&self) -> bool {
        let last_failure_ms = self.last_failure_ms.load(Ordering::Relaxed);
        let age_ms = u128::from(self.now_ms().saturating_sub(last_failure_ms));
        last_failure_ms != 0 && age_ms < FAILURE_WINDOW.as_millis()
    }

    /// Returns the milliseconds since `since`, plus 1, because 0 means "no failure".
    fn now_ms(&self) -> u64 {
        let ms = self.since.elapsed().as_millis() + 1;
        u64::try_from(ms).unwrap_or(u64::MAX)
    }
}
