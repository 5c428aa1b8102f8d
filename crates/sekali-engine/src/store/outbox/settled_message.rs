//! The result of an attempt to send a message, before it is recorded.

use std::time::Instant;

use sekali_model::limits::NEVER_MS;
use sekali_model::reason::{Reason, Status};

use super::states::HandledState;

/// Maximum time before a waiting message checks its predecessor again.
const LONGEST_WAIT_MS: i64 = 60_000;

/// When a message is next due, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextAttempt {
    /// After this delay.
    In(i64),
    /// At this time on the database's clock, but after a minute at the latest.
    At(i64),
}

/// A message's new state, after an attempt or when it must wait for its predecessor.
#[derive(Clone, Debug)]
pub(crate) struct SettledMessage {
    pub(crate) seq: i64,
    /// The message's own lease token, or `None` if it is leased through its chunk.
    pub(crate) token: Option<String>,
    /// Set if later messages may be waiting for this one.
    pub(crate) order_key: Option<i64>,
    pub(crate) status: Status,
    pub(crate) reason: Option<Reason>,
    /// The text for `error_message`, which may quote the destination's answer.
    pub(crate) message: Option<String>,
    pub(crate) http_status: Option<u16>,
    /// When to try again, if the status is pending.
    pub(crate) next_attempt: Option<NextAttempt>,
    /// The attempt number, or `None` if no attempt was made.
    pub(crate) attempt: Option<i64>,
    /// The number of attempts that count toward the retry limit.
    pub(crate) attempts: i64,
    pub(crate) duration_us: i64,
    /// When the relay decided on this state. The state may be recorded a moment later.
    pub(crate) decided_at: Instant,
    /// The fencing token, if a worker pulled the message. It is the id of the existing attempt row.
    pub(crate) fence: Option<i64>,
    /// Set if the message is a customer's state, for which the handlers have run.
    pub(crate) state: Option<HandledState>,
}

impl SettledMessage {
    /// Returns whether the message was accepted, and no other message can depend on it.
    pub(crate) fn affects_no_other(&self) -> bool {
        self.status == Status::Processed && self.order_key.is_none() && self.state.is_none()
    }

    /// Returns the value for `next_attempt_at`. A dead letter is never due.
    pub(super) fn due_at_ms(&self, now_ms: i64) -> Option<i64> {
        if self.status == Status::DeadLetter {
            return Some(NEVER_MS);
        }
        Some(match self.next_attempt? {
            NextAttempt::In(delay_ms) => now_ms.saturating_add(delay_ms),
            NextAttempt::At(at_ms) => at_ms.min(now_ms.saturating_add(LONGEST_WAIT_MS)),
        })
    }
}
