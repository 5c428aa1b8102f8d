//! Outgoing HTTP requests, protected against server-side request forgery.
//!
//! The receiver fetches key documents and confirms subscriptions. The URL may come from an
//! unverified delivery, so every request has a [`FetchPolicy`] that lists the allowed hosts. The
//! resolved address is checked too. Redirects are not followed, and time, size and concurrency are
//! limited. The caller interprets the response.
//!
//! [`FetchClient`] applies the policy and the limits.
//! [`Transport`] sends the request, and [`Connector`] checks addresses.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use sekali_model::request_error::RequestError;

mod address;
mod cache;
mod connector;
mod limited;
#[cfg(debug_assertions)]
mod loopback;
mod policy;
mod stream;
mod tls;
mod transport;

pub(crate) use address::is_public;
pub(crate) use cache::{CacheLifetimes, KeyCache};
pub use connector::{Connector, port_of};
pub use limited::{FetchClient, FetchLimits};
pub use policy::FetchPolicy;
pub use tls::{crypto_provider, tls_connector};
pub use transport::Transport;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Method {
    Get,
    /// Any body is sent as JSON.
    Post,
}

/// A request with its policy. It is also the cache key of the document.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct FetchRequest {
    pub(crate) method: Method,
    pub(crate) url: String,
    /// JSON. It may contain credentials, so it is never logged.
    pub(crate) body: Option<Bytes>,
    pub(crate) policy: Arc<FetchPolicy>,
}

impl FetchRequest {
    pub(crate) fn get(url: impl Into<String>, policy: Arc<FetchPolicy>) -> Self {
        Self {
            method: Method::Get,
            url: url.into(),
            body: None,
            policy,
        }
    }

    /// Creates a POST request with a JSON body.
    pub(crate) fn post(url: impl Into<String>, body: Bytes, policy: Arc<FetchPolicy>) -> Self {
        Self {
            method: Method::Post,
            url: url.into(),
            body: Some(body),
            policy,
        }
    }
}

impl fmt::Debug for FetchRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let body = self.body.as_ref().map(|_| "***");
        f.debug_struct("FetchRequest")
            .field("method", &self.method)
            .field("url", &self.url)
            .field("body", &body)
            .field("policy", &self.policy)
            .finish()
    }
}

/// A fetch in flight.
pub(crate) type FetchInFlight<'a> =
    Pin<Box<dyn Future<Output = Result<Bytes, FetchError>> + Send + 'a>>;

/// Fetches documents. Tests use a fake.
pub(crate) trait DocumentFetcher: Send + Sync {
    /// Returns the body of a 2xx response.
    fn fetch(&self, request: FetchRequest) -> FetchInFlight<'_>;
}

/// A connection or TLS error, shared by all requests that waited for the same fetch.
pub(crate) type SharedError = Arc<dyn std::error::Error + Send + Sync>;

/// Why a fetch failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FetchError {
    /// The policy does not allow the URL. Nothing was sent.
    #[error("the URL's scheme, host or port is not allowed")]
    HostNotAllowed,
    /// The host resolves to an address that is not public. Nothing was sent.
    #[error("{}", RequestError::PrivateAddress)]
    AddressNotAllowed,
    /// A rate or concurrency limit was reached. Nothing was sent.
    #[error("too many key fetches")]
    Throttled,
    /// The timeout passed while waiting for a permit or for the complete response.
    #[error("the request timed out")]
    Timeout,
    /// The body is larger than the limit.
    #[error("the response is too large")]
    TooLarge,
    /// The status is not 2xx. That includes redirects.
    #[error("the server answered {0}")]
    Status(u16),
    /// The TLS handshake failed, for example on an invalid certificate.
    #[error("{}", RequestError::Tls)]
    Tls(#[source] SharedError),
    /// The host could not be resolved or reached. Nothing was sent.
    #[error("{}", RequestError::Connection)]
    Connect(#[source] SharedError),
    /// The connection broke, or the server did not answer in HTTP.
    #[error("{}", RequestError::Connection)]
    Exchange(#[source] SharedError),
}

impl FetchError {
    fn exchange(cause: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Exchange(Arc::new(cause))
    }

    /// Returns the stable code.
    pub(crate) fn code(&self) -> &'static str {
        match self {
            Self::HostNotAllowed => "host_not_allowed",
            Self::AddressNotAllowed => "address_not_allowed",
            Self::Throttled => "throttled",
            Self::Timeout => "timeout",
            Self::TooLarge => "too_large",
            Self::Status(_) => "status",
            Self::Tls(_) => "tls",
            Self::Connect(_) | Self::Exchange(_) => "connection",
        }
    }
}

#[cfg(test)]
mod tests;
