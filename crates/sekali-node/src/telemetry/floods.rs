//! Rate-limits repeated log lines.
//! The first few of each minute are written, followed by a count of the rest.
//!
//! This keeps a flood of events from filling the disk. The metrics still count everything.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// The most lines per minute for each subject and kind.
const MAX_LINES: u64 = 10;

const MINUTE: Duration = Duration::from_secs(60);

static FLOODS: LogRateLimiter = LogRateLimiter(Mutex::new(BTreeMap::new()));

/// This minute's line counts, by subject and kind.
struct LogRateLimiter(Mutex<BTreeMap<(String, String), u64>>);

impl LogRateLimiter {
    fn should_log(&self, about: &str, what: &str) -> bool {
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let count = lines
            .entry((about.to_owned(), what.to_owned()))
            .or_default();
        *count += 1;
        *count <= MAX_LINES
    }

    /// Resets the counts, and returns how many lines were suppressed.
    fn take_suppressed(&self) -> Vec<(String, String, u64)> {
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *lines)
            .into_iter()
            .filter(|(_, count)| *count > MAX_LINES)
            .map(|((about, what), count)| (about, what, count - MAX_LINES))
            .collect()
    }
}

/// Counts a line about a source or destination, and returns whether to write it.
pub(super) fn should_log(about: &str, what: &str) -> bool {
    FLOODS.should_log(about, what)
}

/// Rate-limits warnings and errors that have the same `event` and `error` fields.
/// During an outage, the same error repeats endlessly.
pub(super) struct RepeatedErrors;

impl<S: Subscriber> Layer<S> for RepeatedErrors {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        if *event.metadata().level() > Level::WARN {
            return true;
        }
        let mut fields = ErrorFields::default();
        event.record(&mut fields);
        match fields {
            ErrorFields {
                event: Some(name),
                error: Some(error),
                is_about_event: false,
            } => should_log(&error, &name),
            _ => true,
        }
    }
}

/// The fields by which a repeated error is recognised.
#[derive(Default)]
struct ErrorFields {
    event: Option<String>,
    error: Option<String>,
    /// Lines about single events are limited by their source instead.
    is_about_event: bool,
}

impl Visit for ErrorFields {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "event" => self.event = Some(value.to_owned()),
            "error" => self.error = Some(value.to_owned()),
            "status" => self.is_about_event = true,
            _ => {}
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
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
            target: "sekali::telemetry::floods",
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
        let floods = LogRateLimiter(Mutex::default());
        let count = |about: &str| {
            (0..10_000)
                .filter(|_| floods.should_log(about, "conflict"))
                .count()
        };
        assert_eq!((count("shop"), count("bank")), (10, 10));
        assert!(floods.should_log("shop", "dead_letter"));
        let more = |about: &str| (about.to_owned(), "conflict".to_owned(), 9_990);
        assert_eq!(floods.take_suppressed(), [more("bank"), more("shop")]);
        assert!(floods.take_suppressed().is_empty() && floods.should_log("shop", "conflict"));
    }
}
