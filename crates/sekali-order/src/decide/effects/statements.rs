//! Decides whether the user's statements run. They cannot leave single columns out.

use sekali_model::order::EffectOrder;

use super::order::{WritePermission, WriteRequest};
use super::{EffectDecider, Result};
use crate::decision::{EffectDecision, IfAbsent, PlannedWrite, StatementsWrite};
use crate::event::{Plan, PlanAction, StatementsPlan, TableWrite};
use crate::ids::RowId;
use crate::rules::compare::Freshness;
use crate::rules::row::{AllowedChanges, RowChange};
use crate::schema::OrderedTable;

impl<'a, 's> EffectDecider<'a, 's> {
    pub(super) fn statements(
        &mut self,
        plan: &'a StatementsPlan<'s>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<()> {
        let is_ordered = self.plan().order == EffectOrder::LatestWins;
        let id = plan.row.as_ref().and_then(|row| row.id.as_ref());
        let mut named = None;
        if let Some(row) = &plan.row
            && let Some(write) = &row.write
            && let Some(table) = self.snapshot.schema.tables.get(&row.key.shape.table)
        {
            let request = WriteRequest {
                table: row.key.table,
                order: EffectOrder::LatestWins,
                change: write.change,
                columns: &write.among(&table.columns),
            };
            let permit = self.order.permit(id, &request)?;
            if is_ordered {
                decision.allow_if(self.allows(plan, &request, &permit), permit.newer());
            }
            let writes_nothing = write.change == RowChange::Update && request.columns.is_empty();
            if !writes_nothing {
                named = Some(permit);
            }
        } else if is_ordered && plan.compares_columns {
            decision.allow_if(self.allows_unnamed(plan)?, None);
        }
        if !decision.runs() {
            return Ok(());
        }
        let Some(mut run) = self.statements_write(plan, decision)? else {
            return Ok(());
        };
        if let (IfAbsent::Wait, Some(id)) = (run.if_absent, id)
            && self.is_deleted(id)?
        {
            run.if_absent = IfAbsent::SkipDeleted;
        }
        for (table, write) in &plan.writes {
            if plan
                .row
                .as_ref()
                .is_none_or(|row| row.key.table != table.name)
            {
                self.record_unnamed(table, write);
            }
        }
        if let Some(permit) = named {
            if let (RowChange::Delete, Some(id)) = (permit.allowed.change, id) {
                self.empty_lists_under(id)?;
            }
            self.record_named(permit, id)?;
        }
        self.push(PlannedWrite::Statements(run));
        Ok(())
    }

    /// Returns `None`, and says so in the decision, if a parameter needs a row that Sekali deleted.
    pub(super) fn statements_write(
        &mut self,
        plan: &'a StatementsPlan<'s>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<Option<StatementsWrite<'s>>> {
        let in_key = plan.row.iter().flat_map(|row| &row.lookups);
        let deleted = self.deleted_among(in_key.chain(&plan.lookups))?;
        if let Some(needed) = deleted.iter().find(|lookup| !lookup.is_optional) {
            decision.lacks_deleted_row(needed.table);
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

    /// Returns whether no newer event of the entity wrote what statements write.
    pub(super) fn allows_unnamed(&mut self, plan: &StatementsPlan<'s>) -> Result<bool> {
        for (table, write) in &plan.writes {
            let columns = write.among(&table.columns);
            if let Some(request) = unnamed_request(table, write, &columns) {
                let permit = self.order.permit(None, &request)?;
                if !self.allows(plan, &request, &permit) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Returns whether statements may make one of their writes.
    ///
    /// An import has not run them. So it stops them only if all that they do is to set columns that it has written.
    fn allows(
        &self,
        plan: &StatementsPlan<'s>,
        request: &WriteRequest<'_, 's>,
        permit: &WritePermission<'s>,
    ) -> bool {
        let is_newest_sent =
            self.comparison.freshness == Freshness::Newer && !permit.has_newer_sent();
        let is_replaced =
            plan.only_sets == Some(request.columns.len()) && permit.allowed.columns.is_empty();
        allows_all(&permit.allowed) || (is_newest_sent && !is_replaced)
    }

    /// Records a write to a table that names no row. It counts for every row that the event's entity writes there.
    pub(super) fn record_unnamed(&mut self, table: &'s OrderedTable, write: &TableWrite) {
        // If it is unknown which columns it writes, the event's own upsert or delete says which.
        let is_of_table = |plan: &Plan<'_>| matches!(&plan.action, PlanAction::Row(row) if row.effect.key.table == table.name);
        if (write.change == RowChange::Update || !self.event.plans.iter().any(is_of_table))
            && let Some(request) = unnamed_request(table, write, &write.among(&table.columns))
        {
            let permit = self.order.permit_by_entity(&request);
            self.order.note_presence(&permit);
            self.order.record_with_entity(&permit, false);
        }
    }

    /// Records a write of a named row whose values are unknown.
    pub(super) fn record_named(
        &mut self,
        mut permit: WritePermission<'s>,
        id: Option<&RowId>,
    ) -> Result<()> {
        self.order.note_presence(&permit);
        if let (true, Some(id)) = (permit.allowed.decides_presence, id) {
            self.touch(id, permit.allowed.change != RowChange::Delete);
        }
        if let Some((id, row)) = self.order.record(&mut permit)? {
            self.order.set_row(id, row);
        }
        Ok(())
    }
}

/// Describes a write to a table that names no row. Returns `None` if it sets no ordered column.
fn unnamed_request<'r, 's>(
    table: &'r OrderedTable,
    write: &TableWrite,
    columns: &'r [&'s str],
) -> Option<WriteRequest<'r, 's>> {
    let change = match write.change {
        RowChange::Update if columns.is_empty() => return None,
        RowChange::Update => RowChange::Update,
        // It may have deleted any row, so the entity's row is not known to be gone.
        RowChange::Upsert | RowChange::Delete | RowChange::Replace => RowChange::Replace,
    };
    Some(WriteRequest {
        table: &table.name,
        order: EffectOrder::LatestWins,
        change,
        columns,
    })
}

fn allows_all(extent: &AllowedChanges<'_>) -> bool {
    match extent.change {
        RowChange::Update => extent.is_whole,
        RowChange::Delete => extent.decides_presence,
        RowChange::Upsert | RowChange::Replace => extent.is_newest,
    }
}
