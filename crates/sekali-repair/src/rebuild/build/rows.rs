//! Writes the folded rows of a transaction, and stores their new order.

use std::collections::BTreeSet;
use std::sync::Arc;

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_engine::store::decode_origins;
use sekali_model::event::EntityKey;
use sekali_order::{ListId, ListPosition, Origin, RowId, RowOrigins, SharedRow};

use super::BuildTransaction;
use super::fold::{FoldedHistory, RowHistory};
use crate::rebuild::plan::{RowPlan, RowPlanner, base_event, plan_rows};
use crate::rebuild::write::{RowWriteResult, write_rows};

impl BuildTransaction<'_> {
    /// Rebuilds rows. Returns those that may be incomplete.
    pub(super) async fn rebuild_rows<'r>(
        &mut self,
        conn: &mut Conn<'_>,
        rows: &'r [RowHistory],
    ) -> Result<BTreeSet<&'r RowId>> {
        let (job, index) = (&*self.build.job, &*self.build.index);
        let rows = Vec::from_iter(rows.iter().map(|row| row.fold(job, index, &self.history)));
        self.read_lists(conn, &rows).await?;

        let mut incomplete = BTreeSet::new();
        for group in self.groups(&rows) {
            let have_left = Vec::from_iter(group.iter().map(|row| self.has_left(row)));
            let history = &self.history;
            let planners = group
                .iter()
                .zip(&have_left)
                .map(|(row, has_left)| RowPlanner {
                    job,
                    history,
                    folded: &row.folded,
                    stored: &row.row.stored,
                    later_upsert: row.later_upsert,
                    has_left: *has_left,
                    adds_rows: self.build.adds_rows,
                });
            let planners = Vec::from_iter(planners);

            let savepoint = &mut self.savepoint;
            let plans = plan_rows(conn, &mut self.loader, savepoint, &planners).await?;
            let results = write_rows(conn, savepoint, &planners, &plans, &mut self.report).await?;

            for (index, row) in group.into_iter().enumerate() {
                let result = results[index];
                if result == RowWriteResult::Incomplete || row.has_lost_values(job) {
                    incomplete.insert(&row.row.id);
                }
                if self.is_in_place() && result != RowWriteResult::Refused {
                    // A row that is left over stays in its list, so that the parent's next list
                    // deletes it.
                    let has_left = have_left[index] && result != RowWriteResult::LeftOver;
                    self.record(conn, row, &plans[index], has_left).await?;
                }
            }
        }
        Ok(incomplete)
    }

    /// Groups the rows that can be planned together and then written together: those that use the
    /// statements of one effect.
    ///
    /// If the table refers to itself, a row's plan depends on the rows before it.
    /// Each row is then a group of its own.
    fn groups<'f, 'r>(&self, rows: &'f [FoldedHistory<'r>]) -> Vec<Vec<&'f FoldedHistory<'r>>> {
        let job = &self.build.job;
        if job.refers_to_itself() {
            return rows.iter().map(|row| vec![row]).collect();
        }

        let mut groups: Vec<(_, Vec<_>)> = Vec::new();
        for row in rows {
            let base = base_event(&row.folded, row.later_upsert);
            let effect = base.map(|(_, write)| Arc::as_ptr(&write.effect));
            match groups.iter_mut().find(|(other, _)| *other == effect) {
                Some((_, group)) => group.push(row),
                None => groups.push((effect, vec![row])),
            }
        }
        groups.into_iter().map(|(_, group)| group).collect()
    }

    /// Stores a row's new order, so that workers compare late events with the rebuilt row.
    async fn record(
        &mut self,
        conn: &mut Conn<'_>,
        folded_row: &FoldedHistory<'_>,
        plan: &RowPlan,
        has_left: bool,
    ) -> Result<()> {
        let FoldedHistory { row, folded, .. } = folded_row;
        // If a column's origin is only a guess, there are none, and the stored order stays.
        let Some(mut origins) = folded.origins() else {
            return Ok(());
        };
        for column in &plan.guarded.unwritten {
            origins.set_column(column, row.stored.origins.of_column(column).cloned());
        }

        // A write that was dropped as a guess may be the true origin, so a newer stored origin is
        // kept.
        if folded_row.had_guesses {
            origins.merge(&row.stored.origins, |one, other| {
                self.history.ranks.is_newer(one, other)
            });
        }

        if let Some(owner) = &row.owner {
            return self.record_own(owner, &origins);
        }
        let shared = SharedRow {
            origins,
            list_position: ListPosition {
                has_left,
                ..folded.list_position.clone()
            },
            payments: folded.payments.clone(),
            ..row.stored.clone()
        };
        let schema = self.loader.snapshot.schema;
        let list = schema.list_of(&row.id.shape.table, &folded.list_position);
        self.record_shared(conn, &row.id, shared, list).await
    }

    /// Stores the new origins of an own row, so that late events are compared with the rebuilt row.
    fn record_own(&mut self, key: &EntityKey, row: &RowOrigins<Arc<Origin>>) -> Result<()> {
        let Some((source, table)) = self.build.job.ordered_table(&key.source) else {
            return Ok(());
        };
        let Some(state) = self.loader.snapshot.entities.get_mut(key) else {
            return Ok(());
        };
        if state.position.is_none() {
            return Ok(());
        }

        let mut origins = decode_origins(key, state)?;
        origins.replace(
            &table.name,
            &table.columns,
            &row.map(|origin| Some(origin.position.clone())),
        );

        // The entity has to be saved only if it had changed before, or if its origins really
        // differ.
        let origins_before = state.origins.clone();
        let had_moved = state.has_moved;
        state.set_origins(origins, source.ordered_tables());
        state.has_moved = had_moved || state.origins != origins_before;
        Ok(())
    }

    /// Stores the new order of a shared row, and whether its list still contains it.
    async fn record_shared(
        &mut self,
        conn: &mut Conn<'_>,
        id: &RowId,
        row: SharedRow,
        list: Option<ListId>,
    ) -> Result<()> {
        if let Some(list) = list {
            let is_member = !row.list_position.has_left && !row.origins.is_deleted;
            self.loader
                .change_list(conn, &list, |list| {
                    list.set_member(&id.shape.columns, &id.values, is_member)
                })
                .await?;
        }
        self.loader.snapshot.entries.set_row(id, row);
        Ok(())
    }
}
