//! Tests a destination, or asks an application for its handlers, with a message that belongs to no
//! event and bypasses the queue.

use std::time::Instant;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, header};
use sekali_model::clock::Clock;
use sekali_model::handled::{HandlerReport, Registration};
use sekali_sources::app::AppReply;
use sekali_sources::outbox::{Answer, Destination, Handlers, Message};
use serde::{Deserialize, Serialize};

use crate::handlers::ConfiguredApplication;
use crate::health::{ALERTS, FailureCause};

const EVENT_TYPE: &str = "sekali.test";
/// The source of the message that only asks for the list of handlers.
/// Unlike the source of alerts, it has no handlers.
const PROBE_SOURCE: &str = "sekali.probe";

/// The result of a test delivery.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Trial"))]
pub struct TestDelivery {
    /// Whether the destination accepted the message.
    pub taken: bool,
    /// The HTTP status, if the destination returned one.
    pub http_status: Option<u16>,
    /// The error, if the delivery failed.
    pub problem: Option<String>,
    /// The duration of the attempt, in milliseconds.
    pub took_ms: u64,
    /// What the library said, if the destination is an application's handlers.
    #[serde(skip)]
    pub report: Option<HandlerReport>,
    #[serde(skip)]
    cause: Option<FailureCause>,
}

/// The destination has no publisher to test.
#[derive(Debug, thiserror::Error)]
#[error("a pull destination cannot be tested, because workers fetch its messages")]
pub struct NotTestable;

impl TestDelivery {
    /// Sends a test message to a destination, and returns the result.
    pub async fn send(destination: &Destination) -> Result<Self, NotTestable> {
        let publisher = destination.outlet.as_ref().ok_or(NotTestable)?;
        let (began, message) = (Instant::now(), message(ALERTS));
        let (answer, report) = match publisher.as_handlers() {
            Some(handlers) => {
                let reply = handlers.test(message).await;
                let answer = Answer {
                    http_status: None,
                    failure: reply.failure().cloned(),
                };
                (answer, Some(reply.report))
            }
            None => (publisher.send(&message).await, None),
        };
        Ok(Self {
            taken: answer.failure.is_none(),
            http_status: answer.http_status,
            cause: answer
                .failure
                .as_ref()
                .and_then(|failure| FailureCause::of(failure.reason, &failure.message)),
            problem: answer.failure.map(|failure| failure.message),
            took_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
            report,
        })
    }

    /// Describes the result in one line.
    pub fn sentence(&self, id: &str) -> String {
        let status = self
            .http_status
            .map_or_else(String::new, |status| format!(" ({status})"));
        let took = self.took_ms;
        match &self.problem {
            None => {
                format!("{id} accepted a message of type {EVENT_TYPE}{status} in {took} ms")
            }
            Some(problem) => {
                let cause = self.cause.as_ref();
                let cause =
                    cause.map(|cause| format!("{cause}; {}. The error is: ", cause.advice()));
                let cause = cause.unwrap_or_default();
                format!(
                    "{id} did not accept the test message{status} after {took} ms: {cause}{problem}"
                )
            }
        }
    }
}

/// An application, and what a command needs to call it.
pub struct AppClient {
    /// The application.
    pub application: ConfiguredApplication,
    /// Sends the requests.
    pub handlers: Handlers,
    /// Its destination, unless it is a forward.
    pub destination: Option<Destination>,
}

impl AppClient {
    /// Lists the application's handlers without running any.
    /// Fails unless the application accepts imported objects.
    pub async fn probe_import(&self) -> Result<Vec<Registration>, String> {
        let reply = self
            .handlers
            .test_import(message(PROBE_SOURCE))
            .await
            .map_err(|error| error.to_string())?;
        match reply.failure() {
            Some(failure) => Err(failure.message.clone()),
            None => Ok(reply.report.handlers.unwrap_or_default()),
        }
    }

    /// Asks the application for its handlers, and runs none of them.
    pub async fn probe(&self) -> AppReply {
        self.handlers.test(message(PROBE_SOURCE)).await
    }
}

/// Creates a message of the type `sekali.test`.
fn message(source: &str) -> Message {
    let id = format!("test_{:016x}", fastrand::u64(..));
    let json = HeaderValue::from_static("application/json");
    let body =
        serde_json::json!({ "id": id, "type": EVENT_TYPE, "text": "test message from Sekali" });
    Message {
        source: source.to_owned(),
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
