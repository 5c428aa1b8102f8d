//! An injectable clock. No other module reads the system time.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A source of the current time in milliseconds since 1970-01-01T00:00:00Z.
#[derive(Clone, Debug, Default)]
pub enum Clock {
    /// The machine's clock.
    #[default]
    System,
    /// A clock that only changes when a test advances it.
    Manual(Arc<AtomicI64>),
}

impl Clock {
    /// Creates a manual clock set to `at_ms`.
    pub fn manual(at_ms: i64) -> Self {
        Self::Manual(Arc::new(AtomicI64::new(at_ms)))
    }

    /// Returns the current time in milliseconds UTC.
    pub fn now_ms(&self) -> i64 {
        match self {
            Self::System => system_now_ms(),
            Self::Manual(at_ms) => at_ms.load(Ordering::SeqCst),
        }
    }

    /// Advances a manual clock by `by_ms`. Does nothing to the system clock.
    pub fn advance(&self, by_ms: i64) {
        if let Self::Manual(at_ms) = self {
            at_ms.fetch_add(by_ms, Ordering::SeqCst);
        }
    }
}

/// Converts a duration to milliseconds, saturating.
pub fn millis(span: impl Into<Duration>) -> i64 {
    i64::try_from(span.into().as_millis()).unwrap_or(i64::MAX)
}

#[expect(
    clippy::disallowed_methods,
    reason = "all other code gets the time through this clock"
)]
fn system_now_ms() -> i64 {
    // A time before 1970 counts as 1970. That fails closed: every signed timestamp is refused.
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| {
            i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
        })
}
