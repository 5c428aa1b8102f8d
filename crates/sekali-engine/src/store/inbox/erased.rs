//! Keeps what was erased from coming back with a late or repeated delivery.

use std::borrow::Cow;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind};
use sekali_model::event::{Delivery, Provenance};

use super::known::{ERASED, ExistingEvent, find_known};
use crate::store::erasures::{ErasureKey, ErasureMark, revive};

static MARKS: Select = Select::new(
    "erased_at, version",
    "webhook_erasures",
    "digest = {0}",
    &[Kind::Key],
);

/// Erases the deliveries that are from before the erasure of their entity, customer or tenant. A later one brings its entity back.
pub(super) async fn screen(conn: &mut Conn<'_>, all: &mut Cow<'_, [Delivery]>) -> Result<()> {
    let Some(key) = ErasureKey::read(conn).await? else {
        return Ok(());
    };
    for (index, marks) in read_marks(conn, &key, all).await?.into_iter().enumerate() {
        if marks.is_empty() {
            continue;
        }
        let delivery = &mut all.to_mut()[index];
        let entity = delivery.entity();
        let (source, event) = (&*delivery.source.id, &mut delivery.event);
        let masked_id = entity.as_ref().map_or_else(
            || event.event_id.clone(),
            |entity| key.event_of(entity, &event.event_id),
        );
        let keys = [&*event.event_id, &*masked_id].map(|id| (source, &*event.scope, id));
        let known = find_known(conn, keys.into_iter()).await?;
        let is_erased = known.values().any(ExistingEvent::is_erased)
            || marks.iter().any(|mark| mark.covers(&event.position));
        let keeps_id = known.contains_key(&keys[0]);
        if !is_erased {
            if let Some(entity) = entity {
                revive(conn, &key, &entity).await?;
            }
            continue;
        }
        if !keeps_id {
            event.event_id = masked_id;
        }
        if let Some(entity) = entity {
            event.entity_id = key.entity(&entity).entity_id;
        }
        event.customer_id = None;
        (event.provenance, event.initial_state) = (Provenance::default(), ERASED);
    }
    Ok(())
}

/// Returns when the entity, customer or tenant of each delivery was last erased, in milliseconds UTC.
pub async fn erased_at(conn: &mut Conn<'_>, all: &[Delivery]) -> Result<Vec<Option<i64>>> {
    let Some(key) = ErasureKey::read(conn).await? else {
        return Ok(vec![None; all.len()]);
    };
    let last = |marks: Vec<ErasureMark>| marks.iter().filter_map(|mark| mark.erased_at).max();
    Ok(read_marks(conn, &key, all)
        .await?
        .into_iter()
        .map(last)
        .collect())
}

/// Returns the marks of each delivery's entity, customer and tenant.
async fn read_marks(
    conn: &mut Conn<'_>,
    key: &ErasureKey,
    all: &[Delivery],
) -> Result<Vec<Vec<ErasureMark>>> {
    let mut masks = Vec::new();
    for (index, delivery) in all.iter().enumerate() {
        masks.push((
            index,
            key.tenant(&delivery.source.id, &delivery.event.scope),
        ));
        masks.extend(
            delivery
                .entity()
                .map(|entity| (index, key.entity(&entity).entity_id)),
        );
        let event = &delivery.event;
        if let Some(id) = event.customer_id.as_deref().filter(|id| !id.is_empty()) {
            masks.push((index, key.customer(&delivery.source.id, &event.scope, id)));
        }
    }
    let mut rows = ValueRows::with_capacity(1, masks.len());
    masks
        .iter()
        .for_each(|(_, mask)| rows.push([mask.as_str().into()]));
    let found = conn
        .select_all(&MARKS, &rows, |index, row| {
            Ok((
                masks[index].0,
                ErasureMark {
                    erased_at: row.get("erased_at")?,
                    version: row.get("version")?,
                },
            ))
        })
        .await
        .step("look for erasures")?;
    let mut marks = vec![Vec::new(); all.len()];
    for (index, mark) in found {
        marks[index].push(mark);
    }
    Ok(marks)
}
