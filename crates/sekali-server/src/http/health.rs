//! Health and metrics.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use sekali_db::error::{DbErrorKind, Error};
use sekali_engine::store::read_stalls;
use sekali_ops::health::Health;
use sekali_ops::reports::ReadDepth;

use super::ServerState;

/// Reports that the process is running.
pub(crate) async fn live() -> &'static str {
    "ok\n"
}

/// Reports whether deliveries can be accepted.
pub(crate) async fn ready(State(app): State<Arc<ServerState>>) -> Response {
    match app.receiver.ready().await {
        Ok(()) => "ready\n".into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response(),
    }
}

/// Renders all metrics.
pub(crate) async fn metrics(State(app): State<Arc<ServerState>>) -> Response {
    // The depth is read separately, so that it does not depend on every table that health reads.
    let (depth, health, stalls) = tokio::join!(
        app.store.read(ReadDepth),
        Health::read(&app.store, &app.health, &|_, _| false),
        read_stalls(&app.store)
    );
    let depth = depth.unwrap_or_default();
    let (problems, completeness) = health
        .map(|health| (health.problems, health.completeness))
        .unwrap_or_default();
    app.metrics.set_problems(&problems);
    app.metrics.missing.set(&completeness);
    app.metrics.set_stalls(&app.sources, |source| match &stalls {
        Ok(stalls) => stalls.iter().any(|stall| stall.source == source),
        // After these errors, workers cannot read the queue either. An unavailable or slow database has its own alerts.
        Err(error) => matches!(error, Error::Store { source, .. } if matches!(source.kind(), DbErrorKind::Forbidden | DbErrorKind::Other)),
    });
    let text = app.metrics.render(&app.sources, &depth, app.clock.now_ms());
    (
        [(
            header::CONTENT_TYPE,
            "application/openmetrics-text; version=1.0.0; charset=utf-8",
        )],
        text,
    )
        .into_response()
}
