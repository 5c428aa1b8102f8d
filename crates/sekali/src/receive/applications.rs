//! Requests to the applications behind: one for each event of a source that forwards.
//!
//! The address stands in the configuration. Where it names a host, what that resolves to is checked like any other: a name
//! that leads to a private network has to be allowed. Redirects are not followed.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::model::event::StoredAnswer;
use crate::sources::forward::{Call, Calling, Forwarder};
use http_body_util::Full;

use super::fetch::{FetchClient, FetchLimits, FetchPolicy};
use crate::model::error::Result;

/// How much of an answer is read.
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// Sends events to applications.
pub struct Applications {
    client: FetchClient,
}

impl Applications {
    /// Makes what connects to them.
    pub fn new() -> Result<Self> {
        Self::reading(MAX_ANSWER_BYTES)
    }

    /// Creates a client that also trusts the certificate authorities of a PEM file.
    pub fn trusting(pem: &[u8]) -> Result<Self> {
        Self::build(MAX_ANSWER_BYTES, Some(pem))
    }

    /// Makes what connects to them and reads so much of an answer.
    pub fn reading(max_body_bytes: usize) -> Result<Self> {
        Self::build(max_body_bytes, None)
    }

    fn build(max_body_bytes: usize, further_roots: Option<&[u8]>) -> Result<Self> {
        let limits = FetchLimits {
            within: Duration::MAX,
            max_body_bytes,
            max_in_flight: 256,
            keeps_open: true,
        };
        Ok(Self {
            client: FetchClient::new(limits, further_roots)?,
        })
    }

    async fn send(&self, call: Call) -> Result<StoredAnswer, String> {
        let uri: http::Uri = call
            .url
            .parse()
            .map_err(|_| "the url cannot be read".to_owned())?;
        let host = uri.host().unwrap_or_default();
        let authority = uri.authority().map_or(host, http::uri::Authority::as_str);
        let rule = FetchPolicy::hosts([authority])?.allow_http();
        // Whoever writes an address, or the name of this very machine, means it.
        let is_written =
            host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        let rule = if call.allow_private || is_written {
            rule.allow_private()
        } else {
            rule
        };
        let mut request = http::Request::new(Full::new(call.body));
        *request.method_mut() = http::Method::POST;
        *request.headers_mut() = call.headers;
        let answer = self
            .client
            .call(&call.url, &Arc::new(rule), request)
            .await
            .map_err(|error| crate::model::error::chain(&error))?;
        let (parts, body) = answer.into_parts();
        let header = |(name, value): (&http::HeaderName, &http::HeaderValue)| {
            Some((name.as_str().to_owned(), value.to_str().ok()?.to_owned()))
        };
        // What an application did is told by its status, also where the rest is too much or breaks off.
        Ok(StoredAnswer {
            status: parts.status.as_u16(),
            headers: parts.headers.iter().filter_map(header).collect(),
            body: body.unwrap_or_default().into(),
        })
    }
}

impl Forwarder for Applications {
    fn call(&self, call: Call) -> Calling<'_> {
        Box::pin(async move {
            let timeout = call.timeout;
            match tokio::time::timeout(timeout, self.send(call)).await {
                Ok(answer) => answer,
                Err(_) => Err(format!("the application took longer than {timeout:?}")),
            }
        })
    }
}
