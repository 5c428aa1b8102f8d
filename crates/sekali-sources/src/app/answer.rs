//! Reads the answer of an application's handlers.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use sekali_model::error::Failure;
use sekali_model::event::StoredAnswer;
use sekali_model::handled::HandlerReport;
use sekali_model::reason::Reason;
use sekali_model::request_error::{RequestError, with_committed};
use serde::Deserialize;

use super::PROTOCOL;
use super::summary::{summarize, unsupported_latest};
use crate::forward::{clock_offset, header, retry_after};
use crate::objects::ObjectApi;

/// How every library starts its refusal of a version or an action that it does not know.
const NEWER_FORM: &str = "it has a newer form";
/// How a receiver refuses an expired signature if it does not say how far off the clock is.
const EXPIRED: &str = "the signature has expired; compare the clocks of Sekali and the application";
/// How the only `reject` starts that a library gives for a handler's fault without naming it.
const ROLLED_BACK: &str = "a handler has rolled back";

/// The result of a request to an application.
#[derive(Clone, Debug)]
pub struct AppReply {
    /// What the library said about its handlers. It is empty if no library answered.
    pub report: HandlerReport,
    /// What the handlers did, or why the request failed.
    pub result: Result<AppAnswer, Failure>,
    pub(crate) is_too_old: bool,
    /// Whether the application itself has turned the request down because of its form.
    is_unsupported: bool,
}

/// The library has refused an action.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the application's library is too old for this; upgrade it")]
pub struct TooOld;

/// What the handlers did with an event that they have finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppAnswer {
    /// Set if no handler ran.
    pub reason: Option<Reason>,
    /// A line that says which handlers ran, and which were skipped.
    pub summary: String,
    /// What a handler returned for the sender.
    pub response: Option<StoredAnswer>,
}

impl AppAnswer {
    /// Returns what the handlers of a customer's state say that they have changed.
    /// Returns `None` if they did not say.
    pub fn changes(&self) -> Option<Vec<String>> {
        serde_json::from_slice(&self.response.as_ref()?.body).ok()
    }
}

/// The JSON body of a library's answer.
#[derive(Deserialize)]
struct AnswerJson {
    sekali: u8,
    key: Option<String>,
    result: ResultJson,
    #[serde(flatten)]
    report: HandlerReport,
    error: Option<ErrorJson>,
    response: Option<ResponseJson>,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ResultJson {
    Done,
    Wait,
    Reject,
    Failed,
    Unavailable,
    Refused,
}

#[derive(Default, Deserialize)]
struct ErrorJson {
    handler: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
    message: String,
    place: Option<String>,
}

#[derive(Deserialize)]
struct ResponseJson {
    status: u16,
    content_type: String,
    /// In base64.
    body: String,
}

impl AppReply {
    /// Returns why the result is not `done`.
    /// With the reason `destination_unavailable`, other events would fail too.
    pub fn failure(&self) -> Option<&Failure> {
        self.result.as_ref().err()
    }

    /// Fails the message permanently if a fetched object was withheld from a handler.
    ///
    /// The message then becomes a dead letter, which the operator can redrive once the effect has
    /// `accept_fetched`.
    pub(super) fn unless_withheld(mut self) -> Self {
        if !self.report.withheld.is_empty() {
            let problem = format!(
                "{} would run for each event, {}, and redrive",
                self.report.withheld.join(", "),
                ObjectApi::LEDGER_ADVICE
            );
            self.result = Err(Failure {
                is_permanent: true,
                ..failure(Reason::MessageRefused, problem)
            });
        }
        self
    }

    /// Counts the request as done if the application does not support its action.
    ///
    /// Only its answer shows what an application supports. An operator could do nothing about a
    /// dead letter here, and retries of a refused request would pause the destination.
    pub(super) fn done_if_unsupported(mut self) -> Self {
        if self.is_unsupported {
            self.result = Ok(AppAnswer {
                reason: Some(Reason::NoEffect),
                summary: unsupported_latest(),
                response: None,
            });
        }
        self
    }

    /// Reads the answer to the request with the receipt `key`.
    /// Anything but a library's answer to that request is a failure.
    pub(crate) fn read(
        answer: Result<StoredAnswer, String>,
        key: &str,
        event_type: &str,
        now_ms: i64,
    ) -> Self {
        match AnswerJson::parse(answer, key, now_ms) {
            Ok(mut json) => Self {
                is_too_old: json.is_too_old(),
                is_unsupported: json.is_unsupported(),
                result: json.take_result(event_type),
                report: json.report,
            },
            Err(failure) => Self {
                report: HandlerReport::default(),
                result: Err(failure),
                is_too_old: false,
                is_unsupported: false,
            },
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

/// Explains an answer that does not come from a library, such as a proxy's error or a login page.
fn foreign_answer_failure(answer: &StoredAnswer) -> Failure {
    let status = answer.status;
    let (reason, advice) = match status {
        413 => (
            Reason::HandlerFailed,
            "raise the size limit of its web server",
        ),
        // This one event may have crashed the process.
        // It must not hold up the other events, so the destination counts as available.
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

    let is_page = header(answer, "content-type").is_some_and(|kind| kind.starts_with("text/html"))
        || answer.body.trim_ascii_start().starts_with(b"<");
    // The query and the fragment of a redirect may contain a token, so they are cut off.
    let target = header(answer, "location").and_then(|url| url.split(['?', '#']).next());
    let redirect = target.filter(|_| (300..400).contains(&status));
    let advice = match redirect {
        Some(target) => &format!("it redirects to {target}; {advice}"),
        None => advice,
    };
    let is_page = is_page && redirect.is_none();

    failure(
        reason,
        RequestError::NotFromHandlers {
            status,
            is_page,
            advice,
        }
        .to_string(),
    )
}

impl AnswerJson {
    fn parse(
        answer: Result<StoredAnswer, String>,
        key: &str,
        now_ms: i64,
    ) -> Result<Self, Failure> {
        let answer = answer.map_err(|problem| failure(Reason::DestinationUnavailable, problem))?;

        let is_for_request = |json: &Self| {
            json.sekali == PROTOCOL
                && (json.key.as_deref() == Some(key) || json.result == ResultJson::Refused)
        };
        let mut json = serde_json::from_slice(&answer.body)
            .ok()
            .filter(is_for_request)
            .ok_or_else(|| Failure {
                retry_after: retry_after(&answer, now_ms),
                ..foreign_answer_failure(&answer)
            })?;

        if let Some(error) = json.error.as_mut().filter(|error| error.message == EXPIRED)
            && let Some(offset) = clock_offset(&answer, now_ms)
        {
            error.message += &offset.to_string();
        }
        Ok(json)
    }

    fn is_too_old(&self) -> bool {
        let is_newer = |error: &ErrorJson| error.message.starts_with(NEWER_FORM);
        self.result == ResultJson::Refused && self.error.as_ref().is_some_and(is_newer)
    }

    /// Returns whether this is how an application turns down an action that it does not know.
    ///
    /// The smallest receivers answer `reject` before any handler runs. Others answer `refused` in
    /// words of their own, which is told from the protocol's other refusals by what those name.
    fn is_unsupported(&self) -> bool {
        let handler = self.error.as_ref().and_then(|error| error.handler.as_ref());
        let message = self.error.as_ref().map_or("", |error| &error.message);
        let message = message.to_ascii_lowercase();
        match self.result {
            ResultJson::Reject => handler.is_none() && !message.starts_with(ROLLED_BACK),
            ResultJson::Refused => {
                let names_other_cause =
                    message.contains("signature") || message.contains("destination");
                !message.is_empty() && !names_other_cause
            }
            ResultJson::Done | ResultJson::Wait | ResultJson::Failed | ResultJson::Unavailable => {
                false
            }
        }
    }

    fn take_result(&mut self, event_type: &str) -> Result<AppAnswer, Failure> {
        let ErrorJson {
            handler,
            kind,
            message,
            place,
        } = self.error.take().unwrap_or_default();
        let handler = handler.as_deref();
        let kind = kind.map_or_else(String::new, |kind| format!("{kind}: "));
        let place = place.map_or_else(String::new, |place| format!(" (at {place})"));

        let (reason, problem) = match self.result {
            ResultJson::Done => return self.take_answer(event_type),
            ResultJson::Wait => (
                Reason::WaitingForRow,
                format!("{} waits: {message}", handler.unwrap_or("the application")),
            ),
            ResultJson::Reject => (
                Reason::MessageRefused,
                RequestError::Rejected {
                    handler,
                    message: &message,
                }
                .to_string(),
            ),
            ResultJson::Failed => (
                Reason::HandlerFailed,
                RequestError::Failed {
                    handler,
                    message: &format!("{kind}{message}{place}"),
                }
                .to_string(),
            ),
            ResultJson::Unavailable => (
                Reason::DestinationUnavailable,
                RequestError::NoReceipts(&format!("{kind}{message}")).to_string(),
            ),
            ResultJson::Refused => (
                Reason::DestinationUnavailable,
                RequestError::Refused(&message).to_string(),
            ),
        };

        Err(Failure {
            is_permanent: self.result == ResultJson::Reject,
            ..failure(reason, with_committed(problem, &self.report.ran))
        })
    }

    fn take_answer(&mut self, event_type: &str) -> Result<AppAnswer, Failure> {
        let (reason, summary) = summarize(&self.report, event_type);
        let response = self.response.take();
        Ok(AppAnswer {
            reason,
            summary,
            response: response.map(ResponseJson::into_stored).transpose()?,
        })
    }
}

impl ResponseJson {
    fn into_stored(self) -> Result<StoredAnswer, Failure> {
        let is_valid = (200..600).contains(&self.status)
            && http::HeaderValue::from_bytes(self.content_type.as_bytes()).is_ok();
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

#[cfg(test)]
mod tests {
    use super::*;

    fn read(status: u16, body: &str) -> Result<AppAnswer, Failure> {
        let answer = StoredAnswer {
            status,
            headers: Vec::new(),
            body: body.into(),
        };
        AppReply::read(Ok(answer), "k", "invoice.paid", 0).result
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
