//! The console and the API under `/api/v1`, served on their own listener.
//!
//! Both read the store through `queries` and change it through `actions`. A script sends its token
//! with every request (`api`). A user enters it once and gets a session cookie (`pages`). The API
//! ignores cookies, so another site cannot make a browser call it.
//!
//! The server builds one [`router`] for each configuration, and passes the console's part of it as
//! [`ConsoleSettings`].
//!
//! This crate is an implementation detail of `sekali-server` and **outside of semver**: any release
//! may change any item.

use std::sync::Arc;

use axum::Router;
use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{RawPathParams, Request};
use axum::middleware::{Next, from_fn, map_response};
use axum::response::Response;
use http::{HeaderName, HeaderValue, header};
use sekali_engine::engine::Engine;
use sekali_sources::outbox::Destination;
use sekali_status::watch::last_hour::LastHour;

mod actions;
mod api;
mod auth;
mod customers;
mod input;
mod pages;
mod problem;
mod queries;
mod replays;
mod retries;
mod search;
mod state;

use problem::Problem;
pub use state::ConsoleSettings;
use state::ConsoleState;

/// Returns the routes of the console and the API.
/// `destinations` are the configured ones, in the order to list them.
pub fn router(
    engine: &Engine,
    destinations: Vec<Destination>,
    last_hour: Arc<LastHour>,
    settings: ConsoleSettings,
) -> Router {
    let console = ConsoleState::new(engine, destinations, last_hour, settings);
    pages::routes()
        .merge(api::routes())
        .route_layer(from_fn(refuse_invalid_url))
        .layer(map_response(add_security_headers))
        .with_state(Arc::new(console))
}

/// Answers 400 if a parameter in the path or the query is not UTF-8 or contains a NUL.
async fn refuse_invalid_url(
    path: Result<RawPathParams, RawPathParamsRejection>,
    request: Request,
    next: Next,
) -> Response {
    let checked = path
        .map_err(|rejection| Problem::invalid(rejection.body_text()))
        .and_then(|path| {
            path.iter()
                .try_for_each(|(name, value)| input::expect_no_nul(name, value))
        })
        .and_then(|()| input::expect_text(request.uri().query().unwrap_or_default().as_bytes()));
    match checked {
        Ok(()) => next.run(request).await,
        Err(problem) => pages::problem_response(request.uri(), problem),
    }
}

/// Adds headers that forbid resources from other origins, framing and, by default, caching.
async fn add_security_headers(mut response: Response) -> Response {
    const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; \
        form-action 'self'; frame-ancestors 'none'; base-uri 'none'";
    let headers = response.headers_mut();
    let fixed = [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
        (header::REFERRER_POLICY, "same-origin"),
        (
            HeaderName::from_static("cross-origin-opener-policy"),
            "same-origin",
        ),
    ];
    for (name, value) in fixed {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers
        .entry(header::CACHE_CONTROL)
        .or_insert(HeaderValue::from_static("no-store"));
    response
}
