//! Whether a destination can be reached: after some failures in a row it is left alone, longer each time, and then tried
//! with one message at a time until it takes one.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::model::reason::Reason;
use crate::sources::outbox::Answer;

/// How many failures in a row begin a rest.
const FAILURES: u32 = 5;
/// The first rest, which doubles each time.
const FIRST_REST: Duration = Duration::from_secs(1);
const LONGEST_REST: Duration = Duration::from_secs(60);

/// How a destination does.
#[derive(Default)]
pub(super) struct Health(Mutex<HealthState>);

#[derive(Default)]
struct HealthState {
    failures: u32,
    rests: u32,
    until: Option<Instant>,
}

impl Health {
    /// Tells whether nothing is to be sent now.
    pub(super) fn rests(&self) -> bool {
        let state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.until.is_some_and(|until| Instant::now() < until)
    }

    /// Notes an answer, and calls back with a rest where one begins, and with none where the destination is well.
    ///
    /// What can never be sent says nothing: it may not have left this process.
    pub(super) fn note(&self, answer: &Answer, turn: impl FnOnce(Option<Duration>)) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let failure = match &answer.failure {
            Some(failure) if failure.reason == Reason::DestinationUnavailable => failure,
            Some(failure) if failure.is_permanent => return,
            _ => {
                if state.rests > 0 {
                    turn(None);
                }
                *state = HealthState::default();
                return;
            }
        };
        state.failures += 1;
        let is_resting = state.until.is_some_and(|until| Instant::now() < until);
        // What was on its way when the rest began says nothing new.
        if is_resting || (state.rests == 0 && state.failures < FAILURES) {
            return;
        }
        let rest = FIRST_REST * 2_u32.saturating_pow(state.rests.min(10));
        // Not all nodes at the same moment.
        let rest = rest.min(LONGEST_REST).mul_f64(0.5 + fastrand::f64() / 2.0);
        // Each message waits for as long as it is told; whether the destination is well again is looked at earlier.
        let asked = failure.retry_after.unwrap_or_default().min(LONGEST_REST);
        let rest = rest.max(asked);
        state.rests += 1;
        state.until = Some(Instant::now() + rest);
        turn(Some(rest));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what is said about an answer, if anything.
    fn note(health: &Health, answer: &Answer) -> Option<Option<Duration>> {
        let mut said = None;
        health.note(answer, |turn| said = Some(turn));
        said
    }

    #[test]
    fn a_destination_rests_after_failures_in_a_row_and_is_well_once_it_takes_something() {
        let health = Health::default();
        let (ill, well) = (Answer::unavailable("no"), Answer::taken(None));
        for _ in 1..FAILURES {
            assert_eq!(note(&health, &ill), None);
        }
        assert_eq!(note(&health, &well), None, "it never rested");
        for _ in 1..FAILURES {
            assert_eq!(note(&health, &ill), None);
        }
        assert!(!health.rests());
        let rest = note(&health, &ill).flatten().unwrap();
        assert!(rest >= FIRST_REST / 2 && rest <= FIRST_REST);
        assert!(health.rests());
        assert_eq!(note(&health, &ill), None, "one that was on its way");
        assert_eq!(note(&health, &Answer::refused("never")), None);
        assert!(health.rests(), "that says nothing");
        assert_eq!(note(&health, &well), Some(None));
        assert!(!health.rests());
    }
}
