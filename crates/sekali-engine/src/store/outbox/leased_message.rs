//! A message that the relay has leased, with all that is needed to send it.

use bytes::Bytes;
use sekali_model::event::ClaimedEvent;
use sekali_model::placed::HandlerPosition;

use super::predecessor::Predecessor;

/// A leased message.
#[derive(Clone, Debug)]
pub(crate) struct LeasedMessage {
    pub(crate) seq: i64,
    /// The message id that the destination sees.
    pub(crate) id: String,
    pub(crate) destination: String,
    /// The event that the message delivers.
    pub(crate) inbox_seq: i64,
    pub(crate) order_key: Option<i64>,
    pub(crate) topic: Option<String>,
    pub(crate) is_stale: bool,
    /// The attempt number, starting at 1.
    pub(crate) attempt: i64,
    /// The message's own lease token, or `None` if it is leased through its chunk.
    pub(crate) token: Option<String>,
    pub(crate) source: String,
    pub(crate) scope: String,
    pub(crate) event_id: String,
    pub(crate) event_type: String,
    pub(crate) entity_type: String,
    pub(crate) entity_id: String,
    pub(crate) version: Option<i64>,
    /// The event's time, in nanoseconds UTC.
    pub(crate) occurred_at_ns: Option<i64>,
    /// When the event arrived, in milliseconds UTC.
    pub(crate) received_at_ms: i64,
    pub(crate) traceparent: Option<String>,
    /// The stored headers of the event's delivery.
    pub(crate) headers: String,
    /// `None` if the event's payload is no longer stored.
    pub(crate) body: Option<Bytes>,
    /// Whether `body` is `None` because the stored body is damaged.
    pub(crate) is_damaged: bool,
    /// Whether `body` is the result of a transform.
    pub(crate) is_transformed: bool,
    /// The event's own body, if `body` is transformed and the source is one of
    /// [`ReadMessages::with_claims`](super::ReadMessages::with_claims).
    pub(crate) original: Option<Bytes>,
    /// Its event, if the source is one of
    /// [`ReadMessages::at_test`](super::ReadMessages::at_test).
    pub(crate) event_at_test: Option<Box<ClaimedEvent>>,
    /// The event's position for an application's handlers.
    /// `None` if the message was made for another kind of destination.
    pub(crate) handler_position: Option<HandlerPosition>,
    /// When the message's current wait began, in milliseconds UTC.
    /// A failure or a redrive ends a wait.
    pub(crate) waits_since_ms: Option<i64>,
    /// When a handler first asked the message to wait, in milliseconds UTC.
    pub(crate) first_wait_ms: Option<i64>,
    /// The nearest earlier message with the same order key that is blocking or sent.
    /// If it is blocking, it must finish first.
    pub(crate) predecessor: Option<Predecessor>,
    /// The `seq` of the event's other messages to the same application that may be in flight.
    pub(crate) rivals: Vec<i64>,
}
