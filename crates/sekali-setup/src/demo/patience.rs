//! Decides when the demo gives up.
//! A slow machine may take as long as it needs, provided that it keeps making progress.

use std::time::{Duration, Instant};

use anyhow::ensure;

/// How long the demo waits without any progress.
const MAX_STALL: Duration = Duration::from_secs(120);

/// Watches a count that changes whenever work gets done.
pub(super) struct Patience {
    count: u64,
    changed_at: Instant,
}

impl Patience {
    pub(super) fn new(count: u64, now: Instant) -> Self {
        Self {
            count,
            changed_at: now,
        }
    }

    /// Fails if the count has not changed for too long.
    pub(super) fn check(&mut self, count: u64, now: Instant) -> anyhow::Result<()> {
        if count != self.count {
            *self = Self::new(count, now);
        }
        ensure!(
            now - self.changed_at < MAX_STALL,
            "there was no progress for {} seconds",
            MAX_STALL.as_secs()
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stall_ends_the_demo() {
        let start = Instant::now();
        let after_minutes = |minutes: u64| start + Duration::from_secs(60 * minutes);
        let mut patience = Patience::new(0, start);
        for minute in 1..=60 {
            patience.check(minute, after_minutes(minute)).unwrap();
        }
        patience.check(60, after_minutes(61)).unwrap();
        patience.check(60, after_minutes(62)).unwrap_err();
    }
}
