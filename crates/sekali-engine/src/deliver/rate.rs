//! Limits the messages per second to a destination. They are evenly spaced, without bursts.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

pub(super) struct RateLimiter {
    /// The time between two messages, or `None` if there is no limit.
    interval: Option<Duration>,
    /// The earliest time that no message has reserved yet.
    next: Mutex<Instant>,
}

impl RateLimiter {
    pub(super) fn new(per_second: Option<u32>) -> Self {
        let interval = per_second.map(|rate| Duration::from_secs(1) / rate.max(1));
        Self {
            interval,
            next: Mutex::new(Instant::now()),
        }
    }

    /// Waits until the next message may be sent.
    pub(super) async fn wait(&self) {
        let Some(interval) = self.interval else {
            return;
        };
        let turn = {
            let mut next = self.next.lock().unwrap_or_else(PoisonError::into_inner);
            let turn = (*next).max(Instant::now());
            *next = turn + interval;
            turn
        };
        tokio::time::sleep_until(turn).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn messages_are_evenly_spaced() {
        let (limiter, began) = (RateLimiter::new(Some(100)), Instant::now());
        for _ in 0..6 {
            limiter.wait().await;
        }
        assert!(began.elapsed() >= Duration::from_millis(50));
        RateLimiter::new(None).wait().await;
    }
}
