//! Forwards an event to an application over HTTP.
//! The application's response becomes the answer to the delivery.
//!
//! The application commits to its own database, so it gets the event again if a response is lost.
//! Every attempt carries the same `Idempotency-Key`. A success or a permanent refusal is final, and
//! anything else is retried. This module opens no connections: a [`Forwarder`] sends the requests.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use sekali_model::error::Failure;
use sekali_model::event::{ClaimedEvent, StoredAnswer};
use sekali_model::reason::Reason;
use sekali_model::request_error::{ClockOffset, RequestError};
use sekali_model::retry_after::{self, Syntax};
use sekali_verify::{Outgoing, Preset, Secret, Settings, Span, Verifier, Window};
use serde::Deserialize;

use super::app::AppProtocol;

mod headers;
mod key;

pub use headers::FixedHeaders;
pub use key::{HeaderEncoding, IdempotencyKey};
pub use key::{of as idempotency_key, scoped_key};

/// The largest response body that is stored.
const MAX_STORED_BYTES: usize = 64 * 1024;
/// The response headers that are stored.
const STORED_HEADERS: [&str; 3] = ["content-type", "content-language", "location"];
/// Client errors that are not about the event itself, so a retry may succeed.
const NOT_FINAL: [u16; 9] = [401, 403, 404, 407, 408, 409, 423, 425, 429];

/// The settings of a forward. An HTTP destination uses some of them.
#[derive(Clone, Debug, Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ForwardSettings {
    /// The application's URL.
    pub url: String,
    /// The Standard Webhooks signing secret: `env:NAME` or `file:PATH`.
    pub secret: String,
    /// How long the application may take (10s).
    pub timeout: Option<Span>,
    /// Whether the URL's host name may resolve to a private address.
    #[serde(default)]
    pub allow_private: bool,
    /// The 4xx statuses that are permanent refusals. Any other status except 2xx is a failed
    /// attempt.
    #[serde(default, rename = "final")]
    pub final_statuses: Vec<u16>,
    /// How the `Idempotency-Key` of new events is derived.
    #[serde(default)]
    pub idempotency_key: IdempotencyKey,
    /// How header values are encoded.
    #[serde(default)]
    pub header_encoding: HeaderEncoding,
    /// The form of the request and its answer.
    #[serde(default)]
    pub format: ForwardFormat,
    /// Further headers of every request. Each value is `env:NAME` or `file:PATH`.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
}

/// The form of a forward's request and its answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ForwardFormat {
    /// The body as it was received, with a Standard Webhooks signature.
    #[default]
    Plain,
    /// The request that the `sekali-app` libraries read.
    App,
}

/// Which answers are final, besides a 2xx.
#[derive(Clone, Debug)]
pub enum FinalAnswers {
    /// Redirects, and the client errors that are about the request itself. For idempotent routes.
    ClientErrorsAndRedirects,
    /// The statuses of `forward.final`.
    Listed(Vec<u16>),
}

impl FinalAnswers {
    fn contains(&self, status: u16) -> bool {
        match self {
            Self::ClientErrorsAndRedirects => {
                (300..500).contains(&status) && !NOT_FINAL.contains(&status)
            }
            Self::Listed(statuses) => statuses.contains(&status),
        }
    }
}

/// The validated target of a forward.
#[derive(Debug)]
pub struct Forward {
    /// The application's URL.
    pub url: String,
    /// How long the application may take.
    pub timeout: Duration,
    /// Whether the URL's host name may resolve to a private address.
    pub allow_private: bool,
    /// The refusals that are not retried.
    pub final_answers: FinalAnswers,
    pub(crate) header_encoding: HeaderEncoding,
    /// The further headers of every request.
    pub headers: FixedHeaders,
    protocol: Protocol,
}

/// How requests are written and signed.
#[derive(Debug)]
enum Protocol {
    StandardWebhooks(Box<Verifier>),
    App(Box<AppProtocol>),
}

/// A signed request to an application.
#[derive(Clone, Debug)]
pub struct Call {
    /// The application's URL.
    pub url: String,
    /// The headers.
    pub headers: HeaderMap,
    /// The body as it was received.
    pub body: Bytes,
    /// How long the application may take.
    pub timeout: Duration,
    /// Whether the URL's host name may resolve to a private address.
    pub allow_private: bool,
}

/// The future of [`Forwarder::call`]: a response, or why there is none.
pub type Calling<'a> = Pin<Box<dyn Future<Output = Result<StoredAnswer, String>> + Send + 'a>>;

/// Sends requests to applications.
pub trait Forwarder: Send + Sync {
    /// Sends a request and returns the response, whatever its status.
    fn call(&self, call: Call) -> Calling<'_>;
}

impl fmt::Debug for dyn Forwarder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Forwarder")
    }
}

impl Forward {
    /// Validates the settings. The caller prefixes the error with their configuration path.
    pub(crate) fn build(
        config: &ForwardSettings,
        secret: Vec<u8>,
        headers: FixedHeaders,
    ) -> Result<Self, String> {
        let timeout = check_target(&config.url, config.timeout)?;
        if let Some(status) = config
            .final_statuses
            .iter()
            .find(|status| !(400..500).contains(*status))
        {
            return Err(format!(
                "final: {status} is not a refusal; list statuses from 400 to 499"
            ));
        }

        let protocol = match config.format {
            ForwardFormat::Plain => Protocol::StandardWebhooks(signer(secret)?.into()),
            ForwardFormat::App if !config.final_statuses.is_empty() => {
                return Err(
                    "final: does not apply to format = \"app\"; a handler raises Reject instead"
                        .into(),
                );
            }
            ForwardFormat::App => Protocol::App(
                AppProtocol::new(&config.url, &secret, timeout, config.allow_private)?.into(),
            ),
        };

        Ok(Self {
            url: config.url.clone(),
            timeout,
            allow_private: config.allow_private,
            final_answers: FinalAnswers::Listed(config.final_statuses.clone()),
            header_encoding: config.header_encoding,
            headers,
            protocol,
        })
    }

    /// Returns whether the forward calls an application's handlers.
    pub fn is_for_app(&self) -> bool {
        self.app().is_some()
    }

    /// Returns the application, if the forward calls its handlers.
    pub fn app(&self) -> Option<&AppProtocol> {
        match &self.protocol {
            Protocol::App(app) => Some(app),
            Protocol::StandardWebhooks(_) => None,
        }
    }

    /// Builds the request for an event from its raw body, stored headers and metadata.
    pub fn call(
        &self,
        event: &ClaimedEvent,
        payload: (&HeaderMap, Bytes),
        is_stale: bool,
        now_ms: i64,
    ) -> Result<Call, String> {
        let attempt = event.attempt.to_string();
        let metadata = [
            ("x-sekali-source", event.source.as_str()),
            ("x-sekali-scope", &event.scope),
            ("x-sekali-event-id", &event.position.event_id),
            ("x-sekali-event-type", &event.event_type),
            ("x-sekali-attempt", &attempt),
        ];
        let (headers, body) = payload;
        let metadata = metadata
            .into_iter()
            .chain(is_stale.then_some(("x-sekali-stale", "true")));
        self.request(&key::of(event), metadata, headers, body, now_ms)
    }

    /// Builds a signed request. `id` is its `webhook-id` and `Idempotency-Key`.
    pub(crate) fn request<'v>(
        &self,
        id: &str,
        metadata: impl Iterator<Item = (&'static str, &'v str)>,
        stored_headers: &HeaderMap,
        body: Bytes,
        now_ms: i64,
    ) -> Result<Call, String> {
        let Protocol::StandardWebhooks(signer) = &self.protocol else {
            return Err("the handlers of an application need another request".into());
        };

        let mut headers = stored_headers.clone();
        // Only Sekali may mark an event as stale, even if the source stores a sender's header of
        // that name.
        headers.remove("x-sekali-stale");
        for (name, value) in [("webhook-id", id.into()), ("idempotency-key", id.into())]
            .into_iter()
            .chain(metadata.map(|(name, value)| (name, self.header_encoding.encode(value))))
        {
            let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| {
                format!("{name} contains characters that are not allowed in an HTTP header")
            })?;
            headers.insert(HeaderName::from_static(name), value);
        }

        let request = Outgoing::post(&self.url, headers, body);
        let signed = signer
            .sign_request(request, now_ms)
            .map_err(|problem| problem.to_string())?;
        Ok(Call {
            url: signed.url,
            headers: signed.headers,
            body: signed.body,
            timeout: self.timeout,
            allow_private: self.allow_private,
        })
    }
}

/// Validates an application's URL and timeout. Returns the timeout, or its default.
pub(crate) fn check_target(url: &str, timeout: Option<Span>) -> Result<Duration, String> {
    let is_http = url.starts_with("http://") || url.starts_with("https://");
    let uri = url.parse::<http::Uri>().ok().filter(|_| is_http);
    let authority = uri.as_ref().and_then(http::Uri::authority);
    // Credentials in the URL would be logged with every failure.
    // The signature authenticates the request instead.
    if authority.is_none_or(|authority| authority.as_str().contains('@')) {
        return Err("url: write it like http://127.0.0.1:8080/webhook, without credentials".into());
    }
    match timeout.map_or(Duration::from_secs(10), Duration::from) {
        Duration::ZERO => Err("timeout: must be greater than 0".into()),
        timeout => Ok(timeout),
    }
}

/// Creates the signer of Standard Webhooks signatures.
fn signer(secret: Vec<u8>) -> Result<Verifier, String> {
    let preset =
        Preset::find("standard-webhooks").ok_or("the standard-webhooks preset is missing")?;
    let secret = Secret::new(secret).map_err(|problem| format!("secret: {problem}"))?;
    let window = Window {
        past_ms: 0,
        future_ms: 0,
    };
    Verifier::new(&preset.schemes, &[secret], Settings::default(), window).map_err(|problem| {
        format!("secret: {problem}; write whsec_ and the base64 of 24 to 64 random bytes")
    })
}

/// The upper limit on an application's `Retry-After`.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);

/// The smallest clock offset that is reported. The libraries refuse a signed time that is more than
/// 300 seconds off. A `Date` header is rounded and may be cached, so this leaves a margin.
const MIN_CLOCK_OFFSET_SECONDS: i64 = 295;

/// Returns the value of an answer's header.
pub(crate) fn header<'a>(answer: &'a StoredAnswer, name: &str) -> Option<&'a str> {
    let mut headers = answer.headers.iter();
    headers.find_map(|(key, value)| (key == name).then_some(value.as_str()))
}

/// Returns how far off the application's clock is, if the `Date` of its answer is off enough to
/// explain a refused signature.
pub(crate) fn clock_offset(answer: &StoredAnswer, now_ms: i64) -> Option<ClockOffset> {
    let date = jiff::fmt::rfc2822::parse(header(answer, "date")?).ok()?;
    let ahead_secs = date.timestamp().as_second() - now_ms / 1000;
    (ahead_secs.abs() >= MIN_CLOCK_OFFSET_SECONDS).then_some(ClockOffset(ahead_secs))
}

/// Returns the delay that an application asks for, if it asks for one.
pub(crate) fn retry_after(answer: &StoredAnswer, now_ms: i64) -> Option<Duration> {
    let wait = retry_after::parse(
        header(answer, "retry-after")?,
        header(answer, "date"),
        now_ms,
        Syntax::Standard,
    )?;
    (!wait.is_zero()).then_some(wait.min(MAX_RETRY_AFTER))
}

/// Describes an answer that is not a success, with the start of its body if that is text.
pub(crate) fn describe_refusal(answer: &StoredAnswer, now_ms: i64) -> String {
    const MAX_BYTES: usize = 500;
    let start = &answer.body[..answer.body.len().min(MAX_BYTES)];
    let mut text = start.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let is_cut = text.len() < answer.body.len();
    if is_cut {
        // The cut may split a private value, and redaction would not recognise the part that is
        // left. So cut back to a delimiter.
        text = text
            .rsplit_once(['"', '<', '\n'])
            .or(text.rsplit_once(' '))
            .map_or("", |(whole, _)| whole);
    }
    let mut body = Vec::from_iter(text.trim().lines().map(str::trim)).join(" ");
    if is_cut && !body.is_empty() {
        body.push('…');
    }

    // Libraries for Standard Webhooks refuse an expired signature with one of these statuses.
    let status = answer.status;
    let clock = clock_offset(answer, now_ms).filter(|_| matches!(status, 400 | 401 | 403));
    RequestError::Answered {
        status,
        body: &body,
        clock,
    }
    .to_string()
}

/// Creates the failure of a forward that may be retried.
pub fn forward_failed(message: String) -> Failure {
    Failure {
        reason: Reason::ForwardFailed,
        message,
        is_permanent: false,
        retry_after: None,
    }
}

/// Returns the part of a final response that is stored, or a retryable failure for any other
/// result.
pub fn judge(
    answer: Result<StoredAnswer, String>,
    final_answers: &FinalAnswers,
    now_ms: i64,
) -> Result<StoredAnswer, Failure> {
    let answer = answer.map_err(forward_failed)?;
    if !answer.is_success() && !final_answers.contains(answer.status) {
        return Err(Failure {
            retry_after: retry_after(&answer, now_ms),
            ..forward_failed(describe_refusal(&answer, now_ms))
        });
    }
    Ok(stored_part(answer))
}

/// Returns the part of an answer that is stored.
pub fn stored_part(mut answer: StoredAnswer) -> StoredAnswer {
    answer
        .headers
        .retain(|(name, _)| STORED_HEADERS.contains(&name.as_str()));
    if answer.body.len() > MAX_STORED_BYTES {
        answer.body.clear();
        answer.headers.clear();
    }
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(status: u16, len: usize) -> StoredAnswer {
        let headers = [("content-type", "text/plain"), ("set-cookie", "a=b")];
        StoredAnswer {
            status,
            headers: headers
                .map(|(name, value)| (name.into(), value.into()))
                .into(),
            body: vec![b'x'; len],
        }
    }

    #[test]
    fn retry_after_is_parsed_and_capped() {
        let now = (
            "date".to_owned(),
            "Wed, 21 Oct 2015 07:28:00 GMT".to_owned(),
        );
        for (text, expected) in [
            ("120", Some(120)),
            ("Wed, 21 Oct 2015 07:30:00 GMT", Some(120)),
            ("99999999999999999999", Some(3600)),
            ("Wed, 21 Oct 2015 07:20:00 GMT", None),
            ("0", None),
            ("-5", None),
            ("abc", None),
            ("", None),
        ] {
            let headers = vec![now.clone(), ("retry-after".to_owned(), text.to_owned())];
            let busy = StoredAnswer {
                headers,
                ..answer(503, 0)
            };
            let failure = judge(Ok(busy), &FinalAnswers::ClientErrorsAndRedirects, 0).unwrap_err();
            assert_eq!(
                failure.retry_after.map(|wait| wait.as_secs()),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn only_final_answers_are_kept() {
        for status in [200, 204, 299, 301, 400, 410, 422] {
            let kept = judge(
                Ok(answer(status, 3)),
                &FinalAnswers::ClientErrorsAndRedirects,
                0,
            )
            .unwrap();
            assert_eq!(
                (kept.status, kept.body.len(), kept.headers.len()),
                (status, 3, 1)
            );
        }
        for status in [401, 404, 409, 429, 500, 503] {
            let failure = judge(
                Ok(answer(status, 3)),
                &FinalAnswers::ClientErrorsAndRedirects,
                0,
            )
            .unwrap_err();
            assert!(!failure.is_permanent && failure.message.contains(&format!(" {status}: ")));
        }
        let large = judge(
            Ok(answer(200, MAX_STORED_BYTES + 1)),
            &FinalAnswers::ClientErrorsAndRedirects,
            0,
        )
        .unwrap();
        assert_eq!((large.status, large.body.len()), (200, 0));
    }
}
