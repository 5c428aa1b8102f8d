//! HTTP connections and the pool of idle ones.
//!
//! A host is resolved and checked only when connecting, so connections have a short lifetime to pick up DNS changes. A
//! server may close an idle connection at any time. If a reused connection fails before a response arrives, the client
//! sends the request again on a new one.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::AbortHandle;

/// The size limit of a response's status line and headers.
const MAX_HEAD_BYTES: usize = 64 << 10;
/// The age after which a connection is not reused.
const MAX_AGE: Duration = Duration::from_secs(60);
/// How long an idle connection stays reusable.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// The limit on idle connections per host.
const MAX_IDLE: usize = 64;

/// An HTTP connection. Dropping it closes it.
pub(super) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    driver: AbortHandle,
    since: Instant,
    used_at: Instant,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Connection {
    /// Starts HTTP/1 on a stream.
    pub(super) async fn new<S>(stream: S) -> hyper::Result<Self>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let mut builder = Builder::new();
        builder.max_buf_size(MAX_HEAD_BYTES);
        let (sender, driver) = builder.handshake(TokioIo::new(stream)).await?;
        // Connection errors reach the caller through the response.
        let driver = tokio::spawn(async move { drop(driver.await) });
        Ok(Self {
            sender,
            driver: driver.abort_handle(),
            since: Instant::now(),
            used_at: Instant::now(),
        })
    }

    /// Sends a request. An error means that no response arrived.
    pub(super) async fn send(
        &mut self,
        request: http::Request<Full<Bytes>>,
    ) -> hyper::Result<http::Response<Incoming>> {
        self.sender.ready().await?;
        self.sender.send_request(request).await
    }

    /// Returns whether the connection can take another request. Read the last response first.
    pub(super) async fn is_ready(&mut self) -> bool {
        self.sender.ready().await.is_ok()
    }

    fn is_usable(&self) -> bool {
        let is_young = self.since.elapsed() < MAX_AGE && self.used_at.elapsed() < IDLE_TIMEOUT;
        is_young && !self.sender.is_closed()
    }
}

/// Identifies the connections that can be used for the same requests.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct PoolKey {
    pub(super) authority: String,
    pub(super) is_tls: bool,
    pub(super) allows_private: bool,
}

/// Connections that wait for the next request.
#[derive(Default)]
pub(super) struct IdleConnections(Mutex<HashMap<PoolKey, Vec<Connection>>>);

impl IdleConnections {
    /// Takes the most recently used connection.
    pub(super) fn take(&self, key: &PoolKey) -> Option<Connection> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let idle = all.get_mut(key)?;
        idle.retain(Connection::is_usable);
        idle.pop()
    }

    /// Returns a connection to the pool. Its last response must have been read completely.
    pub(super) fn put(&self, key: PoolKey, mut connection: Connection) {
        connection.used_at = Instant::now();
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let idle = all.entry(key).or_default();
        if idle.len() < MAX_IDLE && connection.is_usable() {
            idle.push(connection);
        }
    }
}
