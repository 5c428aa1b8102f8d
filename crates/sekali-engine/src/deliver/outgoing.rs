//! Builds the message that a destination receives.

use http::HeaderValue;
use http::header::CONTENT_TYPE;
use sekali_model::error::{Failure, storable};
use sekali_model::headers;
use sekali_model::private::Private;
use sekali_model::reason::Reason;

use crate::sources::outbox::{Answer, Destination, Message};
use crate::sources::source::Sources;
use crate::store::LeasedMessage;

/// Returns a failure's text without the private values that it may quote.
pub(super) fn redacted_error(
    failure: &Failure,
    message: &LeasedMessage,
    sources: &Sources,
) -> String {
    let paths = sources.get(&message.source).map(|source| &source.private);
    let private = match (&message.body, paths) {
        // The paths of private values do not apply to a transformed body.
        (Some(body), Some(paths)) if !message.is_transformed => Private::of(body, paths),
        (Some(_), Some(paths)) => Private::of(b"", paths),
        _ => Private::default(),
    };
    storable(&private.left_out_of(&failure.message))
}

/// Builds the message to send, or returns the permanent failure that prevents it.
pub(super) fn outgoing(message: &LeasedMessage, to: &Destination) -> Result<Message, Answer> {
    let permanent = |reason: Reason| Answer {
        http_status: None,
        failure: Some(Failure {
            reason,
            message: reason.sentence().to_owned(),
            is_permanent: true,
            retry_after: None,
        }),
    };
    // The last attempt ended without a result, for example because its process died.
    if message.attempt > i64::from(to.retry.max_attempts) {
        return Err(permanent(Reason::AttemptsExhausted));
    }
    let body = message
        .body
        .clone()
        .ok_or_else(|| permanent(Reason::PayloadMissing))?;
    if message.is_transformed && to.edit.is_some() {
        // The transform ran before the destination was configured to omit private values.
        return Err(Answer::refused(
            "cannot remove private values from a message that a transform created; replay its event",
        ));
    }
    let mut headers = headers::read(&message.headers);
    if message.is_transformed {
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
