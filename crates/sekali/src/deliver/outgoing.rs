//! A message as its destination gets it.

use http::HeaderValue;
use http::header::CONTENT_TYPE;

use crate::model::error::{Failure, storable};
use crate::model::headers;
use crate::model::private::Private;
use crate::model::reason::Reason;
use crate::sources::outbox::{Answer, Destination, Message};
use crate::sources::source::Sources;
use crate::store::HeldMessage;

/// Says why a destination does not have a message, without the private values that it may quote.
pub(super) fn said(failure: &Failure, message: &HeldMessage, sources: &Sources) -> String {
    let places = sources.get(&message.source).map(|source| &source.private);
    let private = match (&message.body, places) {
        // In what was made of a body nobody knows them.
        (Some(body), Some(places)) if !message.is_made => Private::of(body, places),
        (Some(_), Some(places)) => Private::of(b"", places),
        _ => Private::default(),
    };
    storable(&private.left_out_of(&failure.message))
}

/// Makes what the destination gets.
pub(super) fn outgoing(message: &HeldMessage, to: &Destination) -> Result<Message, Answer> {
    let never = |reason: Reason| Answer {
        http_status: None,
        failure: Some(Failure {
            reason,
            message: reason.sentence().to_owned(),
            is_permanent: true,
            retry_after: None,
        }),
    };
    // Only one whose process died at every attempt comes here again.
    if message.attempt > i64::from(to.retry.max_attempts) {
        return Err(never(Reason::AttemptsExhausted));
    }
    let body = message
        .body
        .clone()
        .ok_or_else(|| never(Reason::PayloadMissing))?;
    if message.is_made && to.edit.is_some() {
        // It was made before the destination was one without private values.
        return Err(Answer::refused(
            "a transform made this, and nobody knows which of its values are private: replay its event",
        ));
    }
    let mut headers = headers::read(&message.headers);
    if message.is_made {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    }
    Ok(Message {
        id: message.id.clone(),
        source: message.source.clone(),
        scope: message.scope.clone(),
        event_id: message.event_id.clone(),
        event_type: message.event_type.clone(),
        entity_type: message.entity_type.clone(),
        entity_id: message.entity_id.clone(),
        topic: message.topic.clone(),
        headers,
        body: match &to.edit {
            Some(edit) => edit(body),
            None => body,
        },
        is_stale: message.is_stale,
        attempt: message.attempt,
        received_at: message.received_at,
        traceparent: message.traceparent.clone(),
    })
}
