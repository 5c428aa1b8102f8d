//! Carries the state of an entity over when a preset revision renames it or splits it off from another.
//!
//! Copying the former entity's position is not enough. For example, an issue still gets updates after its comments have
//! become entities. Each update would make a late comment stale.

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

/// Upgrades an entity's stored state to the source's revision, before an event is compared with it.
pub(super) fn inherit(
    event: &OrderEvent<'_>,
    state: &mut Cow<'_, EntityState>,
    snapshot: &Snapshot<'_>,
) -> Result<()> {
    if state.position.is_none() && state.reset_at.is_none() {
        for former in &event.remapped.former_entities {
            if let Some(found) = last_under(former, event, snapshot)?
                && let Some(position) = &found.position
                && is_newer(event, position, state.position.as_ref())
            {
                *state = Cow::Owned(EntityState {
                    has_moved: true,
                    is_shared: state.is_shared,
                    ..found
                });
            }
        }
    }
    if event.remapped.drops_version
        && let Some(position) = &mut state.to_mut().position
    {
        position.version = None;
    }
    Ok(())
}

/// Finds the newest event about the event's entity that was applied under `former`. Older ones than `event` may be skipped.
fn last_under(
    former: &EntityKey,
    event: &OrderEvent<'_>,
    snapshot: &Snapshot<'_>,
) -> Result<Option<EntityState>> {
    let facts = &snapshot.facts;
    // Whether a stored event would have the same entity today, or `None` if its body is gone.
    let is_about_entity = |payload: Option<&PayloadFacts>| {
        let payload = payload.filter(|payload| payload.has_body)?;
        Some(payload.remapped.new_entity.as_ref() == Some(&event.entity))
    };
    let mut state = snapshot.entity(former)?.clone();
    let Some(last) = &state.position else {
        return Ok(None);
    };
    let last_is_about = is_about_entity(facts.payload_of(former, &last.event_id)?);
    // A pruned event may or may not have been about the entity. Its position is harmless, but its state could close the
    // entity permanently.
    if last_is_about.is_none() && former.entity_id != event.entity.entity_id {
        state.machine_state = None;
    }
    if last_is_about != Some(false) {
        // An error must name the entity under which the origins are stored.
        origins_of(former, &state)?;
        return Ok(Some(state));
    } else if is_newer(event, &event.position, Some(last)) {
        return Ok(None);
    }
    let mut newest = None;
    for other in facts.history(former)?.iter().rev() {
        if other.status == Some(Status::Processed)
            && is_newer(event, &other.position, newest.or(Some(&event.position)))
            && is_about_entity(facts.payload(other.seq)?) != Some(false)
        {
            newest = Some(&other.position);
        }
    }
    Ok(Some(EntityState {
        position: newest.cloned(),
        ..EntityState::default()
    }))
}

fn is_newer(event: &OrderEvent<'_>, one: &Position, other: Option<&Position>) -> bool {
    compare(event.source.rules, one, other, EqualVersion::TieBreak) == Freshness::Newer
}
