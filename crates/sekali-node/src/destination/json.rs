//! Messages and events as JSON, for files and for workers that fetch them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sekali_sources::outbox::Message;
use sekali_verify::Json;
use serde::Serialize;
use serde_json::value::RawValue;

/// The JSON form of a message. A JSON body is embedded, and any other body is base64-encoded.
#[derive(Serialize)]
pub struct MessageJson<'m> {
    id: &'m str,
    source: &'m str,
    #[serde(skip_serializing_if = "str::is_empty")]
    scope: &'m str,
    event_id: &'m str,
    event_type: &'m str,
    #[serde(skip_serializing_if = "str::is_empty")]
    entity_type: &'m str,
    #[serde(skip_serializing_if = "str::is_empty")]
    entity_id: &'m str,
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<&'m str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    stale: bool,
    received_at: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body_base64: Option<String>,
}

impl<'m> From<&'m Message> for MessageJson<'m> {
    fn from(message: &'m Message) -> Self {
        let (body, body_base64) = embed(&message.body);
        Self {
            id: &message.id,
            source: &message.source,
            scope: &message.scope,
            event_id: &message.event_id,
            event_type: &message.event_type,
            entity_type: &message.entity_type,
            entity_id: &message.entity_id,
            topic: message.topic.as_deref(),
            stale: message.is_stale,
            received_at: message.received_at,
            body,
            body_base64,
        }
    }
}

impl<'m> MessageJson<'m> {
    /// Always encodes the body as base64, so that the consumer can verify or hash the exact bytes.
    pub(crate) fn raw(message: &'m Message) -> Self {
        Self {
            body: None,
            body_base64: Some(STANDARD.encode(&message.body)),
            ..message.into()
        }
    }
}

/// Returns a body either as embeddable JSON or, if it is not JSON, as base64.
pub fn embed(body: &[u8]) -> (Option<Box<RawValue>>, Option<String>) {
    // Serializing again removes the line breaks between values.
    let json = Json::parse(body)
        .ok()
        .and_then(|json| RawValue::from_string(json.to_string()).ok());
    let encoded = json.is_none().then(|| STANDARD.encode(body));
    (json, encoded)
}
