//! The HTTP client. It uses TLS unless the policy allows plain HTTP.
//!
//! The client resolves the host once per connection and connects to an address that it checked, which prevents DNS
//! rebinding. Connection reuse is optional, since key documents are cached and rarely fetched.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{HeaderValue, Uri, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use sekali_db::error::{Error, Result};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::{TlsConnector, rustls};

use super::address::is_public;
use super::policy::{CheckedUrl, FetchPolicy};
use super::pool::{Connection, IdleConnections, PoolKey};
use super::tls::tls_connector;
use super::{Fetch, FetchError, FetchRequest, Fetching, Method};

const USER_AGENT: &str = concat!("sekali/", env!("CARGO_PKG_VERSION"));
/// The connect timeout per address, so that an unresponsive address leaves time to try the next.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The limits on the requests of one client.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    /// The time from the call to the last byte of the answer.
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

/// A body, or why it was not read to its end.
type Body = Result<Bytes, FetchError>;

/// An HTTP client that enforces a [`FetchPolicy`].
pub struct FetchClient {
    limits: FetchLimits,
    tls: TlsConnector,
    pub(super) permits: Semaphore,
    idle: IdleConnections,
}

impl FetchClient {
    /// Creates a client that trusts the public certificate authorities and those in `further_roots` (PEM).
    pub fn new(limits: FetchLimits, further_roots: Option<&[u8]>) -> Result<Self> {
        let tls = tls_connector(further_roots);
        Ok(Self {
            limits,
            tls: tls.map_err(|problem| Error::config("keys.ca_file", problem))?,
            permits: Semaphore::new(limits.max_in_flight),
            idle: IdleConnections::default(),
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
        mut request: http::Request<Full<Bytes>>,
    ) -> Result<http::Response<Body>, FetchError> {
        let target = policy.target(url)?;
        // The semaphore is never closed.
        let _permit = self.permits.acquire().await.map_err(connection_error)?;
        set_target(&mut request, &target)?;
        let keep_alive = self.limits.keep_alive;
        if !keep_alive {
            let close = HeaderValue::from_static("close");
            request.headers_mut().insert(header::CONNECTION, close);
        }
        let key = PoolKey {
            authority: target.authority.clone(),
            is_tls: target.is_tls,
            allows_private: policy.allows_private(),
        };
        let (mut connection, answer) = match self.send_on_idle(&key, &request).await {
            Some(answered) => answered,
            None => {
                let mut connection = self.connect_to(target, policy).await?;
                let answer = connection.send(request).await.map_err(connection_error)?;
                (connection, answer)
            }
        };
        let (parts, body) = answer.into_parts();
        let body = read(body, self.limits.max_body_bytes).await;
        if keep_alive && body.is_ok() && connection.is_ready().await {
            self.idle.put(key, connection);
        }
        Ok(http::Response::from_parts(parts, body))
    }

    /// Sends a request on an idle connection. Returns `None` if there is none or it fails.
    async fn send_on_idle(
        &self,
        key: &PoolKey,
        request: &http::Request<Full<Bytes>>,
    ) -> Option<(Connection, http::Response<Incoming>)> {
        let mut connection = self.idle.take(key)?;
        let answer = connection.send(request.clone()).await.ok()?;
        Some((connection, answer))
    }

    async fn connect_to(
        &self,
        target: CheckedUrl,
        policy: &FetchPolicy,
    ) -> Result<Connection, FetchError> {
        let stream = connect(&target, policy.allows_private()).await?;
        let opened = if target.is_tls {
            let name = ServerName::try_from(target.host).map_err(connection_error)?;
            let stream = self
                .tls
                .connect(name, stream)
                .await
                .map_err(handshake_error)?;
            Connection::new(stream).await
        } else {
            Connection::new(stream).await
        };
        opened.map_err(connection_error)
    }
}

impl Fetch for FetchClient {
    fn fetch(&self, request: FetchRequest) -> Fetching<'_> {
        Box::pin(async move {
            timeout(self.limits.within, self.fetch_body(&request))
                .await
                .unwrap_or(Err(FetchError::Timeout))
        })
    }
}

/// Connects to the first reachable address of a host. Refuses the host if any of its addresses is not allowed.
async fn connect(target: &CheckedUrl, allows_private: bool) -> Result<TcpStream, FetchError> {
    let addresses: Vec<SocketAddr> = lookup_host((target.host.as_str(), target.port))
        .await
        .map_err(connection_error)?
        .collect();
    if !allows_private && !addresses.iter().all(|address| is_public(address.ip())) {
        return Err(FetchError::AddressNotAllowed);
    }
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    for address in addresses {
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => last = error,
            Err(elapsed) => last = elapsed.into(),
        }
    }
    Err(connection_error(last))
}

fn outgoing(request: &FetchRequest) -> http::Request<Full<Bytes>> {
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

/// Sets the path and the `Host` and `User-Agent` headers.
fn set_target(
    request: &mut http::Request<Full<Bytes>>,
    target: &CheckedUrl,
) -> Result<(), FetchError> {
    *request.uri_mut() = target.path.parse::<Uri>().map_err(connection_error)?;
    let host = HeaderValue::from_str(&target.authority).map_err(connection_error)?;
    let headers = request.headers_mut();
    headers.insert(header::HOST, host);
    headers.insert(header::USER_AGENT, HeaderValue::from_static(USER_AGENT));
    Ok(())
}

async fn read(mut body: Incoming, max_body_bytes: usize) -> Body {
    let mut bytes = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(connection_error)?.into_data() else {
            continue;
        };
        if bytes.len() + data.len() > max_body_bytes {
            return Err(FetchError::TooLarge);
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes.freeze())
}

fn connection_error(cause: impl std::error::Error + Send + Sync + 'static) -> FetchError {
    FetchError::Connection(Arc::new(cause))
}

/// Distinguishes a TLS error from a connection that broke during the handshake.
fn handshake_error(error: io::Error) -> FetchError {
    match error.downcast::<rustls::Error>() {
        Ok(error) => FetchError::Tls(Arc::new(error)),
        Err(error) => connection_error(error),
    }
}
