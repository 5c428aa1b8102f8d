//! What a finished event remembers while a replay runs it again. No I/O.

use serde::{Deserialize, Serialize};

use crate::reason::{Detail, Reason, Status};

/// The state that an event had before a replay queued it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StateBeforeReplay {
    /// Its status.
    pub status: Status,
    /// The reason for that status.
    pub reason: Option<Reason>,
    /// The detail code.
    pub detail: Option<Detail>,
    /// Its note or last error.
    pub message: Option<String>,
    /// How many attempts it had taken.
    pub attempts: i64,
    /// When it had finished, in milliseconds UTC.
    pub processed_at_ms: Option<i64>,
    /// The stored answer, in hex.
    pub response: Option<String>,
    /// The HTTP status of that answer.
    pub http_status: Option<i64>,
    /// The names of the effects that had certainly not run for the event.
    pub lacked_effects: Vec<String>,
    /// Those of them that no attempt had even considered.
    pub new_effects: Vec<String>,
}

/// Which of the effects that match an event its replay runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplayExtent {
    /// The operator named no effect, so all of them run.
    All,
    /// The operator named effects, and no other matches the event.
    AllNamed,
    /// The operator named effects, and left out another one or the forward.
    Part,
}

impl StateBeforeReplay {
    /// Returns whether the event goes back to this state, now that its replay has ended with
    /// `status`.
    ///
    /// A failed replay has written nothing, so the event is what it was. As a dead letter, it would
    /// invite a retry, which would book it a second time.
    ///
    /// A replay of some effects says nothing about the others.
    ///
    /// Example: a payment has added credits. A replay for a new table finds it late. The payment
    /// stays `processed`, and does not become `ignored_out_of_order`.
    pub fn returns_after(&self, status: Status, extent: ReplayExtent) -> bool {
        if !status.is_applied() {
            return true;
        }

        // A live event that a source for tests has ignored still owes its other effects, and
        // `status` reports it for as long as it has this state.
        let had_nothing_to_do = matches!(
            self.status,
            Status::IgnoredUnmatched | Status::IgnoredOutOfOrder
        ) && self.detail != Some(Detail::LiveIgnored);
        match extent {
            ReplayExtent::All => false,
            _ if had_nothing_to_do => status == Status::IgnoredUnmatched,
            ReplayExtent::AllNamed => status != Status::Processed,
            ReplayExtent::Part => true,
        }
    }
}
