//! Where workers in any language fetch messages: they lease some, extend the lease while they are at it, and say of each
//! whether it is done.
//!
//! Every request is a POST with JSON, and shows the secret of its destination. Errors have a stable `code`.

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
use sekali::outbox::Answer;
use sekali::source::Span;
use sekali::{Ask, Error, Lent, Pull, chain};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{BODY_WITHIN, ServerState};
use crate::destination::MessageJson;

/// The largest request: it holds no more than a reason.
const MAX_BODY_BYTES: usize = 64 << 10;
/// How many messages a worker gets at once.
const MOST: usize = 256;
const HOLD: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(12 * 3600);
const RETRY_AFTER: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(30 * 24 * 3600);
const LONGEST_WAIT: Duration = Duration::from_secs(60);

/// Gives messages to those who may have them.
pub(crate) struct PullApi {
    /// `None` where this process hands nothing on.
    pull: Option<Pull>,
    /// What workers have to show, as a digest.
    tokens: HashMap<String, [u8; 32]>,
}

/// Asks for messages.
#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
struct LeaseRequest {
    max: usize,
    hold: Span,
    wait: Span,
    /// Whether bodies are wanted byte by byte, as they were received.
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

/// Asks for more time.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Extend {
    lease: String,
    hold: Span,
}

/// Says that a message is done.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Ack {
    lease: String,
}

/// Says that a message could not be worked on.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FailRequest {
    lease: String,
    reason: Option<String>,
    /// When it is tried again; else the destination's `retry` says.
    retry_after: Option<Span>,
    /// Whether trying again cannot help.
    #[serde(default)]
    dead: bool,
}

/// A message with its lease.
#[derive(Serialize)]
struct LentJson<'m> {
    lease: &'m str,
    fence: i64,
    until: i64,
    attempt: i64,
    #[serde(flatten)]
    message: MessageJson<'m>,
    headers: BTreeMap<&'m str, &'m str>,
}

impl<'m> LentJson<'m> {
    fn new(lent: &'m Lent, is_raw: bool) -> Self {
        let message = &lent.message;
        let header = |(name, value): (&'m http::HeaderName, &'m http::HeaderValue)| {
            Some((name.as_str(), value.to_str().ok()?))
        };
        let traceparent = message.traceparent.as_deref();
        let traceparent = traceparent.map(|value| ("traceparent", value));
        let headers = message.headers.iter().filter_map(header);
        Self {
            lease: &lent.lease,
            fence: lent.fence,
            until: lent.until,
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

/// Why a request is not answered as it was meant.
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
                let message = "the store is not there; ask again".to_owned();
                tracing::warn!(error = chain(&error), "a worker could not be served");
                Self(StatusCode::SERVICE_UNAVAILABLE, "unavailable", message)
            }
        }
    }
}

impl PullApi {
    /// Makes what serves workers that show the secrets of their destinations.
    pub(crate) fn new(pull: Option<Pull>, tokens: HashMap<String, Vec<u8>>) -> Self {
        let digest = |(id, token): (String, Vec<u8>)| (id, Sha256::digest(token).into());
        Self {
            pull,
            tokens: tokens.into_iter().map(digest).collect(),
        }
    }

    /// Checks who asks, and what for.
    fn admit(&self, destination: &str, headers: &HeaderMap) -> Result<&Pull, PullError> {
        let expected = self.tokens.get(destination).ok_or_else(|| {
            let problem = format!("no destination of kind = \"pull\" is called {destination}");
            PullError(StatusCode::NOT_FOUND, "unknown_destination", problem)
        })?;
        let shown = headers
            .get(header::AUTHORIZATION)
            .and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        // Digests, so that the time this takes tells nothing about the secret.
        if shown.is_none_or(|token| Sha256::digest(token)[..] != expected[..]) {
            let problem = "show the secret of the destination: Authorization: Bearer SECRET";
            return Err(PullError(
                StatusCode::UNAUTHORIZED,
                "unauthorized",
                problem.into(),
            ));
        }
        self.pull.as_ref().ok_or_else(|| {
            let problem = "this process only receives; ask one that applies events";
            PullError(
                StatusCode::SERVICE_UNAVAILABLE,
                "unavailable",
                problem.into(),
            )
        })
    }
}

/// The routes for workers.
pub(super) fn routes() -> Router<Arc<ServerState>> {
    Router::new()
        .route("/pull/{destination}/lease", post(lease))
        .route("/pull/{destination}/extend", post(extend))
        .route("/pull/{destination}/ack", post(ack))
        .route("/pull/{destination}/fail", post(fail))
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
}

/// A request of somebody who may ask.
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
            .counter
            .admit(&destination, &parts.headers)
            .map_err(IntoResponse::into_response)?
            .clone();
        let body = Bytes::from_request(Request::from_parts(parts, body), app);
        let body = tokio::time::timeout(BODY_WITHIN, body).await;
        let late = |_| invalid("the body did not come in time".to_owned()).into_response();
        Ok(Self {
            pull,
            destination,
            body: body.map_err(late)?.map_err(IntoResponse::into_response)?,
        })
    }
}

async fn lease(worker: PullClient) -> Result<Response, PullError> {
    let asked: LeaseRequest = if worker.body.is_empty() {
        LeaseRequest::default()
    } else {
        read(&worker.body)?
    };
    let ask = Ask {
        most: within("max", asked.max, &(1..=MOST))?,
        lease: within("hold", asked.hold.0, &HOLD)?,
        wait: within("wait", asked.wait.0, &(Duration::ZERO..=LONGEST_WAIT))?,
    };
    let lent = worker.pull.fetch(&worker.destination, ask).await?;
    let messages: Vec<LentJson<'_>> = lent
        .iter()
        .map(|one| LentJson::new(one, asked.raw))
        .collect();
    let answer = BTreeMap::from([("messages", messages)]);
    Ok(json(StatusCode::OK, &answer))
}

async fn extend(worker: PullClient) -> Result<Response, PullError> {
    let Extend { lease, hold } = read(&worker.body)?;
    let hold = within("hold", hold.0, &HOLD)?;
    let until = worker
        .pull
        .extend(&worker.destination, &lease, hold)
        .await?;
    Ok(json(StatusCode::OK, &BTreeMap::from([("until", until)])))
}

async fn ack(worker: PullClient) -> Result<StatusCode, PullError> {
    let Ack { lease } = read(&worker.body)?;
    worker.answer(&lease, Answer::taken(None)).await
}

async fn fail(worker: PullClient) -> Result<StatusCode, PullError> {
    let failed: FailRequest = read(&worker.body)?;
    let reason = failed.reason;
    let reason = reason.unwrap_or_else(|| "the worker gave no reason".to_owned());
    let retry_after = failed.retry_after.map(|Span(wait)| wait);
    let retry_after = retry_after.map(|wait| within("retry_after", wait, &RETRY_AFTER));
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
    // Texts, numbers and JSON that was read before have a JSON form.
    let body = serde_json::to_vec(body).unwrap_or_default();
    let json = [(header::CONTENT_TYPE, "application/json")];
    (status, json, body).into_response()
}
