//! Decides the rows of a list, and deletes the rows that left one.
//!
//! A row that a list wrote exists as long as its newest upsert is not older than the newest list of its parent. Take a parent
//! whose lists arrive in this order:
//!
//! | event | has    | `a`                         | `b`                          |
//! | ----- | ------ | --------------------------- | ---------------------------- |
//! | `e1`  | `a`    | created                     |                              |
//! | `e3`  | `b`    | deleted: `e1` is older      | created                      |
//! | `e2`  | `a, b` | stays away: `e2` is older   | gets the columns `e3` lacked |
//!
//! Deleting the parent counts as an empty list.

use std::sync::Arc;

use foldhash::HashSet;
use sekali_model::order::EffectOrder;

use super::draft::TargetRow;
use super::order::{WritePermission, WriteRequest};
use super::rows::RowOutcome;
use super::{EarlyExit, EffectDecider, Result};
use crate::decision::{Disposition, EffectDecision, PlannedWrite};
use crate::event::{ListPlan, ListValues};
use crate::ids::{ListId, RowId};
use crate::rules::row::RowChange;
use crate::snapshot::missing::for_all;
use crate::stored::origin::Origin;
use crate::stored::shared::{Parents, SharedRow};

const LEFT_OVER: &str = "the list's key, parent or path has changed, so rows that left it may be left over; run sekali rebuild";

/// Where a write puts its row.
#[derive(Clone, Copy)]
pub(super) struct ListContext<'p> {
    /// The list that writes it, if one does.
    pub(super) list: Option<&'p ListId>,
    /// The parents that the write names.
    pub(super) parents: &'p Parents,
}

/// What a write or a list does to a row's place in its list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ListMembership {
    /// It is in its list, or in none.
    Stays,
    /// It had left its list, and is there again.
    Returns,
    /// It has left its list, and a write deletes it. Sekali may never have written it.
    Left { was_there: bool },
    /// It had left its list before.
    StaysAway,
}

impl<'a, 's> EffectDecider<'a, 's> {
    pub(super) fn list(
        &mut self,
        plan: &'a ListPlan<'s>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<()> {
        let Some(list) = &plan.values else {
            if decision.runs() {
                decision.count_rows(0);
            }
            return Ok(());
        };
        self.require_grants(
            "each needs the grants on webhook_origins; run the grants script of this version",
        )?;
        let request = WriteRequest {
            table: plan.effect.key.table,
            order: self.plan().order,
            change: RowChange::Upsert,
            columns: &plan.columns,
        };
        let by_entity = self.order.permit_by_entity(&request);
        // Before the rows had origins, a newer event of the entity may have had the list.
        if !by_entity.allowed.decides_presence
            && let Some(table) = self.event.source.table(request.table)
            && self.order.may_lose_to_entity_only_write(table)?
        {
            decision.skip();
            return Ok(());
        }
        if let Some(failure) = &list.failure {
            return Err(EarlyExit::Verdict(Disposition::Refuse(failure.clone())));
        }
        let deleted_parent = self.deleted_parent(&list.parent)?;
        let newer = self.newer_list(&list.id)?;
        // A newer event may have had the list under another name.
        if let (None, EffectOrder::LatestWins) = (&newer, request.order)
            && let Some(overtakers) = self.order.newer_events()?
            && overtakers.had_list(&list.id)?
        {
            decision.skip();
            return Ok(());
        }
        // If the delete is newer, the rows go on to leave the list. One of them may still be stored under its former parent.
        if let (Some(parent), None) = (deleted_parent, &newer) {
            decision.lacks_deleted_row(parent);
            return Ok(());
        }
        self.order.record_with_entity(&by_entity, true);
        let stored = self.order.list(&list.id)?;
        if stored.key != plan.effect.key.shape.columns && !stored.rows.is_empty() {
            decision.add_note(LEFT_OVER);
        }
        let ids: HashSet<&RowId> = list.rows.iter().filter_map(|row| row.id.as_ref()).collect();
        let mut changed = 0;
        if newer.is_none() && !list.is_cut_short {
            changed += self.replace_list(&list.id, &ids)?;
        }
        // The newest list does that again in a replay, so that the setting can be turned on later.
        if !list.is_cut_short
            && newer
                .as_ref()
                .is_none_or(|newer| newer.is(&self.order.own()))
        {
            changed += self.delete_unknown(&list.id, None)?;
        }
        let mut lacking = None;
        for outcome in self.write_elements(plan, list, ids, decision)? {
            match outcome {
                RowOutcome::Written => changed += 1,
                RowOutcome::Superseded => {}
                RowOutcome::LacksDeleted(table) => lacking = Some(table),
            }
        }
        match (changed, deleted_parent, newer) {
            (0, Some(parent), _) => {
                decision.lacks_deleted_row(parent);
                return Ok(());
            }
            (0, None, Some(newer)) => {
                decision.blame(Some(&newer), request.order);
                decision.skip();
            }
            _ => decision.count_rows(changed),
        }
        if let Some(table) = lacking {
            decision.add_note(format!(
                "rows were left out, because the row in {table} that they look up was deleted"
            ));
        } else if list.is_cut_short {
            decision.add_note("the provider cut the list short, so no row was deleted");
        }
        Ok(())
    }

    /// Writes the first element with each of `ids`.
    fn write_elements(
        &mut self,
        plan: &'a ListPlan<'s>,
        list: &'a ListValues<'s>,
        mut ids: HashSet<&RowId>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<Vec<RowOutcome<'s>>> {
        let schema = self.snapshot.schema;
        let table = &schema.tables[&*list.id.table];
        // One query finds the lookups of all rows.
        self.deleted_among(list.rows.iter().flat_map(|row| &row.lookups))?;
        let place = ListContext {
            list: Some(&list.id),
            parents: &list.parents,
        };
        let elements = list.rows.iter().enumerate();
        let firsts = elements.filter_map(|(element, values)| {
            Some((element, values, ids.take(values.id.as_ref()?)?))
        });
        for_all(firsts, |(element, values, id)| {
            let request = WriteRequest {
                table: plan.effect.key.table,
                order: self.plan().order,
                change: RowChange::Upsert,
                columns: &values.columns,
            };
            let permit = self.order.permit_by_row(id, &request, |_| None)?;
            let former_list = permit.row().and_then(|row| row.list_position.list.as_ref());
            if former_list.is_some_and(|name| schema.list(&list.id.table, name).is_none()) {
                decision.add_note(LEFT_OVER);
            }
            let row = TargetRow {
                effect: &plan.effect,
                table,
                values,
                element,
            };
            self.write_row(row, permit, place, decision)
        })
    }

    /// Returns the event that had a list, unless this one is newer.
    pub(super) fn newer_list(&mut self, id: &ListId) -> Result<Option<Arc<Origin>>> {
        let Some(newest) = self.order.list(id)?.newest.clone() else {
            return Ok(None);
        };
        let is_older = self.taken_lists.contains(id)
            || self.order.overwrites(self.plan().row_order(), &newest)?;
        Ok((!is_older).then_some(newest))
    }

    /// Makes the event the newest of a list, and deletes the rows that it lacks. Returns their number.
    fn replace_list(&mut self, id: &ListId, rows: &HashSet<&RowId>) -> Result<u64> {
        let own = self.order.own();
        self.taken_lists.insert(id.clone());
        let list = self.order.list(id)?;
        list.newest = Some(own);
        let members = self.snapshot.members(id, list);
        let leaving: Vec<RowId> = members.filter(|member| !rows.contains(member)).collect();
        for member in &leaving {
            list.rows.remove(&member.values);
        }
        let deleted = for_all(leaving, |member| -> Result<u64> {
            let mut row = self.order.row(&member)?;
            // A row that has moved to another parent is that parent's business.
            if self
                .snapshot
                .schema
                .list_of(&id.table, &row.list_position)
                .as_ref()
                != Some(id)
            {
                return Ok(0);
            }
            let placed = self.place(&member, Some(id), &mut row, true)?;
            self.order.set_row(member, row);
            Ok(matches!(placed, ListMembership::Left { .. }).into())
        })?;
        Ok(deleted.into_iter().sum())
    }

    /// Deletes the rows of the lists whose parent is this row, unless a newer event had them. Returns their number.
    pub(super) fn empty_lists_under(&mut self, parent: &RowId) -> Result<u64> {
        let mut deleted = 0;
        for id in self.snapshot.lists_under(parent)? {
            if self.newer_list(&id)?.is_none() {
                deleted += self.replace_list(&id, &HashSet::default())?;
                deleted += self.delete_unknown(&id, Some(parent))?;
            }
        }
        Ok(deleted)
    }

    /// Records a write, and decides whether its row is in its list.
    pub(super) fn record_child(
        &mut self,
        row: TargetRow<'_, 's>,
        permit: &mut WritePermission<'s>,
        place: ListContext<'_>,
    ) -> Result<ListMembership> {
        let was_there = permit
            .row()
            .is_some_and(|row| row.origins.presence.is_some() && !row.origins.is_deleted);
        let Some((id, mut shared)) = self.order.record(permit)? else {
            return Ok(ListMembership::Stays);
        };
        let name = place.list.map(|list| &list.name);
        let has_moved = shared.list_position.record(
            place.parents,
            name,
            row.effect.key.columns,
            &permit.allowed,
        );
        // An update alone does not bring back a row that was deleted as unknown.
        let has_moved = has_moved && shared.origins.presence.is_some();
        let placed = if permit.allowed.decides_presence || has_moved {
            let list = if shared.list_position.list.as_ref() == name
                && shared.list_position.parents == *place.parents
            {
                place.list.cloned()
            } else {
                self.snapshot
                    .schema
                    .list_of(&id.shape.table, &shared.list_position)
            };
            // Without a list, only the table knows the row's parent, unless this upsert writes it.
            let is_written = |name: &String| {
                row.effect.key.columns.contains(name) || permit.allowed.columns.contains(&&**name)
            };
            let names_parent = permit.allowed.change == RowChange::Upsert
                && shared.list_position.parents.keys().all(is_written);
            if list.is_some() || names_parent || shared.list_position.has_left {
                self.place(&id, list.as_ref(), &mut shared, was_there)?
            } else {
                ListMembership::Stays
            }
        } else if shared.list_position.has_left {
            // The row has left its list. Comparing those two events again could break their tie the other way.
            ListMembership::StaysAway
        } else {
            ListMembership::Stays
        };
        self.order.set_row(id, shared);
        Ok(placed)
    }

    /// Compares a row with the list that it belongs to. Adds a write that deletes the row if it has left.
    fn place(
        &mut self,
        id: &RowId,
        list: Option<&ListId>,
        row: &mut SharedRow,
        was_there: bool,
    ) -> Result<ListMembership> {
        let had_left = std::mem::take(&mut row.list_position.has_left);
        if row.origins.is_deleted {
            return Ok(ListMembership::Stays);
        }
        let left = match list {
            Some(list) => {
                let has_left = self.has_left(list, row)?;
                self.order
                    .list(list)?
                    .place(&id.shape.columns, &id.values, !has_left);
                has_left.then(|| list.clone())
            }
            None => self.cleared_by(id, row)?,
        };
        row.list_position.has_left = left.is_some();
        let Some(list) = &left else {
            return Ok(if had_left {
                ListMembership::Returns
            } else {
                ListMembership::Stays
            });
        };
        if had_left {
            return Ok(ListMembership::StaysAway);
        }
        let effect = self.snapshot.schema.list(&list.table, &list.name);
        if effect.is_some_and(|effect| effect.key_with(&id.shape.columns).is_some()) {
            self.leave(list, id)?;
        }
        Ok(ListMembership::Left { was_there })
    }

    /// Deletes a row that has left a list. It may be a parent itself.
    pub(super) fn leave(&mut self, list: &ListId, id: &RowId) -> Result<()> {
        self.empty_lists_under(id)?;
        self.push(PlannedWrite::Leave(list.clone(), id.clone()));
        self.touch(id, false);
        Ok(())
    }

    /// Returns whether a list is newer than the row's newest upsert.
    pub(super) fn has_left(&mut self, list: &ListId, row: &SharedRow) -> Result<bool> {
        let (Some(newest), Some(presence)) =
            (self.order.list(list)?.newest.clone(), &row.origins.presence)
        else {
            return Ok(false);
        };
        let order = self.plan().row_order();
        let own = self.order.own();
        Ok(if newest.is(presence) {
            false
        } else if presence.is(&own) {
            !self.order.overwrites(order, &newest)?
        } else if newest.is(&own) {
            self.order.overwrites(order, presence)?
        } else if order == EffectOrder::None {
            newest.seq > presence.seq
        } else {
            newest.is_newer(presence)
        })
    }
}
