//! Handing on: what destinations are, and what they get.
//!
//! An effect of `kind = "message"` writes a message in the transaction that applies its event; the relay sends it afterwards,
//! as often as it takes. A destination may so get a message twice, and knows it by its id. How one is sent is the business
//! of an [`Publisher`]; nothing here opens a connection.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;

pub use crate::compat::outbox::*;
use crate::model::error::Failure;
use crate::model::reason::Reason;
use crate::model::retry::Retry;

mod endpoint;

pub use endpoint::Endpoint;

/// A place that messages go to.
#[derive(Clone)]
pub struct Destination {
    /// The stable id: the key of the messages that wait for it.
    pub id: Arc<str>,
    /// Sends them; without one, workers fetch them ([`Pull`](crate::Pull)).
    pub outlet: Option<Arc<dyn Publisher>>,
    /// Whether messages about one entity go one after the other.
    pub in_order: bool,
    /// Whether those behind a message that was given up wait until a person turns to it.
    pub blocks_on_dead: bool,
    /// How failed attempts are repeated.
    pub retry: Retry,
    /// How many messages are on their way at once.
    pub concurrency: usize,
    /// How many are sent in a second at most.
    pub per_second: Option<u32>,
    /// What is done to each body before it is sent, such as leaving private values out.
    pub edit: Option<Edit>,
}

/// Makes another body of one.
pub type Edit = Arc<dyn Fn(Bytes) -> Bytes + Send + Sync>;

impl Destination {
    /// Makes a destination with the usual settings.
    pub fn new(id: &str, outlet: Arc<dyn Publisher>) -> Self {
        Self {
            outlet: Some(outlet),
            ..Self::fetched(id)
        }
    }

    /// Makes a destination whose messages workers fetch.
    pub fn fetched(id: &str) -> Self {
        Self {
            id: id.into(),
            outlet: None,
            in_order: false,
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
}

impl fmt::Debug for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Destination").field(&self.id).finish()
    }
}

/// What a destination gets.
#[derive(Clone, Debug)]
pub struct Message {
    /// What it is known by: the same at every attempt, another one where the event is handed on again on purpose.
    pub id: String,
    /// The source of the event.
    pub source: String,
    /// The tenant inside the source.
    pub scope: String,
    /// The sender's id of the event.
    pub event_id: String,
    /// What kind of event it is.
    pub event_type: String,
    /// The kind of thing that it is about.
    pub entity_type: String,
    /// The id of that.
    pub entity_id: String,
    /// What brokers sort messages by.
    pub topic: Option<String>,
    /// The headers that were kept of the event's delivery.
    pub headers: HeaderMap,
    /// The body as it was received, or what a filter made of it.
    pub body: Bytes,
    /// Whether the event's entity stood above it: it came late.
    pub is_stale: bool,
    /// Which attempt this is, from 1.
    pub attempt: i64,
    /// When the event was received, in milliseconds UTC.
    pub received_at: i64,
    /// W3C trace context of the event's delivery.
    pub traceparent: Option<String>,
}

/// What became of an attempt to send a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The status code, where the destination gives one.
    pub http_status: Option<u16>,
    /// Why the destination does not have the message; without one it has.
    pub failure: Option<Failure>,
}

impl Answer {
    /// The destination has the message.
    pub fn taken(http_status: Option<u16>) -> Self {
        Self {
            http_status,
            failure: None,
        }
    }

    /// The destination takes nothing now, this message or another one.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::failed(Reason::DestinationUnavailable, message.into(), false)
    }

    /// The destination does not take this message now, and may do so later.
    pub fn not_now(message: impl Into<String>) -> Self {
        Self::failed(Reason::MessageRefused, message.into(), false)
    }

    /// The destination will never take this message.
    pub fn refused(message: impl Into<String>) -> Self {
        Self::failed(Reason::MessageRefused, message.into(), true)
    }

    /// Says when the destination wants to be asked again.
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

/// An attempt that is under way.
pub type Sending<'a> = Pin<Box<dyn Future<Output = Answer> + Send + 'a>>;

/// Sends messages to one place.
pub trait Publisher: Send + Sync {
    /// Sends a message; it comes to an end by itself, whatever the destination does.
    fn send<'a>(&'a self, message: &'a Message) -> Sending<'a>;
}
