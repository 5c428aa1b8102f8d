//! Decides an upsert, update or delete of one row.

use sekali_model::order::EffectOrder;
use sekali_model::reason::Status;

use super::deleted::LookupStatus;
use super::draft::{DraftWrite, TargetRow};
use super::lists::{ListContext, ListMembership};
use super::order::{VersionGuard, WritePermission, WriteRequest};
use super::{EffectDecider, Result};
use crate::decision::{EffectDecision, IfAbsent, PlannedWrite, Replacement};
use crate::event::RowPlan;
use crate::ids::RowId;
use crate::rules::row::RowChange;
use crate::snapshot::missing::for_all;

/// What became of one row.
pub(super) enum RowOutcome<'s> {
    /// It has a write.
    Written,
    /// Newer events have replaced all of it.
    Superseded,
    /// It needs a row in this table that Sekali deleted.
    LacksDeleted(&'s str),
}

impl<'a, 's> EffectDecider<'a, 's> {
    pub(super) fn row(
        &mut self,
        plan: &'a RowPlan<'s>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<()> {
        let Some(table) = self
            .snapshot
            .schema
            .tables
            .get(&plan.effect.key.shape.table)
        else {
            return Ok(());
        };
        let row = TargetRow {
            effect: &plan.effect,
            table,
            values: &plan.values,
            element: 0,
        };
        let request = WriteRequest {
            table: plan.effect.key.table,
            order: self.plan().order,
            change: plan.effect.change,
            columns: &plan.values.columns,
        };
        if let (EffectOrder::None, Some(id)) = (request.order, row.id()) {
            self.learn_of_overtakers(id)?;
        }
        let Some(permit) = self.permit_by_states(plan, row, &request, decision)? else {
            return Ok(());
        };
        decision.limit(&permit.allowed, permit.newer(), request.order);
        let deleted = match (request.change, row.id()) {
            (RowChange::Delete, Some(id)) => self.empty_lists_under(id)?,
            _ => 0,
        };
        self.order.note_presence(&permit);
        let place = ListContext {
            list: None,
            parents: &plan.parents,
        };
        match self.write_row(row, permit, place, decision)? {
            RowOutcome::Written if request.change == RowChange::Update || deleted > 0 => {
                decision.count_rows(deleted + 1);
            }
            RowOutcome::Written => {}
            RowOutcome::Superseded if deleted > 0 => decision.count_rows(deleted),
            RowOutcome::Superseded => decision.skip(),
            RowOutcome::LacksDeleted(table) => decision.lacks_deleted_row(table),
        }
        Ok(())
    }

    /// Records a write, and adds it unless newer events have replaced it.
    pub(super) fn write_row(
        &mut self,
        row: TargetRow<'a, 's>,
        mut permit: WritePermission<'s>,
        place: ListContext<'_>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<RowOutcome<'s>> {
        let change = permit.allowed.change;
        let is_superseded = permit.allowed.is_superseded();
        let mut write = None;
        if !is_superseded || permit.row().is_some_and(|row| row.list_position.has_left) {
            let mut draft = self.draft(row, &permit, decision)?;
            if change == RowChange::Update
                && draft.write.if_absent == Some(IfAbsent::Wait)
                && permit
                    .row()
                    .is_some_and(|row| row.origins.presence.is_none())
                && self.is_cleared(row, place.parents)?
            {
                draft.write.if_absent = Some(IfAbsent::SkipDeleted);
            }
            for column in &permit.kept {
                draft.set(column, Replacement::Keep);
            }
            match self.drop_deleted(row, &mut draft)? {
                LookupStatus::Resolvable => write = Some(draft.write),
                LookupStatus::Kept(lookup) => {
                    decision.add_note(format!(
                        "{} was left as it is, because the row in {} that it looks up was deleted",
                        lookup.name, lookup.table
                    ));
                    write = Some(draft.write);
                }
                LookupStatus::InVain(_) if change == RowChange::Delete => {}
                LookupStatus::InVain(table) => {
                    self.leave_out(row, permit, place)?;
                    return Ok(RowOutcome::LacksDeleted(table));
                }
            }
        }
        let placed = self.record_child(row, &mut permit, place)?;
        let decides_presence = permit.allowed.decides_presence;
        if let Some(id) = row.id()
            && (decides_presence || placed != ListMembership::Stays)
        {
            self.touch(
                id,
                change != RowChange::Delete
                    && matches!(placed, ListMembership::Stays | ListMembership::Returns),
            );
        }
        match (placed, write) {
            (ListMembership::Left { was_there: true }, _) => {}
            (ListMembership::Left { was_there: false }, _) | (_, None) => {
                return Ok(RowOutcome::Superseded);
            }
            (ListMembership::Returns, Some(write)) => self.push(PlannedWrite::Row(write)),
            (ListMembership::StaysAway, _) if change == RowChange::Upsert => {
                return Ok(RowOutcome::Superseded);
            }
            (ListMembership::Stays | ListMembership::StaysAway, Some(_)) if is_superseded => {
                return Ok(RowOutcome::Superseded);
            }
            (ListMembership::Stays | ListMembership::StaysAway, Some(mut write)) => {
                if change == RowChange::Upsert && !decides_presence {
                    write.if_absent = Some(IfAbsent::Skip);
                }
                self.push(PlannedWrite::Row(write));
            }
        }
        Ok(RowOutcome::Written)
    }

    /// Records a write that needs a deleted row, as if a cascade had removed its own. If a later event creates the row, it gets
    /// these values, whichever came first of this write and that delete.
    fn leave_out(
        &mut self,
        row: TargetRow<'a, 's>,
        mut permit: WritePermission<'s>,
        place: ListContext<'_>,
    ) -> Result<()> {
        self.record_child(row, &mut permit, place)?;
        if let (None, Some(id)) = (place.list, row.id())
            && !self.touched.contains_key(id)
            && !self.exists(row)?
        {
            self.touch(id, false);
        }
        Ok(())
    }

    /// Chooses the statement and the values with which a write changes no more than it may.
    fn draft(
        &mut self,
        row: TargetRow<'a, 's>,
        permit: &WritePermission<'s>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<DraftWrite<'a, 's>> {
        let extent = &permit.allowed;
        let deletes = extent.change == RowChange::Delete && extent.decides_presence;
        // A late delete leaves the row, and resets the columns that are older than it.
        let resets = extent.change == RowChange::Delete && !deletes;
        let mut draft = DraftWrite::new(row);
        draft.write.is_widened = resets;
        if !deletes && (resets || !extent.is_whole) {
            for column in row
                .ordered_columns()
                .filter(|name| !extent.columns.contains(name))
            {
                draft.set(column, Replacement::Keep);
            }
        }
        draft.write.keeps_version = !extent.is_newest && !deletes;
        if let Some(column) = row.effect.version_column {
            let guard = self.order.version_guard(permit);
            draft.write.is_guarded = guard != VersionGuard::Off;
            // A late write has the guard compare with the version that the row should have.
            match guard {
                VersionGuard::ExpectsNull if !extent.is_newest => {
                    draft.set(column, Replacement::Null)
                }
                VersionGuard::Expects(version) if !extent.is_newest => {
                    draft.set(column, Replacement::Version(version))
                }
                _ => {}
            }
        }
        draft.write.if_absent = match extent.change {
            RowChange::Delete => resets.then_some(IfAbsent::Skip),
            RowChange::Update if self.order.was_deleted(permit) => Some(IfAbsent::SkipDeleted),
            RowChange::Update if row.effect.waits_for_row => Some(IfAbsent::Wait),
            RowChange::Update => Some(IfAbsent::Skip),
            RowChange::Upsert | RowChange::Replace => {
                if extent.decides_presence
                    || permit.row().is_some_and(|row| row.list_position.has_left)
                {
                    return self.refill(row, permit, draft, decision);
                }
                Some(IfAbsent::Skip)
            }
        };
        Ok(draft)
    }

    /// Adds the later events of the entity to a row's origins, if this one has waited. An older node records none for a row
    /// that has no order.
    fn learn_of_overtakers(&mut self, id: &RowId) -> Result<()> {
        let (true, Some(entity)) = (self.event.has_waited_for_row, self.event.key()) else {
            return Ok(());
        };
        let mut row = self.order.row(id)?;
        let known = row
            .origins
            .events()
            .map(|origin| origin.seq)
            .fold(self.event.seq, i64::max);
        let history = self.facts.history(entity)?.iter();
        let later =
            history.filter(|later| later.seq > known && later.status == Some(Status::Processed));
        for past in for_all(later, |later| self.facts.past(later.seq))?
            .into_iter()
            .flatten()
        {
            for write in past.writes(id) {
                let extent =
                    row.origins
                        .allowed_changes(|_| true, write.change, &write.values.columns);
                row.origins.record(&past.origin, |_| true, &extent);
            }
        }
        self.order.set_row(id.clone(), row);
        Ok(())
    }
}
