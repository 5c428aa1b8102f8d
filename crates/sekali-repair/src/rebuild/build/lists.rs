//! Compares rebuilt rows with the lists of their parents, and stores the order of those lists.

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_order::{ListId, ListPosition, RowId};

use super::BuildTransaction;
use crate::rebuild::RebuildMode;
use crate::rebuild::history::EntityEvents;
use crate::rebuild::values::RebuiltRow;

impl BuildTransaction<'_> {
    /// Returns whether a row has left its list. One that no list had is compared with those that have `delete_unknown`.
    pub(super) async fn has_left(
        &mut self,
        conn: &mut Conn<'_>,
        id: &RowId,
        stored: &ListPosition,
        folded: &RebuiltRow<'_>,
    ) -> Result<bool> {
        let schema = self.loader.snapshot.schema;
        if let Some(list) = schema.list_of(&id.shape.table, &folded.child) {
            return self.has_newer_list(conn, &list, folded).await;
        } else if folded.may_have_moved() && !stored.has_left {
            return Ok(false);
        }
        let table = &schema.tables[&id.shape.table];
        for list in table.clearing_lists(&folded.child.parents) {
            if self.has_newer_list(conn, &list, folded).await? {
                let stored = self.loader.peek_list(conn, &list).await?.cloned();
                return Ok(self
                    .loader
                    .snapshot
                    .lacks(&list, &stored.unwrap_or_default(), id));
            }
        }
        Ok(false)
    }

    /// Returns whether a list of the row's parent is newer than the row's newest upsert.
    async fn has_newer_list(
        &mut self,
        conn: &mut Conn<'_>,
        list: &ListId,
        folded: &RebuiltRow<'_>,
    ) -> Result<bool> {
        if folded.presence().is_none() {
            return Ok(false);
        }
        if self.build.job.mode == RebuildMode::InPlace {
            self.loader
                .lock(conn, &[], std::slice::from_ref(list))
                .await?;
        }
        let stored = self
            .loader
            .peek_list(conn, list)
            .await?
            .and_then(|list| list.newest.clone());
        let mut newest = Vec::new();
        for seq in self
            .build
            .index
            .events(list)
            .chain(stored.as_ref().map(|origin| origin.seq))
        {
            let known = self.history.event(conn, &mut self.loader, seq).await?;
            newest.extend(
                known
                    .filter(|known| {
                        known
                            .writes
                            .as_ref()
                            .is_some_and(|writes| writes.lists.contains(list))
                    })
                    .map(|known| known.origin),
            );
        }
        // A list is also emptied if its parent leaves another list, which no stored event says by itself.
        newest.extend(stored);
        newest.retain(|origin| self.build.job.includes(origin));
        Ok(folded.has_left(&newest, &self.history.ranks))
    }

    /// Stores the newest event of each of an entity's lists, so that a late event does not bring older rows back.
    pub(super) async fn record_lists(
        &mut self,
        conn: &mut Conn<'_>,
        events: &EntityEvents,
    ) -> Result<()> {
        for (known, writes) in events
            .events
            .iter()
            .filter_map(|known| Some((known, known.writes.as_ref()?)))
        {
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
