//! Sends HTTP/1 requests with hyper-util's client. It follows no redirect and uses no proxy.
//!
//! It takes any URL and has no timeout.
//! For a URL that a sender can influence, use [`FetchClient`](super::FetchClient).

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use http::{HeaderValue, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioTimer};

use super::FetchError;
use super::connector::Connector;
use super::stream::StreamState;

/// The size limit of a response's status line and headers.
const MAX_HEAD_BYTES: usize = 64 << 10;
/// How long an idle connection stays reusable.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// The age after which a connection does not return to the pool.
/// With [`IDLE_TIMEOUT`], a request uses an address that was resolved within the last minute.
const MAX_AGE: Duration = Duration::from_secs(45);
/// The limit on idle connections per host.
const MAX_IDLE: usize = 64;

pub(super) type OutgoingRequest = http::Request<Full<Bytes>>;
/// A response with its body, or with the reason why the body was not read to its end.
pub(super) type ReceivedResponse = http::Response<Result<Bytes, FetchError>>;

/// Sends requests, whose URIs must be absolute, over the connections of one [`Connector`].
pub struct Transport {
    pooled: Client<Connector, Full<Bytes>>,
    unpooled: Client<Connector, Full<Bytes>>,
    max_body_bytes: usize,
    pub(super) max_age: Duration,
}

/// A request that got no response.
struct RequestFailure {
    error: FetchError,
    /// Whether its connection came from the pool, so that the server may have closed it as idle.
    was_reused: bool,
}

impl Transport {
    /// Creates a transport with an empty pool.
    /// `max_body_bytes` is the size limit of a response body.
    pub fn new(connector: Connector, max_body_bytes: usize) -> Self {
        let client = |max_idle| {
            Client::builder(TokioExecutor::new())
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(IDLE_TIMEOUT)
                .pool_max_idle_per_host(max_idle)
                .http1_max_buf_size(MAX_HEAD_BYTES)
                .build(connector.clone())
        };
        Self {
            pooled: client(MAX_IDLE),
            unpooled: client(0),
            max_body_bytes,
            max_age: MAX_AGE,
        }
    }

    /// Sends a request on a pooled connection. The server gets it at most once.
    pub async fn send(&self, request: OutgoingRequest) -> Result<ReceivedResponse, FetchError> {
        let sent = self.exchange(&self.pooled, request).await;
        sent.map_err(|failure| failure.error)
    }

    /// Sends a request on a pooled connection, and once more on a new one if a reused connection
    /// fails before the response. A server may close an idle connection at any time. The price is
    /// that the server may get the request twice.
    pub(super) async fn send_or_resend(
        &self,
        request: OutgoingRequest,
    ) -> Result<ReceivedResponse, FetchError> {
        match self.exchange(&self.pooled, request.clone()).await {
            Ok(response) => Ok(response),
            Err(failure) if failure.was_reused => self.send_and_close(request).await,
            Err(failure) => Err(failure.error),
        }
    }

    /// Sends a request on a new connection, which is closed afterwards.
    pub(super) async fn send_and_close(
        &self,
        mut request: OutgoingRequest,
    ) -> Result<ReceivedResponse, FetchError> {
        let close = HeaderValue::from_static("close");
        request.headers_mut().insert(header::CONNECTION, close);
        let sent = self.exchange(&self.unpooled, request).await;
        sent.map_err(|failure| failure.error)
    }

    async fn exchange(
        &self,
        client: &Client<Connector, Full<Bytes>>,
        mut request: OutgoingRequest,
    ) -> Result<ReceivedResponse, RequestFailure> {
        let connection = capture_connection(&mut request);
        let (parts, body) = await_head(client, request, &connection).await?.into_parts();
        let body = read(body, self.max_body_bytes).await;

        // The pool has no age limit, but it does not reuse a poisoned connection.
        let is_old =
            state_of(&connection).is_some_and(|state| state.opened_at.elapsed() >= self.max_age);
        if is_old && let Some(connection) = &*connection.connection_metadata() {
            connection.poison();
        }
        Ok(ReceivedResponse::from_parts(parts, body))
    }
}

/// Sends a request and waits for the status and headers.
/// Dropping this future closes the connection.
async fn await_head(
    client: &Client<Connector, Full<Bytes>>,
    request: OutgoingRequest,
    connection: &CaptureConnection,
) -> Result<http::Response<Incoming>, RequestFailure> {
    let started = Instant::now();
    let mut response = client.request(request);

    // If this future is dropped while it waits, the guard marks the connection as abandoned. The
    // guard is declared after `response`, so it is dropped first. That order matters, because
    // dropping `response` wakes the connection's task.
    let abandon = AbandonOnDrop(connection);
    let response = (&mut response).await;
    std::mem::forget(abandon);

    let state = state_of(connection);
    match response {
        Ok(response) => {
            if let Some(state) = state {
                state.has_answered.store(true, Ordering::Relaxed);
            }
            Ok(response)
        }
        Err(error) => Err(RequestFailure {
            was_reused: !error.is_connect()
                && state.is_some_and(|state| {
                    state.opened_at < started || state.has_answered.load(Ordering::Relaxed)
                }),
            error: fetch_error(error),
        }),
    }
}

/// Marks a request's connection as abandoned if the request is cancelled.
/// See [`StreamState::is_abandoned`].
struct AbandonOnDrop<'c>(&'c CaptureConnection);

impl Drop for AbandonOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(state) = state_of(self.0) {
            state.is_abandoned.store(true, Ordering::Relaxed);
        }
    }
}

/// Returns the state of a request's connection, if the request has one yet.
fn state_of(connection: &CaptureConnection) -> Option<Arc<StreamState>> {
    StreamState::of(connection.connection_metadata().as_ref()?)
}

/// Reads a response's body, up to a size limit. Trailers are skipped.
async fn read(mut body: Incoming, max_body_bytes: usize) -> Result<Bytes, FetchError> {
    let mut bytes = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(FetchError::exchange)?.into_data() else {
            continue;
        };
        if bytes.len() + data.len() > max_body_bytes {
            return Err(FetchError::TooLarge);
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes.freeze())
}

/// Returns the connector's error, or else hyper's.
fn fetch_error(error: legacy::Error) -> FetchError {
    match error.source().and_then(|cause| cause.downcast_ref()) {
        Some(error) => FetchError::clone(error),
        None => FetchError::exchange(CauseOf(error)),
    }
}

/// Leaves out hyper-util's own message, such as "client error (SendRequest)", which tells a user
/// nothing.
#[derive(Debug)]
struct CauseOf(legacy::Error);

impl fmt::Display for CauseOf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.0.source().unwrap_or(&self.0), f)
    }
}

impl Error for CauseOf {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.0.source()?.source()
    }
}
