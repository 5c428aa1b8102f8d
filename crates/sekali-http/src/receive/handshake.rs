//! Answers, records and confirms handshakes, which are a provider's checks of the endpoint.

use std::sync::Arc;

use axum::response::{IntoResponse as _, Response};
use http::{HeaderValue, StatusCode};
use sekali_engine::store::{HandshakeOutcome, NoteHandshake};
use sekali_verify::{Handshake, Reply};

use super::ReceiverState;
use super::answer::REQUEST_ID;
use super::hooks::{HookRequest, NotVerified};

impl HookRequest<'_> {
    /// Builds the response to a handshake. A background task records and confirms it.
    fn handshake_response(&self, handshake: &Handshake, reply: Reply) -> Response {
        let name = handshake.name.as_str();
        let outcome = if reply.is_answered {
            HandshakeOutcome::Answered
        } else {
            HandshakeOutcome::Refused
        };

        tracing::info!(
            target: "sekali::receiver::handshake",
            event = "handshake.received",
            source = &*self.source.id,
            handshake = name,
            outcome = outcome.code(),
            "handshake received"
        );

        let note = NoteHandshake {
            source: self.source.id.clone(),
            at_ms: self.received_at_ms,
            kind: name.to_owned(),
            outcome,
            remote_address: self.remote.map(|remote| remote.to_string()),
            detail: reply.confirm.as_ref().map(|(url, _)| url.clone()),
            secret: reply.show,
        };
        let confirm = if self.source.confirm_handshakes {
            reply.confirm
        } else {
            None
        };

        // Unsigned handshakes are always answered. But anyone can send them, so they are recorded
        // and confirmed only within the rate limit for unverified requests.
        let is_flood = !handshake.is_verified() && self.charge_unverified().is_err();
        if !is_flood {
            let state = Arc::clone(self.state);
            tokio::spawn(async move { record_and_confirm(&state, note, confirm).await });
        }

        let status = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::OK);
        let mut response = (status, reply.body).into_response();
        // Send only the headers that the provider expects, without axum's default content type.
        response.headers_mut().remove(http::header::CONTENT_TYPE);
        for (name, value) in reply.headers {
            if let Some(name) = name {
                response.headers_mut().insert(name, value);
            }
        }
        if let Ok(id) = HeaderValue::from_bytes(self.request_id.as_bytes()) {
            response.headers_mut().insert(REQUEST_ID, id);
        }
        response
    }

    /// Answers the request if it is a handshake, and returns `None` otherwise.
    /// A handshake that must be signed is verified first.
    pub(super) async fn handshake(
        &self,
        request: &sekali_verify::Request<'_>,
    ) -> Option<Result<Response, NotVerified>> {
        let verifier = self.source.answerer();
        let handshake = verifier.handshake(&self.source.handshakes, request)?;
        if handshake.is_verified()
            && let Err(rejection) = self.verify(request).await
        {
            return Some(Err(rejection));
        }

        let documents = self.state.keys.at(&self.source.id, self.received_at_ms);
        let reply = verifier.answer(handshake, request, self.received_at_ms, &documents);
        let response = reply.map(|reply| self.handshake_response(handshake, reply));
        Some(response.map_err(NotVerified::Rejected))
    }
}

/// Records a handshake. If `confirm` has a URL and its allowed hosts, calls the URL and records the
/// result.
async fn record_and_confirm(
    state: &ReceiverState,
    note: NoteHandshake,
    confirm: Option<(String, Vec<String>)>,
) {
    let source = note.source.clone();
    let record = |note| async {
        if let Err(error) = state.store.write(note).await {
            tracing::warn!(
                target: "sekali::receiver::handshake",
                event = "handshake.record_failed",
                error = sekali_model::error::chain(&error),
                "could not record the handshake"
            );
        }
    };

    record(note.clone()).await;
    let Some((url, hosts)) = confirm else {
        return;
    };

    let confirmed = state.keys.confirm(&url, &hosts).await;
    let (outcome, detail) = match &confirmed {
        Ok(()) => (HandshakeOutcome::Confirmed, url),
        Err(error) => (
            HandshakeOutcome::Failed,
            format!(
                "{url}: {}: {}",
                error.code(),
                sekali_model::error::chain(error)
            ),
        ),
    };

    tracing::info!(
        target: "sekali::receiver::handshake",
        event = "handshake.confirmation_attempted",
        source = &*source,
        outcome = outcome.code(),
        "handshake confirmation attempted"
    );
    record(NoteHandshake {
        at_ms: state.clock.now_ms(),
        outcome,
        detail: Some(detail),
        secret: None,
        ..note
    })
    .await;
}
