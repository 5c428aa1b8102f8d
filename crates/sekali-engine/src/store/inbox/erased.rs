//! Keeps erased data from coming back with a late or repeated delivery.
//!
//! An event's identity is fixed at admission, but an erasure replaces ids with their *masks*, which
//! are keyed hashes. The entity's id is always masked, and an event's id is if it contains the
//! entity's id. So admission looks for an event under both its id and its mask. An erasure also
//! leaves an [`ErasureMark`] under the mask of the entity, customer or tenant, which says up to
//! which time or version events are erased on arrival.
//!
//! Example: the entity `cus_1` is erased at 12:00.
//!
//! | delivery | result |
//! | --- | --- |
//! | a retry of an event that was erased | a duplicate, also if the stored id is a mask |
//! | a new event that occurred at 11:00 | stored as `erased`, without a payload, and never applied |
//! | a new event that occurred at 13:00 | an ordinary event, and `cus_1` gets back its position from before the erasure |

use std::borrow::Cow;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind};
use sekali_model::event::{CustomerKey, Delivery, Provenance};

use super::known::{ERASED, ExistingEvent, find_known};
use crate::store::erasures::{ErasureKey, ErasureMark, revive};

static MARKS: Select = Select::new(
    "erased_at, version",
    "webhook_erasures",
    "digest = {0}",
    &[Kind::Key],
);

/// Erases the deliveries that are older than the erasure of their entity, customer or tenant.
/// A newer one revives its entity.
///
/// An erased delivery stays in the batch.
/// It gets masked ids and the state [`ERASED`], so that its content is not stored.
pub(super) async fn erase_on_arrival(
    conn: &mut Conn<'_>,
    batch: &mut Cow<'_, [Delivery]>,
) -> Result<()> {
    // The first erasure creates the key.
    let Some(erasure_key) = ErasureKey::read(conn).await? else {
        return Ok(());
    };

    let marks_by_delivery = read_marks(conn, &erasure_key, batch).await?;
    for (index, marks) in marks_by_delivery.into_iter().enumerate() {
        if !marks.is_empty() {
            let delivery = &mut batch.to_mut()[index];
            erase_or_revive(conn, &erasure_key, delivery, &marks).await?;
        }
    }
    Ok(())
}

/// Handles a delivery whose entity, customer or tenant has an erasure mark.
async fn erase_or_revive(
    conn: &mut Conn<'_>,
    erasure_key: &ErasureKey,
    delivery: &mut Delivery,
    marks: &[ErasureMark],
) -> Result<()> {
    let entity = delivery.entity();
    let source = &*delivery.source.id;
    let event = &mut delivery.event;

    // This equals the plain id, unless that contains the entity's id.
    let masked_id = match &entity {
        Some(entity) => erasure_key.event_of(entity, &event.event_id),
        None => event.event_id.clone(),
    };
    let plain_key = (source, &*event.scope, &*event.event_id);
    let masked_key = (source, &*event.scope, &*masked_id);
    let known = find_known(conn, [plain_key, masked_key].into_iter()).await?;
    let is_stored_unmasked = known.contains_key(&plain_key);

    let repeats_erased_event = known.values().any(ExistingEvent::is_erased);
    let predates_erasure = marks.iter().any(|mark| mark.covers(&event.position));
    if !repeats_erased_event && !predates_erasure {
        if let Some(entity) = entity {
            revive(conn, erasure_key, &entity).await?;
        }
        return Ok(());
    }

    // If the event is stored under its plain id, the delivery keeps that id.
    // Under the mask it would be inserted a second time.
    if !is_stored_unmasked {
        event.event_id = masked_id;
    }
    if let Some(entity) = entity {
        event.entity_id = erasure_key.entity(&entity).entity_id;
    }
    event.customer_id = None;
    event.provenance = Provenance::default();
    event.initial_state = ERASED;
    Ok(())
}

/// Returns when the entity, customer or tenant of each delivery was last erased, in milliseconds
/// UTC.
pub async fn erased_at(conn: &mut Conn<'_>, batch: &[Delivery]) -> Result<Vec<Option<i64>>> {
    let Some(erasure_key) = ErasureKey::read(conn).await? else {
        return Ok(vec![None; batch.len()]);
    };
    let latest = |marks: Vec<ErasureMark>| marks.iter().filter_map(|mark| mark.erased_at_ms).max();
    let marks_by_delivery = read_marks(conn, &erasure_key, batch).await?;
    Ok(marks_by_delivery.into_iter().map(latest).collect())
}

/// Reads the erasure marks of each delivery's tenant, entity and customer, with one query for the
/// batch.
async fn read_marks(
    conn: &mut Conn<'_>,
    erasure_key: &ErasureKey,
    batch: &[Delivery],
) -> Result<Vec<Vec<ErasureMark>>> {
    // Each mask is paired with the index of its delivery.
    let mut masks = Vec::new();
    for (index, delivery) in batch.iter().enumerate() {
        let Delivery { source, event, .. } = delivery;
        masks.push((index, erasure_key.tenant(&source.id, &event.scope)));
        if let Some(entity) = delivery.entity() {
            masks.push((index, erasure_key.entity(&entity).entity_id));
        }
        if let Some(id) = event.customer_id.as_deref().filter(|id| !id.is_empty()) {
            masks.push((index, erasure_key.customer(&source.id, &event.scope, id)));
        }
    }

    let mut rows = ValueRows::with_capacity(1, masks.len());
    for (_, mask) in &masks {
        rows.push([mask.as_str().into()]);
    }
    let found = conn
        .select_all(&MARKS, &rows, |mask_index, row| {
            let (delivery_index, _) = masks[mask_index];
            let mark = ErasureMark {
                erased_at_ms: row.get("erased_at")?,
                version: row.get("version")?,
            };
            Ok((delivery_index, mark))
        })
        .await
        .step("look for erasures")?;

    let mut marks = vec![Vec::new(); batch.len()];
    for (delivery_index, mark) in found {
        marks[delivery_index].push(mark);
    }
    Ok(marks)
}

/// Returns the time of the last erasure among each list of masks, in milliseconds UTC.
pub(in crate::store) async fn read_erasure_times(
    conn: &mut Conn<'_>,
    lists: &[Vec<String>],
) -> Result<Vec<Option<i64>>> {
    let mut owners = Vec::new();
    let mut rows = ValueRows::with_capacity(1, lists.len());
    for (index, masks) in lists.iter().enumerate() {
        for mask in masks {
            owners.push(index);
            rows.push([mask.as_str().into()]);
        }
    }

    let found = conn.select_all(&MARKS, &rows, |index, row| {
        Ok((owners[index], row.get("erased_at")?))
    });
    let mut times = vec![None; lists.len()];
    for (owner, erased_at_ms) in found.await.step("look for erasures")? {
        times[owner] = times[owner].max(erased_at_ms);
    }
    Ok(times)
}

/// Returns whether a customer, or that customer's tenant, was ever erased.
pub async fn is_customer_erased(conn: &mut Conn<'_>, customer: &CustomerKey) -> Result<bool> {
    let Some(erasure_key) = ErasureKey::read(conn).await? else {
        return Ok(false);
    };
    let CustomerKey { source, scope, id } = customer;
    let masks = vec![
        erasure_key.tenant(source, scope),
        erasure_key.customer(source, scope, id),
    ];
    Ok(read_erasure_times(conn, &[masks]).await?[0].is_some())
}
