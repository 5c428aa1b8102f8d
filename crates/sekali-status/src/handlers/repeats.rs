//! Decides whether a node's answers have to be written yet. It does no I/O.
//!
//! An application that works gives the same answer to each event of a type. Writing those as
//! promptly as a change would cost a quarter of all statements at one event a second.

use std::collections::BTreeMap;
use std::time::Instant;

use sekali_model::handled::{HandlerReport, HandlerResults, Registration};
use sekali_model::timings;

use super::ApplicationId;

/// The most types whose last answer is remembered. There is a limit because senders choose them.
const MAX_TYPES: usize = 1000;

/// The last answer for each type, and whether one has changed.
#[derive(Default)]
pub(super) struct RepeatedAnswers {
    /// By application, source and event type. The flag says whether the attempt succeeded.
    last: BTreeMap<(ApplicationId, String, String), (bool, HandlerReport)>,
    /// Each application's handlers, and whether they are strict.
    listings: BTreeMap<ApplicationId, (Vec<Registration>, bool)>,
    has_news: bool,
    has_unwritten: bool,
    written_at: Option<Instant>,
}

impl RepeatedAnswers {
    pub(super) fn observe(&mut self, id: ApplicationId, handled: HandlerResults<'_>) {
        self.has_unwritten = true;

        // Every few seconds an answer also lists the handlers. Only a changed list counts as news.
        let mut report = handled.report.clone();
        if let Some(handlers) = report.handlers.take() {
            let listing = (handlers, std::mem::take(&mut report.strict));
            self.has_news |= self.listings.get(&id) != Some(&listing);
            self.listings.insert(id.clone(), listing);
        }

        let key = (id, handled.source.to_owned(), handled.event_type.to_owned());
        let answer = (handled.is_done, report);
        if self.last.get(&key) == Some(&answer) {
            return;
        }
        if self.last.len() == MAX_TYPES {
            self.last.clear();
        }
        self.last.insert(key, answer);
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

    use serde_json::{Value, json};

    use super::*;

    fn listing(name: &str) -> Value {
        let handler = json!({ "name": name, "kind": "each", "source": "shop", "types": ["paid"] });
        json!({ "ran": ["log"], "handlers": [handler], "strict": true })
    }

    #[test]
    fn only_answers_that_repeat_a_recent_write_wait() {
        let (began, mut answers) = (Instant::now(), RepeatedAnswers::default());
        let ran = |name: &str| Some(json!({ "ran": [name] }));
        for (seconds, answer, is_due) in [
            (0, ran("pay"), true),
            (2, ran("pay"), false),
            (4, ran("log"), true),
            (6, ran("log"), false),
            (14, None, true),
            (24, None, true),
            (26, ran("log"), true),
            (28, Some(listing("log")), true),
            (30, ran("log"), false),
            (32, Some(listing("log")), false),
            (34, Some(listing("mail")), true),
        ] {
            if let Some(answer) = answer {
                let handled = HandlerResults {
                    destination: Some("app"),
                    source: "shop",
                    event_type: "paid",
                    received_at: 0,
                    is_for_all: true,
                    is_done: true,
                    report: &serde_json::from_value(answer).unwrap(),
                };
                answers.observe(ApplicationId::of_destination("app"), handled);
            }
            let now = began + Duration::from_secs(seconds);
            assert_eq!(answers.take_due(now), is_due, "after {seconds} s");
        }
    }
}
