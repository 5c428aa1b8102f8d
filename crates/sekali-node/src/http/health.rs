//! Health and metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use sekali_db::error::{DbErrorKind, Error};
use sekali_engine::store::read_stalls;
use sekali_model::error::chain;
use sekali_status::health::{Health, Verdict};
use sekali_status::reports::ReadDepth;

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
    // The queue depth is read separately, so that it is still reported if the health check cannot
    // read one of its tables.
    let (depth, health) = tokio::join!(
        app.store.read(ReadDepth),
        Health::read_all(&app.store, &app.health)
    );
    let depth = depth.unwrap_or_default();

    let stalls = match health {
        Ok(health) => {
            app.metrics.set_problems(&health.problems);
            app.metrics.missing.set(&health.facts.completeness);
            Ok(health.facts.stalls)
        }
        Err(error) => {
            app.metrics
                .set_problems(&Verdict::unreadable(&chain(&error), app.clock.now_ms()).problems);
            app.metrics.missing.set(&BTreeMap::new());
            // The table that cannot be read may be the cause of a stall.
            if is_unreadable(&error) {
                read_stalls(&app.store).await
            } else {
                Err(error)
            }
        }
    };

    app.metrics
        .set_stalls(&app.sources, |source| match &stalls {
            Ok(stalls) => stalls.iter().any(|stall| stall.source == source),
            // If a table cannot be read, workers cannot read the queue either.
            // An unavailable or slow database has other alerts.
            Err(error) => is_unreadable(error),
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

/// Returns whether the database answered, but refused to read a table.
fn is_unreadable(error: &Error) -> bool {
    matches!(error, Error::Store { source, .. } if matches!(source.kind(), DbErrorKind::Forbidden | DbErrorKind::Other))
}
