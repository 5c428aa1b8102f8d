//! An event as the origin of a shared row's values, and the order among such events.
//!
//! Events of any entity and source may write a shared row, so an origin names its entity. Two
//! events of one entity are compared by their positions. Versions of different entities have
//! nothing to do with each other, so their events are compared by time.

use sekali_model::erased::MASK_PREFIX;
use sekali_model::event::EntityKey;
use sekali_model::order::{EqualVersion, Position};
use serde::{Deserialize, Serialize};

use crate::ids::EventRef;
use crate::rules::compare::{Freshness, RULES, compare, is_tied, is_tied_import};

/// An event that wrote a row, with all that is needed to order it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "StoredOrigin", into = "StoredOrigin")]
pub struct Origin {
    /// The event's entity. Its id is empty if the source maps none.
    pub entity: EntityKey,
    /// The event's position among that entity's events.
    pub position: Position,
    /// The event's number in the inbox, or 0 if that is unknown.
    pub seq: i64,
    /// When the event happened, or else when it was admitted, in nanoseconds UTC.
    pub time_ns: i64,
    /// When the entity was last reset before the event was applied, in milliseconds UTC.
    pub epoch_ms: Option<i64>,
}

impl Origin {
    /// Creates the origin of an event that follows no reset.
    pub fn new(entity: &EntityKey, position: &Position, seq: i64, received_at_ms: i64) -> Self {
        let received_at_ns = received_at_ms.saturating_mul(1_000_000);
        Self {
            entity: entity.clone(),
            position: position.clone(),
            seq,
            time_ns: position.occurred_at.unwrap_or(received_at_ns),
            epoch_ms: None,
        }
    }

    /// Returns a reference by which the event can be found in the inbox.
    pub(crate) fn event(&self) -> EventRef {
        EventRef::new(&self.entity, &self.position.event_id)
    }

    /// Returns whether both are the same event.
    /// An event is identified by its source, tenant and id.
    pub fn is(&self, other: &Self) -> bool {
        if std::ptr::eq(self, other) {
            return true;
        }
        self.position.event_id == other.position.event_id
            && self.entity.source == other.entity.source
            && self.entity.scope == other.entity.scope
    }

    /// Returns whether both events are about the same entity. Events without an entity never are.
    pub fn has_entity_of(&self, other: &Self) -> bool {
        !self.entity.entity_id.is_empty() && self.entity == other.entity
    }

    /// Returns whether this event is newer than an event of another entity.
    ///
    /// The later time wins. With equal times, the greater source, tenant and entity wins. That is
    /// arbitrary, but does not depend on the arrival order. Only if those are equal too does the
    /// later arrival win.
    ///
    /// Example: a customer's version 7 of 10:00 and a subscription's version 1 of 10:05 write the
    /// same column. The subscription wins.
    pub fn is_newer_across_entities(&self, other: &Self) -> bool {
        if self.time_ns != other.time_ns {
            return self.time_ns > other.time_ns;
        }

        // An erasure has replaced the id of a masked entity.
        // It may really be the other entity, so its id must not break the tie.
        if self.has_masked_entity() || other.has_masked_entity() {
            let position = &self.position;
            let other_position = &other.position;
            return (position.version, position.rank, &position.event_id)
                > (
                    other_position.version,
                    other_position.rank,
                    &other_position.event_id,
                );
        }

        (&self.entity, self.seq) > (&other.entity, other.seq)
    }

    fn has_masked_entity(&self) -> bool {
        self.entity.entity_id.starts_with(MASK_PREFIX)
    }

    /// Returns whether this event is newer than another event of any entity.
    ///
    /// It reads no payload and knows no source's settings, so the later arrival breaks a tie within
    /// an entity.
    pub fn is_newer(&self, other: &Self) -> bool {
        if self.is(other) {
            return false;
        }
        if !self.has_entity_of(other) {
            return self.is_newer_across_entities(other);
        }

        // A reset starts the entity's order over.
        //
        // Example: the entity is reset after version 9, and then version 1 is applied.
        // Version 1 is newer.
        if self.epoch_ms != other.epoch_ms {
            return self.epoch_ms > other.epoch_ms;
        }

        let position = &self.position;
        let other_position = &other.position;
        let positions_cannot_decide = !position.is_placed()
            || is_tied_import(position, other_position)
            || is_tied(RULES, position, other_position, EqualVersion::TieBreak);
        if positions_cannot_decide {
            // The arrival decides only if both events have a version or time, or neither has.
            let are_comparable = position.is_placed() == other_position.is_placed();
            return are_comparable && self.seq > other.seq;
        }

        compare(
            RULES,
            position,
            Some(other_position),
            EqualVersion::TieBreak,
        ) == Freshness::Newer
    }
}

/// The JSON of an [`Origin`]: an array of the entity's key, the position, the inbox number, the
/// time and the epoch.
#[derive(Serialize, Deserialize)]
struct StoredOrigin(
    [String; 4],
    (Option<i64>, Option<i64>, i64, String),
    i64,
    i64,
    Option<i64>,
);

impl From<Origin> for StoredOrigin {
    fn from(origin: Origin) -> Self {
        let entity = origin.entity;
        let position = origin.position;
        Self(
            [
                entity.source.to_string(),
                entity.scope,
                entity.entity_type,
                entity.entity_id,
            ],
            (
                position.version,
                position.occurred_at,
                position.rank,
                position.event_id,
            ),
            origin.seq,
            origin.time_ns,
            origin.epoch_ms,
        )
    }
}

impl From<StoredOrigin> for Origin {
    fn from(StoredOrigin(entity, position, seq, time_ns, epoch): StoredOrigin) -> Self {
        let [source, scope, entity_type, entity_id] = entity;
        let (version, occurred_at, rank, event_id) = position;

        Self {
            entity: EntityKey {
                source: source.into(),
                scope,
                entity_type,
                entity_id,
            },
            position: Position {
                version,
                occurred_at,
                rank,
                event_id,
            },
            seq,
            time_ns,
            epoch_ms: epoch,
        }
    }
}
