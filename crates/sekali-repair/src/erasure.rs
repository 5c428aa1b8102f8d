//! Deletes the data of one person. It finds the entities that contain a text, and erases entities,
//! a customer or a tenant from all of Sekali's tables.
//!
//! An erasure is many short transactions. The erasure marks come first. They make admission erase
//! matching events on arrival, so that no delivery brings back what is gone. An entity's row goes
//! last, so that an interrupted erasure finds the entity again when it is repeated. An erased id is
//! replaced with its mask, a keyed hash.

use std::collections::BTreeSet;
use std::time::Duration;

use sekali_access::actor::Actor;
use sekali_db::Store;
use sekali_db::error::{Error, Result};
use sekali_model::erased::mentions;
use sekali_model::event::EntityKey;
use sekali_sources::Sources;
use sekali_status::reports::{EventRow, ReadClock};
use serde::Serialize;

mod customer;
mod entity_events;
mod kept;
mod linked;
mod mirror;
mod notes;
mod origins;
mod plan;
mod search;
mod steps;
mod words;

pub use customer::{CountForgotten, CountUnreadable, HasTenants, other_events, select_customer};
pub use linked::linked_events;
pub use mirror::find_in_mirror;
pub use plan::{ErasurePlan, ErasureSelection, EventToErase, FindEntities, plan};
pub use search::{FoundEntity, TextMatches, search};
pub use sekali_model::text::matching::{MatchMode, SearchHits};

use entity_events::{IndexedEvents, WithOtherEvents};
use kept::{DeleteKept, find_kept};
use notes::scrub_notes;
use origins::{ListKeyHandling, find_origins, mask_origins};
use steps::{EraseEvents, HideEntities, ObtainKey, SaveMarks};

/// The deadline of a query that has to read a whole table.
const SCAN_TIMEOUT: Duration = Duration::from_secs(3600);

/// How many events, entities or marks one transaction changes. On SQLite, deliveries wait for it.
const BATCH_LEN: usize = 200;

/// What an erasure did.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct ErasureResult {
    /// The entities of which only a mask remains.
    pub entities: usize,
    /// The events whose content is gone.
    pub events: usize,
    /// The objects whose rows were deleted from a mirror.
    pub mirror_objects: u64,
    /// The kept requests that were deleted.
    pub kept_requests: usize,
    /// The numbers of the events that were left, because they are unfinished or arrived meanwhile.
    /// Their entities keep their ids.
    pub skipped: Vec<i64>,
}

/// Erases what is selected. With `force`, that includes unfinished events, which then never run.
pub async fn erase(
    store: &Store,
    sources: &Sources,
    actor: &Actor,
    selection: &ErasureSelection,
    force: bool,
    progress: impl Fn(usize, usize),
) -> Result<ErasureResult> {
    let key = store.write(ObtainKey).await?;
    let before = plan(store, sources, selection).await?;
    // Undecodable origins cannot be masked.
    // That must fail while a second run can still find the entities.
    find_origins(store, &before.entities).await?;

    actor
        .record(store, "entities.erase", &before.subject(&key))
        .await?;

    // All marks get the same time. If a customer is erased again, that time identifies the entities
    // of the last erasure.
    let erased_at = Some(store.read(ReadClock).await?);
    for marks in before.marks(&key).chunks(BATCH_LEN) {
        store
            .write(SaveMarks {
                marks: marks.to_vec(),
                erased_at,
            })
            .await?;
    }

    // Deliveries that arrived before the marks were stored are not in the first plan.
    let plan = plan(store, sources, selection).await?;
    let mut erased = ErasureResult {
        mirror_objects: mirror::erase(store, sources, &plan.entities).await?,
        ..ErasureResult::default()
    };
    let (events, skipped): (Vec<_>, Vec<_>) = plan
        .events
        .iter()
        .cloned()
        .partition(|event| force || event.is_finished);
    let mut unfinished: BTreeSet<EntityKey> =
        skipped.iter().filter_map(EventToErase::entity).collect();
    erased.skipped.extend(skipped.iter().map(|event| event.seq));

    // Notes are scrubbed first. Once an event is masked, its id is no longer known.
    scrub_notes(
        store,
        &key,
        &(&plan.entities - &unfinished),
        &events,
        &selection.words,
    )
    .await?;

    for batch in events.chunks(BATCH_LEN) {
        let hides_ids = |event: &EventToErase| {
            event.entity().is_some_and(|entity| {
                plan.entities.contains(&entity) && !unfinished.contains(&entity)
            })
        };
        let events = batch
            .iter()
            .map(|event| (event.clone(), hides_ids(event)))
            .collect();

        let running = store
            .write(EraseEvents {
                key: key.clone(),
                events,
            })
            .await?;
        erased.events += batch.len() - running.len();
        unfinished.extend(running.iter().filter_map(EventToErase::entity));
        erased.skipped.extend(running.iter().map(|event| event.seq));
        progress(erased.events, plan.events.len());
    }

    let entities = &plan.entities - &unfinished;
    mask_origins(store, &key, &entities, ListKeyHandling::Forget, |_| {}).await?;
    erased.kept_requests = store.write(DeleteKept(plan.kept_requests)).await?;
    for entities in Vec::from_iter(entities).chunks(BATCH_LEN) {
        let hide = HideEntities {
            key: key.clone(),
            events: IndexedEvents {
                entities: entities.to_vec(),
                also: None,
            },
        };
        erased.entities += store.write(hide).await?;
    }

    // A delivery may have read the marks before they were stored, and committed after the plan was
    // read.
    let planned: BTreeSet<i64> = plan.events.iter().map(|event| event.seq).collect();
    let after = self::plan(store, sources, selection).await?;
    let arrived = after
        .events
        .iter()
        .filter(|event| event.entity().is_some() && !planned.contains(&event.seq));
    erased.skipped.extend(arrived.map(|event| event.seq));

    if !store.truncate_log().await? {
        let problem = "the events are erased, but SQLite's -wal file may still have their data, \
                       because another program keeps reading the database; repeat the command when \
                       that has ended";
        return Err(Error::Conflict {
            problem: problem.to_owned(),
        });
    }
    Ok(erased)
}

/// What [`hide_if_last`] did with an entity's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HideResult {
    /// Nothing. The event has no entity, or the entity has other events.
    HasOtherEvents,
    /// The id is gone.
    Everywhere,
    /// The id remains where the order of other events needs it: in the keys of a list's rows, or in
    /// the origin of a shared row if the event has no time.
    ExceptInOrder,
}

/// Hides the id of an erased event's entity, if none of the entity's other events has content.
/// New events of it still apply.
pub async fn hide_if_last(
    store: &Store,
    sources: &Sources,
    event: &EventRow,
) -> Result<HideResult> {
    let entity = EntityKey {
        source: event.source.as_str().into(),
        scope: event.scope.clone(),
        entity_type: event.entity_type.clone(),
        entity_id: event.entity_id.clone(),
    };
    if plan::is_absent_or_masked(&entity.entity_id)
        || !store
            .read(WithOtherEvents(vec![entity.clone()]))
            .await?
            .is_empty()
    {
        return Ok(HideResult::HasOtherEvents);
    }

    let entities = BTreeSet::from([entity.clone()]);
    let is_origin = !find_origins(store, &entities).await?.is_empty();
    let key = store.write(ObtainKey).await?;
    let marks = vec![(key.entity(&entity).entity_id, None)];
    store
        .write(SaveMarks {
            marks,
            erased_at: None,
        })
        .await?;

    let events = IndexedEvents {
        entities: vec![entity],
        also: Some(event.seq),
    };
    let kept = find_kept(store, sources, &ErasureSelection::default(), &entities).await?;
    store.write(DeleteKept(kept.to_delete)).await?;
    scrub_notes(
        store,
        &key,
        &entities,
        &store.read(events.clone()).await?,
        &BTreeSet::new(),
    )
    .await?;

    let hide = HideEntities {
        key: key.clone(),
        events,
    };
    if store.write(hide).await? == 0 {
        return Ok(HideResult::HasOtherEvents);
    }

    // An origin without a time keeps its id. See `HideResult::ExceptInOrder`.
    let mut remains = false;
    if event.occurred_at.is_some() {
        mask_origins(store, &key, &entities, ListKeyHandling::Keep, |json| {
            remains |= mentions(json, &event.entity_id)
        })
        .await?;
    } else {
        remains = is_origin;
    }
    Ok(if remains {
        HideResult::ExceptInOrder
    } else {
        HideResult::Everywhere
    })
}
