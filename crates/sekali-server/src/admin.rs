//! People and scripts: the console, and the API under `/api/v1`, on a listener of their own.
//!
//! Both read the same store and change it by the same [`acts`], each in one transaction with the line that tells of it. A script
//! shows its token with every request ([`api`]); a person shows it once and gets a session ([`pages`]). Neither can be mistaken
//! for the other: a cookie counts for no request of the API, so that no other site can have a browser send one.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::middleware::map_response;
use axum::response::Response;
use http::{HeaderName, HeaderValue, header};
use sekali::{Destination, Sources, Store};
use tokio::sync::Semaphore;

use crate::config::{AdminConfig, Config};
use crate::http::ServerState;
use crate::telemetry::Metrics;

mod acts;
mod api;
mod input;
mod pages;
mod people;
mod problem;
mod search;

pub(crate) use people::make_token;

/// How many log-ins that fail are answered at once; each of them takes a second.
const GUESSES: usize = 4;

/// What pages and API share.
pub(crate) struct Admin {
    store: Store,
    sources: Sources,
    metrics: Arc<Metrics>,
    destinations: Vec<Destination>,
    config: Config,
    settings: AdminConfig,
    guesses: Semaphore,
    /// Requests that may be repeated and are being done.
    under_way: Mutex<HashSet<String>>,
}

impl Admin {
    /// Collects what pages and API share.
    pub(crate) fn new(
        app: &ServerState,
        destinations: Vec<Destination>,
        config: &Config,
        settings: AdminConfig,
    ) -> Self {
        Self {
            destinations,
            store: app.store.clone(),
            sources: app.sources.clone(),
            metrics: app.metrics.clone(),
            config: config.clone(),
            settings,
            guesses: Semaphore::new(GUESSES),
            under_way: Mutex::default(),
        }
    }
}

/// Makes the routes of the console and of the API.
pub(crate) fn router(admin: Arc<Admin>) -> Router {
    pages::routes()
        .merge(api::routes())
        .layer(map_response(protected))
        .with_state(admin)
}

/// Says to browsers what an answer may do: nothing but what it came with, and not in the frame of another site.
async fn protected(mut response: Response) -> Response {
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
