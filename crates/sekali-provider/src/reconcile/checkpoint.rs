//! The limits of a run, and the checkpoint from which the next run continues if one is reached.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::RunOptions;
use crate::api::pages::PageCursor;

/// How much one run may read.
#[derive(Clone, Copy)]
pub(super) struct ReadLimits {
    pub(super) pages: u32,
    pub(super) time: Duration,
}

/// The part of a window that is still to be compared.
/// It is stored as JSON, and its times are in milliseconds UTC.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ReconcileCheckpoint {
    pub(super) since: i64,
    pub(super) until: i64,
    pub(super) fill: bool,
    /// See [`RunOptions::types`].
    #[serde(default)]
    pub(super) types: Vec<String>,
    /// The tenant whose log is read next. Those that sort before it are done.
    pub(super) tenant: String,
    pub(super) page: Option<PageCursor>,
    /// Whether the log is known to be this endpoint's.
    pub(super) is_confirmed: bool,
    /// Whether missing events were passed over, because the log was not yet known to be this
    /// endpoint's.
    pub(super) has_passed_over: bool,
    /// How many events the earlier runs left missing.
    pub(super) missing: usize,
}

impl ReconcileCheckpoint {
    pub(super) fn decode(json: Option<&str>) -> Option<Self> {
        serde_json::from_str(json?).ok()
    }

    pub(super) fn encode(&self) -> Option<String> {
        serde_json::to_string(self).ok()
    }

    /// Returns whether a command asks for this window again.
    /// With `--since 24h` the window has moved, but has the same length.
    pub(super) fn is_asked_for(&self, since: i64, until: i64, options: &RunOptions) -> bool {
        const SLACK_MS: u64 = 60_000;
        let is_as_long = (until - since).abs_diff(self.until - self.since) < SLACK_MS
            && (self.since..self.until).contains(&since);
        let has_same_options = self.fill == options.fill && self.types == options.types;
        has_same_options && ((since == self.since && until >= self.until) || is_as_long)
    }
}
