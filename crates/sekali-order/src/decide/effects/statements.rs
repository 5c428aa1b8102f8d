//! Decides whether the statements of an `sql` effect run.
//!
//! Sekali cannot leave single columns out of the user's SQL. So with `latest_wins`, the statements
//! run as a whole or not at all. An `update` counts as writing the columns that it sets. An
//! `insert` or a `delete` counts as writing the whole row.
//!
//! Example: `e4` sets `name`. The late `e3` sets only `email`, and runs.
//! The late `e2` sets both, and is skipped.
//!
//! If the effect has `table` and `key`, its statements write a *named row*, and take part in that
//! row's order. Any other write is a *table write*: only its table is known, so it is compared with
//! the events of the same entity, and recorded only with that entity.

use sekali_model::order::EffectOrder;

use super::order::{WritePermission, WriteRequest};
use super::{EffectDecider, Result};
use crate::decision::{EffectDecision, IfAbsent, PlannedWrite, StatementsWrite};
use crate::event::{PlanAction, StatementsPlan, TableWrite};
use crate::ids::RowId;
use crate::rules::compare::Freshness;
use crate::rules::row::{AllowedChanges, RowChange};
use crate::schema::OrderedTable;

impl<'a, 's> EffectDecider<'a, 's> {
    /// Decides an `sql` effect, and records what its statements write.
    pub(super) fn decide_statements(
        &mut self,
        plan: &'a StatementsPlan<'s>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<()> {
        let row_id = plan.row.as_ref().and_then(|row| row.id.as_ref());
        let row_permission = self.check_order_of_statements(plan, row_id, decision)?;
        if !decision.runs() {
            return Ok(());
        }

        let Some(mut write) = self.statements_write(plan, decision)? else {
            return Ok(());
        };

        // A row that Sekali has deleted will not come, so the event does not wait for it.
        if write.if_absent == IfAbsent::Wait
            && let Some(id) = row_id
            && self.is_deleted(id)?
        {
            write.if_absent = IfAbsent::SkipDeleted;
        }

        // The writes are recorded even with `order = "none"`, so that an older event does not undo
        // them.
        let table_of_named_row = plan.row.as_ref().map(|row| row.key.table);
        for (table, table_write) in &plan.writes {
            if table_of_named_row != Some(table.name.as_str()) {
                self.record_table_write(table, table_write);
            }
        }
        if let Some(permission) = row_permission {
            if permission.allowed.change == RowChange::Delete
                && let Some(id) = row_id
            {
                self.empty_lists_under(id)?;
            }
            self.record_named_row(permission, row_id)?;
        }

        self.push_write(PlannedWrite::Statements(write));
        Ok(())
    }

    /// Compares the statements with the events that wrote the same columns, and sets in `decision`
    /// whether they run.
    ///
    /// Returns the permission for the named row, if the statements write something there that has
    /// to be recorded.
    fn check_order_of_statements(
        &mut self,
        plan: &StatementsPlan<'s>,
        row_id: Option<&RowId>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<Option<WritePermission<'s>>> {
        let is_ordered = self.plan().order == EffectOrder::LatestWins;

        if let Some(row) = &plan.row
            && let Some(write) = &row.write
            && let Some(table) = self.snapshot.schema.tables.get(&row.key.shape.table)
        {
            // Whatever the effect's `order` is, the statements become the origin only of what no
            // newer event wrote.
            let request = WriteRequest {
                table: row.key.table,
                order: EffectOrder::LatestWins,
                change: write.change,
                columns: &write.among(&table.columns),
            };
            let permission = self.order.permit(row_id, &request)?;
            if is_ordered {
                let is_allowed = self.allows_write(plan, &request, &permission);
                decision.allow_if(is_allowed, permission.newer_writer());
            }

            let sets_no_ordered_column =
                write.change == RowChange::Update && request.columns.is_empty();
            if sets_no_ordered_column {
                return Ok(None);
            }
            return Ok(Some(permission));
        }

        // If columns are not compared, the gate's decision holds: any newer event of the entity
        // skips the statements.
        if is_ordered && plan.compares_columns {
            let is_allowed = self.allows_table_writes(plan)?;
            decision.allow_if(is_allowed, None);
        }
        Ok(None)
    }

    /// Returns the write that runs the statements.
    /// Optional parameters that look up a deleted row get null.
    ///
    /// Returns `None` if a required parameter looks up a deleted row.
    /// The decision then says that the effect is left out.
    pub(super) fn statements_write(
        &mut self,
        plan: &'a StatementsPlan<'s>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<Option<StatementsWrite<'s>>> {
        let key_lookups = plan.row.iter().flat_map(|row| &row.lookups);
        let deleted = self.lookups_of_deleted_rows(key_lookups.chain(&plan.lookups))?;
        if let Some(required) = deleted.iter().find(|lookup| !lookup.is_optional) {
            if self.plan().order == EffectOrder::None {
                return Err(self.refuse_without_deleted_row(required.table));
            }
            decision.lacks_deleted_row(required.table);
            return Ok(None);
        }

        Ok(Some(StatementsWrite {
            nulls: deleted.iter().map(|lookup| lookup.name).collect(),
            if_absent: if plan.waits_for_row {
                IfAbsent::Wait
            } else {
                IfAbsent::Skip
            },
        }))
    }

    /// Returns whether the entity's order allows the statements' write to each table.
    pub(super) fn allows_table_writes(&mut self, plan: &StatementsPlan<'s>) -> Result<bool> {
        for (table, write) in &plan.writes {
            let columns = write.among(&table.columns);
            let Some(request) = table_write_request(table, write, &columns) else {
                continue;
            };

            let permission = self.order.permit(None, &request)?;
            if !self.allows_write(plan, &request, &permission) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether the statements may make one of their writes.
    fn allows_write(
        &self,
        plan: &StatementsPlan<'s>,
        request: &WriteRequest<'_, 's>,
        permission: &WritePermission<'s>,
    ) -> bool {
        if allows_whole_write(&permission.allowed) {
            return true;
        }

        // An import runs no `sql` effect, so it has not run these statements. If only imports are
        // newer, the statements still run, unless all they do is to set columns that the imports
        // have written.
        //
        // Example: an import has written a newer `status`. An effect that sets `status` and also
        // adds a ledger entry runs. An effect that only sets `status` is skipped.
        let only_imports_are_newer =
            self.comparison.freshness == Freshness::Newer && !permission.has_newer_webhook();
        let only_sets_these_columns = plan.only_sets == Some(request.columns.len());
        let is_fully_replaced = only_sets_these_columns && permission.allowed.columns.is_empty();
        only_imports_are_newer && !is_fully_replaced
    }

    /// Records a write to a table that names no row.
    /// It counts for every row that the event's entity writes in that table.
    pub(super) fn record_table_write(&mut self, table: &'s OrderedTable, write: &TableWrite) {
        // Only an update says which columns it writes. Any other write counts as writing the whole
        // row, unless the event also has a row effect on the table. That effect then says which
        // columns the event writes.
        if write.change != RowChange::Update && self.has_row_effect_on(table) {
            return;
        }

        let columns = write.among(&table.columns);
        let Some(request) = table_write_request(table, write, &columns) else {
            return;
        };
        let permission = self.order.permit_by_entity(&request);
        self.order.update_tombstone(&permission);
        let is_recorded_with_rows = false;
        self.order
            .record_with_entity(&permission, is_recorded_with_rows);
    }

    /// Returns whether the event has an upsert, update or delete of a single row in a table.
    fn has_row_effect_on(&self, table: &OrderedTable) -> bool {
        self.event.plans.iter().any(|plan| match &plan.action {
            PlanAction::Row(row) => row.effect.key.table == table.name,
            _ => false,
        })
    }

    /// Records that statements or a transition write a named row.
    /// Their values are unknown, so the row's list is not checked.
    pub(super) fn record_named_row(
        &mut self,
        mut permission: WritePermission<'s>,
        id: Option<&RowId>,
    ) -> Result<()> {
        self.order.update_tombstone(&permission);
        if permission.allowed.decides_presence
            && let Some(id) = id
        {
            let exists = permission.allowed.change != RowChange::Delete;
            self.note_row_exists(id, exists);
        }

        if let Some((shared_id, shared_row)) = self.order.record(&mut permission)? {
            self.order.set_row(shared_id, shared_row);
        }
        Ok(())
    }
}

/// Describes a write to a table that names no row.
/// Returns `None` for an update that sets no ordered column.
fn table_write_request<'r, 's>(
    table: &'r OrderedTable,
    write: &TableWrite,
    columns: &'r [&'s str],
) -> Option<WriteRequest<'r, 's>> {
    let change = match write.change {
        RowChange::Update if columns.is_empty() => return None,
        RowChange::Update => RowChange::Update,
        // A delete may have removed any row of the table, so it must not mark the entity's own row
        // as deleted.
        RowChange::Upsert | RowChange::Delete | RowChange::Replace => RowChange::Replace,
    };
    Some(WriteRequest {
        table: &table.name,
        order: EffectOrder::LatestWins,
        change,
        columns,
    })
}

/// Returns whether a write may do all that it would, so that it overwrites nothing of a newer
/// event.
fn allows_whole_write(allowed: &AllowedChanges<'_>) -> bool {
    match allowed.change {
        RowChange::Update => allowed.is_whole,
        RowChange::Delete => allowed.decides_presence,
        RowChange::Upsert | RowChange::Replace => allowed.is_newest,
    }
}
