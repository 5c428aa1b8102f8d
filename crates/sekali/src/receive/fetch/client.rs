//! The client itself: a connection for every request, over TLS unless the rule allows otherwise.
//!
//! A name is resolved once for a connection, which goes to an address that was checked: an answer of the name server cannot
//! change in between. Connections are kept only where that is asked for: documents are cached, so requests for them are rare.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{HeaderValue, Uri, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls;
use tokio_rustls::rustls::pki_types::ServerName;

use super::address::is_public;
use super::open::{IdleConnections, Open, Purpose};
use super::rule::{CheckedUrl, FetchPolicy};
use super::tls::tls_connector;
use super::{Fetch, FetchError, FetchRequest, Fetching, Method};
use crate::model::error::{Error, Result};

/// How the receiver calls itself.
const USER_AGENT: &str = concat!("sekali/", env!("CARGO_PKG_VERSION"));
/// After how long the next address of a host is tried, so that one that swallows everything does not use up the time.
const CONNECT_WITHIN: Duration = Duration::from_secs(2);

/// How much a request may take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchLimits {
    /// The time from the call to the last byte of the answer.
    pub(crate) within: Duration,
    /// The size of an answer.
    pub(crate) max_body_bytes: usize,
    /// How many requests run at once; one more waits, in its own time.
    pub(crate) max_in_flight: usize,
    /// Whether connections are kept for the next request.
    pub(crate) keeps_open: bool,
}

impl Default for FetchLimits {
    fn default() -> Self {
        Self {
            within: Duration::from_secs(5),
            max_body_bytes: 256 << 10,
            max_in_flight: 8,
            keeps_open: false,
        }
    }
}

/// A body, or why it was not read to its end.
type Body = Result<Bytes, FetchError>;

/// Asks servers of the internet.
pub(crate) struct FetchClient {
    limits: FetchLimits,
    tls: TlsConnector,
    pub(super) places: Semaphore,
    kept: IdleConnections,
}

impl FetchClient {
    /// Creates a client that trusts the usual authorities, and those of a PEM file where there is one.
    pub(crate) fn new(limits: FetchLimits, further_roots: Option<&[u8]>) -> Result<Self> {
        let tls = tls_connector(further_roots);
        Ok(Self {
            limits,
            tls: tls.map_err(|problem| Error::config("keys.ca_file", problem))?,
            places: Semaphore::new(limits.max_in_flight),
            kept: IdleConnections::default(),
        })
    }

    async fn ask(&self, request: &FetchRequest) -> Result<Bytes, FetchError> {
        let answer = self
            .call(&request.url, &request.rule, outgoing(request))
            .await?;
        if answer.status().is_success() {
            answer.into_body()
        } else {
            Err(FetchError::Status(answer.status().as_u16()))
        }
    }

    /// Sends a request to a URL that a rule allows, and returns the answer whatever it says.
    pub(crate) async fn call(
        &self,
        url: &str,
        rule: &FetchPolicy,
        mut request: http::Request<Full<Bytes>>,
    ) -> Result<http::Response<Body>, FetchError> {
        let target = rule.target(url)?;
        // The semaphore is never closed.
        let _place = self.places.acquire().await.map_err(connection)?;
        address(&mut request, &target)?;
        let keeps_open = self.limits.keeps_open;
        if !keeps_open {
            let close = HeaderValue::from_static("close");
            request.headers_mut().insert(header::CONNECTION, close);
        }
        let purpose = (
            target.authority.clone(),
            target.is_tls,
            rule.allows_private(),
        );
        let (mut open, answer) = match self.ask_again(&purpose, &request).await {
            Some(answered) => answered,
            None => {
                let mut open = self.open(target, rule).await?;
                let answer = open.send(request).await.map_err(connection)?;
                (open, answer)
            }
        };
        let (parts, body) = answer.into_parts();
        let body = read(body, self.limits.max_body_bytes).await;
        if keeps_open && body.is_ok() && open.is_ready().await {
            self.kept.put(purpose, open);
        }
        Ok(http::Response::from_parts(parts, body))
    }

    /// Sends a request over a connection that was kept, where there is one that still works.
    async fn ask_again(
        &self,
        purpose: &Purpose,
        request: &http::Request<Full<Bytes>>,
    ) -> Option<(Open, http::Response<Incoming>)> {
        let mut open = self.kept.take(purpose)?;
        let answer = open.send(request.clone()).await.ok()?;
        Some((open, answer))
    }

    async fn open(&self, target: CheckedUrl, rule: &FetchPolicy) -> Result<Open, FetchError> {
        let stream = connect(&target, rule.allows_private()).await?;
        let opened = if target.is_tls {
            let name = ServerName::try_from(target.host).map_err(connection)?;
            let stream = self.tls.connect(name, stream).await.map_err(handshake)?;
            Open::new(stream).await
        } else {
            Open::new(stream).await
        };
        opened.map_err(connection)
    }
}

impl Fetch for FetchClient {
    fn fetch(&self, request: FetchRequest) -> Fetching<'_> {
        Box::pin(async move {
            timeout(self.limits.within, self.ask(&request))
                .await
                .unwrap_or(Err(FetchError::Timeout))
        })
    }
}

/// Connects to the first address of a host that answers. One address that may not be asked spoils the host.
async fn connect(target: &CheckedUrl, allows_private: bool) -> Result<TcpStream, FetchError> {
    let addresses: Vec<SocketAddr> = lookup_host((target.host.as_str(), target.port))
        .await
        .map_err(connection)?
        .collect();
    if !allows_private && !addresses.iter().all(|address| is_public(address.ip())) {
        return Err(FetchError::AddressNotAllowed);
    }
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    for address in addresses {
        match timeout(CONNECT_WITHIN, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => last = error,
            Err(elapsed) => last = elapsed.into(),
        }
    }
    Err(connection(last))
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

/// Writes the target into a request, and what every request says.
fn address(
    request: &mut http::Request<Full<Bytes>>,
    target: &CheckedUrl,
) -> Result<(), FetchError> {
    *request.uri_mut() = target.path.parse::<Uri>().map_err(connection)?;
    let host = HeaderValue::from_str(&target.authority).map_err(connection)?;
    let headers = request.headers_mut();
    headers.insert(header::HOST, host);
    headers.insert(header::USER_AGENT, HeaderValue::from_static(USER_AGENT));
    Ok(())
}

async fn read(mut body: Incoming, max_body_bytes: usize) -> Body {
    let mut bytes = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(connection)?.into_data() else {
            continue;
        };
        if bytes.len() + data.len() > max_body_bytes {
            return Err(FetchError::TooLarge);
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes.freeze())
}

fn connection(cause: impl std::error::Error + Send + Sync + 'static) -> FetchError {
    FetchError::Connection(Arc::new(cause))
}

/// Tells a host that proves nothing from a connection that breaks during the handshake.
fn handshake(error: io::Error) -> FetchError {
    match error.downcast::<rustls::Error>() {
        Ok(error) => FetchError::Tls(Arc::new(error)),
        Err(error) => connection(error),
    }
}
