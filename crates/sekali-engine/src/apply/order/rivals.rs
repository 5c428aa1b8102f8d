//! Compares an event with the events that wrote a shared row before it.
//!
//! | the other event                        | the event may overwrite it if               |
//! | -------------------------------------- | ------------------------------------------- |
//! | is about the same entity               | it has the later position                   |
//! | is about another entity                | it has the later time                       |
//! | was applied before its entity's reset  | always                                      |
//! | any, if the effect has `order = "none"` | it was admitted later, or an operator sent it again |

use std::collections::HashMap;
use std::sync::Arc;

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::EntityKey;
use sekali_model::order::shared::{Origin, SharedRow};
use sekali_model::order::{EffectOrder, Position, Standing};

use super::ledger::Ledger;
use crate::apply::prepare::Prepared;
use crate::apply::tie::PositionedEvent;
use crate::store::origins::was_requeued;

/// Returns an event as an origin. `position` is its place among its entity's events.
pub(in crate::apply) fn origin_of(
    prepared: &Prepared,
    position: Position,
    epoch: Option<i64>,
) -> Origin {
    let event = &prepared.event;
    Origin {
        entity: EntityKey {
            source: prepared.source.id.clone(),
            scope: event.scope.clone(),
            entity_type: event.entity_type.clone(),
            entity_id: event.entity_id.clone(),
        },
        position,
        seq: event.seq,
        time: event
            .position
            .occurred_at
            .unwrap_or(event.received_at.saturating_mul(1_000_000)),
        epoch,
    }
}

/// One event, and what it has found out about others.
pub(super) struct Rivals<'e> {
    prepared: &'e Prepared,
    /// The event as an origin.
    pub(super) own: Arc<Origin>,
    /// The gate's result, and the id of the entity's last event, which that result is about.
    standing: (Standing, Option<String>),
    /// The results that took a query.
    known: HashMap<Origin, bool>,
    is_requeued: Option<bool>,
}

/// Says for each origin of one row whether the event may overwrite it.
pub(super) struct Verdicts(Vec<Arc<Origin>>);

impl Verdicts {
    pub(super) fn overwrites(&self, origin: &Arc<Origin>) -> bool {
        !self.0.iter().any(|newer| Arc::ptr_eq(newer, origin))
    }

    /// Replaces the verdicts for which `overwrites` has one of its own.
    pub(super) fn overruled(
        self,
        row: &SharedRow,
        overwrites: impl Fn(&Origin) -> Option<bool>,
    ) -> Self {
        let is_newer =
            |origin: &&Arc<Origin>| !overwrites(origin).unwrap_or_else(|| self.overwrites(origin));
        Self(row.origins.events().filter(is_newer).cloned().collect())
    }

    /// Returns an event that it may not overwrite.
    pub(super) fn newer(&self) -> Option<&Arc<Origin>> {
        self.0.first()
    }
}

impl<'e> Rivals<'e> {
    pub(super) fn new(
        prepared: &'e Prepared,
        own: Origin,
        standing: Standing,
        last: Option<String>,
    ) -> Self {
        Self {
            prepared,
            own: Arc::new(own),
            standing: (standing, last),
            known: HashMap::new(),
            is_requeued: None,
        }
    }

    pub(super) async fn judge_all(
        &mut self,
        conn: &mut Conn<'_>,
        ledger: &Ledger<'_>,
        order: EffectOrder,
        row: &SharedRow,
    ) -> Result<Verdicts> {
        let (mut others, mut newer) = (Vec::new(), Vec::new());
        for origin in row.origins.events() {
            if !others
                .iter()
                .chain([&&self.own])
                .any(|other| Arc::ptr_eq(other, origin))
            {
                others.push(origin);
            }
        }
        for origin in others {
            if !self.overwrites(conn, ledger, order, origin).await? {
                newer.push(origin.clone());
            }
        }
        Ok(Verdicts(newer))
    }

    /// Returns whether the event may overwrite what another one wrote in an earlier attempt or event.
    pub(super) async fn overwrites(
        &mut self,
        conn: &mut Conn<'_>,
        ledger: &Ledger<'_>,
        order: EffectOrder,
        other: &Origin,
    ) -> Result<bool> {
        if order == EffectOrder::None {
            return Ok(self.own.seq >= other.seq || self.is_requeued(conn).await?);
        }
        let is_same_entity = self.own.has_entity_of(other);
        if is_same_entity && (self.standing.0 == Standing::Newer || self.own.epoch > other.epoch) {
            return Ok(true);
        } else if is_same_entity && self.standing.1.as_ref() == Some(&other.position.event_id) {
            return Ok(false);
        }
        let is_by_position = is_same_entity || self.is_renamed(other);
        if !is_by_position && self.own.is_later_than(other) {
            return Ok(true);
        } else if let Some(known) = self.known.get(other) {
            return Ok(*known);
        }
        let overwrites = if is_by_position {
            let positioned = PositionedEvent::of(self.prepared, &self.own.entity);
            positioned.compare(conn, Some(&other.position)).await?.0 == Standing::Newer
        } else {
            let state = ledger.entity(conn, &other.entity).await?;
            state.origins(&other.entity)?.epoch > other.epoch
        };
        self.known.insert(other.clone(), overwrites);
        Ok(overwrites)
    }

    /// Returns whether the other event is about the same entity under another revision, and has a position of the same kind.
    fn is_renamed(&self, other: &Origin) -> bool {
        let remapped = &self.prepared.remapped;
        let mut names = remapped.former_entities.iter().chain(&remapped.new_entity);
        other.entity.entity_id == self.own.entity.entity_id
            && other.position.version.is_some() == self.own.position.version.is_some()
            && names.any(|name| *name == other.entity)
    }

    async fn is_requeued(&mut self, conn: &mut Conn<'_>) -> Result<bool> {
        Ok(match self.is_requeued {
            Some(known) => known,
            None => *self
                .is_requeued
                .insert(was_requeued(conn, self.own.seq).await?),
        })
    }
}
