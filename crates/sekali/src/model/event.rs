//! The data of the engine: what an event is, before and after it is stored. No I/O.

use std::sync::Arc;

use bytes::Bytes;
use sekali_verify::MapRule;
use sha2::{Digest as _, Sha256};

use crate::model::limits::MAX_KEY_BYTES;
use crate::model::order::Position;
use crate::model::private::Private;
use crate::model::reason::{Outcome, Reason, Status};

pub use crate::model::answers::{AnswerText, Answers, StoredAnswer};
pub(crate) use crate::model::fingerprint::Fingerprinter;
pub use crate::model::fingerprint::{Fingerprint, Hash};

/// The thing that events are about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntityKey {
    /// The source's stable id.
    pub source: Arc<str>,
    /// The tenant inside the source, `""` by default.
    pub scope: String,
    /// The kind of thing.
    pub entity_type: String,
    /// Its id.
    pub entity_id: String,
}

/// What an event says about where its content comes from; kept for the audit trail.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Provenance {
    /// The address of the content.
    pub source_url: Option<String>,
    /// The sender's hash of the content.
    pub content_hash: Option<String>,
    /// Who produced the event.
    pub producer: Option<String>,
    /// When the sender says it delivered the event, as written.
    pub delivered_at: Option<String>,
}

/// Where an event goes when it is first stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A worker may take it at once.
    Due,
    /// A worker may take it from this time on, in milliseconds UTC.
    HeldUntil(i64),
    /// The request that brought it applies it, under a lease of this many milliseconds.
    Held(i64),
    /// It is stored, and nothing is done with it: it cannot be used.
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
    /// The kind of entity, `""` where the source maps none.
    pub entity_type: String,
    /// The entity's id, `""` where the source maps none.
    pub entity_id: String,
    /// Where it stands in its entity's order.
    pub position: Position,
    /// Where its content comes from.
    pub provenance: Provenance,
    /// SHA-256 of the raw body.
    pub payload_hash: Hash,
    /// The fingerprint of its content.
    pub fingerprint: Fingerprint,
    /// SHA-256 over the signed bytes, where the replay guard is on.
    pub replay_key: Option<Hash>,
    /// Whether a signature was checked; `None` on an unsigned source.
    pub signature_valid: Option<bool>,
    /// Allowed headers as a JSON object.
    pub headers: String,
    /// The raw body.
    pub body: Bytes,
    /// W3C trace context of the request.
    pub traceparent: Option<String>,
    /// What happens to it first.
    pub entry: Entry,
}

/// A source, as far as the inbox has to know it.
#[derive(Debug)]
pub struct Sender {
    /// The source's stable id.
    pub id: Arc<str>,
    /// The answers it gets.
    pub answers: Answers,
    /// How the fingerprint of its events is made.
    pub(crate) fingerprinter: Fingerprinter,
    /// The rules of its preset that change ids or relax the replay guard.
    pub(crate) id_rules: Vec<MapRule>,
}

/// Returns the id of a variant that an operator accepted.
pub(crate) fn variant_id(id: &str, payload_hash: &Hash) -> String {
    format!("{id}#{}", hex::encode(&payload_hash[..8]))
}

/// Appends what tells apart the events that share an id. The id stays in front, since stored events are known by it.
pub(crate) fn with_suffix(id: String, suffix: &str) -> String {
    let room = MAX_KEY_BYTES.saturating_sub(id.len() + 1).min(64);
    if suffix.len() <= room
        && !suffix.contains(|character: char| character == '@' || character.is_control())
    {
        format!("{id}@{suffix}")
    } else if room > 0 {
        format!(
            "{id}@{}",
            &hex::encode(Sha256::digest(suffix))[..room.min(16)]
        )
    } else {
        id
    }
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
    /// When it arrived, for its duration.
    pub started: std::time::Instant,
    /// Where it came from.
    pub remote_address: Option<String>,
    /// Set where the signed time is outside of the window: then only a known event with equal content is let through.
    pub only_if_known: Option<Reason>,
}

impl Delivery {
    /// Returns the id that an earlier release gave its event, if that may be another one.
    pub(crate) fn former_id(&self) -> Option<&str> {
        let has_suffixes = self
            .source
            .id_rules
            .iter()
            .any(|rule| rule.event_id_suffix.is_some());
        Some(
            self.event
                .event_id
                .rsplit_once('@')
                .filter(|_| has_suffixes)?
                .0,
        )
    }

    /// Returns the entity that its event is about, where it has one.
    pub(crate) fn entity(&self) -> Option<EntityKey> {
        let event = &self.event;
        (!event.entity_id.is_empty()).then(|| EntityKey {
            source: self.source.id.clone(),
            scope: event.scope.clone(),
            entity_type: event.entity_type.clone(),
            entity_id: event.entity_id.clone(),
        })
    }
}

/// An event under a lease.
#[derive(Clone, Debug)]
pub(crate) struct ClaimedEvent {
    pub(crate) seq: i64,
    pub(crate) source: String,
    pub(crate) scope: String,
    pub(crate) event_type: String,
    pub(crate) entity_type: String,
    pub(crate) entity_id: String,
    pub(crate) position: Position,
    pub(crate) content_hash: Option<String>,
    pub(crate) fingerprint: Vec<u8>,
    pub(crate) payload_hash: Vec<u8>,
    pub(crate) received_at: i64,
    /// For how long it was due before it was claimed, in milliseconds.
    pub(crate) waited_ms: i64,
    /// Which attempt this is, from 1.
    pub(crate) attempt: i64,
    /// Set where the lease of another worker had run out.
    pub(crate) was_taken_over: bool,
    /// What it waited for before, if it did.
    pub(crate) waited_for: Option<Reason>,
    pub(crate) bypasses_equal_version: bool,
    /// The token of its own lease; `None` where its parcel is leased.
    pub(crate) token: Option<String>,
    /// W3C trace context of its delivery.
    pub(crate) traceparent: Option<String>,
    pub(crate) headers: String,
    /// `None` where the payload is gone or unreadable.
    pub(crate) body: Option<Vec<u8>>,
    /// Values that nobody sees, also where something goes wrong with them.
    pub(crate) private: Private,
    /// The answer that an earlier attempt stored.
    pub(crate) stored_answer: Option<StoredAnswer>,
}

impl ClaimedEvent {
    /// Makes a new event out of what was stored a moment ago.
    pub(crate) fn new(
        event: &NewEvent,
        source: &str,
        seq: i64,
        token: Option<&str>,
        received_at: i64,
    ) -> Self {
        Self {
            seq,
            source: source.to_owned(),
            scope: event.scope.clone(),
            event_type: event.event_type.clone(),
            entity_type: event.entity_type.clone(),
            entity_id: event.entity_id.clone(),
            position: event.position.clone(),
            content_hash: event.provenance.content_hash.clone(),
            fingerprint: event.fingerprint.to_bytes().to_vec(),
            payload_hash: event.payload_hash.to_vec(),
            received_at,
            waited_ms: 0,
            attempt: 1,
            was_taken_over: false,
            waited_for: None,
            bypasses_equal_version: false,
            token: token.map(str::to_owned),
            traceparent: event.traceparent.clone(),
            headers: event.headers.clone(),
            body: Some(event.body.to_vec()),
            private: Private::default(),
            stored_answer: None,
        }
    }

    /// Returns the event's entity, where it has one.
    pub(crate) fn entity(&self) -> Option<EntityKey> {
        (!self.entity_id.is_empty()).then(|| EntityKey {
            source: self.source.as_str().into(),
            scope: self.scope.clone(),
            entity_type: self.entity_type.clone(),
            entity_id: self.entity_id.clone(),
        })
    }
}

/// The lease of a request on the event that it brought.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestLease {
    /// Its token.
    pub token: String,
    /// Whether the event came for the first time, so that it is as the request has it.
    pub is_new: bool,
    /// Whether it was taken from a holder who never came back.
    pub was_taken_over: bool,
}

/// What the inbox did with one delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// What became of the delivery.
    pub outcome: Outcome,
    /// Why, where the outcome does not say it all.
    pub reason: Option<Reason>,
    /// The event's number in the inbox.
    pub seq: Option<i64>,
    /// The lease under which the request that brought the event applies it.
    pub lease: Option<RequestLease>,
    /// What the event was answered with, where it was applied before.
    pub stored: Option<StoredAnswer>,
}

impl Receipt {
    /// Tells what became of a delivery that nobody has to do more about.
    pub(crate) fn new(outcome: Outcome, reason: Option<Reason>, seq: Option<i64>) -> Self {
        Self {
            outcome,
            reason,
            seq,
            lease: None,
            stored: None,
        }
    }
}

/// Where an event went that was applied for a request.
#[derive(Clone, Debug)]
pub struct Answered {
    /// Where it stands.
    pub status: Status,
    /// Why.
    pub reason: Option<Reason>,
    /// What is answered, and to every delivery that repeats it; none where the event is not done.
    pub answer: Option<StoredAnswer>,
}

/// A delivery that was refused, for its audit row.
#[derive(Clone, Debug)]
pub struct Rejected {
    /// The source it was meant for.
    pub source: Arc<str>,
    /// When it arrived, in milliseconds UTC.
    pub received_at: i64,
    /// What it was refused as.
    pub outcome: Outcome,
    /// Why.
    pub reason: Reason,
    /// The answer's status code.
    pub http_status: u16,
    /// SHA-256 of its body, where it was read to the end.
    pub payload_hash: Option<Hash>,
    /// Whether its signature was right; `None` where that was not found out.
    pub signature_valid: Option<bool>,
    /// Where it came from.
    pub remote_address: Option<String>,
    /// How long it took, in microseconds.
    pub duration_us: i64,
}
