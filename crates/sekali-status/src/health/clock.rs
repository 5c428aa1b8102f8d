//! Explains correctly signed deliveries that were refused for their time.

use sekali_model::reason::Reason;
use sekali_model::text::duration;

use super::{HealthFacts, HealthProblem};

/// Up to this many seconds, an offset is given exactly, so that it can be compared with a
/// tolerance.
const MAX_EXACT_SECONDS: i64 = 7200;

/// Formats how far one clock is ahead, as in "400 s ahead of" or "3 h behind".
pub(super) fn offset(seconds: i64) -> String {
    let direction = if seconds < 0 { "behind" } else { "ahead of" };
    match seconds.saturating_abs() {
        exact @ ..MAX_EXACT_SECONDS => format!("{exact} s {direction}"),
        long => format!("{} {direction}", duration(long.saturating_mul(1000))),
    }
}

impl HealthFacts {
    /// Adds the clock as the cause of a source's rejected deliveries, if `reason` is about the
    /// signed time. `reason` is why the last delivery was rejected.
    pub(super) fn blame_clock(&self, problem: HealthProblem, reason: Reason) -> HealthProblem {
        let (sign, direction, other_cause) = match reason {
            Reason::TimestampTooOld => (
                1,
                "ahead of",
                "the sender's clock is wrong, or its deliveries are delayed or replayed",
            ),
            Reason::TimestampInFuture => (-1, "behind", "the sender's clock is wrong"),
            _ => return problem,
        };

        // Use the latest offset that a node has measured in the direction of the rejection. There
        // may be none, because a node that has just started reports no offset.
        let reports = self.nodes.all.iter().map(|node| &node.report);
        let measured = reports
            .filter_map(|node| Some((node, node.clock_offsets.get(&problem.subject)?)))
            .filter(|(_, measured)| measured.seconds.signum() == sign)
            .max_by_key(|(_, measured)| measured.at);
        let clock = match measured {
            Some((node, measured)) => format!(
                "the clock of node {} seems to be {}",
                node.name,
                offset(measured.seconds)
            ),
            None => format!("this machine's clock seems to be {direction}"),
        };

        HealthProblem {
            text: format!("{}: {clock} the sender's", problem.text),
            detail: Some(format!(
                "the signatures are correct, but the signed timestamps are outside the \
                 tolerance; synchronize the clock with NTP. If the clock is already right, \
                 {other_cause}. The reason code is {reason}"
            )),
            ..problem
        }
    }
}
