//! Compares an event with the events that wrote a shared row before it.
//!
//! | the other event                        | the event may overwrite it if               |
//! | -------------------------------------- | ------------------------------------------- |
//! | is about the same entity               | it has the later position                   |
//! | is about another entity                | it has the later time                       |
//! | was applied before its entity's reset  | always                                      |
//! | any, if the effect has `order = "none"` | it was admitted later, or an operator sent it again |

use std::sync::Arc;

use foldhash::HashMap;
use sekali_model::order::EffectOrder;

use crate::decide::entity::tie::PositionedEvent;
use crate::event::OrderEvent;
use crate::rules::compare::Freshness;
use crate::snapshot::missing::Result;
use crate::snapshot::{Snapshot, origins_of};
use crate::stored::origin::Origin;

/// One event, and what it has found out about others.
pub(crate) struct OriginComparer<'a, 's> {
    event: &'a OrderEvent<'s>,
    snapshot: &'a Snapshot<'s>,
    /// The event as an origin.
    pub(super) own: Arc<Origin>,
    /// How it compares with its entity's last event.
    standing: Freshness,
    entity_last_event_id: Option<&'a str>,
    /// The results that took work. The rows of a list mostly have the same origins.
    known: HashMap<Origin, bool>,
}

impl<'a, 's> OriginComparer<'a, 's> {
    pub(crate) fn new(
        event: &'a OrderEvent<'s>,
        own: Origin,
        standing: Freshness,
        entity_last_event_id: Option<&'a str>,
        snapshot: &'a Snapshot<'s>,
    ) -> Self {
        Self {
            event,
            snapshot,
            own: Arc::new(own),
            standing,
            entity_last_event_id,
            known: HashMap::default(),
        }
    }

    /// Returns whether the event may overwrite what another one wrote in an earlier attempt or event.
    pub(crate) fn overwrites(&mut self, order: EffectOrder, other: &Origin) -> Result<bool> {
        let facts = &self.snapshot.facts;
        if order == EffectOrder::None {
            return Ok(self.own.seq >= other.seq || facts.was_requeued(self.own.seq)?);
        }
        let is_same_entity = self.own.has_entity_of(other);
        if is_same_entity && (self.standing == Freshness::Newer || self.own.epoch > other.epoch) {
            return Ok(true);
        } else if is_same_entity && self.entity_last_event_id == Some(&other.position.event_id) {
            return Ok(false);
        }
        let is_by_position = is_same_entity || self.is_renamed(other);
        if !is_by_position && self.own.is_newer_across_entities(other) {
            return Ok(true);
        } else if let Some(known) = self.known.get(other) {
            return Ok(*known);
        }
        let overwrites = if is_by_position {
            PositionedEvent::of(self.event).is_newer(&other.position, facts)?
        } else {
            origins_of(&other.entity, self.snapshot.entity(&other.entity)?)?.epoch > other.epoch
        };
        self.known.insert(other.clone(), overwrites);
        Ok(overwrites)
    }

    /// Returns whether the other event is about the same entity under another revision, and has a position of the same kind.
    fn is_renamed(&self, other: &Origin) -> bool {
        let remapped = &self.event.remapped;
        let mut names = remapped.former_entities.iter().chain(&remapped.new_entity);
        other.entity.entity_id == self.own.entity.entity_id
            && other.position.version.is_some() == self.own.position.version.is_some()
            && names.any(|name| *name == other.entity)
    }
}
