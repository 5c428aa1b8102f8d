//! Plans the messages of an event that is not stored, because the database is down. It does no I/O.
//!
//! Nothing orders, records or retries such a message, so this is only for the alert about that
//! outage.

use std::sync::Arc;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue};
use sekali_model::event::{ClaimedEvent, NewEvent};
use sekali_sources::Source;
use sekali_sources::outbox::Message;

use crate::apply::prepare::prepare_for;
use crate::apply::write::messages::planned_messages;

/// What the effects of an event would do.
#[derive(Debug, Default)]
pub struct UnstoredMessages {
    /// Each message, with the id of its destination.
    pub messages: Vec<(Arc<str>, Message)>,
    /// Whether an effect would do anything else, such as writing a row, or its message cannot be
    /// built.
    pub has_other_work: bool,
}

/// Plans the messages of an event with a JSON body.
/// Each effect's `when`, `condition`, `transform` and `topic` apply as usual.
pub(crate) fn plan(
    source: &Arc<Source>,
    event: &NewEvent,
    now_ms: i64,
) -> Result<UnstoredMessages, String> {
    let claimed = ClaimedEvent::new(event, &source.id, 0, None, now_ms);
    let matched =
        prepare_for(Some(source), claimed, true, |_| true).map_err(|failed| failed.1.message)?;

    let mut messages = Vec::new();
    for (index, pending) in planned_messages(&matched).enumerate() {
        let planned = pending.planned;
        if planned.problem.is_some() {
            continue;
        }

        let json = HeaderValue::from_static("application/json");
        let message = Message {
            id: format!("{}:{index}", event.event_id),
            source: source.id.to_string(),
            scope: event.scope.clone(),
            event_id: event.event_id.clone(),
            event_type: event.event_type.clone(),
            entity_type: event.entity_type.clone(),
            entity_id: event.entity_id.clone(),
            topic: planned.topic.clone(),
            headers: HeaderMap::from_iter([(CONTENT_TYPE, json)]),
            body: planned
                .body
                .clone()
                .map_or_else(|| matched.body.clone(), Bytes::from),
            is_stale: false,
            attempt: 1,
            received_at: now_ms,
            traceparent: None,
        };
        messages.push((planned.to.clone(), message));
    }

    Ok(UnstoredMessages {
        has_other_work: matched.plans.len() > messages.len(),
        messages,
    })
}
