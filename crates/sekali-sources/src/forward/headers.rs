//! The fixed headers of a forward or a destination.
//! Requests need them to get past a login in front of the application.
//!
//! Their values are secrets. They are added just before a request is sent, so they are never stored
//! or signed.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sekali_model::event::StoredAnswer;
use sekali_model::headers::is_credential;

use super::{Call, Calling, Forwarder};

/// The headers that Sekali or HTTP itself sets.
const RESERVED: &[&str] = &[
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "expect",
    "host",
    "idempotency-key",
    "sekali-signature",
    "traceparent",
    "transfer-encoding",
    "upgrade",
    "user-agent",
    "webhook-id",
    "webhook-signature",
    "webhook-timestamp",
];
/// The length from which a value is hidden.
/// A shorter one, such as `true`, occurs in answers by chance, and hiding it would garble them.
const MIN_HIDDEN_BYTES: usize = 8;
const ESCAPED_IN_URLS: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Headers that every request to one application gets. `Debug` shows only their names.
#[derive(Clone, Debug, Default)]
pub struct FixedHeaders(Arc<HeaderMap>);

impl FixedHeaders {
    /// Validates the names, and reads each value with `resolve`.
    pub fn read(
        written: &BTreeMap<String, String>,
        resolve: impl Fn(&str) -> Result<Vec<u8>, String>,
    ) -> Result<Self, String> {
        let mut headers = HeaderMap::new();
        for (name, reference) in written {
            // A whole header may have been pasted as the name, so the error does not quote it.
            let header: HeaderName = name
                .parse()
                .map_err(|_| "a name is invalid; write { Authorization = \"env:NAME\" }")?;
            if RESERVED.contains(&header.as_str()) || header.as_str().starts_with("x-sekali-") {
                return Err(format!("{name} is set by Sekali, and cannot be replaced"));
            }
            let value = resolve(reference)
                .and_then(|bytes| secret_value(&bytes))
                .map_err(|problem| format!("{name}: {problem}"))?;
            if headers.insert(header, value).is_some() {
                return Err(format!("{name} is written twice"));
            }
        }
        Ok(Self(Arc::new(headers)))
    }

    /// Returns a forwarder that adds these headers.
    /// They replace a sender's stored headers of the same names.
    pub fn added_to(&self, forwarder: Arc<dyn Forwarder>) -> Arc<dyn Forwarder> {
        if self.0.is_empty() {
            return forwarder;
        }
        Arc::new(WithHeaders {
            headers: self.clone(),
            forwarder,
        })
    }

    /// Replaces the headers' values in an answer with `***`.
    /// Error pages quote them, and answers are logged, stored and passed to the sender.
    ///
    /// In a 2xx answer only credentials are hidden, because its data may legitimately contain the
    /// value of `X-Account-Id`.
    fn hide_in(&self, mut answer: StoredAnswer) -> StoredAnswer {
        let mut secrets: Vec<String> = self
            .0
            .iter()
            .filter(|(name, _)| !answer.is_success() || is_login_header(name.as_str()))
            .flat_map(|(_, value)| quotable(value.to_str().unwrap_or_default()))
            .collect();
        // Replace longer forms first. Otherwise replacing a token would break up the whole value
        // that contains it.
        secrets.sort_by_key(|form| Reverse(form.len()));
        let hide = |text: &str| {
            secrets
                .iter()
                .fold(text.to_owned(), |text, secret| text.replace(secret, "***"))
        };

        for (name, value) in &mut answer.headers {
            if !name.eq_ignore_ascii_case("content-type") {
                *value = hide(value);
            }
        }
        for chunk in std::mem::take(&mut answer.body).utf8_chunks() {
            answer.body.extend(hide(chunk.valid()).bytes());
            answer.body.extend(chunk.invalid());
        }
        answer
    }
}

fn is_login_header(name: &str) -> bool {
    is_credential(name)
        || ["auth", "bypass", "key"]
            .iter()
            .any(|mark| name.contains(mark))
}

/// Lists the forms in which an answer may quote a value.
///
/// It may quote the whole value, or only the token of `Bearer TOKEN` or `cookie=TOKEN`.
/// Each may be unchanged, have its slashes escaped as in PHP's JSON, or be percent-encoded.
fn quotable(value: &str) -> impl Iterator<Item = String> {
    let tokens = value.split([' ', '=', ';']).skip(1);
    tokens
        .chain([value])
        .filter(|form| form.len() >= MIN_HIDDEN_BYTES)
        .flat_map(|form| {
            let in_url = utf8_percent_encode(form, ESCAPED_IN_URLS).to_string();
            [form.to_owned(), form.replace('/', "\\/"), in_url]
        })
}

fn secret_value(bytes: &[u8]) -> Result<HeaderValue, String> {
    let bytes = bytes
        .strip_prefix("\u{feff}".as_bytes())
        .unwrap_or(bytes)
        .trim_ascii();
    if bytes.is_empty() {
        return Err("its value is empty".into());
    }
    match HeaderValue::from_bytes(bytes) {
        Ok(mut value) if bytes.is_ascii() => {
            value.set_sensitive(true);
            Ok(value)
        }
        _ => Err("its value must be one line of printable ASCII".into()),
    }
}

struct WithHeaders {
    headers: FixedHeaders,
    forwarder: Arc<dyn Forwarder>,
}

impl Forwarder for WithHeaders {
    fn call(&self, mut call: Call) -> Calling<'_> {
        call.headers.extend(HeaderMap::clone(&self.headers.0));
        Box::pin(async move { Ok(self.headers.hide_in(self.forwarder.call(call).await?)) })
    }
}
