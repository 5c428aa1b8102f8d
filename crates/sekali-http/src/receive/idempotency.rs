//! Idempotency for ordinary routes.
//! A request with an `Idempotency-Key` is handled once, and duplicates get the stored answer.
//!
//! The first request and its response pass through unchanged, with all headers. The response is
//! stored by the rules of [`sekali_sources::forward`]. Workers never retry a route. After a failure
//! or a crash, the client's retry is the next attempt.
//!
//! Example: a client sends `POST /payments` with the key `k`, and the route answers 201. The same
//! request again gets that stored answer, and the route does not run. If the route had answered
//! 500, the second request would run it again.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderName, Request};
use http_body_util::BodyExt as _;
use sekali_engine::admit::identify::{Arrival, identify};
use sekali_engine::apply::LeasedEvent;
use sekali_model::event::{Delivery, NewEvent, Receipt, StoredAnswer};
use sekali_model::reason::{Outcome, Reason};
use sekali_sources::Source;
use sekali_sources::forward::{FinalAnswers, judge};
use sekali_verify::NoDocuments;
use sha2::{Digest as _, Sha256};
use tower::{Layer, Service};

use super::Receiver;
use super::answer::{CustomBody, HttpAnswer, request_id};
use super::body::{BodyLimits, receive};

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// The value of `Retry-After`.
const RETRY_AFTER_SECS: u64 = 5;

/// A layer that makes a route idempotent. Created by [`Receiver::idempotent`].
#[derive(Clone)]
pub struct Idempotent {
    receiver: Receiver,
    source: Arc<Source>,
    client: ClientId,
}

/// Returns the id of the client that sent a request.
type ClientId = Arc<dyn Fn(&Parts) -> String + Send + Sync>;

/// A service wrapped by [`Idempotent`].
#[derive(Clone)]
pub struct Once<S> {
    idempotent: Idempotent,
    inner: S,
}

impl Idempotent {
    pub(super) fn new(receiver: Receiver, source: Arc<Source>, client: ClientId) -> Self {
        Self {
            receiver,
            source,
            client,
        }
    }
}

impl<S> Layer<S> for Idempotent {
    type Service = Once<S>;

    fn layer(&self, inner: S) -> Once<S> {
        let idempotent = self.clone();
        Once { idempotent, inner }
    }
}

impl<S> Service<Request<Body>> for Once<S>
where
    S: Service<Request<Body>, Response = Response, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        // Call the instance that `poll_ready` was called on. Its clone may not be ready.
        let next = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, next);

        if request.method().is_safe() || !request.headers().contains_key(IDEMPOTENCY_KEY) {
            return Box::pin(inner.call(request));
        }
        let idempotent = self.idempotent.clone();
        let run = move |request| inner.call(request);
        Box::pin(async move { Ok(idempotent.run_once(request, run).await) })
    }
}

impl Idempotent {
    /// Stores a request and runs its route, unless an earlier request with the same key has a
    /// stored answer or is still running.
    async fn run_once<F>(
        self,
        request: Request<Body>,
        run: impl FnOnce(Request<Body>) -> F + Send + 'static,
    ) -> Response
    where
        F: Future<Output = Result<Response, Infallible>> + Send,
    {
        let state = self.receiver.state.clone();
        let started = Instant::now();
        let (parts, body) = request.into_parts();

        let limits = BodyLimits {
            max_bytes: state.config.max_body,
            within: state.config.body_timeout,
            budget: &state.budget,
        };
        // The body counts against the memory budget until the request is answered.
        let received = match receive(&parts.headers, body, limits).await {
            Ok(received) => received,
            Err((outcome, reason)) => return self.respond(outcome, Some(reason), None),
        };
        let body = received.bytes.clone();

        let received_at_ms = state.clock.now_ms();
        let admitted = self.admit(&parts, &body, received_at_ms, started).await;
        let (receipt, event) = match admitted {
            Ok(admitted) => admitted,
            Err((outcome, reason)) => return self.respond(outcome, Some(reason), None),
        };

        // Only the request that holds the lease runs the route.
        // Any other is a duplicate, is in progress, or has another body.
        let Some((lease, seq)) = receipt.lease.zip(receipt.seq) else {
            return self.respond(receipt.outcome, None, receipt.stored);
        };
        let leased = LeasedEvent {
            seq,
            lease,
            event,
            received_at: received_at_ms,
        };

        // The route runs in its own task, so that a client disconnect does not cancel it.
        let request = Request::from_parts(parts, Body::from(body));
        let source = self.source.id.clone();
        let running = tokio::spawn(async move {
            // The applier gets the copy to store, and the client gets the route's own response.
            let mut route_response = None;
            let work = async {
                let Ok(response) = run(request).await;
                let (response, answer) = buffer_response(response).await;
                route_response = Some(response);
                judge(
                    answer,
                    &FinalAnswers::ClientErrorsAndRedirects,
                    state.clock.now_ms(),
                )
            };
            state
                .applier
                .answer(&source, leased, work)
                .await
                .map(|()| route_response)
        });

        match running.await {
            Ok(Ok(Some(response))) => response,
            // The route may have done its work, but an unknown result must not be reported as
            // success.
            _ => self.respond(Outcome::Failed, Some(Reason::StoreUnavailable), None),
        }
    }

    /// Stores a request, or recognizes it as a duplicate.
    async fn admit(
        &self,
        parts: &Parts,
        body: &Bytes,
        received_at_ms: i64,
        started: Instant,
    ) -> Result<(Receipt, NewEvent), (Outcome, Reason)> {
        const MISSING_KEY: (Outcome, Reason) = (Outcome::Malformed, Reason::EventIdMissing);
        const NOT_STORED: (Outcome, Reason) = (Outcome::Unavailable, Reason::StoreUnavailable);
        let state = &self.receiver.state;

        // Only the header identifies the request, so a placeholder is parsed instead of the real
        // body.
        let placeholder = Bytes::from_static(b"{}");
        let arrival = Arrival {
            headers: &parts.headers,
            url: None,
            now_ms: received_at_ms,
        };
        let unsigned = sekali_verify::Request::post(&parts.headers, &placeholder);
        let verified = self
            .source
            .verify(&unsigned, received_at_ms, &NoDocuments)
            .map_err(|_| MISSING_KEY)?;
        let mut events = identify(&self.source, &verified, arrival)
            .map_err(|refusal| (Outcome::Malformed, refusal.reason))?;
        let mut event = events.pop().ok_or(MISSING_KEY)?;

        // Now the event gets the real body.
        // That is compared byte for byte, so the same key with other bytes is a variant.
        event.payload_hash = Sha256::digest(body).into();
        event.fingerprint = self
            .source
            .sender
            .fingerprinter
            .of(None, event.payload_hash);
        event.body = body.clone();
        event.scope = scope(parts, &(self.client)(parts));

        let commit = state.admission.submit(Delivery {
            source: self.source.sender.clone(),
            event: event.clone(),
            received_at: received_at_ms,
            started,
            remote_address: None,
            only_if_known: None,
        });
        match tokio::time::timeout(state.config.answer_within, commit).await {
            Ok(Ok(receipt)) => Ok((receipt, event)),
            Ok(Err(_)) | Err(_) => Err(NOT_STORED),
        }
    }

    /// Builds the response to a request that does not get its route's own response.
    /// A stored answer decides its status and body.
    fn respond(
        &self,
        outcome: Outcome,
        reason: Option<Reason>,
        stored: Option<StoredAnswer>,
    ) -> Response {
        let status = match &stored {
            Some(stored) => stored.status,
            None => self.source.http_status(outcome),
        };
        let retry_after_secs = match status {
            429 | 503 => Some(RETRY_AFTER_SECS),
            _ => None,
        };

        let answer = HttpAnswer {
            status,
            outcome,
            reason,
            event_id: None,
            request_id: request_id(),
            retry_after_secs,
            closes_connection: false,
            body: stored.map(CustomBody::stored),
        };
        answer.into_response()
    }
}

/// Returns the scope of an idempotency key, which is stored as the event's tenant.
/// Under another client, method or URL, the same key is another request.
fn scope(parts: &Parts, client: &str) -> String {
    let mut hash = Sha256::new();
    let address = parts
        .uri
        .path_and_query()
        .map_or("", |address| address.as_str());
    // Each part is preceded by its length, so that no text can move from one part to the next.
    for part in [parts.method.as_str(), address, client] {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    hex::encode(hash.finalize())
}

/// Buffers a response. Returns it together with a copy to store.
async fn buffer_response(response: Response) -> (Response, Result<StoredAnswer, String>) {
    let (parts, body) = response.into_parts();
    let body = match body.collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) => {
            let response = Response::from_parts(parts, Body::empty());
            return (response, Err(error.to_string()));
        }
    };

    let header = |(name, value): (&HeaderName, &http::HeaderValue)| {
        Some((name.as_str().to_owned(), value.to_str().ok()?.to_owned()))
    };
    let answer = StoredAnswer {
        status: parts.status.as_u16(),
        headers: parts.headers.iter().filter_map(header).collect(),
        body: body.to_vec(),
    };
    (Response::from_parts(parts, Body::from(body)), Ok(answer))
}
