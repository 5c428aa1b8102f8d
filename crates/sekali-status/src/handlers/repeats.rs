//! Decides whether a node's answers have to be written yet. It does no I/O.
//!
//! An application that works gives the same answer to each event of a type. Writing those as
//! promptly as a change would cost a quarter of all statements at one event a second.

use std::collections::BTreeMap;
use std::time::Instant;

use sekali_model::handled::{HandlerReport, HandlerResults};
use sekali_model::timings;

use super::ApplicationId;

/// The most types whose last answer is remembered. There is a limit because senders choose them.
const MAX_TYPES: usize = 1000;

/// The last answer for each type, and whether one has changed.
#[derive(Default)]
pub(super) struct RepeatedAnswers {
    /// By application, source and event type. The flag says whether the attempt succeeded.
    last: BTreeMap<(ApplicationId, String, String), (bool, HandlerReport)>,
    has_news: bool,
    has_unwritten: bool,
    written_at: Option<Instant>,
}

impl RepeatedAnswers {
    pub(super) fn observe(&mut self, id: ApplicationId, handled: HandlerResults<'_>) {
        self.has_unwritten = true;
        let key = (id, handled.source.to_owned(), handled.event_type.to_owned());
        let is_repeat = self.last.get(&key).is_some_and(|(was_done, report)| {
            *was_done == handled.is_done && report == handled.report
        });
        if is_repeat {
            return;
        }

        if self.last.len() == MAX_TYPES {
            self.last.clear();
        }
        self.last
            .insert(key, (handled.is_done, handled.report.clone()));
        self.has_news = true;
    }

    /// Returns whether to write now. If so, all answers count as written.
    pub(super) fn take_due(&mut self, now: Instant) -> bool {
        let is_recent = |at: Instant| now - at < timings::RECORD_REPEATS.get();
        if !self.has_news && self.written_at.is_some_and(is_recent) {
            return false;
        }
        // The first answer after a pause does not wait.
        self.written_at = self.has_unwritten.then_some(now);
        (self.has_news, self.has_unwritten) = (false, false);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_answers_that_repeat_a_recent_write_wait() {
        let (began, mut answers) = (Instant::now(), RepeatedAnswers::default());
        for (seconds, ran, is_due) in [
            (0, Some("pay"), true),
            (2, Some("pay"), false),
            (4, Some("log"), true),
            (6, Some("log"), false),
            (14, None, true),
            (24, None, true),
            (26, Some("log"), true),
        ] {
            if let Some(ran) = ran {
                let report = HandlerReport {
                    ran: vec![ran.to_owned()],
                    ..HandlerReport::default()
                };
                let handled = HandlerResults {
                    destination: Some("app"),
                    source: "shop",
                    event_type: "paid",
                    received_at: 0,
                    is_for_all: true,
                    is_done: true,
                    report: &report,
                };
                answers.observe(ApplicationId::of_destination("app"), handled);
            }
            let now = began + Duration::from_secs(seconds);
            assert_eq!(answers.take_due(now), is_due, "after {seconds} s");
        }
    }
}
