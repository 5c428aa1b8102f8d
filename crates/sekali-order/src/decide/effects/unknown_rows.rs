//! Deletes the rows that a parent has in its table, although no list had them. An effect's `delete_unknown` asks for that.

use foldhash::HashSet;

use super::draft::TargetRow;
use super::{EffectDecider, Result};
use crate::decision::PlannedWrite;
use crate::event::Plan;
use crate::ids::{ListId, RowId};
use crate::snapshot::facts::known;
use crate::snapshot::missing::{MissingTableFact, for_all};
use crate::stored::shared::{Parents, SharedRow};

impl EffectDecider<'_, '_> {
    /// Deletes the unknown rows of a list of which the event is the newest, and returns their number. `parent` is set if
    /// the event deletes that.
    pub(super) fn delete_unknown(&mut self, list: &ListId, parent: Option<&RowId>) -> Result<u64> {
        let schema = self.snapshot.schema;
        if !schema.deletes_unknown(list) {
            return Ok(0);
        }
        let need = || self.need(MissingTableFact::Children(list.clone(), parent.cloned()));
        let children = known(&self.facts.children, list, need)?;
        // The table may ignore letter case, and so have one of the event's rows in another spelling.
        let named = self.event.plans.iter().flat_map(Plan::rows);
        let left = self.writes.iter().filter_map(|(_, write)| match write {
            PlannedWrite::Leave(_, id) => Some(id),
            _ => None,
        });
        let settled: HashSet<_> = named
            .chain(left)
            .filter(|id| id.shape.table == *list.table)
            .map(RowId::in_lower_case)
            .collect();
        let unknown = children
            .iter()
            .filter(|id| !settled.contains(&id.in_lower_case()));
        let deleted = for_all(unknown, |id| -> Result<u64> {
            let mut row = self.order.row(id)?;
            let is_listed =
                !row.is_gone() && schema.list_of(&list.table, &row.list_position).is_some();
            let is_newer = match &row.origins.presence {
                Some(upsert) if !row.is_gone() => {
                    !self.order.overwrites(self.plan().row_order(), upsert)?
                }
                _ => false,
            };
            if is_listed || is_newer {
                return Ok(0);
            }
            self.leave(list, id)?;
            // It stays away until a newer event has it.
            row.list_position.has_left = true;
            self.order.set_row(id.clone(), row);
            Ok(1)
        })?;
        Ok(deleted.into_iter().sum())
    }

    /// Finds a list that would have deleted a row which no list had, if it had arrived after the row's newest upsert.
    pub(super) fn cleared_by(&mut self, id: &RowId, row: &SharedRow) -> Result<Option<ListId>> {
        let table = &self.snapshot.schema.tables[&id.shape.table];
        for list in table.clearing_lists(&row.list_position.parents) {
            if self.has_left(&list, row)? && self.snapshot.lacks(&list, self.order.list(&list)?, id)
            {
                return Ok(Some(list));
            }
        }
        Ok(None)
    }

    /// Returns whether a newer list of the row's parent would have deleted it as unknown. If it is absent, it will not come.
    pub(super) fn is_cleared(&mut self, row: TargetRow<'_, '_>, parents: &Parents) -> Result<bool> {
        for list in row.table.clearing_lists(parents) {
            if self.newer_list(&list)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
