//! Decides an upsert with `each`, which keeps one row for each element of a list.
//! Also deletes the rows that have left a list.
//!
//! The rule is that a parent's rows are those of the newest event that has the whole list, and
//! those that still newer events have upserted. That holds in any order of arrival. Two things are
//! stored for it. The list remembers its newest event and its rows. Each row remembers its newest
//! upsert, in `origins.presence`.
//!
//! **A row has left its list if the list's newest event is newer than the row's newest upsert.**
//!
//! Example: the lists of one parent arrive in this order:
//!
//! | event | has    | row `a`                   | row `b`                      |
//! | ----- | ------ | ------------------------- | ---------------------------- |
//! | `e1`  | `a`    | created                   |                              |
//! | `e3`  | `b`    | deleted: `e1` is older    | created                      |
//! | `e2`  | `a, b` | stays away: `e2` is older | gets the columns `e3` lacked |
//!
//! Deleting the parent counts as an empty list. A list that the provider has cut short upserts its
//! elements, but deletes no other rows, and does not become the newest.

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
use crate::rules::row::{AllowedChanges, RowChange};
use crate::snapshot::missing::for_all;
use crate::stored::origin::Origin;
use crate::stored::shared::{Parents, SharedRow};

const LEFTOVER_ROWS_NOTE: &str = "the list's key, parent or path has changed, so rows that left it \
                                  may be left over; run sekali rebuild";

/// What a write says about the list that its row belongs to.
#[derive(Clone, Copy)]
pub(super) struct ListContext<'p> {
    /// The list that makes the write. It is `None` for an effect without `each`.
    pub(super) list: Option<&'p ListId>,
    /// The write's values in the columns that name a parent.
    pub(super) parents: &'p Parents,
}

/// Whether a row is in its list, before and after the present write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ListMembership {
    /// No list removes the row: it is in its list, belongs to none, or a delete effect has removed
    /// it.
    Stays,
    /// The row had left its list, and is now in a list again.
    Returns,
    /// The row leaves its list now, and is deleted.
    Leaves {
        /// Whether Sekali had created the row. If not, a late event has only just mentioned it.
        existed: bool,
    },
    /// The row had left its list before, and does not come back.
    StaysAway,
}

impl<'a, 's> EffectDecider<'a, 's> {
    /// Decides an upsert with `each`: deletes the rows that the event's list lacks, and writes the
    /// rows that it has.
    pub(super) fn decide_list(
        &mut self,
        plan: &'a ListPlan<'s>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<()> {
        // A list that is missing or null changes nothing, whereas an empty list deletes all of its
        // rows.
        let Some(list) = &plan.values else {
            if decision.runs() {
                decision.count_rows(0);
            }
            return Ok(());
        };

        // A newer event of the entity may have had the list before rows had origins of their own.
        // Only the entity knows of that write, and not which rows it had, so the whole list is
        // skipped.
        let request = WriteRequest {
            table: plan.effect.key.table,
            order: self.plan().order,
            change: RowChange::Upsert,
            columns: &plan.columns,
        };
        let entity_permission = self.order.permit_by_entity(&request);
        let is_late_for_table = !entity_permission.allowed.decides_presence;
        if is_late_for_table
            && let Some(table) = self.event.source.table(request.table)
            && self.order.may_lose_to_entity_only_write(table)?
        {
            decision.skip();
            return Ok(());
        }

        if let Some(failure) = &list.failure {
            return Err(EarlyExit::NotApplied(Disposition::Refuse(failure.clone())));
        }

        let deleted_parent_table = self.table_of_deleted_parent(&list.parent)?;
        let newer_list = self.event_with_newer_list(&list.id)?;
        if newer_list.is_none() {
            // The stored order has no newer list. But a newer event of the entity may have had it
            // under another name, before the configuration changed.
            let writes = self.order.limiting_writes;
            if request.order == EffectOrder::LatestWins
                && let Some(newer_events) = self.order.newer_events()?
                && newer_events.had_list(&list.id, writes)?
            {
                decision.skip();
                return Ok(());
            }

            // A list cannot be written without its parent. If the parent's deletion is the newer
            // event, the decision goes on instead, so that the elements leave the list. One of them
            // may still be stored under its former parent.
            if let Some(table) = deleted_parent_table {
                decision.lacks_deleted_row(table);
                return Ok(());
            }
        }

        let is_recorded_with_rows = true;
        self.order
            .record_with_entity(&entity_permission, is_recorded_with_rows);

        // The list may be unable to delete the rows that it remembers under a former key.
        // A rebuild finds them again from their events. A row whose events are pruned or erased
        // then belongs to no list, and stays unless the effect has `delete_unknown`.
        let stored_list = self.order.list_mut(&list.id)?;
        let key_has_changed = stored_list.key != plan.effect.key.shape.columns;
        if key_has_changed && !stored_list.rows.is_empty() {
            decision.add_note(LEFTOVER_ROWS_NOTE);
        }

        // A late event's elements are written too.
        // They may have columns that the newer lists lacked.
        let ids: HashSet<&RowId> = list.rows.iter().filter_map(|row| row.id.as_ref()).collect();
        let mut changed_rows = self.delete_rows_not_in_list(list, &ids, newer_list.as_deref())?;
        let mut deleted_lookup_table = None;
        for outcome in self.write_elements(plan, list, ids, decision)? {
            match outcome {
                RowOutcome::Written => changed_rows += 1,
                RowOutcome::Superseded => {}
                RowOutcome::NeedsDeletedRow(table) => deleted_lookup_table = Some(table),
            }
        }

        // If no row changes, the attempt says why.
        if changed_rows > 0 {
            decision.count_rows(changed_rows);
        } else if let Some(table) = deleted_parent_table {
            decision.lacks_deleted_row(table);
            return Ok(());
        } else if let Some(newer_list) = &newer_list {
            decision.blame(Some(newer_list), request.order);
            decision.skip();
        } else {
            decision.count_rows(0);
        }

        if let Some(table) = deleted_lookup_table {
            decision.add_note(format!(
                "rows were left out, because the row in {table} that they look up was deleted"
            ));
        } else if list.is_cut_short {
            decision.add_note("the provider cut the list short, so no row was deleted");
        }
        Ok(())
    }

    /// Deletes the parent's rows that are not among `ids`, if the event's list is complete and the
    /// newest. Returns their number.
    fn delete_rows_not_in_list(
        &mut self,
        list: &ListValues<'s>,
        ids: &HashSet<&RowId>,
        newer_list: Option<&Origin>,
    ) -> Result<u64> {
        // Example: `e1` has `a`. The newer `e2` has `b`, and says that there are more elements.
        // Both rows exist afterwards.
        if list.is_cut_short {
            return Ok(0);
        }

        let mut deleted_rows = 0;
        if newer_list.is_none() {
            deleted_rows += self.replace_list(&list.id, ids)?;
        }

        // If the newest event is replayed, it finds itself as the newer list.
        // It deletes unknown rows again, so that a user can turn on `delete_unknown` later.
        let is_newest = newer_list.is_none_or(|newer| newer.is(&self.order.event_origin()));
        if is_newest {
            deleted_rows += self.delete_unknown_rows(&list.id, None)?;
        }
        Ok(deleted_rows)
    }

    /// Decides the write of each row in `ids`.
    /// If several elements have the same key, only the first one is written.
    fn write_elements(
        &mut self,
        plan: &'a ListPlan<'s>,
        list: &'a ListValues<'s>,
        mut ids: HashSet<&RowId>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<Vec<RowOutcome<'s>>> {
        let schema = self.snapshot.schema;
        let table = &schema.tables[&*list.id.table];
        let context = ListContext {
            list: Some(&list.id),
            parents: &list.parents,
        };

        // The result is not needed here.
        // The call checks the lookups of all rows with one query, and caches the answers.
        self.lookups_of_deleted_rows(list.rows.iter().flat_map(|row| &row.lookups))?;

        // Taking an id out of the set makes later elements with the same key drop out.
        let distinct_elements = list
            .rows
            .iter()
            .enumerate()
            .filter_map(|(element, values)| {
                let id = ids.take(values.id.as_ref()?)?;
                Some((element, values, id))
            });

        for_all(distinct_elements, |(element, values, id)| {
            let request = WriteRequest {
                table: plan.effect.key.table,
                order: self.plan().order,
                change: RowChange::Upsert,
                columns: &values.columns,
            };
            let permission = self.order.permit_by_row(id, &request, |_| None)?;

            // If a list that is no longer configured wrote this row, nothing deletes the other rows
            // of that list.
            if let Some(stored_row) = permission.shared_row()
                && let Some(former_list) = &stored_row.list_position.list
                && schema.list(&list.id.table, former_list).is_none()
            {
                decision.add_note(LEFTOVER_ROWS_NOTE);
            }

            let row = TargetRow {
                effect: &plan.effect,
                table,
                values,
                element,
            };
            self.write_row(row, permission, context, decision)
        })
    }

    /// Returns the newest event that had a list, if this event may not overwrite it.
    ///
    /// Returns `None` if the list has no event yet, or if this event is newer.
    /// A replayed event may get itself.
    pub(super) fn event_with_newer_list(&mut self, id: &ListId) -> Result<Option<Arc<Origin>>> {
        let Some(newest) = self.order.list_mut(id)?.newest.clone() else {
            return Ok(None);
        };

        // An event's effects run in sequence, so it may replace a list that one of its earlier
        // effects has replaced.
        let may_replace = self.replaced_lists.contains(id)
            || self.order.overwrites(self.plan().row_order(), &newest)?;
        if may_replace {
            Ok(None)
        } else {
            Ok(Some(newest))
        }
    }

    /// Makes the event the newest of a list, and deletes the list's rows that are not among
    /// `kept_ids`. Returns their number.
    ///
    /// A row is spared if it has moved to another parent, or if its newest upsert is not older than
    /// this event.
    fn replace_list(&mut self, list_id: &ListId, kept_ids: &HashSet<&RowId>) -> Result<u64> {
        let event_origin = self.order.event_origin();
        self.replaced_lists.insert(list_id.clone());
        let list = self.order.list_mut(list_id)?;
        list.newest = Some(event_origin);

        let dropped_ids: Vec<RowId> = self
            .snapshot
            .members(list_id, list)
            .filter(|member| !kept_ids.contains(member))
            .collect();
        for id in &dropped_ids {
            list.rows.remove(&id.values);
        }

        let mut deleted_rows = 0;
        for_all(dropped_ids, |id| -> Result<()> {
            // A row that has moved to another parent is left to that parent's list.
            //
            // Example: item `x` is in order A, and then in order B.
            // A newer, empty list of A does not delete `x`.
            let mut row = self.order.row(&id)?;
            let schema = self.snapshot.schema;
            let present_list = schema.list_of(&list_id.table, &row.list_position);
            if present_list.as_ref() != Some(list_id) {
                return Ok(());
            }

            let existed = true;
            let membership = self.update_membership(&id, Some(list_id), &mut row, existed)?;
            self.order.set_row(id, row);
            if matches!(membership, ListMembership::Leaves { .. }) {
                deleted_rows += 1;
            }
            Ok(())
        })?;
        Ok(deleted_rows)
    }

    /// Deletes the rows of the lists under a parent that the event deletes. Returns their number.
    ///
    /// A list that a newer event had is left alone.
    ///
    /// Example: `e1` creates an order with the item `x`, and `e2` deletes the order. `x` is deleted
    /// too. If `e1` arrives last, it finds the newer, empty list of `e2`, and does not create `x`.
    pub(super) fn empty_lists_under(&mut self, parent: &RowId) -> Result<u64> {
        let mut deleted_rows = 0;
        for list_id in self.snapshot.lists_under(parent)? {
            if self.event_with_newer_list(&list_id)?.is_none() {
                deleted_rows += self.replace_list(&list_id, &HashSet::default())?;
                deleted_rows += self.delete_unknown_rows(&list_id, Some(parent))?;
            }
        }
        Ok(deleted_rows)
    }

    /// Records a write in its row's origins, and decides whether the row is in its list afterwards.
    ///
    /// Every upsert, update and delete comes here, because an effect without `each` may also move a
    /// row to another parent.
    pub(super) fn record_write_and_membership(
        &mut self,
        row: TargetRow<'_, 's>,
        permission: &mut WritePermission<'s>,
        context: ListContext<'_>,
    ) -> Result<ListMembership> {
        let existed = permission
            .shared_row()
            .is_some_and(|before| before.origins.presence.is_some() && !before.origins.is_deleted);
        let Some((id, mut stored_row)) = self.order.record(permission)? else {
            // The row is its entity's own, and the rows of lists are always shared.
            return Ok(ListMembership::Stays);
        };

        // A row that no upsert has written does not move.
        // Otherwise an update alone could bring back a row that `delete_unknown` has deleted.
        let allowed = &permission.allowed;
        let has_new_parent_or_list = stored_row.list_position.record(
            context.parents,
            context.list.map(|list| &list.name),
            row.effect.key.columns,
            allowed,
        );
        let has_moved = has_new_parent_or_list && stored_row.origins.presence.is_some();

        // The membership can change only if the row has a new newest upsert or delete, or another
        // list. Otherwise the stored answer holds. Comparing the same two events again could break
        // their tie the other way.
        let had_left = stored_row.list_position.has_left;
        let membership = if allowed.decides_presence || has_moved {
            // A row that belongs to no list may still be deleted by a list with `delete_unknown`.
            // But only the user's table knows the parent of such a row, unless this upsert writes
            // it.
            let list = self.list_after_write(&id, &stored_row, context);
            if list.is_some() || upsert_writes_all_parents(row, allowed, &stored_row) || had_left {
                self.update_membership(&id, list.as_ref(), &mut stored_row, existed)?
            } else {
                ListMembership::Stays
            }
        } else if had_left {
            ListMembership::StaysAway
        } else {
            ListMembership::Stays
        };

        self.order.set_row(id, stored_row);
        Ok(membership)
    }

    /// Returns the list that a row belongs to, once a write is recorded in `row`.
    ///
    /// That is usually the list that made the write.
    /// It is another if, for example, a newer event has moved the row elsewhere.
    fn list_after_write(
        &self,
        id: &RowId,
        row: &SharedRow,
        context: ListContext<'_>,
    ) -> Option<ListId> {
        let position = &row.list_position;
        let has_same_list_name = position.list.as_ref() == context.list.map(|list| &list.name);
        if has_same_list_name && position.parents == *context.parents {
            context.list.cloned()
        } else {
            self.snapshot.schema.list_of(&id.shape.table, position)
        }
    }

    /// Compares a row with the list that it belongs to, and stores the result in both.
    /// Adds a delete if the row leaves now.
    ///
    /// `list` is `None` if the row belongs to no list.
    /// `existed` is only passed on to [`ListMembership::Leaves`].
    fn update_membership(
        &mut self,
        id: &RowId,
        list: Option<&ListId>,
        row: &mut SharedRow,
        existed: bool,
    ) -> Result<ListMembership> {
        let had_left = row.list_position.has_left;
        row.list_position.has_left = false;

        // A row that a delete effect has removed is absent for that reason, whatever its list has.
        if row.origins.is_deleted {
            return Ok(ListMembership::Stays);
        }

        let excluding_list = match list {
            Some(list) => {
                let is_member = !self.list_is_newer_than_row(list, row)?;
                self.order
                    .list_mut(list)?
                    .set_member(&id.shape.columns, &id.values, is_member);
                if is_member { None } else { Some(list.clone()) }
            }
            None => self.list_that_deletes_unknown_row(id, row)?,
        };
        let Some(excluding_list) = excluding_list else {
            return Ok(if had_left {
                ListMembership::Returns
            } else {
                ListMembership::Stays
            });
        };

        row.list_position.has_left = true;
        if had_left {
            return Ok(ListMembership::StaysAway);
        }

        // A list can delete a row only by one of its own keys.
        // Another effect may have named the row by other columns.
        let schema = self.snapshot.schema;
        let list_rules = schema.list(&excluding_list.table, &excluding_list.name);
        let can_delete =
            list_rules.is_some_and(|rules| rules.key_with(&id.shape.columns).is_some());
        if can_delete {
            self.delete_from_list(&excluding_list, id)?;
        }
        Ok(ListMembership::Leaves { existed })
    }

    /// Adds the write that deletes a row which has left a list.
    /// If the row is itself a parent, its lists are emptied first.
    pub(super) fn delete_from_list(&mut self, list: &ListId, id: &RowId) -> Result<()> {
        self.empty_lists_under(id)?;
        self.push_write(PlannedWrite::Leave(list.clone(), id.clone()));
        self.note_row_exists(id, false);
        Ok(())
    }

    /// Returns whether a list's newest event is newer than a row's newest upsert, which means that
    /// the list lacked the row.
    ///
    /// Returns `false` if the list or the row has no such event.
    pub(super) fn list_is_newer_than_row(
        &mut self,
        list: &ListId,
        row: &SharedRow,
    ) -> Result<bool> {
        let Some(list_event) = self.order.list_mut(list)?.newest.clone() else {
            return Ok(false);
        };
        let Some(row_event) = &row.origins.presence else {
            return Ok(false);
        };
        let order = self.plan().row_order();
        let this_event = self.order.event_origin();

        // The newest list had the row itself.
        if list_event.is(row_event) {
            return Ok(false);
        }

        // If one of the two is the event that is being decided, the full comparison applies, with
        // the source's tie-breakers.
        if row_event.is(&this_event) {
            return Ok(!self.order.overwrites(order, &list_event)?);
        }
        if list_event.is(&this_event) {
            return Ok(self.order.overwrites(order, row_event)?);
        }

        // Two earlier events are compared by their stored origins alone.
        if order == EffectOrder::None {
            Ok(list_event.seq > row_event.seq)
        } else {
            Ok(list_event.is_newer(row_event))
        }
    }
}

/// Returns whether a write is an upsert that sets every column in which `stored_row` has a parent.
fn upsert_writes_all_parents(
    row: TargetRow<'_, '_>,
    allowed: &AllowedChanges<'_>,
    stored_row: &SharedRow,
) -> bool {
    let is_written = |column: &String| {
        row.effect.key.columns.contains(column) || allowed.columns.contains(&column.as_str())
    };
    let mut parent_columns = stored_row.list_position.parents.keys();
    allowed.change == RowChange::Upsert && parent_columns.all(is_written)
}
