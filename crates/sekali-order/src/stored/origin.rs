//! An event as the origin of a shared row's values. It names its entity, because events of any entity and source may write such a row.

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
    /// Its entity. The id is empty if the source maps none.
    pub entity: EntityKey,
    /// Its position among that entity's events.
    pub position: Position,
    /// Its number in the inbox, or 0 if that is unknown.
    pub seq: i64,
    /// When it happened, or else when it was admitted, in nanoseconds UTC.
    pub time: i64,
    /// When its entity was last reset before it was applied.
    pub epoch: Option<i64>,
}

impl Origin {
    /// Creates the origin of an event that arrived at `received_at`, in milliseconds UTC, and follows no reset.
    pub fn new(entity: &EntityKey, position: &Position, seq: i64, received_at: i64) -> Self {
        Self {
            entity: entity.clone(),
            position: position.clone(),
            seq,
            time: position
                .occurred_at
                .unwrap_or(received_at.saturating_mul(1_000_000)),
            epoch: None,
        }
    }

    /// Names its event.
    pub(crate) fn event(&self) -> EventRef {
        EventRef::new(&self.entity, &self.position.event_id)
    }

    /// Returns whether both are the same event.
    pub fn is(&self, other: &Self) -> bool {
        let [own, theirs] = [self, other].map(|origin| {
            (
                &origin.position.event_id,
                &origin.entity.source,
                &origin.entity.scope,
            )
        });
        std::ptr::eq(self, other) || own == theirs
    }

    /// Returns whether both events are about one entity.
    pub fn has_entity_of(&self, other: &Self) -> bool {
        !self.entity.entity_id.is_empty() && self.entity == other.entity
    }

    /// Returns whether it is newer than an event of another entity: by time, then by source, tenant and entity.
    pub fn is_newer_across_entities(&self, other: &Self) -> bool {
        // A masked entity may be the other one, so its id must not break a tie.
        if self.time == other.time
            && [self, other]
                .iter()
                .any(|origin| origin.entity.entity_id.starts_with(MASK_PREFIX))
        {
            let [own, theirs] = [self, other].map(|origin| {
                (
                    origin.position.version,
                    origin.position.rank,
                    &origin.position.event_id,
                )
            });
            return own > theirs;
        }
        (self.time, &self.entity, self.seq) > (other.time, &other.entity, other.seq)
    }

    /// Returns whether it is newer than any other event. It reads no payload, so the arrival breaks a tie within an entity.
    pub fn is_newer(&self, other: &Self) -> bool {
        if self.is(other) {
            return false;
        } else if !self.has_entity_of(other) {
            return self.is_newer_across_entities(other);
        }
        let (own, theirs) = (&self.position, &other.position);
        if self.epoch != other.epoch {
            self.epoch > other.epoch
        } else if !own.is_placed()
            || is_tied_import(own, theirs)
            || is_tied(RULES, own, theirs, EqualVersion::TieBreak)
        {
            theirs.is_placed() == own.is_placed() && self.seq > other.seq
        } else {
            compare(RULES, own, Some(theirs), EqualVersion::TieBreak) == Freshness::Newer
        }
    }
}

/// The entity's key, the position, then `seq`, `time` and `epoch`.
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
        let (key, at) = (origin.entity, origin.position);
        Self(
            [
                key.source.to_string(),
                key.scope,
                key.entity_type,
                key.entity_id,
            ],
            (at.version, at.occurred_at, at.rank, at.event_id),
            origin.seq,
            origin.time,
            origin.epoch,
        )
    }
}

impl From<StoredOrigin> for Origin {
    fn from(StoredOrigin(key, at, seq, time, epoch): StoredOrigin) -> Self {
        let [source, scope, entity_type, entity_id] = key;
        let (version, occurred_at, rank, event_id) = at;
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
            time,
            epoch,
        }
    }
}
