//! Says how much of each row one event may write, and collects what its writes change in the order.
//!
//! Every write is recorded with the event's entity, as older nodes expect. That decides about an own row. A shared row is
//! decided by its own origins, and by the entity's too if the event is older than a write that no row has recorded.

use std::collections::hash_map::Entry;
use std::sync::Arc;

use sekali_model::order::EffectOrder;

use super::comparer::OriginComparer;
use super::newer_events::NewerEvents;
use crate::decide::entity::EntityBefore;
use crate::decide::entity::tie::PositionedEvent;
use crate::decision::Comparison;
use crate::event::OrderEvent;
use crate::ids::{EventRef, ListId, RowId};
use crate::rules::compare::Freshness;
use crate::rules::row::{AllowedChanges, RowChange, RowOrigins};
use crate::schema::OrderedTable;
use crate::snapshot::missing::{Result, for_all};
use crate::snapshot::{InheritedEntity, OrderChanges, Snapshot};
use crate::stored::entity::EntityState;
use crate::stored::origin::Origin;
use crate::stored::origins::{EntityOrigins, IncomingEvent};
use crate::stored::shared::{SharedList, SharedRow};

/// One event's pending changes to the order of its entity, rows and lists.
pub(super) struct EventOrder<'a, 's> {
    event: &'a OrderEvent<'s>,
    snapshot: &'a Snapshot<'s>,
    standing: Freshness,
    is_late: bool,
    entity: Option<EntityOrder<'a>>,
    /// Created when the event first meets a shared row.
    comparer: Option<OriginComparer<'a, 's>>,
    /// Found when a late event first gets to write something.
    newer_events: Option<NewerEvents<'a, 's>>,
    changes: OrderChanges,
    /// Whether it became the origin of anything.
    has_written: bool,
}

struct EntityOrder<'a> {
    /// The entity before the event.
    state: &'a EntityState,
    origins_before: &'a EntityOrigins,
    /// Its origins, which end with the event.
    origins: EntityOrigins,
    event: IncomingEvent,
    /// Set if the event is the newest to create or delete some row. Deleting one leaves a tombstone, even if its other effects
    /// write rows.
    is_deleted: Option<bool>,
    machine_state: Option<String>,
}

/// A write that an event asks for.
pub(super) struct WriteRequest<'r, 's> {
    /// The table as the effect names it.
    pub(super) table: &'r str,
    pub(super) order: EffectOrder,
    pub(super) change: RowChange,
    pub(super) columns: &'r [&'s str],
}

/// What a write may do. It is not recorded yet.
pub(super) struct WritePermission<'s> {
    /// How much of the row it may write.
    pub(super) allowed: AllowedChanges<'s>,
    /// What the entity's order allows, if the source orders the table.
    by_entity: Option<(&'s OrderedTable, AllowedChanges<'s>)>,
    /// The row before the write, if it is shared.
    shared: Option<(RowId, SharedRow)>,
    /// Those of that row's origins that the event may not overwrite.
    newer_writers: Vec<Arc<Origin>>,
    /// The columns that keep the application's values. They are recorded as written all the same.
    pub(super) kept: Vec<&'s str>,
}

/// Whether a row's version column guards a write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum VersionGuard {
    /// It cannot, because the version is another entity's, or from before a reset.
    Off,
    /// The row should have no version.
    ExpectsNull,
    /// The row should have this one.
    Expects(i64),
}

impl WritePermission<'_> {
    /// Has the write recorded with the entity too, as far as the entity's own order allows it.
    pub(super) fn recorded_like(self, by_entity: Self) -> Self {
        Self {
            by_entity: by_entity.by_entity,
            ..self
        }
    }

    /// Returns the state of a shared row before the write.
    pub(super) fn row(&self) -> Option<&SharedRow> {
        self.shared.as_ref().map(|(_, row)| row)
    }

    /// Returns whether a newer event that is no imported object wrote the shared row.
    pub(super) fn has_newer_sent(&self) -> bool {
        self.newer_writers
            .iter()
            .any(|origin| !origin.position.is_import())
    }

    /// Returns an event that wrote the shared row and is newer.
    pub(super) fn newer(&self) -> Option<&Origin> {
        self.newer_writers.first().map(Arc::as_ref)
    }
}

fn has(origins: &[Arc<Origin>], origin: &Arc<Origin>) -> bool {
    origins.iter().any(|other| Arc::ptr_eq(other, origin))
}

impl<'a, 's> EventOrder<'a, 's> {
    /// Compares the event with the origins that its entity has. `comparison` is the gate's result for the entity's last event.
    pub(super) fn new(
        event: &'a OrderEvent<'s>,
        entity: Option<&'a EntityBefore<'a, 's>>,
        comparison: Comparison,
        snapshot: &'a Snapshot<'s>,
    ) -> Result<Self> {
        let standing = comparison.row_freshness;
        let order_of = |entity: &'a EntityBefore<'a, 's>| -> Result<_> {
            let positioned = PositionedEvent::of(event);
            let mut origins = entity.origins.clone();
            // The first origin is the last event, which the gate has compared. What is newer than that is newer than all.
            let is_newer =
                for_all(
                    origins.events().iter().enumerate(),
                    |(index, other)| match standing {
                        Freshness::Newer => Ok(true),
                        Freshness::Stale(_) if index == 0 => Ok(false),
                        Freshness::Stale(_) => positioned.is_newer(other, &snapshot.facts),
                    },
                )?;
            let last = entity.state.position.as_ref();
            if event.position.is_import() {
                if last.is_some_and(|last| !last.is_import()) {
                    origins.last_sent = last.cloned();
                }
            } else if comparison.freshness == Freshness::Newer && standing != Freshness::Newer {
                origins.last_sent = Some(event.position.clone());
            }
            Ok(EntityOrder {
                state: &entity.state,
                origins_before: &entity.origins,
                event: origins.add(positioned.position_after(last), is_newer),
                origins,
                is_deleted: None,
                machine_state: None,
            })
        };
        Ok(Self {
            event,
            snapshot,
            standing,
            entity: entity.map(order_of).transpose()?,
            is_late: comparison.is_late(),
            comparer: None,
            newer_events: None,
            changes: OrderChanges::default(),
            has_written: false,
        })
    }

    /// Returns the entity before the event.
    pub(super) fn state(&self) -> Option<&'a EntityState> {
        self.entity.as_ref().map(|entity| entity.state)
    }

    fn inherited(&self) -> InheritedEntity<'a> {
        self.event.key().zip(self.state())
    }

    fn comparer(&mut self) -> &mut OriginComparer<'a, 's> {
        let last = self.state().and_then(|state| state.position.as_ref());
        self.comparer.get_or_insert_with(|| {
            let own = Origin {
                position: PositionedEvent::of(self.event).position_after(last),
                epoch: self.entity.as_ref().and_then(|entity| entity.origins.epoch),
                ..self.event.origin()
            };
            let last_event_id = last.map(|last| &*last.event_id);
            OriginComparer::new(self.event, own, self.standing, last_event_id, self.snapshot)
        })
    }

    /// Returns the event as an origin.
    pub(super) fn own(&mut self) -> Arc<Origin> {
        self.comparer().own.clone()
    }

    /// Returns whether the event may overwrite what another wrote.
    pub(super) fn overwrites(&mut self, order: EffectOrder, other: &Origin) -> Result<bool> {
        self.comparer().overwrites(order, other)
    }

    /// Decides how much of a row a write may change. If the row is unknown, the entity's order decides.
    pub(super) fn permit(
        &mut self,
        id: Option<&RowId>,
        request: &WriteRequest<'_, 's>,
    ) -> Result<WritePermission<'s>> {
        let mut permit = self.permit_by_entity(request);
        let table = permit.by_entity.as_ref().map(|(table, _)| *table);
        let is_shared = |id: &&RowId| {
            self.state().is_none_or(|state| state.is_shared)
                || self.snapshot.entries.row(id).is_some()
        };
        if let Some(id) = id.filter(is_shared) {
            let mut by_row = self.permit_by_row(id, request, |_| None)?;
            if let Some(table) = table
                && !by_row.allowed.is_superseded()
                && self.may_lose_to_entity_only_write(table)?
            {
                by_row.allowed.limit_to(&permit.allowed, &table.columns);
            }
            permit = by_row.recorded_like(permit);
        }
        if request.order == EffectOrder::LatestWins
            && !permit.allowed.is_superseded()
            && let Some(table) = table
            && let Some(overtakers) = self.newer_events()?
        {
            overtakers.limit(table, id, &mut permit.allowed)?;
            if let Some((_, by_entity)) = &mut permit.by_entity {
                overtakers.limit(table, id, by_entity)?;
            }
        }
        Ok(permit)
    }

    /// Returns the newer events of the entity, if the event is late.
    pub(super) fn newer_events(&mut self) -> Result<Option<&NewerEvents<'a, 's>>> {
        if let (true, None, Some(entity)) = (self.is_late, &self.newer_events, &self.entity) {
            self.newer_events = Some(NewerEvents::of(
                self.event,
                entity.origins_before,
                &self.snapshot.facts,
            )?);
        }
        Ok(self.newer_events.as_ref())
    }

    /// Returns whether the entity's order must limit a write to a shared row, because a newer write to the table is not recorded
    /// with any row. It need not, if the newer events show which rows they wrote. That may have been only the entity's own.
    pub(super) fn may_lose_to_entity_only_write(&mut self, table: &OrderedTable) -> Result<bool> {
        if self.is_newer_than_entity_only_writes(&table.name) {
            return Ok(false);
        }
        Ok(table.has_opaque_writes
            || table.has_several_keys
            || self.newer_events()?.is_none_or(|newer| !newer.are_all))
    }

    /// Decides by the order of the event's entity alone.
    pub(super) fn permit_by_entity(&self, request: &WriteRequest<'_, 's>) -> WritePermission<'s> {
        let WriteRequest {
            change, columns, ..
        } = *request;
        let table = self.event.source.table(request.table);
        let by_entity = self.entity.as_ref().zip(table).map(|(entity, table)| {
            (
                table,
                entity
                    .origins
                    .allowed_changes(&entity.event, &table.name, change, columns),
            )
        });
        let extent = match &by_entity {
            Some((_, extent)) if request.order == EffectOrder::LatestWins => extent.clone(),
            _ => RowOrigins::<()>::default().allowed_changes(|()| true, change, columns),
        };
        WritePermission {
            allowed: extent,
            by_entity,
            shared: None,
            newer_writers: Vec::new(),
            kept: Vec::new(),
        }
    }

    /// Decides by the origins of a shared row alone. `overrule` may say whether the event overwrites an origin, in place of the usual order.
    pub(super) fn permit_by_row(
        &mut self,
        id: &RowId,
        request: &WriteRequest<'_, 's>,
        overrule: impl Fn(&Origin) -> Option<bool>,
    ) -> Result<WritePermission<'s>> {
        let row = self.row(id)?;
        let rivals = self.comparer();
        let mut compared = Vec::new();
        let mut newer_writers = Vec::new();
        for origin in row.origins.events() {
            if has(&compared, origin) {
                continue;
            }
            compared.push(origin.clone());
            let overwrites = match overrule(origin) {
                Some(overwrites) => overwrites,
                // The event's effects run in sequence, so a later one overwrites an earlier one.
                None => {
                    Arc::ptr_eq(origin, &rivals.own) || rivals.overwrites(request.order, origin)?
                }
            };
            if !overwrites {
                newer_writers.push(origin.clone());
            }
        }
        Ok(WritePermission {
            allowed: row.origins.allowed_changes(
                |origin| !has(&newer_writers, origin),
                request.change,
                request.columns,
            ),
            by_entity: None,
            shared: Some((id.clone(), row)),
            newer_writers,
            kept: Vec::new(),
        })
    }

    /// Returns whether the event is newer than each of its entity's writes to a table that no row has recorded.
    pub(super) fn is_newer_than_entity_only_writes(&self, table: &str) -> bool {
        self.entity.as_ref().is_none_or(|entity| {
            entity
                .origins
                .is_newer_than_entity_only_writes(&entity.event, table)
        })
    }

    /// Records a write with the entity. `is_recorded_with_rows` says whether shared rows know of it, so that the entity's order
    /// need not guard it.
    pub(super) fn record_with_entity(
        &mut self,
        permit: &WritePermission<'s>,
        is_recorded_with_rows: bool,
    ) {
        let (Some(entity), Some((table, extent))) = (&mut self.entity, &permit.by_entity) else {
            return;
        };
        if is_recorded_with_rows && !table.has_several_keys {
            entity.origins.share(&table.name);
        } else {
            entity.origins.unshare(&table.name);
        }
        self.has_written |=
            entity
                .origins
                .record(&entity.event, &table.name, &table.columns, extent);
    }

    /// Records a write of one row. Returns the new state of a shared row, which [`Self::set_row`] must get.
    pub(super) fn record(
        &mut self,
        permit: &mut WritePermission<'s>,
    ) -> Result<Option<(RowId, SharedRow)>> {
        let is_recorded_with_row = permit.shared.is_some() && self.snapshot.stores_rows()?;
        self.record_with_entity(permit, is_recorded_with_row);
        let Some((id, mut row)) = permit.shared.take() else {
            return Ok(None);
        };
        let overwrites = |origin: &Arc<Origin>| !has(&permit.newer_writers, origin);
        row.origins.record(&self.own(), overwrites, &permit.allowed);
        row.waiting.remove(&self.event.seq);
        self.has_written |= !permit.allowed.is_superseded();
        Ok(Some((id, row)))
    }

    /// Lets a write of one row decide on the entity's tombstone, if no newer event of the entity has.
    pub(super) fn note_presence(&mut self, permit: &WritePermission<'s>) {
        let change = permit.allowed.change;
        let decides = match &permit.by_entity {
            Some((_, extent)) => extent.decides_presence,
            None => self.standing == Freshness::Newer && change != RowChange::Update,
        };
        if decides && let Some(entity) = &mut self.entity {
            *entity.is_deleted.get_or_insert(false) |= change == RowChange::Delete;
        }
    }

    /// Sets the state of the machine that keeps its state with the entity.
    pub(super) fn set_machine_state(&mut self, state: &str) {
        if let Some(entity) = &mut self.entity {
            entity.machine_state = Some(state.to_owned());
        }
    }

    /// Returns the state of a shared row, with the event's own changes.
    pub(super) fn row(&self, id: &RowId) -> Result<SharedRow> {
        match self.changes.rows.get(id) {
            Some(row) => Ok(row.clone()),
            None => self.snapshot.locked_row(id, self.inherited()),
        }
    }

    /// Returns the state of any row before the event. It needs no lock.
    pub(super) fn peek(&self, id: &RowId) -> Result<SharedRow> {
        self.snapshot.any_row(id, self.inherited())
    }

    pub(super) fn set_row(&mut self, id: RowId, row: SharedRow) {
        self.changes.rows.insert(id, row);
    }

    /// Returns the state of a list, to be changed by the event.
    pub(super) fn list(&mut self, id: &ListId) -> Result<&mut SharedList> {
        Ok(match self.changes.lists.entry(id.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(self.snapshot.list(id)?.clone()),
        })
    }

    /// Returns the origins that a row has with the entity, and the positions that they refer to.
    fn own_row(&self, permit: &WritePermission<'s>) -> Option<(RowOrigins<usize>, &EntityOrigins)> {
        let origins = &self.entity.as_ref()?.origins;
        let (table, _) = permit.by_entity.as_ref()?;
        Some((origins.row(&table.name), origins))
    }

    /// Returns whether Sekali had deleted the row before a write.
    pub(super) fn was_deleted(&self, permit: &WritePermission<'s>) -> bool {
        match permit.row() {
            Some(row) => row.is_gone(),
            None => self.own_row(permit).is_some_and(|(row, _)| row.is_deleted),
        }
    }

    /// Returns the version that the row should have before a write.
    pub(super) fn version_guard(&mut self, permit: &WritePermission<'s>) -> VersionGuard {
        if self.state().is_some_and(|state| state.reset_at.is_some()) {
            return VersionGuard::Off;
        }
        let version = if let Some(newest) = permit.row().and_then(|row| row.origins.newest.as_ref())
        {
            let own = self.own();
            if !own.has_entity_of(newest) || own.epoch != newest.epoch {
                return VersionGuard::Off;
            }
            newest.position.version
        } else {
            self.own_row(permit)
                .and_then(|(row, origins)| origins.events()[row.newest?].version)
        };
        version.map_or(VersionGuard::ExpectsNull, VersionGuard::Expects)
    }

    /// Lists those of `columns` that an event has given a value, each with that event.
    pub(super) fn column_origins(
        &self,
        permit: &WritePermission<'s>,
        columns: &[&'s str],
    ) -> Vec<(&'s str, EventRef)> {
        fn given<'s, O: Clone + PartialEq>(
            row: &RowOrigins<O>,
            columns: &[&'s str],
            name: impl Fn(&O) -> EventRef,
        ) -> Vec<(&'s str, EventRef)> {
            let origins = columns
                .iter()
                .filter_map(|&column| Some((column, row.of_column(column)?)));
            origins
                .filter(|(_, origin)| !row.is_deleted || row.presence.as_ref() != Some(origin))
                .map(|(column, origin)| (column, name(origin)))
                .collect()
        }
        if columns.is_empty() {
            Vec::new()
        } else if let Some(row) = permit.row() {
            given(&row.origins, columns, |origin| origin.event())
        } else if let Some((row, origins)) = self.own_row(permit) {
            given(&row, columns, |index| {
                EventRef::new(&self.event.entity, &origins.events()[*index].event_id)
            })
        } else {
            Vec::new()
        }
    }

    pub(super) fn finish(mut self, is_applied: bool) -> OrderChanges {
        if (is_applied || self.has_written)
            && let Some(entity) = self.entity
        {
            let mut state = entity.state.clone();
            state.machine_state = entity.machine_state.or(state.machine_state);
            if self.standing == Freshness::Newer {
                state.position = entity.origins.events().last().cloned();
                state.reset_at = None;
            }
            state.is_deleted = entity.is_deleted.unwrap_or(state.is_deleted);
            state.set_origins(entity.origins, self.event.source.tables);
            self.changes.entity = Some((self.event.entity.clone(), state));
        }
        self.changes
    }
}
