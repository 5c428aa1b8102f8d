//! Decides how much of each row one event may write. The ledger does not change before [`EventOrder::finish`].
//!
//! Every write is recorded with the event's entity, as older nodes expect. That decides about an own row. A shared row is
//! decided by its own origins, and by the entity's too if the event is older than a write that no row has recorded.

use std::sync::Arc;

use foldhash::HashMap;
use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::EntityKey;
use sekali_model::order::origins::{IncomingEvent, Origins};
use sekali_model::order::row::{RowChange, RowOrigins, WriteExtent};
use sekali_model::order::shared::{Origin, Parents, SharedList, SharedRow};
use sekali_model::order::{EffectOrder, Standing};

use super::ledger::Ledger;
use super::rivals::{Rivals, Verdicts, origin_of};
use super::targets::ListId;
use crate::apply::prepare::Prepared;
use crate::apply::tie::PositionedEvent;
use crate::sources::effect::{OrderedTable, RowId, TableWrite};

/// One event's pending changes to the order of its entity, rows and lists.
pub(in crate::apply) struct EventOrder<'e> {
    prepared: &'e Prepared,
    standing: Standing,
    entity: Option<EntityOrder<'e>>,
    /// Created when the event first meets a shared row.
    rivals: Option<Rivals<'e>>,
    rows: HashMap<RowId, SharedRow>,
    lists: HashMap<ListId, SharedList>,
    /// Whether it became the origin of anything.
    has_written: bool,
}

struct EntityOrder<'e> {
    key: &'e EntityKey,
    origins: Origins,
    event: IncomingEvent,
    was_reset: bool,
    /// Set if the event is the newest to create or delete some row. Deleting one leaves a tombstone, even if its other effects
    /// write rows.
    is_deleted: Option<bool>,
}

/// A write that an event asks for.
pub(in crate::apply) struct RowRequest<'r, 'e> {
    /// The table as the effect names it.
    pub(in crate::apply) table: &'r str,
    /// `None` if the row is unknown. The entity's order then decides.
    pub(in crate::apply) id: Option<&'r RowId>,
    pub(in crate::apply) order: EffectOrder,
    pub(in crate::apply) change: RowChange,
    pub(in crate::apply) columns: &'r [&'e str],
}

/// Names a stored event.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(in crate::apply) struct EventRef {
    /// An entity of its source and tenant.
    pub(in crate::apply) entity: EntityKey,
    pub(in crate::apply) event_id: String,
}

impl EventRef {
    pub(in crate::apply) fn of(origin: &Origin) -> Self {
        Self {
            entity: origin.entity.clone(),
            event_id: origin.position.event_id.clone(),
        }
    }
}

/// A decision about a write that is not recorded yet.
pub(in crate::apply) struct Judged<'e> {
    /// How much of the row it may write.
    pub(in crate::apply) extent: WriteExtent<'e>,
    /// What the entity's order allows, if the source orders the table.
    of_entity: Option<(&'e OrderedTable, WriteExtent<'e>)>,
    /// The row, if it is shared.
    shared: Option<(RowId, SharedRow, Verdicts)>,
}

impl Judged<'_> {
    /// Returns the state of a shared row before the write.
    pub(in crate::apply) fn row(&self) -> Option<&SharedRow> {
        self.shared.as_ref().map(|(_, row, _)| row)
    }

    /// Gives a shared row those of `parents` that the write sets. `keys` are the columns of its key. Returns whether one is new.
    pub(in crate::apply) fn set_parents(&mut self, parents: &Parents, keys: &[String]) -> bool {
        let is_written =
            |name: &str| keys.iter().any(|key| key == name) || self.extent.columns.contains(&name);
        self.shared
            .as_mut()
            .is_some_and(|(_, row, _)| row.child.set_parents(parents, is_written))
    }

    /// Returns an event that wrote the shared row and is newer.
    pub(in crate::apply) fn newer(&self) -> Option<&Origin> {
        self.shared.as_ref()?.2.newer().map(Arc::as_ref)
    }
}

impl<'e> EventOrder<'e> {
    /// Compares the event with the origins that its entity has. `standing` is the gate's result for the entity's last event.
    pub(in crate::apply) async fn begin(
        conn: &mut Conn<'_>,
        ledger: &Ledger<'_>,
        prepared: &'e Prepared,
        known: Option<(&'e EntityKey, Origins)>,
        standing: Standing,
    ) -> Result<Self> {
        let mut entity = None;
        if let Some((key, mut origins)) = known {
            let (state, positioned) = (&ledger.entities[key], PositionedEvent::of(prepared, key));
            // An event that is newer than the entity's last one is newer than all origins.
            let mut is_newer = vec![standing == Standing::Newer; origins.events().len()];
            if standing != Standing::Newer {
                // The first origin is the last event, which the gate has compared already.
                for (is_newer, other) in is_newer.iter_mut().zip(origins.events()).skip(1) {
                    *is_newer = positioned.compare(conn, Some(other)).await?.0 == Standing::Newer;
                }
            }
            let event = origins.add(positioned.position_after(state.position.as_ref()), is_newer);
            entity = Some(EntityOrder {
                key,
                origins,
                event,
                was_reset: state.reset_at.is_some(),
                is_deleted: None,
            });
        }
        Ok(Self {
            prepared,
            standing,
            entity,
            rivals: None,
            rows: HashMap::default(),
            lists: HashMap::default(),
            has_written: false,
        })
    }

    fn rivals(&mut self) -> &mut Rivals<'e> {
        self.rivals.get_or_insert_with(|| {
            let origins = self.entity.as_ref().map(|entity| &entity.origins);
            let events = origins.map_or(&[][..], Origins::events);
            // `begin` added this event at the end.
            let (position, earlier) = events
                .split_last()
                .unwrap_or((&self.prepared.event.position, &[]));
            let own = origin_of(
                self.prepared,
                position.clone(),
                origins.and_then(|origins| origins.epoch),
            );
            Rivals::new(
                self.prepared,
                own,
                self.standing,
                earlier.first().map(|last| last.event_id.clone()),
            )
        })
    }

    /// Returns the event as an origin.
    pub(in crate::apply) fn own(&mut self) -> Arc<Origin> {
        self.rivals().own.clone()
    }

    /// Returns whether the event may overwrite what another wrote.
    pub(in crate::apply) async fn overwrites(
        &mut self,
        conn: &mut Conn<'_>,
        ledger: &Ledger<'_>,
        order: EffectOrder,
        other: &Origin,
    ) -> Result<bool> {
        self.rivals().overwrites(conn, ledger, order, other).await
    }

    /// Decides how much of a row a write may change.
    pub(in crate::apply) async fn judge(
        &mut self,
        conn: &mut Conn<'_>,
        ledger: &mut Ledger<'_>,
        request: &RowRequest<'_, 'e>,
    ) -> Result<Judged<'e>> {
        let mut judged = self.judge_by_entity(request);
        let is_own = |id: &&RowId| {
            self.entity
                .as_ref()
                .is_some_and(|entity| ledger.is_own(id, entity.key))
        };
        if let Some(id) = request.id.filter(|id| !is_own(id)) {
            let shared = self.judge_shared(conn, ledger, id, request).await?;
            let by_entity = std::mem::replace(&mut judged.extent, shared.extent);
            if let Some((table, _)) = judged.of_entity
                && !self.follows_unrecorded(request.table)
            {
                judged.extent.limit_to(&by_entity, &table.columns);
            }
            judged.shared = shared.shared;
        }
        Ok(judged)
    }

    /// Decides about a shared row. `overwrites` says whether the event may overwrite an origin, or leaves that to the usual order.
    pub(in crate::apply) async fn judge_overruled(
        &mut self,
        conn: &mut Conn<'_>,
        ledger: &mut Ledger<'_>,
        id: &RowId,
        request: &RowRequest<'_, 'e>,
        overwrites: impl Fn(&Origin) -> Option<bool>,
    ) -> Result<Judged<'e>> {
        let row = self.row(conn, ledger, id).await?;
        let verdicts = self
            .rivals()
            .judge_all(conn, ledger, request.order, &row)
            .await?
            .overruled(&row, overwrites);
        Ok(Judged {
            extent: row.origins.extent(
                |origin| verdicts.overwrites(origin),
                request.change,
                request.columns,
            ),
            of_entity: self.judge_by_entity(request).of_entity,
            shared: Some((id.clone(), row, verdicts)),
        })
    }

    /// Decides by the order of the event's entity alone.
    pub(in crate::apply) fn judge_by_entity(&self, request: &RowRequest<'_, 'e>) -> Judged<'e> {
        let RowRequest {
            change, columns, ..
        } = *request;
        let table = self.prepared.source.ordered_table(request.table);
        let of_entity = self.entity.as_ref().zip(table).map(|(entity, table)| {
            (
                table,
                entity
                    .origins
                    .extent(&entity.event, &table.name, change, columns),
            )
        });
        let extent = match &of_entity {
            Some((_, extent)) if request.order == EffectOrder::LatestWins => extent.clone(),
            _ => RowOrigins::<()>::default().extent(|()| true, change, columns),
        };
        Judged {
            extent,
            of_entity,
            shared: None,
        }
    }

    /// Decides by the origins of a shared row alone.
    pub(in crate::apply) async fn judge_shared(
        &mut self,
        conn: &mut Conn<'_>,
        ledger: &mut Ledger<'_>,
        id: &RowId,
        request: &RowRequest<'_, 'e>,
    ) -> Result<Judged<'e>> {
        let row = self.row(conn, ledger, id).await?;
        let verdicts = self
            .rivals()
            .judge_all(conn, ledger, request.order, &row)
            .await?;
        let extent = row.origins.extent(
            |origin| verdicts.overwrites(origin),
            request.change,
            request.columns,
        );
        Ok(Judged {
            extent,
            of_entity: None,
            shared: Some((id.clone(), row, verdicts)),
        })
    }

    /// Returns whether the event is newer than each of its entity's writes to a table that no row has recorded.
    pub(in crate::apply) fn follows_unrecorded(&self, table: &str) -> bool {
        self.entity
            .as_ref()
            .is_none_or(|entity| entity.origins.follows_unrecorded(&entity.event, table))
    }

    /// Records a write. `is_recorded_with_rows` says whether shared rows know of it, so that the entity's order need not guard
    /// it. Returns the new state of a shared row, which [`Self::set_row`] must get.
    pub(in crate::apply) fn record(
        &mut self,
        judged: Judged<'e>,
        is_recorded_with_rows: bool,
    ) -> Option<(RowId, SharedRow)> {
        if let Some((entity, (table, extent))) = self.entity.as_mut().zip(judged.of_entity) {
            if !is_recorded_with_rows || table.has_several_keys {
                entity.origins.unshare(&table.name);
            } else {
                entity.origins.share(&table.name);
            }
            self.has_written |=
                entity
                    .origins
                    .record(&entity.event, &table.name, &table.columns, &extent);
        }
        let (id, mut row, verdicts) = judged.shared?;
        row.origins.record(
            &self.own(),
            |origin| verdicts.overwrites(origin),
            &judged.extent,
        );
        row.waiting.remove(&self.prepared.event.seq);
        self.has_written |= !judged.extent.is_superseded();
        Some((id, row))
    }

    /// Lets a write of one row decide on the entity's tombstone, if no newer event of the entity has.
    pub(in crate::apply) fn note_presence(&mut self, judged: &Judged<'e>) {
        let decides = match &judged.of_entity {
            Some((_, extent)) => extent.decides_presence,
            None => self.standing == Standing::Newer && judged.extent.change != RowChange::Update,
        };
        if let Some(entity) = self.entity.as_mut().filter(|_| decides) {
            *entity.is_deleted.get_or_insert(false) |= judged.extent.change == RowChange::Delete;
        }
    }

    /// Decides about statements or a handler that write a table without naming the row.
    pub(in crate::apply) fn judge_unnamed(
        &self,
        table: &'e OrderedTable,
        write: &TableWrite,
    ) -> Option<Judged<'e>> {
        let columns = write.among(&table.columns);
        // The statements may have deleted any row, so the entity's row is not known to be gone.
        let change = if write.change == RowChange::Update {
            RowChange::Update
        } else {
            RowChange::Replace
        };
        let request = RowRequest {
            table: &table.name,
            id: None,
            order: EffectOrder::LatestWins,
            change,
            columns: &columns,
        };
        (change == RowChange::Replace || !columns.is_empty())
            .then(|| self.judge_by_entity(&request))
    }

    /// Returns the state of a shared row, with the event's own changes.
    pub(in crate::apply) async fn row(
        &self,
        conn: &mut Conn<'_>,
        ledger: &mut Ledger<'_>,
        id: &RowId,
    ) -> Result<SharedRow> {
        match self.rows.get(id) {
            Some(row) => Ok(row.clone()),
            None => ledger.row(conn, id).await,
        }
    }

    pub(in crate::apply) fn set_row(&mut self, id: RowId, row: SharedRow) {
        self.rows.insert(id, row);
    }

    /// Returns the state of a list, to be changed by the event.
    pub(in crate::apply) async fn list(
        &mut self,
        conn: &mut Conn<'_>,
        ledger: &mut Ledger<'_>,
        id: &ListId,
    ) -> Result<&mut SharedList> {
        let stored = if self.lists.contains_key(id) {
            SharedList::default()
        } else {
            ledger.list(conn, id).await?
        };
        Ok(self.lists.entry(id.clone()).or_insert(stored))
    }

    /// Returns whether Sekali had deleted the row before a write.
    pub(in crate::apply) fn was_deleted(&self, judged: &Judged<'e>) -> bool {
        match (judged.row(), self.own_row(judged)) {
            (Some(row), _) => row.origins.is_deleted || row.child.has_left,
            (None, own) => own.is_some_and(|(_, row)| row.is_deleted),
        }
    }

    fn own_row(&self, judged: &Judged<'e>) -> Option<(&EntityOrder<'e>, RowOrigins<usize>)> {
        let (entity, (table, _)) = self.entity.as_ref().zip(judged.of_entity.as_ref())?;
        Some((entity, entity.origins.row(&table.name)))
    }

    /// Returns the version that the row should have before a write, or `None` if its version column cannot guard the write. That
    /// is so if the version is another entity's, or from before a reset.
    pub(in crate::apply) fn guarding_version(
        &mut self,
        judged: &Judged<'e>,
    ) -> Option<Option<i64>> {
        let was_reset = self.entity.as_ref().is_some_and(|entity| entity.was_reset);
        let version = match judged.row().and_then(|row| row.origins.newest.as_ref()) {
            Some(newest) => {
                let own = self.own();
                (own.has_entity_of(newest) && own.epoch == newest.epoch)
                    .then_some(newest.position.version)?
            }
            None => self
                .own_row(judged)
                .and_then(|(entity, row)| entity.origins.events().get(row.newest?)?.version),
        };
        (!was_reset).then_some(version)
    }

    /// Lists those of a table's columns that a write leaves alone and that another event has given, each with that event.
    pub(in crate::apply) fn other_origins(
        &self,
        judged: &Judged<'e>,
        columns: &'e [String],
    ) -> Vec<(&'e str, EventRef)> {
        fn given<'r, 'e, O: Clone + PartialEq>(
            row: &'r RowOrigins<O>,
            columns: Vec<&'e str>,
        ) -> impl Iterator<Item = (&'e str, &'r O)> {
            let origins = columns
                .into_iter()
                .filter_map(|name| Some((name, row.of_column(name)?)));
            origins.filter(|(_, origin)| !row.is_deleted || row.presence.as_ref() != Some(origin))
        }
        let left: Vec<&str> = columns
            .iter()
            .map(String::as_str)
            .filter(|name| !judged.extent.columns.contains(name))
            .collect();
        match judged.row() {
            _ if left.is_empty() => Vec::new(),
            Some(row) => given(&row.origins, left)
                .map(|(name, origin)| (name, EventRef::of(origin)))
                .collect(),
            None => self.own_row(judged).map_or_else(Vec::new, |(entity, row)| {
                let events = entity.origins.events();
                given(&row, left)
                    .filter_map(|(name, index)| {
                        let event_id = events.get(*index)?.event_id.clone();
                        Some((
                            name,
                            EventRef {
                                entity: entity.key.clone(),
                                event_id,
                            },
                        ))
                    })
                    .collect()
            }),
        }
    }

    /// Changes the ledger after the event's effects have run. An event that was not applied and wrote nothing leaves its entity
    /// where it is.
    pub(in crate::apply) fn finish(
        self,
        ledger: &mut Ledger<'_>,
        is_applied: bool,
        machine_state: Option<&str>,
    ) {
        self.rows
            .into_iter()
            .for_each(|(id, row)| ledger.set_row(&id, row));
        self.lists
            .into_iter()
            .for_each(|(id, list)| ledger.set_list(&id, list));
        let Some(entity) = self.entity.filter(|_| is_applied || self.has_written) else {
            return;
        };
        let Some(state) = ledger.entities.get_mut(entity.key) else {
            return;
        };
        if let Some(reached) = machine_state {
            state.machine_state = Some(reached.to_owned());
        }
        if self.standing == Standing::Newer {
            state.position = entity.origins.events().last().cloned();
            state.reset_at = None;
        }
        state.is_deleted = entity.is_deleted.unwrap_or(state.is_deleted);
        state.set_origins(entity.origins, self.prepared.source.ordered_table_names());
    }
}
