//! The released types of events, and the methods that take them.
//!
//! Programs build these types with struct literals, so they never get another field.
//! Newer facts about an event are encoded in the existing fields, as [legacy markers](markers).

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use sekali_db::error::Result;
use sekali_model::event::{
    self, Answered, Fingerprint, Hash, InitialState, Provenance, Receipt, RequestLease, Sender,
};
use sekali_model::order::Position;
use sekali_model::reason::{Reason, Status};

use crate::admit::admission::Admission;
use crate::apply::{Applier, LeasedEvent};
use crate::store::markers;

/// The initial state of a stored event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A worker may take it at once.
    Due,
    /// A worker may take it from this time on, in milliseconds UTC.
    HeldUntil(i64),
    /// A synchronous request applies the event itself, under a lease of this many milliseconds.
    Held(i64),
    /// The event is unusable. It is stored with this status and not applied.
    Settled(Status, Reason),
}

/// A verified event that is not stored yet.
#[derive(Clone, Debug)]
pub struct NewEvent {
    /// The tenant inside the source.
    pub scope: String,
    /// The sender's id of the event.
    pub event_id: String,
    /// What kind of event it is.
    pub event_type: String,
    /// The kind of entity, or `""` if the source maps none.
    pub entity_type: String,
    /// The entity's id, or `""` if the source maps none.
    pub entity_id: String,
    /// Its position among the entity's events.
    pub position: Position,
    /// Where its content comes from.
    pub provenance: Provenance,
    /// SHA-256 of the raw body.
    pub payload_hash: Hash,
    /// The fingerprint of its content.
    pub fingerprint: Fingerprint,
    /// SHA-256 of the signed bytes, if the replay guard is on.
    pub replay_key: Option<Hash>,
    /// Whether a signature was checked.
    /// `None` on an unsigned source, and false for a reconciled event.
    pub signature_valid: Option<bool>,
    /// Allowed headers as a JSON object.
    pub headers: String,
    /// The raw body.
    pub body: Bytes,
    /// W3C trace context of the request.
    pub traceparent: Option<String>,
    /// Its initial state.
    pub entry: Entry,
}

/// One verified delivery on its way into the inbox.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The source it arrived at.
    pub source: Arc<Sender>,
    /// The event it carries.
    pub event: NewEvent,
    /// When it arrived, in milliseconds UTC.
    pub received_at: i64,
    /// When it arrived on the monotonic clock, to measure its duration.
    pub started: Instant,
    /// The sender's address.
    pub remote_address: Option<String>,
    /// Set if the signed time is outside the window.
    /// Then only a known event with the same content is accepted.
    pub only_if_known: Option<Reason>,
}

/// An event that is leased to a request.
#[derive(Clone, Debug)]
pub struct Held {
    /// The event's number in the inbox.
    pub seq: i64,
    /// The lease.
    pub lease: RequestLease,
    /// The event as it was stored.
    pub event: NewEvent,
    /// When the delivery arrived. Identifies the delivery row that gets the result.
    pub received_at: i64,
}

/// The released type has no field for an event's context, so the context is carried in the headers
/// under this name.
const CONTEXT: &str = ":context";

fn with_context(headers: String, context: Option<String>) -> String {
    let joined = context.and_then(|context| {
        let mut all: serde_json::Map<_, _> = serde_json::from_str(&headers).ok()?;
        all.insert(CONTEXT.to_owned(), context.into());
        serde_json::to_string(&all).ok()
    });
    joined.unwrap_or(headers)
}

fn split_context(headers: &str) -> (String, Option<String>) {
    let split = || {
        let mut all: serde_json::Map<_, _> = serde_json::from_str(headers).ok()?;
        let context = all.remove(CONTEXT)?.as_str().map(str::to_owned);
        Some((serde_json::to_string(&all).ok()?, context))
    };
    split().unwrap_or_else(|| (headers.to_owned(), None))
}

impl From<NewEvent> for event::NewEvent {
    fn from(event: NewEvent) -> Self {
        let (headers, context) = split_context(&event.headers);

        Self {
            zstd_body: None,
            document: None,
            customer_id: None,
            origin: markers::origin(None, event.signature_valid, &event.payload_hash),
            is_signed: event.signature_valid == Some(true),
            allowed_effects: markers::allowed_effects(None, &event.headers),
            key_form: markers::key_form(None, &event.headers),
            context,
            headers,
            scope: event.scope,
            event_id: event.event_id,
            event_type: event.event_type,
            entity_type: event.entity_type,
            entity_id: event.entity_id,
            position: event.position,
            provenance: event.provenance,
            payload_hash: event.payload_hash,
            fingerprint: event.fingerprint,
            replay_key: event.replay_key,
            body: event.body,
            traceparent: event.traceparent,
            problem: None,
            detail: None,
            initial_state: match event.entry {
                Entry::Due => InitialState::Due,
                Entry::HeldUntil(at) => InitialState::ScheduledAt(at),
                Entry::Held(lease_ms) => InitialState::Leased(lease_ms),
                Entry::Settled(status, reason) => InitialState::Settled(status, reason),
            },
        }
    }
}

impl From<event::NewEvent> for NewEvent {
    fn from(event: event::NewEvent) -> Self {
        Self {
            signature_valid: markers::signature_valid(&event),
            headers: with_context(markers::headers(&event).into_owned(), event.context),
            scope: event.scope,
            event_id: event.event_id,
            event_type: event.event_type,
            entity_type: event.entity_type,
            entity_id: event.entity_id,
            position: event.position,
            provenance: event.provenance,
            payload_hash: event.payload_hash,
            fingerprint: event.fingerprint,
            replay_key: event.replay_key,
            body: event.body,
            traceparent: event.traceparent,
            entry: match event.initial_state {
                InitialState::Due => Entry::Due,
                InitialState::ScheduledAt(at) => Entry::HeldUntil(at),
                InitialState::Leased(lease_ms) => Entry::Held(lease_ms),
                InitialState::Settled(status, reason) => Entry::Settled(status, reason),
            },
        }
    }
}

impl From<Delivery> for event::Delivery {
    fn from(delivery: Delivery) -> Self {
        Self {
            event: delivery.event.into(),
            source: delivery.source,
            received_at: delivery.received_at,
            started: delivery.started,
            remote_address: delivery.remote_address,
            only_if_known: delivery.only_if_known,
        }
    }
}

impl From<event::Delivery> for Delivery {
    fn from(delivery: event::Delivery) -> Self {
        Self {
            event: delivery.event.into(),
            source: delivery.source,
            received_at: delivery.received_at,
            started: delivery.started,
            remote_address: delivery.remote_address,
            only_if_known: delivery.only_if_known,
        }
    }
}

impl Admission {
    /// Stores a delivery, and returns its receipt once it is on disk.
    pub async fn admit(&self, delivery: Delivery) -> Result<Receipt> {
        self.submit(delivery.into()).await
    }

    /// Stores the events of one request in one transaction, and returns their receipts in the same
    /// order.
    ///
    /// If one cannot be stored, all fail, and the sender repeats the whole request.
    /// If two have the same id, the second is treated as if it had come in a later request.
    pub async fn admit_all(&self, deliveries: Vec<Delivery>) -> Result<Vec<Receipt>> {
        self.submit_all(deliveries.into_iter().map(Into::into).collect())
            .await
    }
}

impl Applier {
    /// Applies an event that is leased to a request.
    /// The work continues even if the caller stops waiting.
    pub async fn apply(&self, source: &str, held: Held) -> Result<Answered> {
        let leased = LeasedEvent {
            seq: held.seq,
            lease: held.lease,
            event: held.event.into(),
            received_at: held.received_at,
        };
        self.apply_leased(source, leased).await
    }
}
