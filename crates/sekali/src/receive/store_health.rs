//! Whether deliveries could not be stored a moment ago because of the store.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How long a delivery that could not be stored counts: a little longer than senders are told to stay away.
const TROUBLE_LASTS: Duration = Duration::from_secs(6);

/// When a delivery could not be stored because of the store.
pub(super) struct StoreHealth {
    since: Instant,
    /// In milliseconds since then, from 1; 0 once a delivery was stored.
    last_ms: AtomicU64,
}

impl Default for StoreHealth {
    fn default() -> Self {
        Self {
            since: Instant::now(),
            last_ms: AtomicU64::new(0),
        }
    }
}

impl StoreHealth {
    /// Notes that the store could not take a delivery.
    pub(super) fn note(&self) {
        self.last_ms.store(self.now_ms(), Ordering::Relaxed);
    }

    /// Notes that the store took a delivery.
    pub(super) fn is_over(&self) {
        // Written to only where it says something else, as every delivery comes by.
        if self.last_ms.load(Ordering::Relaxed) != 0 {
            self.last_ms.store(0, Ordering::Relaxed);
        }
    }

    pub(super) fn is_recent(&self) -> bool {
        let last_ms = self.last_ms.load(Ordering::Relaxed);
        let age_ms = u128::from(self.now_ms().saturating_sub(last_ms));
        last_ms != 0 && age_ms < TROUBLE_LASTS.as_millis()
    }

    fn now_ms(&self) -> u64 {
        let ms = self.since.elapsed().as_millis() + 1;
        u64::try_from(ms).unwrap_or(u64::MAX)
    }
}
