//! Rate-limits repeated log lines. The first few of each minute are written, followed by a count of the rest.
//!
//! This keeps a flood of events from filling the disk. The metrics still count everything.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The most lines per minute for each subject and kind.
const MAX_LINES: u64 = 10;

const MINUTE: Duration = Duration::from_secs(60);

static FLOODS: Floods = Floods(Mutex::new(BTreeMap::new()));

/// This minute's line counts, by subject and kind.
struct Floods(Mutex<BTreeMap<(String, &'static str), u64>>);

impl Floods {
    fn should_log(&self, about: &str, what: &'static str) -> bool {
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let count = lines.entry((about.to_owned(), what)).or_default();
        *count += 1;
        *count <= MAX_LINES
    }

    /// Resets the counts, and returns how many lines were suppressed.
    fn take_suppressed(&self) -> Vec<(String, &'static str, u64)> {
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *lines)
            .into_iter()
            .filter(|(_, count)| *count > MAX_LINES)
            .map(|((about, what), count)| (about, what, count - MAX_LINES))
            .collect()
    }
}

/// Counts a line about a source or destination, and returns whether to write it.
pub(super) fn should_log(about: &str, what: &'static str) -> bool {
    FLOODS.should_log(about, what)
}

/// Logs the number of suppressed lines once a minute.
pub(crate) async fn report_suppressed_periodically() {
    loop {
        tokio::time::sleep(MINUTE).await;
        report_suppressed();
    }
}

/// Logs the number of suppressed lines, and starts a new minute.
pub(crate) fn report_suppressed() {
    for (about, what, lines) in FLOODS.take_suppressed() {
        tracing::warn!(
            event = "log.suppressed",
            about,
            what,
            lines,
            "similar log lines suppressed in the last minute"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_thousand_events_are_ten_lines_and_a_number() {
        let floods = Floods(Mutex::default());
        let count = |about: &str| {
            (0..10_000)
                .filter(|_| floods.should_log(about, "conflict"))
                .count()
        };
        assert_eq!((count("shop"), count("bank")), (10, 10));
        assert!(floods.should_log("shop", "dead_letter"));
        let more = |about: &str| (about.to_owned(), "conflict", 9_990);
        assert_eq!(floods.take_suppressed(), [more("bank"), more("shop")]);
        assert!(floods.take_suppressed().is_empty() && floods.should_log("shop", "conflict"));
    }
}
