//! Lets an entity that a preset split off or renamed start where its events left the former one.
//!
//! It cannot simply take the former entity's position. An issue goes on after its comments became entities, and each of its
//! updates would then make an overtaken comment stale.

use super::prepare::{Prepared, prepare_stored};
use crate::db::Conn;
use crate::model::error::Result;
use crate::model::event::EntityKey;
use crate::model::order::{EqualVersion, Position, Standing, stand};
use crate::model::reason::Status;
use crate::store::{EntityState, history, number_of, read_entity};

/// Brings what is stored about an entity up to the source's revision, before an event is compared with it.
pub(super) async fn inherit(
    conn: &mut Conn<'_>,
    prepared: &Prepared,
    key: &EntityKey,
    state: &mut EntityState,
) -> Result<()> {
    if state.position.is_none() && !state.was_reset {
        for former in &prepared.reading.former_entities {
            if let Some(found) = last_under(conn, prepared, key, former).await?
                && found
                    .position
                    .as_ref()
                    .is_some_and(|found| is_newer(prepared, found, state.position.as_ref()))
            {
                *state = EntityState {
                    has_moved: true,
                    ..found
                };
            }
        }
    }
    if let Some(position) = state
        .position
        .as_mut()
        .filter(|_| prepared.reading.drops_version)
    {
        position.version = None;
    }
    Ok(())
}

/// Finds the newest event about `key` that was applied under `former`, as far as it matters to this event.
async fn last_under(
    conn: &mut Conn<'_>,
    prepared: &Prepared,
    key: &EntityKey,
    former: &EntityKey,
) -> Result<Option<EntityState>> {
    let mut state = read_entity(conn, former).await?;
    let Some(last) = &state.position else {
        return Ok(None);
    };
    let seq = number_of(conn, former, &last.event_id).await?;
    let last_is_about = is_about(conn, prepared, key, seq).await?;
    // An event that is gone may have been about it. Its position is harmless, but a state could close the entity for good.
    if last_is_about.is_none() && former.entity_id != key.entity_id {
        state.stands_in = None;
    }
    let own = &prepared.event.position;
    if last_is_about != Some(false) {
        return Ok(Some(state));
    } else if is_newer(prepared, own, Some(last)) {
        return Ok(None);
    }
    let mut position = None;
    for event in history(conn, former).await?.into_iter().rev() {
        if event.status == Some(Status::Processed)
            && is_newer(prepared, &event.position, position.as_ref().or(Some(own)))
            && is_about(conn, prepared, key, Some(event.seq)).await? != Some(false)
        {
            position = Some(event.position);
        }
    }
    Ok(Some(EntityState {
        position,
        ..EntityState::default()
    }))
}

/// Returns whether a stored event would belong to `key` today, if its body is still there.
async fn is_about(
    conn: &mut Conn<'_>,
    prepared: &Prepared,
    key: &EntityKey,
    seq: Option<i64>,
) -> Result<Option<bool>> {
    let Some(seq) = seq else { return Ok(None) };
    let stored = prepare_stored(conn, &prepared.source, seq, |_| false).await?;
    Ok(stored.map(|stored| stored.reading.new_entity.as_ref() == Some(key)))
}

/// Returns whether a stored event was followed by a newer one under the entity that it would have today.
pub(super) async fn is_superseded(conn: &mut Conn<'_>, stored: &Prepared) -> Result<bool> {
    let Some(entity) = &stored.reading.new_entity else {
        return Ok(false);
    };
    let last = read_entity(conn, entity).await?.position;
    Ok(last.is_some_and(|last| is_newer(stored, &last, Some(&stored.event.position))))
}

fn is_newer(prepared: &Prepared, one: &Position, other: Option<&Position>) -> bool {
    stand(prepared.source.rules, one, other, EqualVersion::TieBreak) == Standing::Newer
}
