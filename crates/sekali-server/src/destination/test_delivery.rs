//! Trying a destination out: a message of no event, sent at once and beside everything that waits.

use std::time::Instant;

use anyhow::Context as _;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, header};
use schemars::JsonSchema;
use sekali::outbox::Message;
use sekali::{Clock, Destination, Error};
use serde::{Deserialize, Serialize};

use crate::config::ALERTS;

/// What kind of event the message tells of.
const EVENT_TYPE: &str = "sekali.test";

/// What came of it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Trial")]
pub(crate) struct TestDelivery {
    /// Whether the destination has the message.
    pub(crate) taken: bool,
    /// The status code, where it gives one.
    pub(crate) http_status: Option<u16>,
    /// Why it does not have it.
    pub(crate) problem: Option<String>,
    /// How long that took, in milliseconds.
    pub(crate) took_ms: u64,
}

impl TestDelivery {
    /// Says it to a person.
    pub(crate) fn sentence(&self, id: &str) -> String {
        let status = self.http_status;
        let status = status.map_or_else(String::new, |status| format!(" ({status})"));
        let took = self.took_ms;
        match &self.problem {
            None => {
                format!("{id} took a message of the type {EVENT_TYPE}{status} within {took} ms")
            }
            Some(problem) => format!("{id} did not take it{status}, after {took} ms: {problem}"),
        }
    }
}

/// Sends a message to a destination, and tells what came of it.
pub(crate) async fn try_out(
    destinations: &[Destination],
    id: &str,
) -> anyhow::Result<TestDelivery> {
    let found = destinations.iter().find(|of| *of.id == *id);
    let (what, name) = ("destination", id.to_owned());
    let found = found.ok_or(Error::NotFound { what, name })?;
    let outlet = found
        .outlet
        .as_ref()
        .context("workers fetch the messages of this destination, and nothing is sent to it")?;
    let (began, message) = (Instant::now(), message());
    let answer = outlet.send(&message).await;
    Ok(TestDelivery {
        taken: answer.failure.is_none(),
        http_status: answer.http_status,
        problem: answer.failure.map(|failure| failure.message),
        took_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
    })
}

fn message() -> Message {
    let id = format!("test_{:016x}", fastrand::u64(..));
    let json = HeaderValue::from_static("application/json");
    let body = serde_json::json!({ "id": id, "type": EVENT_TYPE, "text": "a test, which tells of no event" });
    Message {
        source: ALERTS.to_owned(),
        scope: String::new(),
        event_id: id.clone(),
        event_type: EVENT_TYPE.to_owned(),
        entity_type: String::new(),
        entity_id: String::new(),
        topic: None,
        headers: HeaderMap::from_iter([(header::CONTENT_TYPE, json)]),
        body: Bytes::from(body.to_string()),
        is_stale: false,
        attempt: 1,
        received_at: Clock::System.now_ms(),
        traceparent: None,
        id,
    }
}
