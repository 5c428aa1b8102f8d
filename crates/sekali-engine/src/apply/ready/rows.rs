//! Readies an upsert, update or delete of one row.

use std::borrow::Cow;
use std::sync::Arc;

use sekali_db::error::StepContext as _;
use sekali_db::{Cell, Conn, Write};
use sekali_model::order::EffectOrder;
use sekali_model::order::row::{RowChange, WriteExtent};
use sekali_model::order::shared::Parents;
use sekali_model::reason::{Reason, Status};

use super::{NotReady, Readying, Result};
use crate::apply::decide::Decision;
use crate::apply::lookups::{Unresolved, unresolved};
use crate::apply::order::{Judged, ListId, RowRequest, parents_in};
use crate::apply::steps::{IfAbsent, RowWrite, Step};
use crate::apply::writes::refused;
use crate::sources::effect::{Effect, NoRow, PlannedRow, RowEffect, RowId, WrittenTable};
use crate::store::history;

/// The values that an event has for a row.
#[derive(Clone, Copy)]
pub(super) struct RowValues<'v, 'e> {
    pub(super) effect: &'e Effect,
    pub(super) row: &'e RowEffect,
    pub(super) table: &'e WrittenTable,
    pub(super) cells: &'e [Cell],
    pub(super) id: Option<&'v RowId>,
}

/// Where a write puts its row.
#[derive(Clone, Copy)]
pub(super) struct Place<'p> {
    /// The list that writes it, if one does.
    pub(super) list: Option<&'p ListId>,
    /// The parents that the write names.
    pub(super) parents: &'p Parents,
}

/// A write whose values are not converted yet.
pub(super) struct Draft<'e> {
    pub(super) write: &'e Write,
    pub(super) cells: Cow<'e, [Cell]>,
    pub(super) unresolved: Vec<Unresolved>,
    /// `None` if it creates a row that is absent.
    pub(super) if_absent: Option<IfAbsent>,
    pub(super) keeps_version: bool,
    pub(super) is_guarded: bool,
}

impl<'e> Draft<'e> {
    /// Creates a write of all of an effect's values.
    pub(super) fn whole(write: &'e Write, row: &RowEffect, cells: Cow<'e, [Cell]>) -> Self {
        Self {
            write,
            unresolved: unresolved(&row.lookups, &cells),
            cells,
            if_absent: None,
            keeps_version: false,
            is_guarded: false,
        }
    }
}

/// What a write or a list does to a row's place in its list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Placed {
    /// It is in its list, or in none.
    Stays,
    /// It had left its list, and is there again.
    Returns,
    /// It has left its list, and a step deletes it. Sekali may never have written it.
    Left { was_there: bool },
    /// It had left its list before.
    StaysAway,
}

/// What became of one row.
pub(super) enum RowOutcome {
    /// It has a step.
    Written,
    /// Newer events have replaced all of it.
    Superseded,
    /// It needs a row in this table that Sekali deleted.
    LacksDeleted(String),
}

impl<'e, 's: 'e> Readying<'e, '_, 's> {
    pub(super) async fn row(
        &mut self,
        conn: &mut Conn<'_>,
        effect: &'e Effect,
        planned: &'e PlannedRow,
        id: Option<&RowId>,
        decision: &mut Decision<'e>,
    ) -> Result<()> {
        let (row, cells) = (&*planned.effect, &planned.cells[..]);
        let Some(table) = self.tables.get(&row.key.shape.table) else {
            return Ok(());
        };
        let values = RowValues {
            effect,
            row,
            table,
            cells,
            id,
        };
        let change = row.change();
        let columns = match change {
            RowChange::Delete => table
                .widened(row)
                .columns()
                .others
                .iter()
                .map(String::as_str)
                .filter(|name| table.columns.iter().any(|own| own == name))
                .collect(),
            _ => row.given(Some(cells)),
        };
        if let Some(id) = id.filter(|_| effect.order() == EffectOrder::None) {
            self.learn_of_overtakers(conn, id).await?;
        }
        let request = RowRequest {
            table: row.write.table(),
            id,
            order: effect.order(),
            change,
            columns: &columns,
        };
        let Some(judged) = self
            .judge_by_states(conn, values, planned, &request, decision)
            .await?
        else {
            return Ok(());
        };
        decision.limit(&judged.extent, judged.newer(), effect.order());
        let mut deleted = 0;
        if let Some(id) = id.filter(|_| change == RowChange::Delete) {
            deleted = self.empty_lists_under(conn, effect, id).await?;
        }
        self.order.note_presence(&judged);
        let parents = parents_in(
            conn,
            table,
            (row, cells),
            self.prepared.source.time_offset(),
        )
        .await?;
        match self
            .write_row(
                conn,
                values,
                judged,
                Place {
                    list: None,
                    parents: &parents,
                },
                decision,
            )
            .await?
        {
            RowOutcome::Written if change == RowChange::Update || deleted > 0 => {
                decision.count_rows(deleted + 1)
            }
            RowOutcome::Written => {}
            RowOutcome::Superseded if deleted > 0 => decision.count_rows(deleted),
            RowOutcome::Superseded => decision.skip(None),
            RowOutcome::LacksDeleted(table) => decision.lacks_deleted_row(&table),
        }
        Ok(())
    }

    /// Records a write and adds its step.
    pub(super) async fn write_row(
        &mut self,
        conn: &mut Conn<'_>,
        values: RowValues<'_, 'e>,
        judged: Judged<'e>,
        place: Place<'_>,
        decision: &mut Decision<'e>,
    ) -> Result<RowOutcome> {
        let has_work =
            !judged.extent.is_superseded() || judged.row().is_some_and(|row| row.child.has_left);
        let mut draft = None;
        if has_work {
            let mut drafted = self.draft(conn, values, &judged, decision).await?;
            if let Some(table) = self.drop_deleted(conn, values.effect, &mut drafted).await? {
                if judged.extent.change != RowChange::Delete {
                    return self
                        .leave_out(conn, values, judged, place)
                        .await
                        .map(|()| RowOutcome::LacksDeleted(table));
                }
            } else {
                draft = Some(drafted);
            }
        }
        let WriteExtent {
            change,
            decides_presence,
            ..
        } = judged.extent;
        let is_superseded = judged.extent.is_superseded();
        let placed = self.record_child(conn, values, judged, place).await?;
        if let Some(id) = values
            .id
            .filter(|_| self.is_careful && (decides_presence || placed != Placed::Stays))
        {
            self.touched.insert(
                id.clone(),
                change != RowChange::Delete && matches!(placed, Placed::Stays | Placed::Returns),
            );
        }
        match (placed, draft) {
            (Placed::Left { was_there }, _) => {
                return Ok(if was_there {
                    RowOutcome::Written
                } else {
                    RowOutcome::Superseded
                });
            }
            (Placed::StaysAway, _) if change == RowChange::Upsert => {
                return Ok(RowOutcome::Superseded);
            }
            (Placed::Returns, Some(draft)) => self.add(conn, values, draft).await?,
            (_, Some(mut draft)) if !is_superseded => {
                if change == RowChange::Upsert && !decides_presence {
                    draft.if_absent = Some(IfAbsent::Skip);
                }
                self.add(conn, values, draft).await?;
            }
            _ => return Ok(RowOutcome::Superseded),
        }
        Ok(RowOutcome::Written)
    }

    /// Records a write that needs a deleted row, as if a cascade had removed its own. If a later event creates the row, it gets
    /// these values, whichever came first of this write and that delete.
    async fn leave_out(
        &mut self,
        conn: &mut Conn<'_>,
        values: RowValues<'_, 'e>,
        judged: Judged<'e>,
        place: Place<'_>,
    ) -> Result<()> {
        self.record_child(conn, values, judged, place).await?;
        if let Some(id) = values
            .id
            .filter(|id| place.list.is_none() && !self.touched.contains_key(id))
            && !self.exists(conn, values).await?
        {
            self.touched.insert(id.clone(), false);
        }
        Ok(())
    }

    /// Records a write that has no values of its own.
    pub(super) async fn record_row(
        &mut self,
        conn: &mut Conn<'_>,
        judged: Judged<'e>,
        id: Option<&RowId>,
    ) -> Result<()> {
        self.order.note_presence(&judged);
        if let Some(id) = id.filter(|_| self.is_careful && judged.extent.decides_presence) {
            self.touched
                .insert(id.clone(), judged.extent.change != RowChange::Delete);
        }
        let is_recorded = judged.row().is_some() && self.ledger.is_stored(conn).await?;
        if let Some((id, row)) = self.order.record(judged, is_recorded) {
            self.order.set_row(id, row);
        }
        Ok(())
    }

    /// Chooses the statement and the values with which a write changes no more than it may.
    async fn draft(
        &mut self,
        conn: &mut Conn<'_>,
        values: RowValues<'_, 'e>,
        judged: &Judged<'e>,
        decision: &mut Decision<'e>,
    ) -> Result<Draft<'e>> {
        let (RowValues { row, cells, .. }, extent) = (values, &judged.extent);
        let is_reset = extent.change == RowChange::Delete && !extent.decides_presence;
        let write = if is_reset {
            values.table.widened(row)
        } else {
            &row.write
        };
        let mut cells = Cow::from(cells);
        if is_reset || (extent.change != RowChange::Delete && !extent.is_whole) {
            let is_ordered = |name: &str| values.table.columns.iter().any(|own| own == name);
            let cell = |(index, name): (usize, &String)| {
                let is_withheld = index >= write.key_len()
                    && is_ordered(name)
                    && !extent.columns.contains(&&**name);
                if is_withheld {
                    Cell::Keep
                } else {
                    row.cell(&cells, name)
                }
            };
            cells = write
                .columns()
                .names()
                .enumerate()
                .map(cell)
                .collect::<Vec<_>>()
                .into();
        }
        let guard = write
            .columns()
            .version
            .as_ref()
            .and_then(|_| self.order.guarding_version(judged));
        let keeps_version = !extent.is_newest;
        if keeps_version
            && let Some(version) = guard
            && let Some(last) = cells.to_mut().last_mut()
        {
            // The guard compares with the version that the row should have.
            *last = version.map_or(Cell::Null, Cell::Int);
        }
        let mut draft = Draft {
            keeps_version: keeps_version && !write.kind().deletes(),
            is_guarded: guard.is_some(),
            ..Draft::whole(write, row, cells)
        };
        draft.if_absent = match extent.change {
            RowChange::Delete => is_reset.then_some(IfAbsent::Skip),
            RowChange::Update if self.order.was_deleted(judged) => Some(IfAbsent::SkipDeleted),
            RowChange::Update if row.no_row == NoRow::Wait => Some(IfAbsent::Wait),
            RowChange::Update => Some(IfAbsent::Skip),
            _ if extent.decides_presence || judged.row().is_some_and(|row| row.child.has_left) => {
                return self.refilled(conn, values, judged, draft, decision).await;
            }
            _ => Some(IfAbsent::Skip),
        };
        Ok(draft)
    }

    /// Converts a draft's values, and adds its step.
    pub(super) async fn add(
        &mut self,
        conn: &mut Conn<'_>,
        values: RowValues<'_, 'e>,
        draft: Draft<'e>,
    ) -> Result<()> {
        let step = self.convert(conn, values.effect, draft, values.id).await?;
        self.steps.push(Step::Row(step));
        Ok(())
    }

    pub(super) async fn convert(
        &self,
        conn: &mut Conn<'_>,
        effect: &Effect,
        draft: Draft<'e>,
        id: Option<&RowId>,
    ) -> Result<RowWrite<'e>> {
        let Draft {
            write,
            mut cells,
            unresolved,
            ..
        } = draft;
        for one in &unresolved {
            cells.to_mut()[one.index] = Cell::Null;
        }
        let converted = self.prepared.source.convert(conn, write, cells).await;
        let mut row = converted
            .step("read the types of columns")?
            .map_err(|problem| NotReady::Refused(refused(effect, &problem)))?;
        (row.must_exist, row.keeps_version) = (draft.if_absent.is_some(), draft.keeps_version);
        Ok(RowWrite {
            write,
            id: id.cloned(),
            row,
            unresolved,
            is_guarded: draft.is_guarded,
            if_absent: draft.if_absent.unwrap_or(IfAbsent::Skip),
            has_left_list: false,
        })
    }

    /// Adds the later events of the entity to a row's origins, if this one has waited. An older node records none for a row
    /// that has no order.
    async fn learn_of_overtakers(&mut self, conn: &mut Conn<'_>, id: &RowId) -> Result<()> {
        let event = &self.prepared.event;
        let Some(entity) = event
            .entity()
            .filter(|_| event.waited_for == Some(Reason::WaitingForRow))
        else {
            return Ok(());
        };
        let mut row = self.order.row(conn, self.ledger, id).await?;
        let known = row
            .origins
            .events()
            .map(|origin| origin.seq)
            .max()
            .unwrap_or(0)
            .max(event.seq);
        for later in history(conn, &entity).await? {
            if later.seq <= known || later.status != Some(Status::Processed) {
                continue;
            }
            let Some(past) = self.past.read(conn, self.ledger.sources, later.seq).await? else {
                continue;
            };
            let origin = Arc::new(past.origin.clone());
            for (effect, cells) in past.writes(id) {
                let extent =
                    row.origins
                        .extent(|_| true, effect.change(), &effect.given(Some(cells)));
                row.origins.record(&origin, |_| true, &extent);
            }
        }
        self.order.set_row(id.clone(), row);
        Ok(())
    }
}
