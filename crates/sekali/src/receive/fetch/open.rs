//! Open connections, and those that are kept for the next request to the same host.
//!
//! What a name leads to is checked when a connection is made. None is used for long, so that a name which leads elsewhere by then
//! is noticed. A server may close one at any moment: what breaks on a kept connection before anything was answered is sent again
//! over a new one.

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

/// How much of an answer's head is read.
const MAX_HEAD_BYTES: usize = 64 << 10;
/// For how long a connection is used, and how long it waits for the next request.
const USED_FOR: Duration = Duration::from_secs(60);
const IDLE_FOR: Duration = Duration::from_secs(15);
/// How many wait for one host.
const MAX_IDLE: usize = 64;

/// An open connection; it ends when it is dropped.
pub(super) struct Open {
    sender: SendRequest<Full<Bytes>>,
    driver: AbortHandle,
    since: Instant,
    used_at: Instant,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Open {
    /// Speaks HTTP over a connection.
    pub(super) async fn new<S>(stream: S) -> hyper::Result<Self>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let mut builder = Builder::new();
        builder.max_buf_size(MAX_HEAD_BYTES);
        let (sender, driver) = builder.handshake(TokioIo::new(stream)).await?;
        // What goes wrong with the connection shows in the answer.
        let driver = tokio::spawn(async move { drop(driver.await) });
        Ok(Self {
            sender,
            driver: driver.abort_handle(),
            since: Instant::now(),
            used_at: Instant::now(),
        })
    }

    /// Sends a request; the error says that nothing was answered.
    pub(super) async fn send(
        &mut self,
        request: http::Request<Full<Bytes>>,
    ) -> hyper::Result<http::Response<Incoming>> {
        self.sender.ready().await?;
        self.sender.send_request(request).await
    }

    /// Tells whether it can take another request, once its last answer was read.
    pub(super) async fn is_ready(&mut self) -> bool {
        self.sender.ready().await.is_ok()
    }

    fn is_usable(&self) -> bool {
        let is_young = self.since.elapsed() < USED_FOR && self.used_at.elapsed() < IDLE_FOR;
        is_young && !self.sender.is_closed()
    }
}

/// What a connection was made for: the host with its port, whether over TLS, and whether it may be inside of a network.
pub(super) type Purpose = (String, bool, bool);

/// Connections that wait for the next request.
#[derive(Default)]
pub(super) struct IdleConnections(Mutex<HashMap<Purpose, Vec<Open>>>);

impl IdleConnections {
    /// Takes the one that was used last.
    pub(super) fn take(&self, purpose: &Purpose) -> Option<Open> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let kept = all.get_mut(purpose)?;
        kept.retain(Open::is_usable);
        kept.pop()
    }

    /// Keeps one whose last answer was read to its end.
    pub(super) fn put(&self, purpose: Purpose, mut open: Open) {
        open.used_at = Instant::now();
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let kept = all.entry(purpose).or_default();
        if kept.len() < MAX_IDLE && open.is_usable() {
            kept.push(open);
        }
    }
}
