//! A source's HTTP answers: status codes by outcome, custom bodies, and the stored answers of
//! synchronous events.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use sekali_verify::AnswerRules;
use serde::{Deserialize, Serialize};

use crate::reason::{Outcome, Reason, Status};

/// A source's configurable answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answers {
    /// The status code for a new event.
    pub accepted: u16,
    /// The status code for a known event.
    pub known: u16,
    /// The status code for a known id with different content: the same as `known`, or 409.
    pub inconsistent: u16,
    /// The status code for a missing or wrong signature.
    pub refused: u16,
    /// The status code for a malformed delivery.
    pub malformed: u16,
    /// A custom body for successful answers.
    pub body: Option<String>,
    /// Its media type.
    pub content_type: Option<String>,
    /// A custom body for a refused signature.
    pub refused_body: Option<String>,
    /// The status code for a known event that is being processed.
    pub in_progress: u16,
}

impl Answers {
    /// Takes the answers from the configuration, then from the preset.
    pub fn of(config: &AnswerRules, preset: &AnswerRules) -> Self {
        let status = config.status.or(preset.status);

        // A preset's status is the one that its provider demands, so known events get it too.
        // Otherwise they get 200.
        let known = if preset.status.is_some() {
            status.unwrap_or(200)
        } else {
            200
        };

        Self {
            accepted: status.unwrap_or(202),
            known,
            inconsistent: config.inconsistent.unwrap_or(known),
            refused: config.refused.or(preset.refused).unwrap_or(401),
            malformed: config.malformed.or(preset.malformed).unwrap_or(400),
            body: config.body.clone().or(preset.body.clone()),
            content_type: config.content_type.clone().or(preset.content_type.clone()),
            refused_body: config.refused_body.clone().or(preset.refused_body.clone()),
            in_progress: config.in_progress.unwrap_or(429),
        }
    }

    /// Returns whether every status code is allowed for its outcome.
    pub fn are_allowed(&self) -> bool {
        matches!(self.accepted, 200..=202 | 204)
            && (self.inconsistent == self.known || matches!(self.inconsistent, 200 | 409))
            && matches!(self.refused, 401 | 403 | 404 | 406 | 410)
            && matches!(self.malformed, 400 | 403 | 406 | 410 | 422)
            && matches!(self.in_progress, 200 | 409 | 429)
    }

    /// Returns the status code for an outcome.
    pub fn status(&self, outcome: Outcome) -> u16 {
        match outcome {
            Outcome::Accepted => self.accepted,
            Outcome::Duplicate
            | Outcome::Replay
            | Outcome::Processed
            | Outcome::Ignored
            | Outcome::GivenUp => self.known,
            Outcome::InProgress => self.in_progress,
            Outcome::InconsistentDuplicate => self.inconsistent,
            Outcome::Signature => self.refused,
            Outcome::Malformed => self.malformed,
            other => default_status(other),
        }
    }
}

/// Returns the status code for an outcome if the source does not override it.
pub fn default_status(outcome: Outcome) -> u16 {
    match outcome {
        Outcome::Accepted => 202,
        Outcome::Duplicate
        | Outcome::InconsistentDuplicate
        | Outcome::Replay
        | Outcome::Processed
        | Outcome::Ignored
        | Outcome::GivenUp => 200,
        Outcome::Signature => 401,
        Outcome::Timestamp | Outcome::Malformed => 400,
        Outcome::TooLarge => 413,
        Outcome::Timeout => 408,
        Outcome::Throttled | Outcome::InProgress => 429,
        Outcome::Unavailable | Outcome::Failed => 503,
    }
}

/// The JSON body of a default answer.
#[derive(Serialize)]
pub struct AnswerText<'a, O> {
    /// The delivery's outcome, or its event's status.
    pub outcome: O,
    /// The reason for the outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// The event's id. Only verified senders get it, so that others cannot learn which events
    /// exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_id: Option<&'a str>,
    /// A human-readable explanation.
    pub message: &'static str,
}

/// An answer that is stored with its event and repeated byte for byte for every duplicate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredAnswer {
    /// The status code.
    pub status: u16,
    /// The stored headers.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
}

/// The stored form of an answer. A UTF-8 body is stored as text, any other as base64.
#[derive(Serialize, Deserialize)]
struct StoredAnswerHead {
    status: u16,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    headers: Vec<(String, String)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
}

impl StoredAnswer {
    /// The prefix that [`Self::to_early_bytes`] writes.
    const EARLY: &[u8] = b"early ";

    /// Returns whether the status is a 2xx.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Creates a 200 answer with an empty body.
    pub fn ok() -> Self {
        Self {
            status: 200,
            headers: Vec::new(),
            body: Vec::new(),
        }
    }

    /// Creates a 200 answer with a JSON body.
    pub fn json(value: &impl Serialize) -> Self {
        let kind = ("content-type".to_owned(), "application/json".to_owned());
        Self {
            headers: vec![kind],
            // A value that cannot be serialized results in an empty body.
            body: serde_json::to_vec(value).unwrap_or_default(),
            ..Self::ok()
        }
    }

    /// Creates the answer for an event that has reached its final status.
    pub fn of(
        answers: &Answers,
        (status, reason): (Status, Option<Reason>),
        event_id: &str,
    ) -> Self {
        let text = AnswerText {
            outcome: status,
            reason,
            event_id: Some(event_id),
            message: reason.map_or(status.sentence(), Reason::sentence),
        };

        let (body, content_type) = match &answers.body {
            Some(custom) => {
                let kind = answers.content_type.as_deref().unwrap_or("text/plain");
                (custom.clone().into_bytes(), kind)
            }
            // Serializing strings cannot fail.
            None => (
                serde_json::to_vec(&text).unwrap_or_default(),
                "application/json",
            ),
        };

        let headers = if body.is_empty() {
            Vec::new()
        } else {
            vec![("content-type".to_owned(), content_type.to_owned())]
        };

        let status = answers.status(Outcome::Processed);
        Self {
            status,
            headers,
            body,
        }
    }

    /// Encodes the answer for storage.
    pub fn to_bytes(&self) -> Vec<u8> {
        let text = std::str::from_utf8(&self.body).ok();
        let stored = StoredAnswerHead {
            status: self.status,
            headers: self.headers.clone(),
            text: text.map(str::to_owned),
            base64: text.is_none().then(|| BASE64_STANDARD.encode(&self.body)),
        };
        serde_json::to_vec(&stored).unwrap_or_default()
    }

    /// Encodes an application's refusal that is stored before the event's effects have run.
    ///
    /// An answer in the usual form says that the effects have run. So this form has a prefix that
    /// [`Self::from_bytes`] cannot read.
    pub fn to_early_bytes(&self) -> Vec<u8> {
        [Self::EARLY, &self.to_bytes()].concat()
    }

    /// Decodes what [`Self::to_early_bytes`] wrote.
    pub fn from_early_bytes(bytes: &[u8]) -> Option<Self> {
        Self::from_bytes(bytes.strip_prefix(Self::EARLY)?)
    }

    /// Decodes a stored answer.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let stored: StoredAnswerHead = serde_json::from_slice(bytes).ok()?;
        let body = match (stored.text, stored.base64) {
            (Some(text), _) => text.into_bytes(),
            (None, Some(base64)) => BASE64_STANDARD.decode(base64).ok()?,
            (None, None) => Vec::new(),
        };
        Some(Self {
            status: stored.status,
            headers: stored.headers,
            body,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_stored_byte_for_byte() {
        for body in [&b"{\"a\": 1}"[..], b"\xff\x00", b""] {
            let answer = StoredAnswer {
                status: 201,
                headers: vec![("content-type".into(), "application/json".into())],
                body: body.to_vec(),
            };
            assert_eq!(StoredAnswer::from_bytes(&answer.to_bytes()), Some(answer));
        }
        assert_eq!(StoredAnswer::from_bytes(b"something else"), None);
    }
}
