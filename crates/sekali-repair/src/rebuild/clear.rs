//! Deletes the rows of a parent that no event has created, for lists with `delete_unknown`.
//!
//! Example: order 7 has the item `old` from before Sekali, and its events list only `a` and `b`.
//! The rebuild deletes `old`.

use std::collections::HashSet;
use std::sync::Arc;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Cell, Conn};
use sekali_engine::apply::side_paths::stored::{SnapshotLoader, TableEvent};
use sekali_order::{ListId, RowId};
use sekali_sources::{ListRows, StoredChild};

use super::history::{EntityEvents, EntityHistories};
use super::index::EventIndexByRow;
use super::parts::{RowFailure, RowParts, Savepoint};
use super::report::RebuildReport;
use super::unknown_rows::describe;
use super::{RebuildJob, RebuildMode, RebuildScope};

const STEP: &str = "delete the rows that no list knows";

/// Clears the lists of some entities.
pub(super) struct ListClearer<'c, 's> {
    pub(super) job: &'c RebuildJob,
    pub(super) index: &'c EventIndexByRow,
    pub(super) history: &'c mut EntityHistories<'s>,
    pub(super) loader: &'c mut SnapshotLoader<'s>,
    pub(super) savepoint: &'c mut Savepoint,
    pub(super) report: &'c mut RebuildReport,
}

/// The list of one parent.
struct ClearedList<'e> {
    id: &'e ListId,
    /// The values of its parent's columns.
    parent: &'e [Cell],
    /// An event that has the list.
    event: &'e TableEvent,
    /// The rows that stay, in lower case.
    /// The table may ignore letter case, and so have a known row in another spelling.
    known: HashSet<RowId>,
}

impl ListClearer<'_, '_> {
    /// Deletes the unknown rows of each list of these entities, unless the list's newest event
    /// belongs to another entity.
    pub(super) async fn clear(
        &mut self,
        conn: &mut Conn<'_>,
        entities: &[&EntityEvents],
    ) -> Result<()> {
        if self.job.scope != RebuildScope::Rows || self.job.until_ns.is_some() {
            return Ok(());
        }

        let events = entities.iter().flat_map(|entity| entity.readable());
        let all = events.flat_map(|event| &event.clearing_lists);
        let ids = Vec::from_iter(all.map(|(id, _)| id.clone()));
        self.loader.peek_lists(conn, &ids).await?;

        let mut lists = self.lists_of(entities);
        lists.sort_by_key(|list| (&list.id.name, &list.event.source.id));
        let is_alike = |one: &ClearedList<'_>, other: &ClearedList<'_>| {
            one.id.name == other.id.name && Arc::ptr_eq(&one.event.source, &other.event.source)
        };
        let groups = Vec::from_iter(lists.chunk_by(is_alike));
        for lists in groups {
            self.clear_lists(conn, lists).await?;
        }
        Ok(())
    }

    fn lists_of<'e>(&self, entities: &[&'e EntityEvents]) -> Vec<ClearedList<'e>> {
        let snapshot = &self.loader.snapshot;
        let mut lists = Vec::new();
        let mut seen = HashSet::new();
        for entity in entities {
            for event in entity.readable() {
                for (id, parent) in &event.clearing_lists {
                    let stored = snapshot.entries.any_list(id);
                    let newest = stored.and_then(|stored| stored.newest.as_ref());
                    let is_of_another = newest.is_some_and(|newest| !entity.has(newest.seq));
                    if is_of_another || !seen.insert(id) {
                        continue;
                    }

                    let members = stored
                        .iter()
                        .flat_map(|stored| snapshot.members(id, stored));
                    let named = entity.readable().flat_map(|event| upserted(event).cloned());
                    lists.push(ClearedList {
                        id,
                        parent,
                        event,
                        known: members.chain(named).map(|id| id.in_lower_case()).collect(),
                    });
                }
            }
        }
        lists
    }

    /// Deletes the rows of lists that have the same effect and source, except the known ones and
    /// those that any event has created.
    async fn clear_lists(&mut self, conn: &mut Conn<'_>, lists: &[ClearedList<'_>]) -> Result<()> {
        let Some(effect) = self.job.written().list(&lists[0].id.name) else {
            return Ok(());
        };
        let source = &lists[0].event.source;
        let form = effect.rows(conn).await.step(STEP)?;

        let parents = Vec::from_iter(lists.iter().map(|list| list.parent));
        let rows = form.reader.rows(conn, &parents, source.time_offset(), None);
        let mut rows = rows.await.step(STEP)?;
        rows.retain(|row| {
            let known = &lists[row.parent].known;
            let id = row.id.as_ref();
            id.is_some_and(|id| !known.contains(&id.in_lower_case()))
        });
        self.leave_out_created(conn, &mut rows).await?;

        let name = |row: &StoredChild| describe(&form.reader, source, &row.key);
        let mut parts = RowParts::new(self.savepoint, rows.len());
        while let Some(part) = parts.next(conn).await? {
            let rows = &rows[part.clone()];
            match delete(conn, self.job, form, rows).await {
                Ok(()) => rows
                    .iter()
                    .for_each(|row| self.report.deleted.add(|| name(row))),
                Err(failure) => {
                    if let Some(problem) = parts.fail(conn, &part, failure).await? {
                        let problem = lists[rows[0].parent].event.private.left_out_of(&problem);
                        self.report.refuse(format!("{}: {problem}", name(&rows[0])));
                    }
                }
            }
        }
        Ok(())
    }

    /// Removes the rows that any event has upserted from `rows`.
    /// In place, the others are locked, so that no worker writes them meanwhile.
    async fn leave_out_created(
        &mut self,
        conn: &mut Conn<'_>,
        rows: &mut Vec<StoredChild>,
    ) -> Result<()> {
        let ids = rows.iter().flat_map(|row| &row.id);
        let seqs = ids.flat_map(|id| self.index.events(id)).collect();
        self.history.read_events(conn, self.loader, seqs).await?;
        let is_upserted = |id: &RowId| {
            let known = self
                .index
                .events(id)
                .filter_map(|seq| self.history.event(seq));
            let mut events = known.filter_map(|known| known.writes.as_ref());
            events.any(|event| upserted(event).any(|row| row == id))
        };
        rows.retain(|row| !row.id.as_ref().is_none_or(is_upserted));

        // The stored order also knows events that are pruned, or were applied after the index was
        // read.
        let ids = Vec::from_iter(rows.iter().filter_map(|row| row.id.clone()));
        if self.job.mode == RebuildMode::InPlace {
            self.loader.lock(conn, &ids, &[]).await?;
        }
        let mut stored = self.loader.peek_each(conn, &ids).await?.into_iter();
        rows.retain(|_| {
            let row = stored.next();
            row.is_some_and(|row| row.origins.presence.is_none() || row.is_gone())
        });
        Ok(())
    }
}

async fn delete(
    conn: &mut Conn<'_>,
    job: &RebuildJob,
    form: &ListRows,
    rows: &[StoredChild],
) -> Result<(), RowFailure> {
    if job.mode == RebuildMode::DryRun {
        return Ok(());
    }

    let delete = &job.writes_of(&form.upsert).ok_or(DbError::Gone)?.delete;
    let mut keys = Vec::with_capacity(rows.len());
    for row in rows {
        let key = delete.convert(conn, row.key[..].into(), None).await?;
        keys.push(key.map_err(RowFailure::Refused)?);
    }
    delete.run(conn, &keys, false).await?;
    Ok(())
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
