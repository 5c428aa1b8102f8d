//! The pull API, from which external workers fetch messages. A worker leases messages, extends the
//! leases while it works, and then acknowledges or fails each message.
//!
//! Every request is a JSON POST with the destination's secret as its bearer token.
//! Errors have a stable `code`.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, FromRequest, FromRequestParts as _, Path, Request};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use http::{HeaderMap, StatusCode, header};
use sekali_db::error::Error;
use sekali_engine::deliver::{Pull, PullOptions, PulledMessage};
use sekali_model::error::chain;
use sekali_sources::outbox::Answer;
use sekali_verify::Span;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::ServerState;
use crate::destination::MessageJson;

/// The time limit for reading a request's body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest request body. Its only long field is a failure reason.
const MAX_BODY_BYTES: usize = 64 << 10;
/// The most messages that one request leases.
const MAX_MESSAGES: usize = 256;
/// The durations for which a worker may hold a lease.
const HOLD: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(12 * 3600);
const RETRY_AFTER: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(30 * 24 * 3600);
const MAX_WAIT: Duration = Duration::from_secs(60);

/// The state of the pull API.
pub(crate) struct PullApi {
    /// `None` if this process does not deliver messages.
    pull: Option<Pull>,
    /// The SHA-256 digest of each destination's token.
    tokens: HashMap<String, [u8; 32]>,
}

/// A request to lease messages.
#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
struct LeaseRequest {
    max: usize,
    hold: Span,
    wait: Span,
    /// Whether to return the exact bytes of each body, as base64.
    raw: bool,
}

impl Default for LeaseRequest {
    fn default() -> Self {
        Self {
            max: 1,
            hold: Span(Duration::from_secs(30)),
            wait: Span(Duration::ZERO),
            raw: false,
        }
    }
}

/// A request to extend a lease.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ExtendRequest {
    lease: String,
    hold: Span,
}

/// A report that a message was processed.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AckRequest {
    lease: String,
}

/// A report that a message failed.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FailRequest {
    lease: String,
    reason: Option<String>,
    /// The delay before the next attempt. Defaults to the destination's `retry` policy.
    retry_after: Option<Span>,
    /// Whether the failure is permanent.
    #[serde(default)]
    dead: bool,
}

/// A message with its lease.
#[derive(Serialize)]
struct LeasedJson<'m> {
    lease: &'m str,
    fence: i64,
    until: i64,
    attempt: i64,
    #[serde(flatten)]
    message: MessageJson<'m>,
    headers: BTreeMap<&'m str, &'m str>,
}

impl<'m> LeasedJson<'m> {
    fn new(leased: &'m PulledMessage, is_raw: bool) -> Self {
        let message = &leased.message;
        let header = |(name, value): (&'m http::HeaderName, &'m http::HeaderValue)| {
            Some((name.as_str(), value.to_str().ok()?))
        };
        let traceparent = message
            .traceparent
            .as_deref()
            .map(|value| ("traceparent", value));
        let headers = message.headers.iter().filter_map(header);
        Self {
            lease: &leased.lease,
            fence: leased.fence,
            until: leased.until,
            attempt: message.attempt,
            message: if is_raw {
                MessageJson::raw(message)
            } else {
                message.into()
            },
            headers: headers.chain(traceparent).collect(),
        }
    }
}

/// An error's status, code and message.
struct PullError(StatusCode, &'static str, String);

impl IntoResponse for PullError {
    fn into_response(self) -> Response {
        let Self(status, code, message) = self;
        json(
            status,
            &serde_json::json!({ "code": code, "message": message }),
        )
    }
}

impl From<Error> for PullError {
    fn from(error: Error) -> Self {
        match error {
            Error::Conflict { problem } => Self(StatusCode::CONFLICT, "lease_lost", problem),
            error => {
                let message = "the database is unavailable; try again later".to_owned();
                tracing::warn!(
                    target: "sekali::http::pull",
                    event = "pull.failed",
                    error = chain(&error),
                    "pull API request failed"
                );
                Self(StatusCode::SERVICE_UNAVAILABLE, "unavailable", message)
            }
        }
    }
}

impl PullApi {
    /// Creates the API from the destinations' tokens, by id.
    pub(crate) fn new(pull: Option<Pull>, tokens: HashMap<String, Vec<u8>>) -> Self {
        let digest = |(id, token): (String, Vec<u8>)| (id, Sha256::digest(token).into());
        Self {
            pull,
            tokens: tokens.into_iter().map(digest).collect(),
        }
    }

    /// Checks the request's token for a destination.
    fn authorize(&self, destination: &str, headers: &HeaderMap) -> Result<&Pull, PullError> {
        let expected = self.tokens.get(destination).ok_or_else(|| {
            let problem = format!("no destination of kind = \"pull\" is called {destination}");
            PullError(StatusCode::NOT_FOUND, "unknown_destination", problem)
        })?;

        let token = headers
            .get(header::AUTHORIZATION)
            .and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        // Comparing digests keeps the timing from revealing the secret.
        if token.is_none_or(|token| Sha256::digest(token)[..] != expected[..]) {
            let problem = "missing or wrong secret; send the destination's secret as Authorization: Bearer SECRET";
            return Err(PullError(
                StatusCode::UNAUTHORIZED,
                "unauthorized",
                problem.into(),
            ));
        }

        self.pull.as_ref().ok_or_else(|| {
            let problem = "this process only receives webhooks; connect to one that runs workers";
            PullError(
                StatusCode::SERVICE_UNAVAILABLE,
                "unavailable",
                problem.into(),
            )
        })
    }
}

/// Returns the routes of the pull API.
pub(super) fn routes() -> Router<Arc<ServerState>> {
    Router::new()
        .route("/pull/{destination}/lease", post(lease))
        .route("/pull/{destination}/extend", post(extend))
        .route("/pull/{destination}/ack", post(ack))
        .route("/pull/{destination}/fail", post(fail))
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
}

/// An authenticated request.
struct PullClient {
    pull: Pull,
    destination: String,
    body: Bytes,
}

impl FromRequest<Arc<ServerState>> for PullClient {
    type Rejection = Response;

    async fn from_request(request: Request, app: &Arc<ServerState>) -> Result<Self, Response> {
        let (mut parts, body) = request.into_parts();
        let Path(destination) = Path::<String>::from_request_parts(&mut parts, app)
            .await
            .map_err(IntoResponse::into_response)?;
        let pull = app
            .pull_api
            .authorize(&destination, &parts.headers)
            .map_err(IntoResponse::into_response)?
            .clone();

        let body = Bytes::from_request(Request::from_parts(parts, body), app);
        let body = tokio::time::timeout(BODY_TIMEOUT, body).await;
        let late = |_| invalid("timed out reading the request body".to_owned()).into_response();
        Ok(Self {
            pull,
            destination,
            body: body.map_err(late)?.map_err(IntoResponse::into_response)?,
        })
    }
}

async fn lease(worker: PullClient) -> Result<Response, PullError> {
    let request: LeaseRequest = if worker.body.is_empty() {
        LeaseRequest::default()
    } else {
        read(&worker.body)?
    };
    let options = PullOptions {
        most: within("max", request.max, &(1..=MAX_MESSAGES))?,
        lease: within("hold", request.hold.0, &HOLD)?,
        wait: within("wait", request.wait.0, &(Duration::ZERO..=MAX_WAIT))?,
    };

    let leased = worker.pull.fetch(&worker.destination, options).await?;
    let messages: Vec<LeasedJson<'_>> = leased
        .iter()
        .map(|one| LeasedJson::new(one, request.raw))
        .collect();
    let answer = BTreeMap::from([("messages", messages)]);
    Ok(json(StatusCode::OK, &answer))
}

async fn extend(worker: PullClient) -> Result<Response, PullError> {
    let ExtendRequest { lease, hold } = read(&worker.body)?;
    let hold = within("hold", hold.0, &HOLD)?;
    let until = worker
        .pull
        .extend(&worker.destination, &lease, hold)
        .await?;
    Ok(json(StatusCode::OK, &BTreeMap::from([("until", until)])))
}

async fn ack(worker: PullClient) -> Result<StatusCode, PullError> {
    let AckRequest { lease } = read(&worker.body)?;
    worker.answer(&lease, Answer::taken(None)).await
}

async fn fail(worker: PullClient) -> Result<StatusCode, PullError> {
    let failed: FailRequest = read(&worker.body)?;
    let reason = failed
        .reason
        .unwrap_or_else(|| "the worker gave no reason".to_owned());
    let retry_after = failed
        .retry_after
        .map(|Span(wait)| wait)
        .map(|wait| within("retry_after", wait, &RETRY_AFTER));
    let answer = if failed.dead {
        Answer::refused(reason)
    } else {
        Answer::not_now(reason).again_after(retry_after.transpose()?)
    };
    worker.answer(&failed.lease, answer).await
}

impl PullClient {
    async fn answer(&self, lease: &str, answer: Answer) -> Result<StatusCode, PullError> {
        let destination = &self.destination;
        self.pull.answer(destination, lease, answer).await?;
        Ok(StatusCode::NO_CONTENT)
    }
}

fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, PullError> {
    serde_json::from_slice(body).map_err(|error| invalid(error.to_string()))
}

fn invalid(problem: String) -> PullError {
    PullError(StatusCode::BAD_REQUEST, "invalid_request", problem)
}

fn within<T: PartialOrd + Debug>(
    name: &str,
    given: T,
    range: &RangeInclusive<T>,
) -> Result<T, PullError> {
    if range.contains(&given) {
        Ok(given)
    } else {
        Err(invalid(format!("{name}: {given:?} is not in {range:?}")))
    }
}

fn json(status: StatusCode, body: &impl Serialize) -> Response {
    // Serializing strings, numbers and parsed JSON cannot fail.
    let body = serde_json::to_vec(body).unwrap_or_default();
    let json = [(header::CONTENT_TYPE, "application/json")];
    (status, json, body).into_response()
}
