//! Destinations and the messages that they receive.
//!
//! An effect with `kind = "message"` stores a message in the transaction that applies its event.
//! The relay sends it afterwards, with retries. Delivery is at least once, so destinations should
//! deduplicate by message id. This module opens no connections: a [`Publisher`] does the sending.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use sekali_model::error::Failure;
use sekali_model::reason::Reason;
use sekali_model::retry::Retry;

use super::source::Sources;

mod endpoint;
mod handlers;

pub use endpoint::Endpoint;
pub use handlers::Handlers;

/// A system that receives messages.
#[derive(Clone)]
pub struct Destination {
    /// The stable id, under which the destination's messages are stored.
    pub id: Arc<str>,
    /// The publisher. Without one, external workers fetch the messages through `Pull`.
    pub outlet: Option<Arc<dyn Publisher>>,
    /// Whether the messages of an entity are sent one at a time, in order.
    pub in_order: bool,
    /// Whether the user has asked for that order, so that a source without entities is a mistake.
    pub needs_entities: bool,
    /// Whether a dead letter blocks the entity's later messages until an operator resolves it.
    pub blocks_on_dead: bool,
    /// The retry policy.
    pub retry: Retry,
    /// The limit on messages in flight.
    pub concurrency: usize,
    /// The limit on messages per second.
    pub per_second: Option<u32>,
    /// Rewrites each body before it is sent, for example to remove private values.
    /// If the sender put its secret into the body, that is already hidden.
    pub edit: Option<Edit>,
}

/// A function that rewrites a message body.
pub type Edit = Arc<dyn Fn(Bytes) -> Bytes + Send + Sync>;

impl Destination {
    /// Creates a destination with the default settings.
    pub fn new(id: &str, outlet: Arc<dyn Publisher>) -> Self {
        Self {
            outlet: Some(outlet),
            ..Self::fetched(id)
        }
    }

    /// Creates a pull destination, whose messages external workers fetch.
    pub fn fetched(id: &str) -> Self {
        Self {
            id: id.into(),
            outlet: None,
            in_order: false,
            needs_entities: false,
            blocks_on_dead: false,
            retry: Retry {
                base: Duration::from_secs(5),
                cap: Duration::from_secs(6 * 3600),
                max_attempts: 20,
            },
            concurrency: 16,
            per_second: None,
            edit: None,
        }
    }

    /// Returns the body of a source's event as this destination gets it.
    /// None gets the sender's secret, with which it could forge events.
    pub fn edited(&self, body: Bytes, source: &str, sources: &Sources) -> Bytes {
        match (&self.edit, sources.get(source)) {
            (Some(edit), _) => edit(sources.hide_personal(source, &body).into_owned().into()),
            (None, Some(source)) => source.masked(body),
            (None, None) => sources.hide_secret(source, &body).into_owned().into(),
        }
    }
}

impl fmt::Debug for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Destination").field(&self.id).finish()
    }
}

/// An event on its way to a destination.
#[derive(Clone, Debug)]
pub struct Message {
    /// The message id. It stays the same across retries, and a replay gets a new one.
    pub id: String,
    /// The source of the event.
    pub source: String,
    /// The tenant inside the source.
    pub scope: String,
    /// The sender's id of the event.
    pub event_id: String,
    /// The event type.
    pub event_type: String,
    /// The type of the entity that the event is about.
    pub entity_type: String,
    /// The entity's id.
    pub entity_id: String,
    /// The topic that brokers route by.
    pub topic: Option<String>,
    /// The stored headers of the event's delivery.
    pub headers: HeaderMap,
    /// The raw body, or the output of the effect's transform.
    pub body: Bytes,
    /// Whether a newer event of the same entity had already been applied.
    pub is_stale: bool,
    /// The attempt number, starting at 1.
    pub attempt: i64,
    /// When the event was received, in milliseconds UTC.
    pub received_at: i64,
    /// W3C trace context of the event's delivery.
    pub traceparent: Option<String>,
}

/// The result of an attempt to send a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The HTTP status, if the destination returned one.
    pub http_status: Option<u16>,
    /// Why the attempt failed, or `None` if the message was delivered.
    pub failure: Option<Failure>,
}

impl Answer {
    /// Reports that the message was delivered.
    pub fn taken(http_status: Option<u16>) -> Self {
        Self {
            http_status,
            failure: None,
        }
    }

    /// Reports that the destination cannot accept any message right now.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::failed(Reason::DestinationUnavailable, message.into(), false)
    }

    /// Reports that the destination refused this message, but may accept a retry.
    pub fn not_now(message: impl Into<String>) -> Self {
        Self::failed(Reason::MessageRefused, message.into(), false)
    }

    /// Reports that the destination refused this message permanently.
    pub fn refused(message: impl Into<String>) -> Self {
        Self::failed(Reason::MessageRefused, message.into(), true)
    }

    /// Sets the retry delay that the destination requested.
    #[must_use]
    pub fn again_after(mut self, wait: Option<Duration>) -> Self {
        if let Some(failure) = &mut self.failure {
            failure.retry_after = wait;
        }
        self
    }

    fn failed(reason: Reason, message: String, is_permanent: bool) -> Self {
        let failure = Failure {
            reason,
            message,
            is_permanent,
            retry_after: None,
        };
        Self {
            http_status: None,
            failure: Some(failure),
        }
    }
}

/// The future of [`Publisher::send`].
pub type Sending<'a> = Pin<Box<dyn Future<Output = Answer> + Send + 'a>>;

/// Sends messages to one destination.
pub trait Publisher: Send + Sync {
    /// Sends a message. The implementation must enforce its own timeout.
    fn send<'a>(&'a self, message: &'a Message) -> Sending<'a>;

    /// Returns this publisher if it calls an application's handlers, which need more than a
    /// [`Message`].
    fn as_handlers(&self) -> Option<&Handlers> {
        None
    }
}
