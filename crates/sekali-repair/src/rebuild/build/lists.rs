//! Compares rebuilt rows with the lists of their parents, and stores the order of those lists.

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_order::{ListId, ListPosition, RowId};

use super::BuildTransaction;
use crate::rebuild::RebuildMode;
use crate::rebuild::history::EntityEvents;
use crate::rebuild::values::RebuiltRow;

impl BuildTransaction<'_> {
    /// Returns whether a row has left its list, because a newer list of its parent lacks it.
    ///
    /// Example: an order arrives with the items `a` and `b`, and a newer event has only `a`.
    /// The row of `b` has left.
    ///
    /// A row that was never in a list is compared only with the lists that have `delete_unknown`.
    pub(super) async fn has_left(
        &mut self,
        conn: &mut Conn<'_>,
        id: &RowId,
        stored: &ListPosition,
        folded: &RebuiltRow<'_>,
    ) -> Result<bool> {
        let schema = self.loader.snapshot.schema;
        if let Some(list) = schema.list_of(&id.shape.table, &folded.list_position) {
            return self.has_newer_list(conn, &list, folded).await;
        }

        // The row may belong to another parent by now, so the lists of the parent that we know say
        // nothing about it.
        if folded.may_have_moved() && !stored.has_left {
            return Ok(false);
        }

        let table = &schema.tables[&id.shape.table];
        for list in table.clearing_lists(&folded.list_position.parents) {
            if self.has_newer_list(conn, &list, folded).await? {
                let stored_list = self.loader.peek_list(conn, &list).await?.cloned();
                return Ok(self
                    .loader
                    .snapshot
                    .lacks(&list, &stored_list.unwrap_or_default(), id));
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

        // Collect the events that have the whole list, or that delete its parent.
        let mut list_events = Vec::new();
        let stored_seq = stored.as_ref().map(|origin| origin.seq);
        for seq in self.build.index.events(list).chain(stored_seq) {
            if let Some(known) = self.history.event(conn, &mut self.loader, seq).await?
                && let Some(writes) = &known.writes
                && writes.lists.contains(list)
            {
                list_events.push(known.origin);
            }
        }

        // The stored origin counts in any case. A list is also emptied if its parent leaves another
        // list, which no stored event says by itself.
        list_events.extend(stored);
        list_events.retain(|origin| self.build.job.includes(origin));
        Ok(folded.has_left(&list_events, &self.history.ranks))
    }

    /// Stores the newest event of each of an entity's lists, so that a late event does not bring
    /// older rows back.
    pub(super) async fn record_lists(
        &mut self,
        conn: &mut Conn<'_>,
        events: &EntityEvents,
    ) -> Result<()> {
        for known in &events.events {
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
