//! The HTTP client that sends events to the user's applications.
//!
//! The URL comes from the configuration. A host name other than `localhost` that resolves to a
//! private address needs `allow_private`. Redirects are not followed.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use sekali_db::error::Result;
use sekali_model::event::StoredAnswer;
use sekali_model::request_error::RequestError;
use sekali_sources::forward::{Call, Calling, Forwarder};

use crate::client::{FetchClient, FetchLimits, FetchPolicy};

/// The default size limit of a response body.
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// Sends events to applications.
pub struct Applications {
    client: FetchClient,
}

impl Applications {
    /// Creates a client with the default settings.
    pub fn new() -> Result<Self> {
        Self::reading(MAX_ANSWER_BYTES)
    }

    /// Creates a client that also trusts the certificate authorities of a PEM file.
    pub fn trusting(pem: &[u8]) -> Result<Self> {
        Self::build(MAX_ANSWER_BYTES, Some(pem))
    }

    /// Creates a client with its own size limit for response bodies.
    pub fn reading(max_body_bytes: usize) -> Result<Self> {
        Self::build(max_body_bytes, None)
    }

    fn build(max_body_bytes: usize, further_roots: Option<&[u8]>) -> Result<Self> {
        let limits = FetchLimits {
            within: Duration::MAX,
            max_body_bytes,
            max_in_flight: 256,
            keep_alive: true,
        };
        Ok(Self {
            client: FetchClient::new(limits, further_roots)?,
        })
    }

    async fn send(&self, call: Call) -> Result<StoredAnswer, String> {
        let uri: http::Uri = call
            .url
            .parse()
            .map_err(|_| "the URL is invalid".to_owned())?;
        let host = uri.host().unwrap_or_default();
        let authority = uri.authority().map_or(host, http::uri::Authority::as_str);
        let policy = FetchPolicy::hosts([authority])?.allow_http();

        // A literal IP address or `localhost` is the operator's explicit choice, so it may be
        // private.
        let is_literal =
            host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        let policy = if call.allow_private || is_literal {
            policy.allow_private()
        } else {
            policy
        };

        let mut request = http::Request::new(Full::new(call.body));
        *request.method_mut() = http::Method::POST;
        *request.headers_mut() = call.headers;
        let answer = self
            .client
            .call(&call.url, &Arc::new(policy), request)
            .await
            .map_err(|error| sekali_model::error::chain(&error))?;

        let (parts, body) = answer.into_parts();
        let header = |(name, value): (&http::HeaderName, &http::HeaderValue)| {
            Some((name.as_str().to_owned(), value.to_str().ok()?.to_owned()))
        };
        // The status decides the result, even if the body is too large or cut off.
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
                Err(_) => Err(RequestError::Timeout(&format!("{timeout:?}")).to_string()),
            }
        })
    }
}
