//! Deletes the rows of a parent that no event has created, for lists with `delete_unknown`.
//!
//! Example: order 7 has the item `old` from before Sekali, and its events list only `a` and `b`.
//! The rebuild deletes `old`.

use std::collections::HashSet;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Cell, Conn};
use sekali_engine::apply::side_paths::stored::{SnapshotLoader, TableEvent};
use sekali_order::{ListId, RowId};
use sekali_sources::ListRows;

use super::history::{EntityEvents, EntityHistories};
use super::index::EventIndexByRow;
use super::report::RebuildReport;
use super::unknown_rows::describe;
use super::write::RowWriteFailure;
use super::{RebuildJob, RebuildMode, RebuildScope};

const STEP: &str = "delete the rows that no list knows";

/// Clears the lists of one entity.
pub(super) struct ListClearer<'c, 's> {
    pub(super) job: &'c RebuildJob,
    pub(super) index: &'c EventIndexByRow,
    pub(super) history: &'c mut EntityHistories<'s>,
    pub(super) loader: &'c mut SnapshotLoader<'s>,
    pub(super) report: &'c mut RebuildReport,
}

impl ListClearer<'_, '_> {
    /// Deletes the unknown rows of each list in `events`, unless the list's newest event belongs to
    /// another entity.
    pub(super) async fn clear(&mut self, conn: &mut Conn<'_>, events: &EntityEvents) -> Result<()> {
        if self.job.scope != RebuildScope::Rows || self.job.until_ns.is_some() {
            return Ok(());
        }

        let readable_events = || {
            events
                .events
                .iter()
                .filter_map(|known| known.writes.as_ref())
        };
        let mut cleared = HashSet::new();
        for event in readable_events() {
            for (list, parent) in &event.clearing_lists {
                if !cleared.insert(list) {
                    continue;
                }

                let stored = self
                    .loader
                    .peek_list(conn, list)
                    .await?
                    .cloned()
                    .unwrap_or_default();
                let is_of_entity = |seq| events.events.iter().any(|known| known.origin.seq == seq);
                if stored
                    .newest
                    .as_ref()
                    .is_some_and(|newest| !is_of_entity(newest.seq))
                {
                    continue;
                }

                // The table may ignore letter case, and so have a known row in another spelling.
                let members = self.loader.snapshot.members(list, &stored);
                let named = readable_events().flat_map(|event| upserted(event).cloned());
                let known = members.chain(named).map(|id| id.in_lower_case()).collect();
                self.clear_list(conn, event, list, parent, &known).await?;
            }
        }
        Ok(())
    }

    /// Deletes a parent's rows, except those in `known` (in lower case) and those that any event
    /// has created.
    async fn clear_list(
        &mut self,
        conn: &mut Conn<'_>,
        event: &TableEvent,
        list: &ListId,
        parent: &[Cell],
        known: &HashSet<RowId>,
    ) -> Result<()> {
        let Some(effect) = self.job.written().list(&list.name) else {
            return Ok(());
        };

        let source = &event.source;
        let form = effect.rows(conn).await.step(STEP)?;
        let rows = form
            .reader
            .rows(conn, &[parent], source.time_offset(), None)
            .await;

        for row in rows.step(STEP)? {
            let Some(id) = &row.id else { continue };
            if known.contains(&id.in_lower_case()) || self.is_created(conn, id).await? {
                continue;
            }

            let name = || describe(&form.reader, source, &row.key);
            match self.delete(conn, form, &row.key).await {
                Ok(()) | Err(RowWriteFailure::Orphan) => self.report.deleted.add(name),
                Err(RowWriteFailure::Refused(problem)) => {
                    conn.roll_back_to_savepoint().await.step(STEP)?;
                    let problem = event.private.left_out_of(&problem);
                    self.report.refuse(format!("{}: {problem}", name()));
                }
                Err(RowWriteFailure::Store(error)) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns whether any event has upserted a row.
    /// In place, the row is locked, so that no worker writes it meanwhile.
    async fn is_created(&mut self, conn: &mut Conn<'_>, id: &RowId) -> Result<bool> {
        for seq in self.index.events(id) {
            let known = self.history.event(conn, self.loader, seq).await?;
            let event = known.and_then(|known| known.writes);
            if event.is_some_and(|event| upserted(&event).any(|row| row == id)) {
                return Ok(true);
            }
        }

        // The stored order also knows events that are pruned, or were applied after the index was
        // read.
        let row = if self.job.mode == RebuildMode::InPlace {
            self.loader.row(conn, id).await?
        } else {
            self.loader.peek(conn, id).await?
        };
        Ok(row.origins.presence.is_some() && !row.is_gone())
    }

    async fn delete(
        &mut self,
        conn: &mut Conn<'_>,
        form: &ListRows,
        key: &[Cell],
    ) -> Result<(), RowWriteFailure> {
        if self.job.mode == RebuildMode::DryRun {
            return Ok(());
        }

        let delete = &self
            .job
            .writes_of(&form.upsert)
            .ok_or(DbError::Gone)?
            .delete;
        conn.savepoint(std::mem::take(&mut self.report.is_before_savepoint))
            .await?;
        let row = delete.convert(conn, key.into(), None).await?;
        delete
            .run(conn, &[row.map_err(RowWriteFailure::Refused)?], false)
            .await?;
        Ok(())
    }
}

/// Lists the rows that an event creates if they are absent.
fn upserted(event: &TableEvent) -> impl Iterator<Item = &RowId> {
    let rows = event.rows.iter();
    rows.filter(|(_, writes)| {
        writes
            .iter()
            .any(|write| write.effect.write.kind().inserts())
    })
    .map(|(id, _)| id)
}
