//! Compares an event with the events that wrote a shared row before it.
//! Those may be about any entity, of any source.
//!
//! | the other event                         | the event may overwrite it if                       |
//! | --------------------------------------- | --------------------------------------------------- |
//! | is about the same entity                | it has the later position                           |
//! | is about another entity                 | it has the later time                               |
//! | was applied before its entity's reset   | always                                              |
//! | any, if the effect has `order = "none"` | it was admitted later, or an operator sent it again |
//!
//! Example: a customer's event of 10:05 with version 1 has written a row. A subscription's event of
//! 10:03 with version 8 does not overwrite it, because the versions of different entities cannot be
//! compared.

use std::sync::Arc;

use foldhash::HashMap;
use sekali_model::order::EffectOrder;

use crate::decide::entity::tie::PositionedEvent;
use crate::event::OrderEvent;
use crate::rules::compare::Freshness;
use crate::snapshot::missing::Result;
use crate::snapshot::{Snapshot, origins_of};
use crate::stored::origin::Origin;

/// Compares one event with origins, and caches the results that were expensive.
pub(crate) struct OriginComparer<'a, 's> {
    event: &'a OrderEvent<'s>,
    snapshot: &'a Snapshot<'s>,
    /// The event as an origin.
    pub(super) event_origin: Arc<Origin>,
    /// How the event compares with its entity's last event.
    freshness: Freshness,
    entity_last_event_id: Option<&'a str>,
    /// Whether the event overwrites an origin.
    /// The rows of a list mostly have the same origins, so each is asked about many times.
    cache: HashMap<Origin, bool>,
}

impl<'a, 's> OriginComparer<'a, 's> {
    pub(crate) fn new(
        event: &'a OrderEvent<'s>,
        event_origin: Origin,
        freshness: Freshness,
        entity_last_event_id: Option<&'a str>,
        snapshot: &'a Snapshot<'s>,
    ) -> Self {
        Self {
            event,
            snapshot,
            event_origin: Arc::new(event_origin),
            freshness,
            entity_last_event_id,
            cache: HashMap::default(),
        }
    }

    /// Returns whether the event may overwrite what `other` wrote.
    /// `other` may be this same event, in an earlier attempt.
    pub(crate) fn overwrites(&mut self, order: EffectOrder, other: &Origin) -> Result<bool> {
        let facts = &self.snapshot.facts;
        let origin = &self.event_origin;
        if order == EffectOrder::None {
            return Ok(origin.seq >= other.seq || facts.was_requeued(origin.seq)?);
        }

        // Within one entity, the gate has usually answered already. An event that is newer than the
        // entity's last event is newer than all of its events. An event that is not newer cannot
        // overwrite that last event.
        let is_same_entity = origin.has_entity_of(other);
        if is_same_entity {
            let other_precedes_reset = origin.epoch_ms > other.epoch_ms;
            if self.freshness == Freshness::Newer || other_precedes_reset {
                return Ok(true);
            }
            if self.entity_last_event_id == Some(&other.position.event_id) {
                return Ok(false);
            }
        }

        let compares_positions = is_same_entity || self.is_same_entity_renamed(other);
        if !compares_positions && origin.is_newer_across_entities(other) {
            return Ok(true);
        }

        // The remaining cases may need more facts.
        if let Some(overwrites) = self.cache.get(other) {
            return Ok(*overwrites);
        }
        let overwrites = if compares_positions {
            PositionedEvent::of(self.event).is_newer(&other.position, facts)?
        } else {
            // The other entity's event is newer. It only loses if that entity has been reset since.
            let other_state = self.snapshot.entity(&other.entity)?;
            origins_of(&other.entity, other_state)?.epoch_ms > other.epoch_ms
        };
        self.cache.insert(other.clone(), overwrites);
        Ok(overwrites)
    }

    /// Returns whether `other` is about the same entity under the key of another preset revision,
    /// and has a comparable position.
    ///
    /// The positions are comparable if both have a version, or neither has.
    fn is_same_entity_renamed(&self, other: &Origin) -> bool {
        let origin = &self.event_origin;
        let has_same_id = other.entity.entity_id == origin.entity.entity_id;
        let is_comparable = other.position.version.is_some() == origin.position.version.is_some();

        let remapped = &self.event.remapped;
        let mut other_keys = remapped.former_entities.iter().chain(&remapped.new_entity);
        has_same_id && is_comparable && other_keys.any(|key| *key == other.entity)
    }
}
