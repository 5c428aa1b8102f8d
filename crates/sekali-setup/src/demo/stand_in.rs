//! Plays the systems that the demo's server calls: Stripe's API, a mailer, and an application that
//! opens tickets. They listen only on loopback, so they check no key or signature.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use axum::Router;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use http::{StatusCode, header};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{Mutex, MutexGuard};

use super::business::API_VERSION;
use super::requests::DemoEvent;
use super::server::listen;

/// How many events the log keeps. That is several hours of `--keep`.
const MAX_LOGGED_EVENTS: usize = 10_000;

/// The running stand-ins.
pub(super) struct StandIn {
    pub(super) url: String,
    state: Arc<StandInState>,
}

#[derive(Default)]
struct StandInState {
    log: Mutex<StripeLog>,
    is_mailer_broken: AtomicBool,
    tickets_opened: AtomicU64,
}

/// Stripe's log of events, newest first.
#[derive(Default)]
pub(super) struct StripeLog(VecDeque<Value>);

/// The parameters of a request for the log.
#[derive(Deserialize)]
struct LogQuery {
    #[serde(rename = "created[gte]")]
    since_unix: i64,
    #[serde(rename = "created[lte]")]
    until_unix: i64,
    starting_after: Option<String>,
    limit: usize,
}

impl StandIn {
    pub(super) async fn start() -> anyhow::Result<Self> {
        let listener = listen().await?;
        let url = format!("http://{}", listener.local_addr()?);
        let state = Arc::<StandInState>::default();
        let routes = Router::new()
            .route("/v1/events", get(list_events))
            .route("/v1/webhook_endpoints", get(list_endpoints))
            .route("/v1/{kinds}", get(list_objects))
            .route("/v1/{kinds}/{id}", get(show_object))
            .route("/receipts", post(send_receipt))
            .route("/tickets", post(open_ticket))
            .with_state(state.clone());
        tokio::spawn(axum::serve(listener, routes).into_future());
        Ok(Self { url, state })
    }

    /// Locks Stripe's log. Hold the lock from the creation of events until their webhooks are sent.
    ///
    /// In real life, `reconcile.margin` keeps Sekali from taking a webhook that is on its way for a
    /// lost one. No margin is both short enough for a demo and long enough for a slow machine. So
    /// the demo has none, and a request for the log waits instead.
    pub(super) async fn lock_log(&self) -> MutexGuard<'_, StripeLog> {
        self.state.log.lock().await
    }

    /// Sets whether the mailer fails to send receipts.
    pub(super) fn set_mailer_broken(&self, is_broken: bool) {
        self.state
            .is_mailer_broken
            .store(is_broken, Ordering::SeqCst);
    }

    /// Returns how often the ticket application has run.
    pub(super) fn tickets_opened(&self) -> u64 {
        self.state.tickets_opened.load(Ordering::SeqCst)
    }
}

impl StripeLog {
    /// Adds events, which are in the order of their creation.
    pub(super) fn append<'e>(&mut self, events: impl IntoIterator<Item = &'e DemoEvent>) {
        for event in events {
            self.0.push_front(event.json());
        }
        self.0.truncate(MAX_LOGGED_EVENTS);
    }

    /// Lists the objects of a kind, such as `customers`, each as its newest event has it.
    fn objects(&self, kinds: &str) -> impl Iterator<Item = &Value> {
        let mut seen = HashSet::new();
        let objects = self.0.iter().map(|event| &event["data"]["object"]);
        objects.filter(move |object| {
            object["object"] == kinds.trim_suffix('s') && seen.insert(&object["id"])
        })
    }
}

async fn list_events(
    State(state): State<Arc<StandInState>>,
    Query(query): Query<LogQuery>,
) -> Response {
    let log = state.log.lock().await;
    let window = query.since_unix..=query.until_unix;
    let mut events = log.0.iter().filter(|event| {
        let created = event["created"].as_i64().unwrap_or_default();
        window.contains(&created)
    });
    if let Some(id) = &query.starting_after {
        events.find(|event| event["id"] == *id);
    }

    let page = Vec::from_iter(events.by_ref().take(query.limit));
    json_response(&json!({ "object": "list", "data": page, "has_more": events.next().is_some() }))
}

async fn list_objects(
    State(state): State<Arc<StandInState>>,
    Path(kinds): Path<String>,
) -> Response {
    let log = state.log.lock().await;
    let all = Vec::from_iter(log.objects(&kinds));
    json_response(&json!({ "object": "list", "data": all, "has_more": false }))
}

async fn show_object(
    State(state): State<Arc<StandInState>>,
    Path((kinds, id)): Path<(String, String)>,
) -> Response {
    let log = state.log.lock().await;
    let found = log.objects(&kinds).find(|object| object["id"] == *id);
    found.map_or_else(|| StatusCode::NOT_FOUND.into_response(), json_response)
}

async fn list_endpoints() -> Response {
    let endpoint = json!({
        "id": "we_demo",
        "url": "http://127.0.0.1/hooks/stripe",
        "status": "enabled",
        "enabled_events": ["*"],
        "livemode": true,
        "api_version": API_VERSION,
    });
    json_response(&json!({ "object": "list", "data": [endpoint], "has_more": false }))
}

async fn send_receipt(State(state): State<Arc<StandInState>>) -> Response {
    if state.is_mailer_broken.load(Ordering::SeqCst) {
        let error = "the demo broke the mailer for a moment, and a retry will succeed";
        return (StatusCode::INTERNAL_SERVER_ERROR, error).into_response();
    }
    StatusCode::NO_CONTENT.into_response()
}

/// Opens a new ticket for every request, like an application that knows nothing of duplicates.
async fn open_ticket(State(state): State<Arc<StandInState>>) -> Response {
    let number = state.tickets_opened.fetch_add(1, Ordering::SeqCst) + 1;
    json_response(&json!({ "ticket": number }))
}

fn json_response(body: &Value) -> Response {
    let headers = [(header::CONTENT_TYPE, "application/json")];
    (headers, body.to_string()).into_response()
}
