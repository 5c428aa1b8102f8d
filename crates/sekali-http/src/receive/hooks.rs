//! The handler of `/hooks/{source}`. It reads the body, answers handshakes, verifies the signature,
//! then identifies and admits the events.
//!
//! The futures of rare branches are boxed.
//! They take kilobytes, which every request's future would otherwise include and copy.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Method, Request, StatusCode, header};
use sekali_engine::admit::identify::{Arrival, identify};
use sekali_model::reason::{Outcome, Reason};
use sekali_sources::{Addresses, Source, traceparent};
use sekali_verify::{AnswerForm, Rejection, Verified, payload};

use super::answer::{CustomBody, HttpAnswer, plain, request_id};
use super::body::{BodyLimits, receive as receive_body};
use super::proxies::{client_address, peer, public_url};
use super::{ReceiverState, stray};
use crate::client::{FetchError, is_public};

mod admit;
mod apply;
mod capture;
mod lock;
mod refuse;
mod tenant;

use refuse::RefusedDelivery;

/// The limit on key fetches per request: one for the document, and one refresh if it lacks the key.
const MAX_KEY_FETCHES: usize = 2;

/// The context of one webhook request.
pub(super) struct HookRequest<'a> {
    pub(super) state: &'a Arc<ReceiverState>,
    pub(super) source: &'a Arc<Source>,
    /// The tenant that the URL names, if the source has `secrets_query`.
    /// It is only a claim until the request is verified.
    tenant: Option<String>,
    /// The sender's address, behind any trusted proxies.
    /// `None` if the server does not report its peer.
    pub(super) remote: Option<IpAddr>,
    /// When the request arrived. Signed times are compared with this.
    pub(super) received_at_ms: i64,
    /// The same moment on the monotonic clock, to measure durations.
    started: Instant,
    pub(super) request_id: String,
    /// The trace context that the request came with.
    caller_trace: Option<String>,
    /// The trace context to store with the events, if the observer started a new one.
    trace: Option<String>,
}

/// Why a request was not verified.
pub(super) enum NotVerified {
    /// Its signature or its signed time was refused, or its key could not be fetched.
    Rejected(Rejection),
    /// The secrets of its tenant could not be read.
    SecretsUnavailable(Reason),
}

/// Handles a webhook request.
pub(crate) async fn receive(
    State(state): State<Arc<ReceiverState>>,
    request: Request<Body>,
) -> Response {
    let path = request
        .uri()
        .path()
        .strip_prefix("/hooks/")
        .unwrap_or_default();
    let name = path.split('/').next().unwrap_or_default();
    let Some(source) = state.sources.at(name) else {
        return Box::pin(stray::answer(&state, request)).await;
    };
    if !source.methods().any(|method| method == request.method()) {
        return wrong_method(&state, source);
    }

    let peer = peer(request.extensions());
    let caller_trace = traceparent(request.headers());
    let trusted = &state.config.trusted_proxies;
    let tenant = source
        .secrets_query()
        .and_then(|query| query.tenant_in(tail(request.uri().path())));
    let hook_request = HookRequest {
        state: &state,
        source,
        tenant,
        remote: peer.map(|peer| client_address(peer.ip(), request.headers(), trusted)),
        received_at_ms: state.clock.now_ms(),
        started: Instant::now(),
        request_id: request_id(),
        trace: state.observer.trace(caller_trace.as_deref()),
        caller_trace,
    };

    let (parts, body) = request.into_parts();
    hook_request.answer(&parts, body).await
}

fn wrong_method(state: &ReceiverState, source: &Source) -> Response {
    state.observer.unknown("method");
    let mut response = plain(
        StatusCode::METHOD_NOT_ALLOWED,
        "Method not allowed for this source.",
    );
    let mut methods: Vec<&str> = source.methods().map(Method::as_str).collect();
    methods.dedup();
    if let Ok(value) = HeaderValue::from_bytes(methods.join(", ").as_bytes()) {
        response.headers_mut().insert(header::ALLOW, value);
    }
    response
}

impl HookRequest<'_> {
    /// Checks the request's head, reads its body, and handles it.
    async fn answer(&self, parts: &Parts, body: Body) -> Response {
        if let Err(refused) = self.check_head(parts) {
            return self.respond(*refused, parts, &Bytes::new());
        }

        let config = &self.state.config;
        let limits = BodyLimits {
            max_bytes: self.source.max_body().unwrap_or(config.max_body),
            within: config.body_timeout,
            budget: &self.state.budget,
        };
        match receive_body(&parts.headers, body, limits).await {
            // `received` holds the body's share of the memory budget until the answer is ready.
            Ok(received) => self.answer_with_body(parts, received.bytes.clone()).await,
            Err((outcome, reason)) => {
                let details = RefusedDelivery {
                    closes_connection: true,
                    ..RefusedDelivery::default()
                };
                self.respond(self.refuse(outcome, reason, details), parts, &Bytes::new())
            }
        }
    }

    /// Runs the checks that do not need the body.
    /// A refusal closes the connection, because the body stays unread.
    fn check_head(&self, parts: &Parts) -> Result<(), Box<HttpAnswer>> {
        let closing = RefusedDelivery {
            closes_connection: true,
            ..RefusedDelivery::default()
        };
        let refused = if self.state.is_stopping() {
            self.refuse(Outcome::Unavailable, Reason::ShuttingDown, closing)
        } else if !self.is_address_allowed(parts) {
            let details = RefusedDelivery {
                signature_valid: Some(false),
                ..closing
            };
            self.refuse(Outcome::Signature, Reason::AddressNotAllowed, details)
        } else if is_compressed(parts) {
            let details = RefusedDelivery {
                status: Some(415),
                ..closing
            };
            self.refuse(Outcome::Malformed, Reason::ContentEncoding, details)
        } else {
            return Ok(());
        };
        Err(Box::new(refused))
    }

    /// Returns whether the source accepts the sender's address.
    /// If it has a list, an unknown address is refused.
    fn is_address_allowed(&self, parts: &Parts) -> bool {
        let Some(list) = &self.source.allow_from else {
            return true;
        };

        // A proxy in a listed network would let everybody in. A provider's own servers may send
        // such headers too, but they have public addresses.
        let is_forwarded = ["forwarded", "x-forwarded-for", "x-real-ip"]
            .iter()
            .any(|name| parts.headers.contains_key(*name));
        let hides_sender =
            is_forwarded && self.state.config.trusted_proxies == Addresses::default();
        self.remote
            .is_some_and(|remote| list.contains(remote) && (!hides_sender || is_public(remote)))
    }

    /// Handles a complete request, as a handshake or as a delivery of events.
    async fn answer_with_body(&self, parts: &Parts, body: Bytes) -> Response {
        let url = self.url(parts);
        // A GET has its payload in the query string.
        let body = payload(&parts.method, parts.uri.query(), &body);
        let request = sekali_verify::Request {
            method: &parts.method,
            url: &url,
            tail: tail(parts.uri.path()),
            headers: &parts.headers,
            body: &body,
        };

        let answer = match self.handshake(&request).await {
            Some(Ok(response)) => return response,
            Some(Err(rejection)) => Box::pin(self.answer_rejection(rejection, &request)).await,
            // The source allows this method only for handshakes.
            None if !self.source.takes(&parts.method) => {
                return wrong_method(self.state, self.source);
            }
            None => self.verify_and_admit(&request).await,
        };
        self.respond(answer, parts, &body)
    }

    /// Converts an answer to a response.
    /// If the preset prescribes a body for this kind of request, the answer gets that body.
    fn respond(&self, mut answer: HttpAnswer, parts: &Parts, body: &Bytes) -> Response {
        self.record_answer_for_tenant(&answer);

        let request = sekali_verify::Request {
            url: parts.uri.path(),
            ..sekali_verify::Request::post(&parts.headers, body)
        };
        if let Some(form) = AnswerForm::find(self.source.answer_forms, &request) {
            // A body that the user's code has written takes precedence.
            let has_users_body = answer.body.is_some() && self.source.is_answered_by_user();
            if !has_users_body {
                let now_ms = self.state.clock.now_ms();
                answer.body = CustomBody::of_form(form, answer.status, body, now_ms);
            }
        }
        answer.into_response()
    }

    /// Returns the URL that the sender called.
    /// If the source has a `public_url`, only the path suffix and the query come from the request.
    fn url(&self, parts: &Parts) -> String {
        let Some(base) = &self.source.public_url else {
            return public_url(parts, &self.state.config);
        };
        let tail = match tail(parts.uri.path()) {
            "" => String::new(),
            tail => format!("/{tail}"),
        };
        match parts.uri.query() {
            Some(query) => format!("{base}{tail}?{query}"),
            None => format!("{base}{tail}"),
        }
    }

    async fn verify_and_admit(&self, request: &sekali_verify::Request<'_>) -> HttpAnswer {
        match self.verify(request).await {
            Ok(verified) => self.admit_verified(&verified, request).await,
            Err(rejection) => Box::pin(self.answer_rejection(rejection, request)).await,
        }
    }

    /// Verifies a request with the secrets of its source, or with those of its tenant.
    pub(super) async fn verify(
        &self,
        request: &sekali_verify::Request<'_>,
    ) -> Result<Verified, NotVerified> {
        match self.state.tenants.get(&self.source.id) {
            Some(tenants) => Box::pin(self.verify_for_tenant(tenants, request)).await,
            None => self
                .verify_for_source(request)
                .await
                .map_err(NotVerified::Rejected),
        }
    }

    /// Verifies a request, fetching missing keys if necessary.
    /// If a key cannot be fetched, the result is `Rejection::KeyNeeded`.
    async fn verify_for_source(
        &self,
        request: &sekali_verify::Request<'_>,
    ) -> Result<Verified, Rejection> {
        let mut documents = self.state.keys.at(&self.source.id, self.received_at_ms);
        let mut result = self.source.verify(request, self.received_at_ms, &documents);

        for _ in 0..MAX_KEY_FETCHES {
            let Err(Rejection::KeyNeeded(document)) = &result else {
                break;
            };

            // The sender chooses what is fetched and is not verified yet, so fetches are rate
            // limited.
            let may_fetch = || {
                let throttle = &self.state.throttle;
                throttle.charge_key_fetch(&self.source.id, self.remote, self.received_at_ms)
            };
            let fetched = Box::pin(documents.fetch(document, may_fetch)).await;
            if let Err(FetchError::Throttled) = fetched {
                tracing::debug!(
                    target: "sekali::receiver::hooks",
                    event = "key.fetch_throttled",
                    source = &*self.source.id,
                    "verification key not fetched: too many key fetches"
                );
                break;
            }
            if let Err(error) = fetched {
                tracing::warn!(
                    target: "sekali::receiver::hooks",
                    event = "key.fetch_failed",
                    source = &*self.source.id,
                    url = document.url,
                    code = error.code(),
                    error = sekali_model::error::chain(&error),
                    "could not fetch the verification key"
                );
                break;
            }

            result = self.source.verify(request, self.received_at_ms, &documents);
        }
        result
    }

    /// Applies the source's rate limit to a verified request, then identifies and stores its
    /// events.
    async fn admit_verified(
        &self,
        verified: &Verified,
        request: &sekali_verify::Request<'_>,
    ) -> HttpAnswer {
        let drift_ms = verified.drift_ms();
        let throttle = &self.state.throttle;
        let tenant = self.tenant.as_deref();
        if let Err(wait_secs) =
            throttle.charge_verified(&self.source.id, tenant, self.received_at_ms)
        {
            let details = RefusedDelivery {
                retry_after_secs: Some(wait_secs),
                ..self.refusal_details(request.body, drift_ms)
            };
            return self.refuse(Outcome::Throttled, Reason::RateLimited, details);
        }

        match identify(self.source, verified, self.arrival(request)) {
            Ok(events) => self.admit(events, None, drift_ms).await,
            Err(refusal) => {
                self.refuse_unusable(refusal, self.refusal_details(request.body, drift_ms))
            }
        }
    }

    /// Counts the request against its address's limit for unverified requests.
    /// The error is the `Retry-After` in seconds.
    pub(super) fn charge_unverified(&self) -> Result<(), u64> {
        match self.remote {
            Some(address) => self
                .state
                .throttle
                .charge_unverified(address, self.received_at_ms),
            None => Ok(()),
        }
    }

    fn arrival<'r>(&self, request: &sekali_verify::Request<'r>) -> Arrival<'r> {
        Arrival {
            headers: request.headers,
            url: Some(*request),
            now_ms: self.received_at_ms,
        }
    }
}

/// Returns the part of the path after `/hooks/{source}/`.
fn tail(path: &str) -> &str {
    let path = path.strip_prefix("/hooks/").unwrap_or_default();
    path.split_once('/').map_or("", |(_, tail)| tail)
}

fn is_compressed(parts: &Parts) -> bool {
    let coding = parts.headers.get(header::CONTENT_ENCODING);
    coding.is_some_and(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"identity"))
}
