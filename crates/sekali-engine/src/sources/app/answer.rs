//! Reads the answer of an application's handlers, and describes it for people.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use sekali_model::error::{Failure, storable};
use sekali_model::event::StoredAnswer;
use sekali_model::reason::Reason;
use serde::Deserialize;

use super::PROTOCOL;
use crate::sources::forward::retry_after;

/// Most real types differ in more letters: `customer.created` and `customer.updated` differ in three.
const MAX_TYPOS: usize = 2;

/// What the handlers did with an event that they have finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AppAnswer {
    /// Set if no handler ran.
    pub(crate) reason: Option<Reason>,
    /// Says which handlers ran, and which were skipped.
    pub(crate) summary: String,
    /// What a handler returned for the sender.
    pub(crate) response: Option<StoredAnswer>,
}

/// The JSON that a library answers.
#[derive(Deserialize)]
struct Written {
    sekali: u8,
    key: Option<String>,
    result: WrittenResult,
    #[serde(default)]
    duplicate: bool,
    #[serde(default)]
    ran: Vec<String>,
    #[serde(default)]
    late: Vec<String>,
    #[serde(default)]
    missed: Vec<String>,
    /// The sources that have handlers, if the event's has none.
    #[serde(default)]
    sources: Vec<String>,
    /// The types that the source's handlers name, if none of them ran.
    #[serde(default)]
    types: Vec<String>,
    error: Option<WrittenError>,
    response: Option<WrittenResponse>,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum WrittenResult {
    Done,
    Wait,
    Reject,
    Failed,
    Unavailable,
    Refused,
}

#[derive(Default, Deserialize)]
struct WrittenError {
    handler: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
    message: String,
    place: Option<String>,
}

#[derive(Deserialize)]
struct WrittenResponse {
    status: u16,
    content_type: String,
    /// In base64.
    body: String,
}

impl AppAnswer {
    /// Reads the result of the request with the receipt `key`. Only a library's answer to that request counts.
    pub(crate) fn read(
        answer: Result<StoredAnswer, String>,
        key: &str,
        event_type: &str,
        now_ms: i64,
    ) -> Result<Self, Failure> {
        let answer = answer.map_err(|problem| failure(Reason::DestinationUnavailable, problem))?;
        let is_for_request = |written: &Written| {
            written.sekali == PROTOCOL
                && (written.key.as_deref() == Some(key) || written.result == WrittenResult::Refused)
        };
        match serde_json::from_slice(&answer.body)
            .ok()
            .filter(is_for_request)
        {
            Some(written) => written.into_result(event_type),
            None => Err(Failure {
                retry_after: retry_after(&answer, now_ms),
                ..foreign(answer.status)
            }),
        }
    }
}

fn failure(reason: Reason, message: String) -> Failure {
    Failure {
        reason,
        message,
        is_permanent: false,
        retry_after: None,
    }
}

/// Explains an answer that no library wrote.
fn foreign(status: u16) -> Failure {
    let (reason, advice) = match status {
        413 => (
            Reason::HandlerFailed,
            "raise the size limit of its web server",
        ),
        // The process may have died of this one event, which must not hold up the others.
        500 => (Reason::HandlerFailed, "see the application's log"),
        408 | 429 | 501.. => (
            Reason::DestinationUnavailable,
            "it may be down or overloaded",
        ),
        _ => (
            Reason::DestinationUnavailable,
            "check that url is the handlers' route, that the application allows its host, and that no login, redirect or CSRF check comes first; the key `headers` can send a login's token",
        ),
    };
    failure(
        reason,
        format!("the application answered {status}, but not from its handlers; {advice}"),
    )
}

impl Written {
    fn into_result(mut self, event_type: &str) -> Result<AppAnswer, Failure> {
        let WrittenError {
            handler,
            kind,
            message,
            place,
        } = self.error.take().unwrap_or_default();
        let handler = handler.as_deref().unwrap_or("the application");
        let kind = kind.map_or_else(String::new, |kind| format!("{kind}: "));
        let place = place.map_or_else(String::new, |place| format!(" (at {place})"));
        let (reason, problem) = match self.result {
            WrittenResult::Done => return self.into_answer(event_type),
            WrittenResult::Wait => (Reason::WaitingForRow, format!("{handler} waits: {message}")),
            WrittenResult::Reject => (
                Reason::MessageRefused,
                format!("{handler} rejected the event: {message}"),
            ),
            WrittenResult::Failed => (
                Reason::HandlerFailed,
                format!("{handler} failed: {kind}{message}{place}"),
            ),
            WrittenResult::Unavailable => (
                Reason::DestinationUnavailable,
                format!("the application cannot write its receipts: {kind}{message}"),
            ),
            WrittenResult::Refused => (
                Reason::DestinationUnavailable,
                format!("the application refused the request: {message}"),
            ),
        };
        let committed = names("; already ran", &self.ran).unwrap_or_default();
        Err(Failure {
            is_permanent: self.result == WrittenResult::Reject,
            ..failure(reason, problem + &committed)
        })
    }

    fn into_answer(self, event_type: &str) -> Result<AppAnswer, Failure> {
        let parts: Vec<String> = [
            self.duplicate.then(|| "handled before".to_owned()),
            names("ran", &self.ran),
            names("skipped as late:", &self.late),
            names("not run, because they were added since:", &self.missed),
        ]
        .into_iter()
        .flatten()
        .collect();
        let (reason, summary) = match (&self.ran[..], &self.late[..]) {
            _ if parts.is_empty() => {
                let typo = similar(&self.types, event_type).map(|similar| {
                    format!("; a handler names {similar}, which may be a typo of {event_type}")
                });
                let hint = names("; the application has handlers only for", &self.sources).or(typo);
                (
                    Some(Reason::NoEffect),
                    format!("no handler matched{}", hint.unwrap_or_default()),
                )
            }
            ([], []) => (Some(Reason::AlreadyApplied), parts.join("; ")),
            ([], _) => (Some(Reason::OlderTime), parts.join("; ")),
            _ => (None, parts.join("; ")),
        };
        let response = self
            .response
            .map(WrittenResponse::into_stored)
            .transpose()?;
        Ok(AppAnswer {
            reason,
            summary: storable(&summary),
            response,
        })
    }
}

impl WrittenResponse {
    fn into_stored(self) -> Result<StoredAnswer, Failure> {
        let is_valid = (200..600).contains(&self.status)
            && http::HeaderValue::from_str(&self.content_type).is_ok();
        match BASE64_STANDARD.decode(self.body) {
            Ok(body) if is_valid => Ok(StoredAnswer {
                status: self.status,
                headers: vec![("content-type".to_owned(), self.content_type)],
                body,
            }),
            _ => Err(failure(
                Reason::HandlerFailed,
                "the handlers ran, but returned a response that is not valid HTTP".to_owned(),
            )),
        }
    }
}

/// Finds the pattern that misses an event's type most narrowly, by at most [`MAX_TYPOS`].
///
/// Of a pattern with `*`, the part before it counts: `checkout.sesion.*` is compared with `checkout.session.`.
fn similar<'p>(patterns: &'p [String], event_type: &str) -> Option<&'p String> {
    let typos = |pattern: &'p String| {
        let (written, meant) = match pattern.split_once('*') {
            Some((start, _)) => {
                let separator = start.chars().last()?;
                let parts = event_type.split_inclusive(separator);
                (
                    start,
                    parts.take(start.matches(separator).count()).collect(),
                )
            }
            None => (pattern.as_str(), event_type.to_owned()),
        };
        let typos = strsim::damerau_levenshtein(&written.to_lowercase(), &meant.to_lowercase());
        (written != meant && typos <= MAX_TYPOS).then_some((typos, pattern))
    };
    Some(patterns.iter().filter_map(typos).min()?.1)
}

/// Lists handlers after some words, if there are any.
fn names(words: &str, handlers: &[String]) -> Option<String> {
    (!handlers.is_empty()).then(|| format!("{words} {}", handlers.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(status: u16, body: &str) -> Result<AppAnswer, Failure> {
        let answer = StoredAnswer {
            status,
            headers: Vec::new(),
            body: body.into(),
        };
        AppAnswer::read(Ok(answer), "k", "invoice.paid", 0)
    }

    #[test]
    fn only_a_narrow_miss_is_a_typo() {
        for (pattern, is_typo) in [
            ("invoice.payed", true),
            ("invoice_paid", true),
            ("INVOICE.PAID", true),
            ("invoices.*", true),
            ("invoice.paid", false),
            ("invoice.sent", false),
            ("invoice.*", false),
            ("invoiceitem.*", false),
            ("*.created", false),
        ] {
            let patterns = [pattern.to_owned()];
            let found = similar(&patterns, "invoice.paid");
            assert_eq!(found.is_some(), is_typo, "{pattern}");
        }
    }

    #[test]
    fn only_the_answer_of_a_library_to_this_request_is_done() {
        assert_eq!(
            read(
                200,
                r#"{"sekali": 1, "key": "k", "result": "done", "ran": ["credit"]}"#
            )
            .unwrap()
            .summary,
            "ran credit"
        );
        for body in [
            "",
            "<html>Please log in</html>",
            r#"{"received": true}"#,
            r#"{"sekali": 1, "key": "k"}"#,
            r#"{"sekali": 1, "result": "done"}"#,
            r#"{"sekali": 1, "key": "another", "result": "done"}"#,
            r#"{"sekali": 2, "key": "k", "result": "done"}"#,
        ] {
            let failure = read(200, body).unwrap_err();
            assert!(
                failure
                    .message
                    .starts_with("the application answered 200, but not from its handlers"),
                "{body}"
            );
            assert!(!failure.is_permanent);
        }
    }
}
