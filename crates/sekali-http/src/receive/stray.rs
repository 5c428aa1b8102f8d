//! Answers a request to an unknown path, and finds out whether it is a source's webhook.
//!
//! A proxy that rewrites the path makes Sekali answer every webhook with 404, and no source would
//! show that. Anyone can send such requests, so only a sample is read, and one that fails leaves no
//! trace.

use axum::body::Body;
use axum::response::Response;
use http::{HeaderMap, Request, StatusCode};
use sekali_sources::Source;
use sekali_verify::{NoDocuments, RequestField, Scheme, payload};

use super::ReceiverState;
use super::answer::plain;
use super::body::{BodyLimits, receive};
use super::proxies::public_url;

/// The largest body that is read. Nearly all webhooks are smaller.
const MAX_BYTES: usize = 256 << 10;

/// Returns the 404, after telling the observer if a source has signed the request.
pub(super) async fn answer(state: &ReceiverState, request: Request<Body>) -> Response {
    verify_sample(state, request).await;
    unknown_source(state)
}

pub(super) fn unknown_source(state: &ReceiverState) -> Response {
    state.observer.unknown("source");
    plain(StatusCode::NOT_FOUND, "There is no such source.")
}

async fn verify_sample(state: &ReceiverState, request: Request<Body>) {
    let (parts, body) = request.into_parts();
    let now_ms = state.clock.now_ms();
    let candidates = Vec::from_iter(state.sources.received().filter(|source| {
        source.takes(&parts.method) && has_signature_header(source, &parts.headers)
    }));
    if candidates.is_empty() || !state.throttle.charge_stray(now_ms) {
        return;
    }

    let limits = BodyLimits {
        max_bytes: MAX_BYTES,
        within: state.config.body_timeout,
        budget: &state.budget,
    };
    let Ok(received) = receive(&parts.headers, body, limits).await else {
        return;
    };
    let body = payload(&parts.method, parts.uri.query(), &received.bytes);

    let has_signed = |source: &Source| {
        let configured = source.public_url.as_ref().map(ToString::to_string);
        let request = sekali_verify::Request {
            method: &parts.method,
            url: &configured.unwrap_or_else(|| public_url(&parts, &state.config)),
            tail: "",
            headers: &parts.headers,
            body: &body,
        };
        let verified = source.verify(&request, now_ms, &NoDocuments);
        verified.is_ok_and(|verified| verified.is_signed())
    };
    if let Some(source) = candidates.into_iter().find(|source| has_signed(source)) {
        state.observer.strayed(&source.id, parts.uri.path());
    }
}

/// Returns whether a request has the header in which a source with fixed secrets expects a
/// signature.
fn has_signature_header(source: &Source, headers: &HeaderMap) -> bool {
    let is_there = |scheme: &Scheme| match scheme.signature_field() {
        RequestField::Header(name) => headers.contains_key(name),
        RequestField::Numbered(prefix) => headers.contains_key(format!("{prefix}1")),
        _ => false,
    };
    let verifier = source
        .verifier()
        .filter(|_| source.secrets_query().is_none());
    verifier.is_some_and(|verifier| verifier.any_scheme(is_there))
}
