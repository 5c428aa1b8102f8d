//! Publishes messages over HTTP with Standard Webhooks signatures.

use std::sync::Arc;

use sekali_db::error::{Error, Result};
use sekali_model::clock::Clock;
use sekali_model::event::StoredAnswer;

use super::{Answer, Message, Publisher, Sending};
use crate::forward::{
    FixedHeaders, Forward, ForwardSettings, Forwarder, HeaderEncoding, describe_refusal,
    retry_after,
};

/// Statuses that refuse a message permanently: Gone and Content Too Large.
const PERMANENT: [u16; 2] = [410, 413];
/// Client errors that mean the application is busy, whatever the message.
const BUSY: [u16; 2] = [408, 429];

/// The publisher of an HTTP destination.
pub struct Endpoint {
    forward: Forward,
    forwarder: Arc<dyn Forwarder>,
    clock: Clock,
}

impl Endpoint {
    /// Validates the settings and creates an endpoint that sends its requests through `forwarder`.
    pub fn new(
        config: &ForwardSettings,
        secret: Vec<u8>,
        forwarder: Arc<dyn Forwarder>,
        clock: Clock,
    ) -> Result<Self> {
        let forward = Forward::build(config, secret, FixedHeaders::default());
        Ok(Self {
            forward: forward.map_err(|problem| Error::config("destination", problem))?,
            forwarder,
            clock,
        })
    }

    /// Sets how values are written into headers.
    #[must_use]
    pub fn with_header_encoding(mut self, encoding: HeaderEncoding) -> Self {
        self.forward.header_encoding = encoding;
        self
    }

    async fn post(&self, message: &Message) -> Answer {
        let attempt = message.attempt.to_string();
        let entity = (!message.entity_id.is_empty()).then_some(message.entity_id.as_str());
        let kind = (!message.entity_type.is_empty()).then_some(message.entity_type.as_str());
        let stale = message.is_stale.then_some("true");
        let metadata = [
            ("x-sekali-source", Some(message.source.as_str())),
            ("x-sekali-scope", Some(&message.scope)),
            ("x-sekali-event-id", Some(&message.event_id)),
            ("x-sekali-event-type", Some(&message.event_type)),
            ("x-sekali-entity-type", kind),
            ("x-sekali-entity-id", entity),
            ("x-sekali-attempt", Some(&attempt)),
            ("x-sekali-stale", stale),
            ("x-sekali-topic", message.topic.as_deref()),
            ("traceparent", message.traceparent.as_deref()),
        ]
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)));

        let call = self.forward.request(
            &message.id,
            metadata,
            &message.headers,
            message.body.clone(),
            self.clock.now_ms(),
        );
        match call {
            Ok(call) => classify(self.forwarder.call(call).await, self.clock.now_ms()),
            Err(problem) => Answer::refused(problem),
        }
    }
}

impl Publisher for Endpoint {
    fn send<'a>(&'a self, message: &'a Message) -> Sending<'a> {
        Box::pin(self.post(message))
    }
}

fn classify(answer: Result<StoredAnswer, String>, now_ms: i64) -> Answer {
    let answer = match answer {
        Ok(answer) => answer,
        Err(problem) => return Answer::unavailable(problem),
    };
    let status = answer.status;
    let message = || describe_refusal(&answer, now_ms);
    let result = match status {
        200..=299 => Answer::taken(None),
        _ if PERMANENT.contains(&status) => Answer::refused(message()),
        500.. => Answer::unavailable(message()),
        _ if BUSY.contains(&status) => Answer::unavailable(message()),
        _ => Answer::not_now(message()),
    };
    Answer {
        http_status: Some(status),
        ..result.again_after(retry_after(&answer, now_ms))
    }
}

#[cfg(test)]
mod tests {
    use sekali_model::reason::Reason;

    use super::*;

    #[test]
    fn statuses_map_to_delivery_results() {
        let classify = |status| {
            let answer = classify(
                Ok(StoredAnswer {
                    status,
                    headers: vec![("retry-after".into(), "7".into())],
                    body: Vec::new(),
                }),
                0,
            );
            assert_eq!(answer.http_status, Some(status));
            answer.failure
        };
        for status in [200, 202, 204] {
            assert_eq!(classify(status), None);
        }
        for (status, reason, is_permanent) in [
            (301, Reason::MessageRefused, false),
            (400, Reason::MessageRefused, false),
            (404, Reason::MessageRefused, false),
            (410, Reason::MessageRefused, true),
            (413, Reason::MessageRefused, true),
            (429, Reason::DestinationUnavailable, false),
            (500, Reason::DestinationUnavailable, false),
            (503, Reason::DestinationUnavailable, false),
        ] {
            let failure = classify(status).unwrap();
            assert_eq!(
                (failure.reason, failure.is_permanent),
                (reason, is_permanent)
            );
            assert_eq!(failure.retry_after.map(|wait| wait.as_secs()), Some(7));
        }
    }
}
