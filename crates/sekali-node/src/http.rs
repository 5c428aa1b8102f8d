//! The HTTP listeners, and the routes that the server adds to those of [`sekali_http::receive`].
//!
//! A listener limits the number of connections, and the time that a request's head may take.

use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use sekali_db::Store;
use sekali_engine::engine::Engine;
use sekali_http::receive::Receiver;
use sekali_model::clock::Clock;
use sekali_sources::Sources;
use sekali_status::health::HealthSettings;

use crate::telemetry::Metrics;

mod descriptors;
mod head;
mod health;
mod listener;
mod pull;
pub(crate) mod refresh;

pub(crate) use descriptors::ConnectionLimits;
pub(crate) use listener::{Listener, Routes};
pub(crate) use pull::PullApi;

/// The state shared by all requests.
pub(crate) struct ServerState {
    pub(crate) receiver: Receiver,
    pub(crate) sources: Sources,
    pub(crate) store: Store,
    pub(crate) health: HealthSettings,
    pub(crate) clock: Clock,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) pull_api: PullApi,
}

impl ServerState {
    /// Creates the state for one engine.
    pub(crate) fn new(
        engine: &Engine,
        health: HealthSettings,
        metrics: Arc<Metrics>,
        receiver: Receiver,
        pull_api: PullApi,
    ) -> Self {
        Self {
            pull_api,
            health,
            receiver,
            sources: engine.sources().clone(),
            store: engine.store().clone(),
            clock: engine.clock().clone(),
            metrics,
        }
    }
}

/// Returns the public routes: webhooks and health checks.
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
        .fallback(move |request| async move { unknown.answer_unknown(request).await })
}

/// Returns the internal routes: metrics, health checks and the pull API.
pub(crate) fn internal(app: Arc<ServerState>) -> Router {
    Router::new()
        .route("/metrics", get(health::metrics))
        .route("/healthz", get(health::live))
        .route("/readyz", get(health::ready))
        .merge(pull::routes())
        .with_state(app)
}
