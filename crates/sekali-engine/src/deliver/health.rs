//! A circuit breaker for one destination. Consecutive failures pause it, for longer each time.
//! It is then probed with one message at a time, until it is reachable again.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use sekali_model::backoff::Backoff;
use sekali_model::reason::Reason;
use sekali_sources::outbox::Answer;

/// The number of consecutive failures that starts a pause.
const FAILURE_THRESHOLD: u32 = 5;
/// The length of successive pauses, before jitter.
const PAUSES: Backoff = Backoff {
    first: Duration::from_secs(1),
    cap: Duration::from_secs(60),
};

#[derive(Default)]
pub(super) struct DestinationHealth(Mutex<HealthState>);

#[derive(Default)]
struct HealthState {
    /// How many answers have found the destination unavailable since it was last reachable.
    failures: u32,
    /// How many pauses have begun since then.
    pauses: u32,
    paused_until: Option<Instant>,
}

impl DestinationHealth {
    pub(super) fn is_paused(&self) -> bool {
        let state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state
            .paused_until
            .is_some_and(|until| Instant::now() < until)
    }

    /// Ends a pause early and calls `on_end`, unless the destination has recovered meanwhile.
    pub(super) fn end_pause(&self, on_end: impl FnOnce()) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if state.paused_until.take().is_some() {
            on_end();
        }
    }

    /// Records an answer. Calls `on_change` with the length of a pause that begins, or with `None`
    /// on recovery.
    ///
    /// A permanent failure is ignored, because the message may never have left this process.
    ///
    /// Example: five sends in a row find the destination unavailable, so it is paused for 0.5 to 1
    /// s. The probe after that fails too, which is enough for a second pause of 1 to 2 s. The next
    /// probe is accepted, and everything is reset.
    pub(super) fn record(&self, answer: &Answer, on_change: impl FnOnce(Option<Duration>)) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let failure = match &answer.failure {
            Some(failure) if failure.reason == Reason::DestinationUnavailable => failure,
            Some(failure) if failure.is_permanent => return,
            // The destination is reachable, even if it has not accepted this message.
            _ => {
                if state.pauses > 0 {
                    on_change(None);
                }
                *state = HealthState::default();
                return;
            }
        };

        // The first pause needs several failures, and each later one a single failed probe.
        // Messages that were in flight when a pause began do not extend it.
        state.failures += 1;
        let is_paused = state
            .paused_until
            .is_some_and(|until| Instant::now() < until);
        let is_below_threshold = state.pauses == 0 && state.failures < FAILURE_THRESHOLD;
        if is_paused || is_below_threshold {
            return;
        }

        // Jitter keeps the nodes from probing at the same moment.
        let backoff = PAUSES
            .delay(state.pauses)
            .mul_f64(0.5 + fastrand::f64() / 2.0);
        // The message itself waits for the full `Retry-After`, but the destination may be probed
        // earlier.
        let retry_after = failure.retry_after.unwrap_or_default().min(PAUSES.cap);
        let pause = backoff.max(retry_after);

        state.pauses += 1;
        state.paused_until = Some(Instant::now() + pause);
        on_change(Some(pause));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the change that an answer causes, if any.
    fn record(health: &DestinationHealth, answer: &Answer) -> Option<Option<Duration>> {
        let mut change = None;
        health.record(answer, |pause| change = Some(pause));
        change
    }

    #[test]
    fn consecutive_failures_pause_a_destination_until_a_success() {
        let health = DestinationHealth::default();
        let (failure, success) = (Answer::unavailable("no"), Answer::taken(None));
        for _ in 1..FAILURE_THRESHOLD {
            assert_eq!(record(&health, &failure), None);
        }
        assert_eq!(record(&health, &success), None, "it was never paused");
        for _ in 1..FAILURE_THRESHOLD {
            assert_eq!(record(&health, &failure), None);
        }
        assert!(!health.is_paused());
        let pause = record(&health, &failure).flatten().unwrap();
        assert!(pause >= PAUSES.first / 2 && pause <= PAUSES.first);
        // The real pause might end before this test does.
        *health.0.lock().unwrap().paused_until.as_mut().unwrap() += Duration::from_hours(1);
        assert!(health.is_paused());
        assert_eq!(record(&health, &failure), None, "it was already in flight");
        assert_eq!(record(&health, &Answer::refused("never")), None);
        assert!(health.is_paused(), "a refusal is ignored");
        assert_eq!(record(&health, &success), Some(None));
        assert!(!health.is_paused());
    }
}
