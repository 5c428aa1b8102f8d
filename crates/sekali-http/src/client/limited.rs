//! The HTTP client that enforces a policy and limits.
//! It uses TLS unless the policy allows plain HTTP.
//!
//! Connection reuse is optional, since key documents are cached and rarely fetched.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, header};
use http_body_util::Full;
use sekali_db::error::{Error, Result};
use sekali_model::timings::Timeout;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::connector::Connector;
use super::policy::{CheckedUrl, FetchPolicy};
use super::tls::tls_connector;
use super::transport::{OutgoingRequest, ReceivedResponse, Transport};
use super::{DocumentFetcher, FetchError, FetchInFlight, FetchRequest, Method};

const USER_AGENT: &str = concat!("sekali/", env!("CARGO_PKG_VERSION"));
/// The connect timeout per address, so that an unresponsive address leaves time to try the next.
const CONNECT_TIMEOUT: Timeout = Timeout::seconds(2);

/// The limits on the requests of one client.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    /// The timeout of a document's fetch, from the call to the last byte of the answer.
    pub within: Duration,
    /// The size limit of a response body.
    pub max_body_bytes: usize,
    /// The limit on concurrent requests. Waiting for a permit counts towards the timeout.
    pub max_in_flight: usize,
    /// Whether connections are kept for the next request.
    pub keep_alive: bool,
}

impl Default for FetchLimits {
    fn default() -> Self {
        Self {
            within: Duration::from_secs(5),
            max_body_bytes: 256 << 10,
            max_in_flight: 8,
            keep_alive: false,
        }
    }
}

/// An HTTP client that enforces a [`FetchPolicy`].
pub struct FetchClient {
    limits: FetchLimits,
    pub(super) permits: Semaphore,
    /// An address is checked only when connecting, so the two kinds of policy must not share a
    /// pool.
    public_only: Transport,
    any_address: Transport,
}

impl FetchClient {
    /// Creates a client that trusts the public certificate authorities and those in `further_roots`
    /// (PEM).
    pub fn new(limits: FetchLimits, further_roots: Option<&[u8]>) -> Result<Self> {
        let tls = tls_connector(further_roots)
            .map_err(|problem| Error::config("keys.ca_file", problem))?;
        let transport = |allows_private| {
            let connector = Connector {
                tls: tls.clone(),
                allows_private,
                timeout_per_address: CONNECT_TIMEOUT.get(),
            };
            Transport::new(connector, limits.max_body_bytes)
        };
        Ok(Self {
            limits,
            permits: Semaphore::new(limits.max_in_flight),
            public_only: transport(false),
            any_address: transport(true),
        })
    }

    async fn fetch_body(&self, request: &FetchRequest) -> Result<Bytes, FetchError> {
        let answer = self
            .call(&request.url, &request.policy, outgoing(request))
            .await?;
        if answer.status().is_success() {
            answer.into_body()
        } else {
            Err(FetchError::Status(answer.status().as_u16()))
        }
    }

    /// Sends a request if the policy allows the URL. Returns the response whatever its status.
    pub async fn call(
        &self,
        url: &str,
        policy: &FetchPolicy,
        mut request: OutgoingRequest,
    ) -> Result<ReceivedResponse, FetchError> {
        let target = policy.target(url)?;

        // The semaphore is never closed.
        let _permit = self.permits.acquire().await.map_err(FetchError::exchange)?;
        set_target(&mut request, &target)?;

        let transport = if policy.allows_private() {
            &self.any_address
        } else {
            &self.public_only
        };
        if self.limits.keep_alive {
            transport.send_or_resend(request).await
        } else {
            transport.send_and_close(request).await
        }
    }
}

impl DocumentFetcher for FetchClient {
    fn fetch(&self, request: FetchRequest) -> FetchInFlight<'_> {
        Box::pin(async move {
            timeout(self.limits.within, self.fetch_body(&request))
                .await
                .unwrap_or(Err(FetchError::Timeout))
        })
    }
}

fn outgoing(request: &FetchRequest) -> OutgoingRequest {
    let method = match request.method {
        Method::Get => http::Method::GET,
        Method::Post => http::Method::POST,
    };
    let body = request.body.clone();
    let is_json = body.is_some();
    let mut outgoing = http::Request::new(Full::new(body.unwrap_or_default()));
    *outgoing.method_mut() = method;

    let headers = outgoing.headers_mut();
    headers.insert(header::ACCEPT, HeaderValue::from_static("*/*"));
    if is_json {
        let json = HeaderValue::from_static("application/json");
        headers.insert(header::CONTENT_TYPE, json);
    }
    outgoing
}

/// Sets the URI and the `Host` and `User-Agent` headers.
fn set_target(request: &mut OutgoingRequest, target: &CheckedUrl) -> Result<(), FetchError> {
    *request.uri_mut() = target.uri().map_err(FetchError::exchange)?;
    let host =
        HeaderValue::from_bytes(target.authority.as_bytes()).map_err(FetchError::exchange)?;
    let headers = request.headers_mut();
    headers.insert(header::HOST, host);
    headers.insert(header::USER_AGENT, HeaderValue::from_static(USER_AGENT));
    Ok(())
}
