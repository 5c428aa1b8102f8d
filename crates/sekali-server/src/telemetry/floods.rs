//! Lines that a flood of events would repeat: the first of a minute are written, and then how many more there were.
//!
//! A log has to say what happened, and must not be what fills the disk. The metrics count everything.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// How many lines about one thing of one source are written in a minute.
const LINES: u64 = 10;

const MINUTE: Duration = Duration::from_secs(60);

/// What this process says about events.
static FLOODS: Floods = Floods(Mutex::new(BTreeMap::new()));

/// Lines of this minute, by whom and what they are about.
struct Floods(Mutex<BTreeMap<(String, &'static str), u64>>);

impl Floods {
    fn is_written(&self, about: &str, what: &'static str) -> bool {
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let count = lines.entry((about.to_owned(), what)).or_default();
        *count += 1;
        *count <= LINES
    }

    /// Begins a new minute, and gives the lines of the last one that were not written.
    fn turn(&self) -> Vec<(String, &'static str, u64)> {
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *lines)
            .into_iter()
            .filter(|(_, count)| *count > LINES)
            .map(|((about, what), count)| (about, what, count - LINES))
            .collect()
    }
}

/// Tells whether a line about a source or a destination is written, or only counted.
pub(super) fn is_written(about: &str, what: &'static str) -> bool {
    FLOODS.is_written(about, what)
}

/// Tells each minute of the lines that were not written.
pub(crate) async fn tell_of_floods() {
    loop {
        tokio::time::sleep(MINUTE).await;
        end_minute();
    }
}

/// Tells of the lines that were not written since the minute began.
pub(crate) fn end_minute() {
    for (about, what, lines) in FLOODS.turn() {
        tracing::warn!(about, what, lines, "more of the same in the last minute");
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
                .filter(|_| floods.is_written(about, "conflict"))
                .count()
        };
        assert_eq!((count("shop"), count("bank")), (10, 10));
        assert!(floods.is_written("shop", "dead_letter"));
        let more = |about: &str| (about.to_owned(), "conflict", 9_990);
        assert_eq!(floods.turn(), [more("bank"), more("shop")]);
        assert!(floods.turn().is_empty() && floods.is_written("shop", "conflict"));
    }
}
