//! Builds the message that a destination receives, and hands it to the publisher.

use http::HeaderValue;
use http::header::CONTENT_TYPE;
use sekali_model::error::{Failure, storable};
use sekali_model::headers;
use sekali_model::observer::Observer;
use sekali_model::private::{Private, without_texts_of};
use sekali_model::reason::Reason;
use sekali_sources::Sources;
use sekali_sources::app::{AppAnswer, AppEvent};
use sekali_sources::outbox::{Answer, Destination, Message, Publisher};
use sekali_verify::Environment;

use crate::store::LeasedMessage;

/// Returns a failure's text without the private values that it may quote.
pub(super) fn redacted_error(
    failure: &Failure,
    message: &LeasedMessage,
    sources: &Sources,
) -> String {
    let private = match (&message.body, sources.get(&message.source)) {
        (Some(body), Some(source)) if !message.is_transformed => source.private_values(body),
        // The paths of hidden values do not apply to a transformed body, so all of its values
        // count.
        (Some(body), Some(source)) if !source.hidden_paths().is_empty() => {
            Private::of(body, &Vec::from_iter("".parse()))
        }
        _ => Private::default(),
    };
    storable(&private.left_out_of(&failure.message))
}

/// Returns a message's error as the log may have it, without the texts of its body.
pub(super) fn loggable(error: &str, message: &LeasedMessage) -> String {
    let ids = [&message.event_id, &message.entity_id, &message.event_type];
    let body = message.body.as_deref().unwrap_or_default();
    without_texts_of(error, &[body], &ids.map(String::as_str))
}

/// Sends a message. Also returns what an application's handlers did, if they accepted it.
pub(super) async fn send(
    leased: &LeasedMessage,
    to: &Destination,
    publisher: &dyn Publisher,
    sources: &Sources,
    observer: &dyn Observer,
) -> (Answer, Option<AppAnswer>) {
    let message = match build_message(leased, to, sources) {
        Ok(message) => message,
        Err(answer) => return (answer, None),
    };

    // Only an application's handlers get the event's position.
    // Any other publisher gets the plain message.
    let (Some(handlers), Some(placed)) = (publisher.as_handlers(), &leased.handler_position) else {
        return (publisher.send(&message).await, None);
    };

    let event = AppEvent {
        placed: placed.clone(),
        version: leased.version,
        occurred_at: leased.occurred_at_ns,
        first_wait_ms: leased.first_wait_ms,
        ..AppEvent::new(message, sources.get(&leased.source).map(|source| &**source))
    };
    match handlers.call(&event, observer).await {
        Ok(handled) => (Answer::taken(Some(200)), Some(handled)),
        Err(failure) => (
            Answer {
                http_status: None,
                failure: Some(failure),
            },
            None,
        ),
    }
}

/// Builds the message to send, or returns the permanent failure that prevents it.
pub(super) fn build_message(
    message: &LeasedMessage,
    to: &Destination,
    sources: &Sources,
) -> Result<Message, Answer> {
    let with_text = |reason: Reason, message: String| Answer {
        http_status: None,
        failure: Some(Failure {
            reason,
            message,
            is_permanent: true,
            retry_after: None,
        }),
    };
    let permanent = |reason: Reason| with_text(reason, reason.sentence().to_owned());

    // Example: production is copied to staging while a payment's message waits. Staging's
    // application must not mail that customer.
    if let Some(event) = &message.event_at_test
        && let Some(source) = sources.get(&message.source)
        && source.environment_of(event) == Some(Environment::Live)
    {
        return Err(with_text(
            Reason::NoEffect,
            source.explain_exclusion(Environment::Live),
        ));
    }

    // The last attempt ended without a result, for example because its process died.
    if message.attempt > i64::from(to.retry.max_attempts) {
        return Err(permanent(Reason::AttemptsExhausted));
    }
    if message.is_damaged {
        return Err(permanent(Reason::PayloadDamaged));
    }
    let body = message
        .body
        .clone()
        .ok_or_else(|| permanent(Reason::PayloadMissing))?;

    if message.is_transformed && to.edit.is_some() {
        // The transform ran before the destination was configured to omit private values.
        return Err(Answer::refused(
            "cannot remove private values from a message that a transform created; \
             replay its event",
        ));
    }

    let is_app = to
        .outlet
        .as_ref()
        .is_some_and(|publisher| publisher.as_handlers().is_some());
    let was_made_for_app = message.handler_position.is_some();
    if is_app != was_made_for_app {
        // An application would get the message without its sort key.
        // Any other destination would mistake it for a new event.
        let problem = format!(
            "the message is from before the destination's kind was changed to or from \"app\"; \
             if its event was not handled, send it with `sekali events replay --id {} --to {}`, \
             then discard this message",
            message.event_id, to.id
        );
        return Err(Answer::refused(problem));
    }

    // An unsigned field must not contradict the signature.
    // What was signed is the event's own body, and not a transform of it.
    let mut headers =
        headers::decode(&message.headers).ok_or_else(|| permanent(Reason::PayloadDamaged))?;
    let signed_body = if message.is_transformed {
        &message.original
    } else {
        &message.body
    };
    if let Some(signed_body) = signed_body
        && let Some(source) = sources.get(&message.source)
        && let Some(problem) = source.mapping.stored_contradiction(&headers, signed_body)
    {
        return Err(Answer::refused(problem));
    }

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
        body: to.edited(body, &message.source, sources),
        is_stale: message.is_stale,
        attempt: message.attempt,
        received_at: message.received_at_ms,
        traceparent: message.traceparent.clone(),
    })
}
