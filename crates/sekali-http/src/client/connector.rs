//! Opens connections for hyper-util's client: resolves the host, checks its addresses, connects and
//! starts TLS.
//!
//! A host is resolved once per connection, and only those addresses are tried, which prevents DNS
//! rebinding. This replaces hyper-util's `HttpConnector`, which does not show a literal IP address
//! to its resolver.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::Uri;
use http::uri::Scheme;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::{TlsConnector, rustls};

use super::FetchError;
use super::address::is_public;
use super::stream::Stream;

/// The time limit of a TLS handshake.
///
/// A request's own timeout is not enough. If another connection becomes idle first, the request
/// uses that one, and the pool finishes the new connection in the background.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);

/// How connections are opened.
#[derive(Clone)]
pub struct Connector {
    /// Verifies the servers of `https` URLs.
    pub tls: TlsConnector,
    /// Whether a host may have addresses outside of the public internet.
    pub allows_private: bool,
    /// How long to wait for one address before the next is tried.
    pub timeout_per_address: Duration,
}

impl Connector {
    async fn open(&self, uri: &Uri) -> Result<Stream, FetchError> {
        let is_tls = uri.scheme() == Some(&Scheme::HTTPS);
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = port_of(uri).map_err(connect_error)?;

        let addresses = self.resolve(host, port).await?;
        let socket = self.connect(addresses).await.map_err(connect_error)?;
        socket.set_nodelay(true).map_err(connect_error)?;
        if !is_tls {
            return Ok(Stream::new(socket));
        }

        let name = ServerName::try_from(host.to_owned()).map_err(connect_error)?;
        timeout(HANDSHAKE_TIMEOUT, self.tls.connect(name, socket))
            .await
            .map_err(connect_error)?
            .map(Stream::new)
            .map_err(handshake_error)
    }

    /// Returns the addresses of a name or a literal address.
    /// Refuses the host if any of them is not allowed.
    async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, FetchError> {
        let is_private_literal = host.parse().is_ok_and(|ip| !is_public(ip));
        if !self.allows_private && is_private_literal {
            return Err(FetchError::AddressNotAllowed);
        }
        #[cfg(debug_assertions)]
        super::loopback::require_in_tests(host);

        let found = lookup_host((host, port)).await.map_err(connect_error)?;
        let addresses: Vec<_> = found.collect();
        if !self.allows_private && !addresses.iter().all(|address| is_public(address.ip())) {
            return Err(FetchError::AddressNotAllowed);
        }
        Ok(addresses)
    }

    /// Connects to the first address that is reachable.
    async fn connect(&self, addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
        let mut last = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
        for address in addresses {
            match timeout(self.timeout_per_address, TcpStream::connect(address)).await {
                Ok(Ok(socket)) => return Ok(socket),
                Ok(Err(error)) => last = error,
                Err(elapsed) => last = elapsed.into(),
            }
        }
        Err(last)
    }
}

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = FetchError;
    type Future = BoxFuture<'static, Result<Self::Response, FetchError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), FetchError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { connector.open(&uri).await.map(TokioIo::new) })
    }
}

/// Returns the port of an `http` or `https` URL, or the default of its scheme if it has none.
///
/// [`Uri`] accepts a port such as 80800 and then reports none, which must not lead to the default.
pub fn port_of(uri: &Uri) -> io::Result<u16> {
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    let after_host = authority.rsplit(['@', ']']).next().unwrap_or_default();
    let written = after_host.split_once(':').map_or("", |(_, port)| port);

    if written.is_empty() {
        let is_tls = uri.scheme() == Some(&Scheme::HTTPS);
        return Ok(if is_tls { 443 } else { 80 });
    }
    uri.port_u16().ok_or_else(|| {
        let problem = format!("the URL's port {written} is not a number up to 65535");
        io::Error::new(io::ErrorKind::InvalidInput, problem)
    })
}

fn connect_error(cause: impl std::error::Error + Send + Sync + 'static) -> FetchError {
    FetchError::Connect(Arc::new(cause))
}

/// Distinguishes a TLS error from a connection that broke during the handshake.
fn handshake_error(error: io::Error) -> FetchError {
    match error.downcast::<rustls::Error>() {
        Ok(error) => FetchError::Tls(Arc::new(error)),
        Err(error) => connect_error(error),
    }
}
