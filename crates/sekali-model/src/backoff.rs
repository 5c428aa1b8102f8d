//! Delays that double up to a cap. Callers count their failures and add their own jitter.

use std::time::Duration;

/// Capped exponential backoff.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    /// The first delay.
    pub first: Duration,
    /// The largest delay.
    pub cap: Duration,
}

impl Backoff {
    /// Returns the delay that follows `earlier` delays: min(cap, first × 2^earlier).
    pub fn delay(self, earlier: u32) -> Duration {
        self.first
            .saturating_mul(2_u32.saturating_pow(earlier))
            .min(self.cap)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_cap() {
        let backoff = Backoff {
            first: Duration::from_millis(100),
            cap: Duration::from_secs(5),
        };
        let delays = [0, 1, 5, 6, 32, u32::MAX].map(|earlier| backoff.delay(earlier).as_millis());
        assert_eq!(delays, [100, 200, 3200, 5000, 5000, 5000]);
    }
}
