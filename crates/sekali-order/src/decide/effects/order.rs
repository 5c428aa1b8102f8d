//! Decides how much of each row one event may write, and collects what its writes change in the
//! stored order.
//!
//! A write first gets a [`WritePermission`], and is recorded once it is decided.
//! Up to three things limit it:
//!
//! | limit                                 | applies to                                                                 |
//! | ------------------------------------- | -------------------------------------------------------------------------- |
//! | the origins stored with the entity    | an own row, and a shared row if the event may lose to an entity-only write |
//! | the origins stored with the row       | a shared row                                                               |
//! | the entity's newer events, read again | any row, if the event is late. See [`newer_events`](super::newer_events)   |
//!
//! Every write is recorded with the event's entity, because handlers and statements without a key
//! have no other order. A write to a shared row is recorded with that row too. An *entity-only*
//! write is one that no shared row has recorded: a write to an own row, or a write by a handler or
//! by statements that name no row.
//!
//! A replay that runs an effect afresh lifts some of these limits. See [`EventOrder::begin_plan`].

use std::collections::BTreeSet;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use sekali_model::order::EffectOrder;

use super::comparer::OriginComparer;
use super::newer_events::{LimitingWrites, NewerEvents};
use crate::decide::entity::EntityBefore;
use crate::decide::entity::tie::PositionedEvent;
use crate::decision::Comparison;
use crate::event::{OrderEvent, Plan};
use crate::ids::{EventRef, ListId, RowId};
use crate::rules::compare::Freshness;
use crate::rules::row::{AllowedChanges, RowChange, RowOrigins};
use crate::schema::OrderedTable;
use crate::snapshot::facts::Facts;
use crate::snapshot::missing::{Result, for_all};
use crate::snapshot::{InheritedEntity, OrderChanges, Snapshot};
use crate::stored::entity::EntityState;
use crate::stored::origin::Origin;
use crate::stored::origins::{EntityOrigins, IncomingEvent};
use crate::stored::shared::{SharedList, SharedRow};

/// The order of an event's entity, rows and lists, with the changes that the event has made so far.
pub(super) struct EventOrder<'a, 's> {
    event: &'a OrderEvent<'s>,
    snapshot: &'a Snapshot<'s>,
    /// How the event compares with its entity's last event, even if that is an import.
    row_freshness: Freshness,
    is_late: bool,
    /// `None` if the event has no entity.
    entity: Option<EntityOrder<'a>>,
    /// Created when the event first meets a shared row or a list.
    comparer: Option<OriginComparer<'a, 's>>,
    /// Loaded when a late event first gets to write something.
    newer_events: Option<NewerEvents<'a, 's>>,
    /// Whether the present plan may overwrite what an earlier run of this event wrote.
    overwrites_own: bool,
    /// Which writes of newer events limit the present plan.
    pub(super) limiting_writes: LimitingWrites,
    changes: OrderChanges,
    /// Whether the event has become the origin of anything.
    has_written: bool,
}

/// The part of an [`EventOrder`] that is stored with the entity.
struct EntityOrder<'a> {
    state_before: &'a EntityState,
    origins_before: &'a EntityOrigins,
    /// The origins with the event's writes. The last of their events is this event.
    origins: EntityOrigins,
    /// Which of the other events in `origins` this event is newer than.
    event: IncomingEvent,
    /// The entity's new tombstone. It is `None` unless the event is the entity's newest to create
    /// or delete some row.
    is_deleted: Option<bool>,
    /// The new state of the entity's state machine, if a transition has changed it.
    machine_state: Option<String>,
}

/// A write that an event asks for.
pub(super) struct WriteRequest<'r, 's> {
    /// The table as the effect names it.
    pub(super) table: &'r str,
    pub(super) order: EffectOrder,
    pub(super) change: RowChange,
    /// The ordered columns that the write sets.
    /// For a delete, they are those that it resets if the row stays.
    pub(super) columns: &'r [&'s str],
}

/// What a write may do to its row, and what is needed to record the write afterwards.
pub(super) struct WritePermission<'s> {
    /// How much of the row the write may change.
    pub(super) allowed: AllowedChanges<'s>,
    /// What is recorded with the entity.
    /// It is `None` if the event has no entity, or its source does not order the table.
    by_entity: Option<EntityPermission<'s>>,
    /// The row before the write, if it is shared.
    shared: Option<(RowId, SharedRow)>,
    /// The origins of the shared row that the event may not overwrite.
    newer_writers: Vec<Arc<Origin>>,
    /// The columns that keep the application's own values.
    /// They are recorded as written all the same.
    pub(super) kept_columns: Vec<&'s str>,
}

/// What the origins that are stored with an entity allow a write to do.
struct EntityPermission<'s> {
    table: &'s OrderedTable,
    allowed: AllowedChanges<'s>,
}

/// Whether a row's version column guards a write, and which version Sekali's own writes have left
/// there.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum VersionGuard {
    /// The row's version cannot be compared, because it is another entity's, or from before a
    /// reset.
    Off,
    /// The row should have no version.
    ExpectsNull,
    /// The row should have this version.
    Expects(i64),
}

impl WritePermission<'_> {
    /// Returns this permission for a shared row, set up to be recorded with the entity too, as far
    /// as `entity_permission` allows.
    pub(super) fn with_entity_permission(self, entity_permission: Self) -> Self {
        Self {
            by_entity: entity_permission.by_entity,
            ..self
        }
    }

    /// Returns the stored order of the row before the write, or `None` if the row is not shared.
    pub(super) fn shared_row(&self) -> Option<&SharedRow> {
        self.shared.as_ref().map(|(_, row)| row)
    }

    /// Returns whether the row had left its list before the write.
    pub(super) fn row_has_left_list(&self) -> bool {
        self.shared_row()
            .is_some_and(|row| row.list_position.has_left)
    }

    /// Returns whether a newer event that is not an import has written the shared row.
    pub(super) fn has_newer_webhook(&self) -> bool {
        self.newer_writers
            .iter()
            .any(|origin| !origin.position.is_import())
    }

    /// Returns one of the newer events that have written the shared row, for the attempt's note.
    pub(super) fn newer_writer(&self) -> Option<&Origin> {
        self.newer_writers.first().map(Arc::as_ref)
    }
}

impl<'a> EntityOrder<'a> {
    /// Compares an event with each of its entity's origins, and adds it to them.
    /// It is not the origin of any column yet.
    fn new(
        event: &OrderEvent<'_>,
        entity: &'a EntityBefore<'_, '_>,
        comparison: Comparison,
        facts: &Facts<'_>,
    ) -> Result<Self> {
        let positioned = PositionedEvent::of(event);
        let mut origins = entity.origins.clone();

        // The first origin is the entity's last event, with which the gate has already compared
        // this event. An event that is newer than that one is newer than all.
        let is_newest = comparison.row_freshness == Freshness::Newer;
        let is_newer_than_origin =
            for_all(origins.events().iter().enumerate(), |(index, other)| {
                if is_newest {
                    Ok(true)
                } else if index == 0 {
                    Ok(false)
                } else {
                    positioned.is_newer(other, facts)
                }
            })?;

        // While the entity's last event is an import, the gate compares webhooks with the newest
        // webhook, which is `last_sent`.
        //
        // Example: a webhook of 10:00 is followed by an import of 10:05, which sets `last_sent` to
        // 10:00. A webhook of 10:03 then moves `last_sent` to 10:03, and the entity's position
        // stays at 10:05.
        let last = entity.state.position.as_ref();
        if event.position.is_import() {
            if last.is_some_and(|last| !last.is_import()) {
                origins.last_sent = last.cloned();
            }
        } else if comparison.freshness == Freshness::Newer && !is_newest {
            origins.last_sent = Some(event.position.clone());
        }

        let incoming = origins.add(positioned.position_after(last), is_newer_than_origin);
        Ok(Self {
            state_before: &entity.state,
            origins_before: &entity.origins,
            origins,
            event: incoming,
            is_deleted: None,
            machine_state: None,
        })
    }
}

impl<'a, 's> EventOrder<'a, 's> {
    /// Starts the order of an event that has written nothing yet.
    /// `comparison` is the gate's result.
    pub(super) fn new(
        event: &'a OrderEvent<'s>,
        entity: Option<&'a EntityBefore<'a, 's>>,
        comparison: Comparison,
        snapshot: &'a Snapshot<'s>,
    ) -> Result<Self> {
        let facts = &snapshot.facts;
        let entity = match entity {
            Some(entity) => Some(EntityOrder::new(event, entity, comparison, facts)?),
            None => None,
        };

        Ok(Self {
            event,
            snapshot,
            row_freshness: comparison.row_freshness,
            is_late: comparison.is_late(),
            entity,
            comparer: None,
            newer_events: None,
            overwrites_own: false,
            limiting_writes: LimitingWrites::Made,
            changes: OrderChanges::default(),
            has_written: false,
        })
    }

    /// Adjusts the limits to a plan that a replay runs. Call it before the plan is decided.
    ///
    /// A plan that [runs afresh](Plan::runs_afresh) may overwrite the event's own values.
    /// A [new](Plan::is_new) one is not held back by origins that have never written its table.
    pub(super) fn begin_plan(&mut self, plan: &Plan<'s>) -> Result<()> {
        self.limiting_writes = if plan.is_new {
            LimitingWrites::Configured
        } else {
            LimitingWrites::Made
        };

        if plan.is_new {
            self.forget_false_origins(plan)?;
        }

        let has_changed = self.overwrites_own != plan.runs_afresh;
        self.overwrites_own = plan.runs_afresh;
        let Some(entity) = &mut self.entity else {
            return Ok(());
        };

        if has_changed {
            let mut origins = entity.origins_before.events().iter();
            let own_id = &self.event.position.event_id;
            if let Some(index) = origins.position(|origin| origin.event_id == *own_id) {
                entity.event.set_overwrites(index, plan.runs_afresh);
            }
        }
        Ok(())
    }

    /// Forgets those origins of a plan's table that have certainly not written it.
    ///
    /// Stored origins name one event for all tables that they do not list, and so for a table that
    /// was added later. That event stays the origin of each column until another one writes it.
    ///
    /// Example: an order is paid and then shipped. The user adds the table `payments`, which only
    /// the payment writes. The origins say that the shipment wrote it, and would leave it empty.
    ///
    /// A rebuild leaves no attempts, so its true origins are forgotten too. That matters only if a
    /// replay then stops before those events, and a late event follows.
    fn forget_false_origins(&mut self, plan: &Plan<'s>) -> Result<()> {
        let source = &self.event.source;
        let table = plan.key().and_then(|key| source.table(key.table));
        let (Some(table), Some(entity)) = (table, &self.entity) else {
            return Ok(());
        };
        if table.has_opaque_writes || table.has_transitions {
            return Ok(());
        }

        // An index beyond the stored origins is this event's own, from one of its earlier plans.
        let row = entity.origins.row(&table.name);
        let mut false_origins = BTreeSet::new();
        for &index in BTreeSet::from_iter(row.events()) {
            if let Some(origin) = entity.origins_before.events().get(index)
                && !self.may_have_written(&origin.event_id, table)?
            {
                false_origins.insert(index);
            }
        }

        if let Some(entity) = &mut self.entity
            && !false_origins.is_empty()
        {
            let origins = &mut entity.origins;
            origins.forget(&table.name, &table.columns, &false_origins);
        }
        Ok(())
    }

    /// Returns whether an event of the entity has written a table, or whether that is unknown.
    fn may_have_written(&self, event_id: &str, table: &OrderedTable) -> Result<bool> {
        let facts = &self.snapshot.facts;
        let Some(past) = facts.past_of(&EventRef::new(&self.event.entity, event_id))? else {
            return Ok(true);
        };
        // An effect that changed nothing still makes its event an origin: a late event's columns
        // wait for their row.
        let Some(names) = facts.considered(past.origin.seq)? else {
            return Ok(true);
        };

        // The attempts of this transaction are not stored yet.
        let has_just_run = self.snapshot.finished.contains_key(&past.origin.seq);
        let writes = past.writes_to(table, None);
        let mut writes = writes.iter();
        Ok(writes.any(|write| has_just_run || names.iter().any(|name| name == write.effect)))
    }

    /// Returns the state of the entity before the event.
    pub(super) fn entity_state(&self) -> Option<&'a EntityState> {
        self.entity.as_ref().map(|entity| entity.state_before)
    }

    /// Returns the entity with its state, which differs from the snapshot's if it was inherited
    /// from another preset revision.
    fn inherited_entity(&self) -> InheritedEntity<'a> {
        self.event.key().zip(self.entity_state())
    }

    fn comparer(&mut self) -> &mut OriginComparer<'a, 's> {
        let last = self
            .entity_state()
            .and_then(|state| state.position.as_ref());
        self.comparer.get_or_insert_with(|| {
            let event_origin = Origin {
                position: PositionedEvent::of(self.event).position_after(last),
                epoch_ms: self
                    .entity
                    .as_ref()
                    .and_then(|entity| entity.origins.epoch_ms),
                ..self.event.origin()
            };
            let last_event_id = last.map(|last| last.event_id.as_str());
            OriginComparer::new(
                self.event,
                event_origin,
                self.row_freshness,
                last_event_id,
                self.snapshot,
            )
        })
    }

    /// Returns the event as an origin.
    pub(super) fn event_origin(&mut self) -> Arc<Origin> {
        self.comparer().event_origin.clone()
    }

    /// Returns whether the event may overwrite what another event wrote.
    pub(super) fn overwrites(&mut self, order: EffectOrder, other: &Origin) -> Result<bool> {
        let is_own = other.entity == self.event.entity
            && other.position.event_id == self.event.position.event_id;
        if is_own && self.overwrites_own {
            return Ok(true);
        }
        self.comparer().overwrites(order, other)
    }

    /// Decides how much of a row a write may change, with all limits that apply.
    /// Without an `id`, the row counts as an own row.
    pub(super) fn permit(
        &mut self,
        id: Option<&RowId>,
        request: &WriteRequest<'_, 's>,
    ) -> Result<WritePermission<'s>> {
        let mut permission = self.permit_by_entity(request);
        let ordered_table = permission
            .by_entity
            .as_ref()
            .map(|by_entity| by_entity.table);

        // A shared row is decided by its own origins. The entity's origins limit it only if they
        // may know of a newer write that the row does not.
        //
        // Example: `e2` runs a handler, which may have written any row. The older `e1` then upserts
        // a shared row. The row's origins would allow that, but the entity's do not.
        if let Some(id) = id
            && self.is_shared(id)
        {
            let mut row_permission = self.permit_by_row(id, request, |_| None)?;
            if let Some(table) = ordered_table
                && !row_permission.allowed.is_superseded()
                && self.may_lose_to_entity_only_write(table)?
            {
                row_permission
                    .allowed
                    .limit_to(&permission.allowed, &table.columns);
            }
            permission = row_permission.with_entity_permission(permission);
        }

        // The stored origins may be from another configuration, so a late event is also checked
        // against the newer events themselves.
        let writes = self.limiting_writes;
        if request.order == EffectOrder::LatestWins
            && !permission.allowed.is_superseded()
            && let Some(table) = ordered_table
            && let Some(newer_events) = self.newer_events()?
        {
            newer_events.limit(table, id, writes, &mut permission.allowed)?;
            if let Some(by_entity) = &mut permission.by_entity {
                newer_events.limit(table, id, writes, &mut by_entity.allowed)?;
            }
        }
        Ok(permission)
    }

    /// Returns whether a row has origins of its own.
    ///
    /// That is so if the event has no entity, if another entity has written this entity's rows, or
    /// if the batch has locked the row as a shared one.
    fn is_shared(&self, id: &RowId) -> bool {
        self.entity_state().is_none_or(|state| state.is_shared)
            || self.snapshot.entries.row(id).is_some()
    }

    /// Returns the newer events of the entity, or `None` if the event is not late.
    pub(super) fn newer_events(&mut self) -> Result<Option<&NewerEvents<'a, 's>>> {
        if self.is_late
            && self.newer_events.is_none()
            && let Some(entity) = &self.entity
        {
            let facts = &self.snapshot.facts;
            self.newer_events = Some(NewerEvents::of(self.event, entity.origins_before, facts)?);
        }
        Ok(self.newer_events.as_ref())
    }

    /// Returns whether a newer entity-only write to a table may have written a shared row, so that
    /// the entity's order must apply.
    pub(super) fn may_lose_to_entity_only_write(&mut self, table: &OrderedTable) -> Result<bool> {
        if self.is_newer_than_entity_only_writes(&table.name) {
            return Ok(false);
        }

        // Handlers and statements may write any row, and two different keys may name the same row.
        if table.has_opaque_writes || table.has_several_keys {
            return Ok(true);
        }

        // Otherwise the newer events show exactly which rows they wrote, if all of them can be
        // read. That may have been only the entity's own row.
        let newer_events = self.newer_events()?;
        let are_written_rows_known = newer_events.is_some_and(|events| events.is_complete);
        Ok(!are_written_rows_known)
    }

    /// Decides how much of a row a write may change, by the origins that are stored with the
    /// event's entity alone.
    pub(super) fn permit_by_entity(&self, request: &WriteRequest<'_, 's>) -> WritePermission<'s> {
        let WriteRequest {
            change, columns, ..
        } = *request;

        let mut by_entity = None;
        if let Some(table) = self.event.source.table(request.table)
            && let Some(entity) = &self.entity
        {
            let origins = &entity.origins;
            let allowed = origins.allowed_changes(&entity.event, &table.name, change, columns);
            by_entity = Some(EntityPermission { table, allowed });
        }

        // With `order = "none"`, or without an entity's order, everything is allowed, as for a row
        // that has no origins.
        let allowed = match &by_entity {
            Some(by_entity) if request.order == EffectOrder::LatestWins => {
                by_entity.allowed.clone()
            }
            _ => RowOrigins::<()>::default().allowed_changes(|()| true, change, columns),
        };

        WritePermission {
            allowed,
            by_entity,
            shared: None,
            newer_writers: Vec::new(),
            kept_columns: Vec::new(),
        }
    }

    /// Decides how much of a shared row a write may change, by that row's origins alone.
    ///
    /// `overrule` may say whether the event overwrites an origin.
    /// If it returns `None`, the usual order decides.
    pub(super) fn permit_by_row(
        &mut self,
        id: &RowId,
        request: &WriteRequest<'_, 's>,
        overrule: impl Fn(&Origin) -> Option<bool>,
    ) -> Result<WritePermission<'s>> {
        let row = self.row(id)?;
        let event_origin = self.event_origin();

        // One event is usually the origin of many columns, and is compared only once.
        let mut compared = Vec::new();
        let mut newer_writers = Vec::new();
        for origin in row.origins.events() {
            if contains_origin(&compared, origin) {
                continue;
            }
            compared.push(origin.clone());

            // The event's effects run in sequence, so a later one overwrites an earlier one.
            let is_from_earlier_effect = Arc::ptr_eq(origin, &event_origin);
            let overwrites = match overrule(origin) {
                Some(overwrites) => overwrites,
                None => is_from_earlier_effect || self.overwrites(request.order, origin)?,
            };
            if !overwrites {
                newer_writers.push(origin.clone());
            }
        }

        let allowed = row.origins.allowed_changes(
            |origin| !contains_origin(&newer_writers, origin),
            request.change,
            request.columns,
        );
        Ok(WritePermission {
            allowed,
            by_entity: None,
            shared: Some((id.clone(), row)),
            newer_writers,
            kept_columns: Vec::new(),
        })
    }

    /// Returns whether the event is newer than all of its entity's entity-only writes to a table.
    /// That is so if there are none.
    pub(super) fn is_newer_than_entity_only_writes(&self, table: &str) -> bool {
        self.entity.as_ref().is_none_or(|entity| {
            entity
                .origins
                .is_newer_than_entity_only_writes(&entity.event, table)
        })
    }

    /// Records a write in the origins that are stored with the entity.
    ///
    /// `is_recorded_with_rows` says whether shared rows record the write too.
    /// If not, it is an entity-only write.
    pub(super) fn record_with_entity(
        &mut self,
        permission: &WritePermission<'s>,
        is_recorded_with_rows: bool,
    ) {
        let Some(entity) = &mut self.entity else {
            return;
        };
        let Some(EntityPermission { table, allowed }) = &permission.by_entity else {
            return;
        };
        let origins = &mut entity.origins;

        // If effects name a table's rows by different keys, one row has separate origins under each
        // key. Only the entity can order its events across those keys, so such a write always
        // counts as entity-only.
        if is_recorded_with_rows && !table.has_several_keys {
            origins.share(&table.name);
        } else {
            origins.unshare(&table.name);
        }

        let became_origin = origins.record(&entity.event, &table.name, &table.columns, allowed);
        self.has_written |= became_origin;
    }

    /// Records a write of one row with the entity, and with the row if that is shared.
    ///
    /// A shared row is taken out of `permission`, and returned with the write.
    /// The caller must pass it to [`Self::set_row`].
    pub(super) fn record(
        &mut self,
        permission: &mut WritePermission<'s>,
    ) -> Result<Option<(RowId, SharedRow)>> {
        let is_recorded_with_row = permission.shared.is_some();
        self.record_with_entity(permission, is_recorded_with_row);
        let Some((id, mut row)) = permission.shared.take() else {
            return Ok(None);
        };

        let overwrites = |origin: &Arc<Origin>| !contains_origin(&permission.newer_writers, origin);
        row.origins
            .record(&self.event_origin(), overwrites, &permission.allowed);
        row.waiting.remove(&self.event.seq);
        self.has_written |= !permission.allowed.is_superseded();
        Ok(Some((id, row)))
    }

    /// Sets the entity's tombstone from a write that creates or deletes a row, unless a newer event
    /// of the entity has decided that.
    ///
    /// Example: an event deletes a customer, and also upserts a row in another table.
    /// The delete wins, so it leaves a tombstone.
    pub(super) fn update_tombstone(&mut self, permission: &WritePermission<'s>) {
        let change = permission.allowed.change;
        let decides_presence = match &permission.by_entity {
            Some(by_entity) => by_entity.allowed.decides_presence,
            None => self.row_freshness == Freshness::Newer && change != RowChange::Update,
        };

        if decides_presence && let Some(entity) = &mut self.entity {
            let earlier_effect_deletes = entity.is_deleted == Some(true);
            entity.is_deleted = Some(earlier_effect_deletes || change == RowChange::Delete);
        }
    }

    /// Sets the state of the state machine that is stored with the entity.
    pub(super) fn set_machine_state(&mut self, state: &str) {
        if let Some(entity) = &mut self.entity {
            entity.machine_state = Some(state.to_owned());
        }
    }

    /// Returns the stored order of a shared row, with the event's changes so far.
    /// The row has to be locked.
    pub(super) fn row(&self, id: &RowId) -> Result<SharedRow> {
        match self.changes.rows.get(id) {
            Some(row) => Ok(row.clone()),
            None => self.snapshot.locked_row(id, self.inherited_entity()),
        }
    }

    /// Returns the stored order of any row, own or shared, without the event's changes.
    /// The row need not be locked.
    pub(super) fn peek(&self, id: &RowId) -> Result<SharedRow> {
        self.snapshot.any_row(id, self.inherited_entity())
    }

    /// Replaces the stored order of a shared row.
    pub(super) fn set_row(&mut self, id: RowId, row: SharedRow) {
        self.changes.rows.insert(id, row);
    }

    /// Returns the stored order of a list, which has to be locked.
    /// Whatever the caller changes becomes part of the event's changes.
    pub(super) fn list_mut(&mut self, id: &ListId) -> Result<&mut SharedList> {
        Ok(match self.changes.lists.entry(id.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(self.snapshot.list(id)?.clone()),
        })
    }

    /// Returns the origins of an own row.
    /// They are indexes into the events of the entity's origins, which are returned too.
    fn own_row(
        &self,
        permission: &WritePermission<'s>,
    ) -> Option<(RowOrigins<usize>, &EntityOrigins)> {
        let entity_origins = &self.entity.as_ref()?.origins;
        let table = permission.by_entity.as_ref()?.table;
        Some((entity_origins.row(&table.name), entity_origins))
    }

    /// Returns whether Sekali had deleted the row before a write, or the row had left its list.
    pub(super) fn was_deleted(&self, permission: &WritePermission<'s>) -> bool {
        match permission.shared_row() {
            Some(row) => row.is_gone(),
            None => self
                .own_row(permission)
                .is_some_and(|(row, _)| row.is_deleted),
        }
    }

    /// Returns the version that the row should have before a write, which is that of the newest
    /// event that wrote it.
    pub(super) fn version_guard(&mut self, permission: &WritePermission<'s>) -> VersionGuard {
        // Example: the row has version 9, and the sender starts over.
        // After the reset, the guard must not block version 1.
        let is_first_since_reset = self
            .entity_state()
            .is_some_and(|state| state.reset_at_ms.is_some());
        if is_first_since_reset {
            return VersionGuard::Off;
        }

        let version = if let Some(row) = permission.shared_row()
            && let Some(newest) = &row.origins.newest
        {
            let event_origin = self.event_origin();
            let is_comparable =
                event_origin.has_entity_of(newest) && event_origin.epoch_ms == newest.epoch_ms;
            if !is_comparable {
                return VersionGuard::Off;
            }
            newest.position.version
        } else if let Some((row, entity_origins)) = self.own_row(permission)
            && let Some(newest_index) = row.newest
        {
            entity_origins.events()[newest_index].version
        } else {
            None
        };

        match version {
            Some(version) => VersionGuard::Expects(version),
            None => VersionGuard::ExpectsNull,
        }
    }

    /// Lists those of `columns` that have an origin, each with that event.
    /// The delete that removed the row does not count.
    pub(super) fn column_origins(
        &self,
        permission: &WritePermission<'s>,
        columns: &[&'s str],
    ) -> Vec<(&'s str, EventRef)> {
        if columns.is_empty() {
            Vec::new()
        } else if let Some(row) = permission.shared_row() {
            origins_of_columns(&row.origins, columns, |origin| origin.event())
        } else if let Some((row, entity_origins)) = self.own_row(permission) {
            origins_of_columns(&row, columns, |index| {
                let position = &entity_origins.events()[*index];
                EventRef::new(&self.event.entity, &position.event_id)
            })
        } else {
            Vec::new()
        }
    }

    /// Returns all that the event changes in the stored order.
    ///
    /// The entity changes only if the event is applied or has become an origin.
    /// Its position moves only if the event is its newest.
    pub(super) fn finish(mut self, is_applied: bool) -> OrderChanges {
        let Some(entity) = self.entity else {
            return self.changes;
        };
        if !is_applied && !self.has_written {
            return self.changes;
        }

        let mut state = entity.state_before.clone();
        if let Some(machine_state) = entity.machine_state {
            state.machine_state = Some(machine_state);
        }
        if self.row_freshness == Freshness::Newer {
            state.position = entity.origins.events().last().cloned();
            state.reset_at_ms = None;
        }
        if let Some(is_deleted) = entity.is_deleted {
            state.is_deleted = is_deleted;
        }

        // The origins are encoded relative to the position and the tombstone, so they are set last.
        state.set_origins(entity.origins, self.event.source.tables);
        self.changes.entity = Some((self.event.entity.clone(), state));
        self.changes
    }
}

/// Returns whether `origins` has this very origin.
/// It compares pointers, so both must come from the same row.
fn contains_origin(origins: &[Arc<Origin>], origin: &Arc<Origin>) -> bool {
    origins.iter().any(|other| Arc::ptr_eq(other, origin))
}

/// Lists those of `columns` that have an origin in `row`, unless that origin is the delete that
/// removed the row.
fn origins_of_columns<'s, O: Clone + PartialEq>(
    row: &RowOrigins<O>,
    columns: &[&'s str],
    to_event: impl Fn(&O) -> EventRef,
) -> Vec<(&'s str, EventRef)> {
    let mut origins = Vec::new();
    for &column in columns {
        let Some(origin) = row.of_column(column) else {
            continue;
        };
        let has_removed_row = row.is_deleted && row.presence.as_ref() == Some(origin);
        if !has_removed_row {
            origins.push((column, to_event(origin)));
        }
    }
    origins
}
