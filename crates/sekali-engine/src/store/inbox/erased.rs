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
use std::collections::HashMap;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, Value};
use sekali_model::event::{CustomerKey, Delivery, Provenance};

use super::known::{ERASED, ExistingEvent, find_known};
use crate::store::entities::read_entities;
use crate::store::erasures::{ErasureKey, ErasureMark, ObjectErasure, revive};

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

    let masks = Vec::from_iter(batch.iter().map(|one| masks_of(&erasure_key, one)));
    for (index, marks) in read_marks(conn, &masks).await?.into_iter().enumerate() {
        let marks = Vec::from_iter(marks.into_iter().flatten());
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
            revive(conn, erasure_key, &[entity]).await?;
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

/// Returns what erasures mean for each delivery, which is made from an object that was read.
pub async fn object_erasures(
    conn: &mut Conn<'_>,
    batch: &[Delivery],
) -> Result<Vec<Option<ObjectErasure>>> {
    let Some(erasure_key) = ErasureKey::read(conn).await? else {
        return Ok(vec![None; batch.len()]);
    };
    let masks = Vec::from_iter(batch.iter().map(|one| masks_of(&erasure_key, one)));
    let erasures = read_erasures(conn, &masks).await?;

    let erased = batch.iter().zip(&erasures).filter(|(_, own)| own.is_some());
    let keys = Vec::from_iter(erased.filter_map(|(delivery, _)| delivery.entity()));
    let states = read_entities(conn, keys.into_iter()).await?;
    let state_at_ns = |delivery: &Delivery| {
        let state = states.get(&delivery.entity()?)?;
        state.position.as_ref()?.occurred_at
    };
    let with_state = |(delivery, erasure): (&Delivery, Option<ObjectErasure>)| {
        Some(erasure?.with_state_at(state_at_ns(delivery)))
    };
    Ok(batch.iter().zip(erasures).map(with_state).collect())
}

/// Lists the masks of a delivery's tenant, entity and customer, in that order.
fn masks_of(erasure_key: &ErasureKey, delivery: &Delivery) -> Vec<String> {
    let Delivery { source, event, .. } = delivery;
    let mut masks = vec![erasure_key.tenant(&source.id, &event.scope)];
    if let Some(entity) = delivery.entity() {
        masks.push(erasure_key.entity(&entity).entity_id);
    }
    if let Some(id) = event.customer_id.as_deref().filter(|id| !id.is_empty()) {
        masks.push(erasure_key.customer(&source.id, &event.scope, id));
    }
    masks
}

/// Reads the erasure mark of each mask in each list, with one query.
async fn read_marks(
    conn: &mut Conn<'_>,
    lists: &[Vec<String>],
) -> Result<Vec<Vec<Option<ErasureMark>>>> {
    let masks = Vec::from_iter(lists.iter().flatten());
    let mut rows = ValueRows::with_capacity(1, masks.len());
    for mask in &masks {
        rows.push([mask.as_str().into()]);
    }
    let found = conn.select_all(&MARKS, &rows, |index, row| {
        let mark = ErasureMark {
            erased_at_ms: row.get("erased_at")?,
            version: row.get("version")?,
        };
        Ok((masks[index], mark))
    });

    let marks = HashMap::<_, _>::from_iter(found.await.step("look for erasures")?);
    let of_list = |list: &Vec<String>| list.iter().map(|mask| marks.get(mask).copied()).collect();
    Ok(lists.iter().map(of_list).collect())
}

/// Returns the erasures of each object, given its masks. The first mask is that of its tenant.
pub(in crate::store) async fn read_erasures(
    conn: &mut Conn<'_>,
    lists: &[Vec<String>],
) -> Result<Vec<Option<ObjectErasure>>> {
    let combine = |marks: Vec<Option<ErasureMark>>| {
        let times = Vec::from_iter(marks.into_iter().map(|mark| mark?.erased_at_ms));
        let (tenant_ms, others_ms) = times.split_first()?;
        ObjectErasure::of(*tenant_ms, others_ms)
    };
    let marks = read_marks(conn, lists).await?;
    Ok(marks.into_iter().map(combine).collect())
}

/// Returns whether a customer was erased. One who was erased only with her tenant has returned if
/// an event has named her since.
pub async fn is_customer_erased(conn: &mut Conn<'_>, customer: &CustomerKey) -> Result<bool> {
    const LATER_EVENT: &str = "select seq from webhook_inbox where customer_id = ? and customer_id <> '' \
        and source = ? and scope = ? and received_at > ? limit 1";

    let Some(erasure_key) = ErasureKey::read(conn).await? else {
        return Ok(false);
    };
    let CustomerKey { source, scope, id } = customer;
    let masks = vec![
        erasure_key.tenant(source, scope),
        erasure_key.customer(source, scope, id),
    ];
    let Some(erasure) = read_erasures(conn, &[masks]).await?[0] else {
        return Ok(false);
    };
    if !erasure.is_of_tenant {
        return Ok(true);
    }

    let [id, source, scope] = [id, source, scope].map(|text| Value::Text(text));
    let values = [id, source, scope, erasure.at_ms.into()];
    let later = conn.query_value::<i64>(LATER_EVENT, &values).await;
    Ok(later.step("look for erasures")?.is_none())
}
