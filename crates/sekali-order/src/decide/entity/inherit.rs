//! Carries the state of an entity over when a new preset revision renames the entity, or splits it
//! off from another.
//!
//! Without this, the entity would start empty under its new key, and any late event would count as
//! newer.
//!
//! After a split, it is not enough to copy the former entity's position. For example, comments once
//! belonged to the entity of their issue, and now are entities themselves. The issue still gets
//! updates, and each of those would make a late comment stale. So only the events that would belong
//! to the new entity today are inherited.

use std::borrow::Cow;

use sekali_model::event::EntityKey;
use sekali_model::order::{EqualVersion, Position};
use sekali_model::reason::Status;

use crate::event::OrderEvent;
use crate::rules::compare::{Freshness, compare};
use crate::snapshot::facts::PayloadFacts;
use crate::snapshot::missing::Result;
use crate::snapshot::{Snapshot, origins_of};
use crate::stored::entity::EntityState;

/// Which entity a stored event would have under the present revision, compared with the event that
/// is being decided.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EntityToday {
    Same,
    Other,
    /// The stored event's body is pruned or erased.
    Unknown,
}

impl EntityToday {
    fn of(stored: Option<&PayloadFacts>, event: &OrderEvent<'_>) -> Self {
        let Some(stored) = stored.filter(|payload| payload.has_body) else {
            return Self::Unknown;
        };
        if stored.remapped.new_entity.as_ref() == Some(&event.entity) {
            Self::Same
        } else {
            Self::Other
        }
    }
}

/// Upgrades an entity's stored state to the source's revision, before an event is compared with it.
pub(super) fn inherit(
    event: &OrderEvent<'_>,
    state: &mut Cow<'_, EntityState>,
    snapshot: &Snapshot<'_>,
) -> Result<()> {
    // An entity that was reset has no position either, but must not get its old one back.
    // Of several former entities, the one with the newest position is inherited.
    let is_new_entity = state.position.is_none() && state.reset_at_ms.is_none();
    if is_new_entity {
        for former_key in &event.remapped.former_entities {
            if let Some(inherited) = state_to_inherit(former_key, event, snapshot)?
                && let Some(position) = &inherited.position
                && is_newer(event, position, state.position.as_ref())
            {
                *state = Cow::Owned(EntityState {
                    has_moved: true,
                    is_shared: state.is_shared,
                    ..inherited
                });
            }
        }
    }

    // An event with a version is newer than any without one. So if the revision no longer reads
    // versions, a stored version would make every new event stale.
    if event.remapped.drops_version
        && let Some(position) = &mut state.to_mut().position
    {
        position.version = None;
    }
    Ok(())
}

/// Returns the state that the event's entity inherits from the events that were applied under
/// `former_key`.
///
/// A position that is older than `event` could not make it stale, so such a position may be left
/// out.
fn state_to_inherit(
    former_key: &EntityKey,
    event: &OrderEvent<'_>,
    snapshot: &Snapshot<'_>,
) -> Result<Option<EntityState>> {
    let facts = &snapshot.facts;
    let mut former_state = snapshot.entity(former_key)?.clone();
    let Some(last) = &former_state.position else {
        return Ok(None);
    };
    let entity_of_last = EntityToday::of(facts.payload_of(former_key, &last.event_id)?, event);

    // If the former entity's last event is about this entity, or may be, the whole state is
    // inherited.
    if entity_of_last != EntityToday::Other {
        // An event without a body may have been about something else. Inheriting its position is
        // harmless. But the state of its state machine could be a final one, which would close this
        // entity for good.
        let has_other_id = former_key.entity_id != event.entity.entity_id;
        if entity_of_last == EntityToday::Unknown && has_other_id {
            former_state.machine_state = None;
        }

        // The origins are decoded here only so that an error names the entity under which they are
        // stored.
        origins_of(former_key, &former_state)?;
        return Ok(Some(former_state));
    }

    // The last event is about something else, such as the issue and not this comment. If this event
    // is newer than even that one, it is newer than all, and the history need not be read.
    if is_newer(event, &event.position, Some(last)) {
        return Ok(None);
    }

    // Otherwise the entity inherits only a position: that of the newest applied event which is
    // newer than this event, and which is or may be about this entity.
    let mut newest = None;
    for other in facts.history(former_key)?.iter().rev() {
        let position_to_beat = newest.unwrap_or(&event.position);
        if other.status == Some(Status::Processed)
            && is_newer(event, &other.position, Some(position_to_beat))
            && EntityToday::of(facts.payload(other.seq)?, event) != EntityToday::Other
        {
            newest = Some(&other.position);
        }
    }
    Ok(Some(EntityState {
        position: newest.cloned(),
        ..EntityState::default()
    }))
}

/// Returns whether `position` is newer than `other`, by the rules of the event's source.
fn is_newer(event: &OrderEvent<'_>, position: &Position, other: Option<&Position>) -> bool {
    compare(event.source.rules, position, other, EqualVersion::TieBreak) == Freshness::Newer
}
