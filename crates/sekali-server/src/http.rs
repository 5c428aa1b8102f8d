//! The HTTP side: connections, which are bounded in number and in the time that the head of a request may take, and the
//! routes beside those of [`sekali::receiver`].

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::routing::get;
use sekali::Engine;
use sekali::receive::Receiver;

use crate::telemetry::Metrics;

mod descriptors;
mod head;
mod health;
mod listener;
mod pull;
mod tls;

pub(crate) use descriptors::ConnectionLimits;
pub(crate) use listener::{Listener, Routes};
pub(crate) use pull::PullApi;
pub(crate) use tls::Tls;

/// How long the body of a request may take that people, scripts and workers send.
const BODY_WITHIN: Duration = Duration::from_secs(10);

/// What all requests share.
pub(crate) struct ServerState {
    pub(crate) receiver: Receiver,
    pub(crate) sources: sekali::Sources,
    pub(crate) store: sekali::Store,
    pub(crate) clock: sekali::Clock,
    pub(crate) metrics: Arc<Metrics>,
    /// Where workers fetch messages.
    pub(crate) counter: PullApi,
}

impl ServerState {
    /// Collects what requests share.
    pub(crate) fn new(
        engine: &Engine,
        metrics: Arc<Metrics>,
        receiver: Receiver,
        counter: PullApi,
    ) -> Self {
        Self {
            counter,
            receiver,
            sources: engine.sources().clone(),
            store: engine.store().clone(),
            clock: engine.clock().clone(),
            metrics,
        }
    }
}

/// What the public sees.
pub(crate) fn public(app: Arc<ServerState>) -> Router {
    let receiver = app.receiver.clone();
    let health = Router::new()
        .route("/healthz", get(health::live))
        .route("/readyz", get(health::ready))
        .with_state(app);
    let unknown = receiver.clone();
    receiver
        .router()
        .merge(health)
        .fallback(move || std::future::ready(unknown.unknown()))
}

/// What operators see.
pub(crate) fn internal(app: Arc<ServerState>) -> Router {
    Router::new()
        .route("/metrics", get(health::metrics))
        .route("/healthz", get(health::live))
        .route("/readyz", get(health::ready))
        .merge(pull::routes())
        .with_state(app)
}

/// Reads a small body whole.
pub(crate) async fn whole(body: Body, most: usize) -> Result<Bytes, String> {
    match tokio::time::timeout(BODY_WITHIN, to_bytes(body, most)).await {
        Ok(read) => read.map_err(|error| error.to_string()),
        Err(_) => Err("the body did not come in time".to_owned()),
    }
}
