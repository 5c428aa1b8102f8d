//! Retry delays: capped exponential backoff with full jitter.
//! The caller supplies the random number, so all functions are pure.

use std::time::Duration;

use crate::backoff::Backoff;

/// The smallest delay, so that jitter never turns retries into a busy loop.
const MIN_DELAY: Duration = Duration::from_millis(100);

/// A retry policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry {
    /// The upper bound of the first delay; it doubles with each attempt.
    pub base: Duration,
    /// The largest delay.
    pub cap: Duration,
    /// The number of attempts before an event or message becomes a dead letter.
    pub max_attempts: u32,
}

impl Default for Retry {
    fn default() -> Self {
        Self {
            base: Duration::from_secs(1),
            cap: Duration::from_secs(3600),
            max_attempts: 12,
        }
    }
}

impl Retry {
    /// Returns the delay after the `attempt`-th failure (from 1), or `None` when attempts are used
    /// up.
    ///
    /// `jitter` is a random number from 0 to 1. The delay is spread evenly from 100 ms to min(cap,
    /// base × 2^(attempt − 1)), so that events which failed together are not all retried together.
    ///
    /// Example: with the defaults, the first failure is retried after at most 1 s, and the third
    /// after at most 4 s. The twelfth is not retried.
    pub fn after(&self, attempt: u32, jitter: f64) -> Option<Duration> {
        if attempt >= self.max_attempts {
            return None;
        }
        Some(self.delay(attempt, jitter))
    }

    /// Returns the delay after the `attempt`-th failure, ignoring `max_attempts`.
    pub fn delay(&self, attempt: u32, jitter: f64) -> Duration {
        let backoff = Backoff {
            first: self.base,
            cap: self.cap,
        };
        let earlier_delays = attempt.saturating_sub(1);
        let longest = backoff.delay(earlier_delays).max(MIN_DELAY);

        MIN_DELAY + (longest - MIN_DELAY).mul_f64(jitter.clamp(0.0, 1.0))
    }
}

/// How long an event waits for a row that it needs, unless its source says otherwise.
pub const WAIT_FOR_ROW: Duration = Duration::from_hours(24);

/// Returns the pause before a missing row is looked for again, or `None` once the event has waited
/// for `limit`.
///
/// Each pause is one second longer than the whole wait so far.
/// So the pauses roughly double, without a count of attempts.
///
/// Example: the row is looked for at 0 s, 1 s, 3 s and 7 s, and later once a minute.
/// The last pause ends at `limit`.
pub fn pause_before_next_check(waited: Duration, limit: Duration) -> Option<Duration> {
    const FIRST_PAUSE: Duration = Duration::from_secs(1);
    const LONGEST_PAUSE: Duration = Duration::from_secs(60);

    if waited >= limit {
        return None;
    }

    let pause = (waited + FIRST_PAUSE).min(LONGEST_PAUSE);
    let time_left = limit - waited;
    Some(pause.min(time_left))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_stay_between_floor_and_cap_for_a_thousand_attempts() {
        let retry = Retry {
            max_attempts: u32::MAX,
            ..Retry::default()
        };
        for attempt in 0..=1000 {
            for jitter in [-1.0, 0.0, 0.3, 0.999, 1.0, 7.0, f64::NAN] {
                let jitter = if jitter.is_nan() { 0.0 } else { jitter };
                let delay = retry.after(attempt, jitter).unwrap();
                assert!(
                    delay >= MIN_DELAY && delay <= retry.cap,
                    "attempt {attempt}: {delay:?}"
                );
            }
        }
        assert_eq!(retry.delay(1, 1.0), Duration::from_secs(1));
        assert_eq!(retry.delay(3, 1.0), Duration::from_secs(4));
        assert_eq!(retry.delay(40, 1.0), retry.cap);
    }

    #[test]
    fn attempts_are_bounded() {
        let retry = Retry {
            max_attempts: 3,
            ..Retry::default()
        };
        assert!(retry.after(2, 0.5).is_some());
        assert!(retry.after(3, 0.5).is_none());
    }

    #[test]
    fn five_hundred_failures_are_spread_over_the_window() {
        let retry = Retry::default();
        let mut rng = fastrand::Rng::with_seed(7);
        let mut buckets = [0u32; 10];
        for _ in 0..500 {
            let delay = retry.delay(5, rng.f64());
            buckets[((delay.as_secs_f64() / 16.0) * 9.99) as usize] += 1;
        }
        assert!(buckets.iter().all(|count| *count > 20), "{buckets:?}");
    }
}
