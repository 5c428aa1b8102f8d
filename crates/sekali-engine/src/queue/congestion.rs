//! Lets the relay give way while senders queue for admission.
//!
//! A sender gives up after a few seconds, and a stored message can wait. Yet the relay and the
//! applications that it calls often share their cores or their database with admission, and then
//! slow its answers. So time is divided into turns of 250 ms. A congested admission gets one turn,
//! in which the relay starts no send. The next turn is the relay's, whatever happens.
//!
//! The price is paid only under congestion: a send starts up to one turn later, and the relay has
//! at least half of the time.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Admission is congested if a commit for this many requests takes [`SLOW_COMMIT`]. Neither sign is
/// enough alone: a slow disk has slow commits at any load, and a fast database keeps up with large
/// batches.
const MANY_REQUESTS: usize = 16;
const SLOW_COMMIT: Duration = Duration::from_millis(10);
/// Long enough for the sends in flight to end well within it.
const TURN: Duration = Duration::from_millis(250);

/// The end of admission's latest turn. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Congestion(Arc<Mutex<Option<Instant>>>);

impl Congestion {
    /// Records a commit of admission.
    /// If it shows congestion, admission's turn starts, unless the relay has not had its turn yet.
    pub(crate) fn record(&self, requests: usize, took: Duration, now: Instant) {
        if requests < MANY_REQUESTS || took < SLOW_COMMIT {
            return;
        }

        let mut turn_end = self.lock();
        let relay_had_its_turn = turn_end.is_none_or(|end| now >= end + TURN);
        if relay_had_its_turn {
            *turn_end = Some(now + TURN);
        }
    }

    /// Waits for the end of admission's turn, if it has one.
    pub(crate) async fn give_way(&self) {
        if let Some(left) = self.left(Instant::now()) {
            tokio::time::sleep(left).await;
        }
    }

    /// Returns how much of admission's turn is left, or `None` if it is over.
    fn left(&self, now: Instant) -> Option<Duration> {
        self.lock().filter(|end| *end > now).map(|end| end - now)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_commit_for_many_requests_is_congestion() {
        let (congestion, now) = (Congestion::default(), Instant::now());
        congestion.record(MANY_REQUESTS - 1, Duration::from_secs(5), now);
        congestion.record(256, SLOW_COMMIT / 2, now);
        assert_eq!(congestion.left(now), None);
        congestion.record(MANY_REQUESTS, SLOW_COMMIT, now);
        assert_eq!(congestion.left(now), Some(TURN));
        assert_eq!(congestion.left(now + TURN), None);
    }

    #[test]
    fn the_relay_keeps_half_of_the_time() {
        let (congestion, began) = (Congestion::default(), Instant::now());
        let is_held = |step: &u32| {
            let now = began + SLOW_COMMIT * *step;
            congestion.record(256, SLOW_COMMIT, now);
            let left = congestion.left(now);
            assert!(left <= Some(TURN));
            left.is_some()
        };
        assert_eq!((0..1000).filter(is_held).count(), 500);
    }
}
