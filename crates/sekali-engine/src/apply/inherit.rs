//! Carries the state of an entity over when a preset revision renames it or splits it off from another.
//!
//! Copying the former entity's position is not enough. For example, an issue still gets updates after its comments have
//! become entities. Each update would make a late comment stale.

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::EntityKey;
use sekali_model::order::{EqualVersion, Position, Standing, compare};
use sekali_model::reason::Status;

use super::prepare::{Prepared, prepare_stored};
use crate::store::{EntityState, find_event_seq, history, read_entity};

/// Upgrades an entity's stored state to the source's revision, before an event is compared with it.
pub(super) async fn inherit(
    conn: &mut Conn<'_>,
    prepared: &Prepared,
    key: &EntityKey,
    state: &mut EntityState,
) -> Result<()> {
    if state.position.is_none() && state.reset_at.is_none() {
        for former in &prepared.remapped.former_entities {
            if let Some(found) = last_under(conn, prepared, key, former).await?
                && found
                    .position
                    .as_ref()
                    .is_some_and(|found| is_newer(prepared, found, state.position.as_ref()))
            {
                *state = EntityState {
                    has_moved: true,
                    is_shared: state.is_shared,
                    ..found
                };
            }
        }
    }
    if let Some(position) = state
        .position
        .as_mut()
        .filter(|_| prepared.remapped.drops_version)
    {
        position.version = None;
    }
    Ok(())
}

/// Finds the newest event about `key` that was applied under `former`. Older events than `prepared` may be skipped.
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
    let seq = find_event_seq(conn, former, &last.event_id).await?;
    let last_is_about = is_about(conn, prepared, key, seq).await?;
    // A pruned event may or may not have been about `key`. Its position is harmless, but its state could close the
    // entity permanently.
    if last_is_about.is_none() && former.entity_id != key.entity_id {
        state.machine_state = None;
    }
    let own = &prepared.event.position;
    if last_is_about != Some(false) {
        // An error must name the entity under which the origins are stored.
        state.origins(former)?;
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

/// Returns whether a stored event would belong to `key` today, or `None` if its body is gone.
async fn is_about(
    conn: &mut Conn<'_>,
    prepared: &Prepared,
    key: &EntityKey,
    seq: Option<i64>,
) -> Result<Option<bool>> {
    let Some(seq) = seq else { return Ok(None) };
    let stored = prepare_stored(conn, &prepared.source, seq, |_| false).await?;
    Ok(stored.map(|stored| stored.remapped.new_entity.as_ref() == Some(key)))
}

fn is_newer(prepared: &Prepared, one: &Position, other: Option<&Position>) -> bool {
    compare(prepared.source.rules, one, other, EqualVersion::TieBreak) == Standing::Newer
}
