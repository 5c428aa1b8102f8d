//! Compares rebuilt rows with the lists of their parents, and stores the order of those lists.

use std::collections::BTreeSet;

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_order::{ListId, SharedList};

use super::BuildTransaction;
use super::fold::FoldedHistory;
use crate::rebuild::history::EntityEvents;

impl BuildTransaction<'_> {
    /// Reads the lists that rows are compared with, and the events of those lists.
    pub(super) async fn read_lists(
        &mut self,
        conn: &mut Conn<'_>,
        rows: &[FoldedHistory<'_>],
    ) -> Result<()> {
        let lists = BTreeSet::from_iter(rows.iter().flat_map(|row| self.lists_of(row)));
        let lists = Vec::from_iter(lists);
        if self.is_in_place() {
            self.loader.lock(conn, &[], &lists).await?;
        }
        self.loader.peek_lists(conn, &lists).await?;

        let seqs = lists
            .iter()
            .flat_map(|list| self.list_events(list))
            .collect();
        self.history.read_events(conn, &mut self.loader, seqs).await
    }

    /// Returns the lists that a row may have left: its own, or else those that have
    /// `delete_unknown`.
    fn lists_of(&self, FoldedHistory { row, folded, .. }: &FoldedHistory<'_>) -> Vec<ListId> {
        if folded.presence().is_none() {
            return Vec::new();
        }
        let schema = self.loader.snapshot.schema;
        let table = &row.id.shape.table;
        if let Some(list) = schema.list_of(table, &folded.list_position) {
            return vec![list];
        }

        // The row may belong to another parent by now, so the lists of the parent that we know say
        // nothing about it.
        if folded.may_have_moved() && !row.stored.list_position.has_left {
            return Vec::new();
        }
        let parents = &folded.list_position.parents;
        schema.tables[table].clearing_lists(parents)
    }

    /// Returns the `seq` of the events that may have a whole list, or delete its parent.
    fn list_events(&self, list: &ListId) -> Vec<i64> {
        let stored = self.loader.snapshot.entries.any_list(list);
        let newest = stored.and_then(|stored| Some(stored.newest.as_ref()?.seq));
        self.build.index.events(list).chain(newest).collect()
    }

    /// Returns whether a row has left its list, because a newer list of its parent lacks it.
    ///
    /// Example: an order arrives with the items `a` and `b`, and a newer event has only `a`.
    /// The row of `b` has left.
    ///
    /// A row that was never in a list is compared only with the lists that have `delete_unknown`.
    pub(super) fn has_left(&self, row: &FoldedHistory<'_>) -> bool {
        let snapshot = &self.loader.snapshot;
        let id = &row.row.id;
        let mut lists = self.lists_of(row).into_iter();
        let Some(list) = lists.find(|list| self.has_newer_list(list, row)) else {
            return false;
        };

        let own_list = snapshot
            .schema
            .list_of(&id.shape.table, &row.folded.list_position);
        let stored = snapshot.entries.any_list(&list);
        own_list.is_some() || snapshot.lacks(&list, stored.unwrap_or(&SharedList::default()), id)
    }

    /// Returns whether a list of the row's parent is newer than the row's newest upsert.
    fn has_newer_list(&self, list: &ListId, row: &FoldedHistory<'_>) -> bool {
        // Collect the events that have the whole list, or that delete its parent.
        let mut origins = Vec::new();
        for seq in self.list_events(list) {
            if let Some(known) = self.history.event(seq)
                && let Some(writes) = &known.writes
                && writes.lists.contains(list)
            {
                origins.push(known.origin.clone());
            }
        }

        // The stored origin counts in any case. A list is also emptied if its parent leaves another
        // list, which no stored event says by itself.
        let stored = self.loader.snapshot.entries.any_list(list);
        origins.extend(stored.and_then(|stored| stored.newest.clone()));
        origins.retain(|origin| self.build.job.includes(origin));
        row.folded.has_left(&origins, &self.history.ranks)
    }

    /// Stores the newest event of each of the entities' lists, so that a late event does not bring
    /// older rows back.
    pub(super) async fn record_lists(
        &mut self,
        conn: &mut Conn<'_>,
        entities: &[&EntityEvents],
    ) -> Result<()> {
        for known in entities.iter().flat_map(|entity| &entity.events) {
            let Some(writes) = &known.writes else {
                continue;
            };
            for list in &writes.lists {
                let history = &self.history;
                let change = self.loader.change_list(conn, list, |list| {
                    if list
                        .newest
                        .as_ref()
                        .is_none_or(|newest| history.ranks.is_newer(&known.origin, newest))
                    {
                        list.newest = Some(known.origin.clone());
                    }
                });
                change.await?;
            }
        }
        Ok(())
    }
}
