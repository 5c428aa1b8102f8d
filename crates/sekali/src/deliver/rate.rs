//! How many messages a destination gets in a second, where that is limited: evenly, and none at once.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The pace of one destination.
pub(super) struct RateLimiter {
    between: Option<Duration>,
    next: Mutex<Instant>,
}

impl RateLimiter {
    pub(super) fn new(per_second: Option<u32>) -> Self {
        let between = per_second.map(|most| Duration::from_secs(1) / most.max(1));
        Self {
            between,
            next: Mutex::new(Instant::now()),
        }
    }

    /// Waits for one's turn.
    pub(super) async fn wait(&self) {
        let Some(between) = self.between else { return };
        let turn = {
            let mut next = self.next.lock().unwrap_or_else(PoisonError::into_inner);
            let turn = (*next).max(Instant::now());
            *next = turn + between;
            turn
        };
        tokio::time::sleep_until(turn).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn messages_go_one_after_the_other() {
        let (pace, began) = (RateLimiter::new(Some(100)), Instant::now());
        for _ in 0..6 {
            pace.wait().await;
        }
        assert!(began.elapsed() >= Duration::from_millis(50));
        RateLimiter::new(None).wait().await;
    }
}
