//! Locks entities, and then the entries of shared rows and lists, each in key order.
//!
//! An entry is a row of `webhook_origins`, which says which event gave each column of a user's row
//! its value. No row of the user's tables is locked here. A read-only loader runs the same steps,
//! but only reads.

use std::collections::{BTreeMap, HashMap};

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::EntityKey;
use sekali_order::{EntryKey, ListId, LockedEntries, RowId, SharedList, SharedRow, UnreadEntry};

use super::loader::SnapshotLoader;
use crate::store::entities::read_entities;
use crate::store::origins::{lock_origins, mark_shared, read_origins};
use crate::store::{lock_entities, undecodable};

impl SnapshotLoader<'_> {
    /// Locks rows and lists, unless they are locked already.
    /// The rows count as shared from then on, even if an entity owns them.
    pub async fn lock(
        &mut self,
        conn: &mut Conn<'_>,
        rows: &[RowId],
        lists: &[ListId],
    ) -> Result<()> {
        for id in rows {
            self.claim(conn, id, None).await?;
        }
        self.lock_entities(conn, Vec::new(), rows).await?;
        self.lock_entries(conn, rows, lists).await
    }

    /// Locks the entities `keys`, and the entities that own one of the `shared` rows.
    /// Each such owner is marked as having shared rows.
    pub async fn lock_entities(
        &mut self,
        conn: &mut Conn<'_>,
        mut keys: Vec<EntityKey>,
        shared: &[RowId],
    ) -> Result<()> {
        let mut owners: Vec<EntityKey> = shared
            .iter()
            .filter_map(|id| self.snapshot.owner_of(id))
            .collect();

        let entities = &mut self.snapshot.entities;
        keys.extend(owners.iter().cloned());
        keys.retain(|key| !entities.contains_key(key));
        if self.is_read_only {
            entities.append(&mut read_entities(conn, keys.into_iter()).await?);
        } else if !keys.is_empty() {
            self.lock_count += 1;
            entities.append(&mut lock_entities(conn, keys.into_iter(), self.now_ms).await?);
        }

        // Only the owners that were not marked before need a statement.
        owners.retain(|owner| {
            let Some(state) = entities.get_mut(owner) else {
                return false;
            };
            let was_shared = state.is_shared;
            state.is_shared = true;
            !was_shared
        });
        if !owners.is_empty() && !self.is_read_only {
            self.lock_count += 1;
            mark_shared(conn, &owners, self.now_ms).await?;
        }
        Ok(())
    }

    /// Locks and reads the entries of rows and lists.
    /// If the database role may not use their table, they count as never written.
    pub(crate) async fn lock_entries(
        &mut self,
        conn: &mut Conn<'_>,
        rows: &[RowId],
        lists: &[ListId],
    ) -> Result<()> {
        let rows: Vec<_> = rows
            .iter()
            .filter(|id| self.snapshot.entries.row(id).is_none())
            .collect();
        if rows.is_empty() && lists.is_empty() {
            return Ok(());
        }

        // If a list owns a row, the list's entry is locked in place of the row's.
        let rows = self.snapshot.owners.with_lists(rows);
        let entries = &mut self.snapshot.entries;
        let wanted = entries.to_lock(&rows, lists);
        if !wanted.is_empty() {
            self.lock_count += 1;
        }
        let stored = if self.is_read_only {
            read_origins(conn, &Vec::from_iter(wanted.keys())).await?
        } else {
            lock_origins(conn, &Vec::from_iter(wanted.keys()), self.now_ms).await?
        };
        add_entries(entries, wanted, stored)?;

        // The list's entry may store the state of such a row too.
        // Otherwise the row's entry is read, under the list's lock.
        let unread = entries.add_rows_of_lists(rows);
        let stored = read_origins(conn, &Vec::from_iter(unread.keys())).await?;
        add_entries(entries, unread, stored)
    }

    /// Changes a list, and locks it first if need be.
    pub async fn change_list(
        &mut self,
        conn: &mut Conn<'_>,
        id: &ListId,
        change: impl FnOnce(&mut SharedList),
    ) -> Result<()> {
        self.lock_entries(conn, &[], std::slice::from_ref(id))
            .await?;
        if let Some(list) = self.snapshot.entries.list_mut(id) {
            change(list);
        }
        Ok(())
    }

    /// Returns a list. It locks nothing.
    pub async fn peek_list(
        &mut self,
        conn: &mut Conn<'_>,
        id: &ListId,
    ) -> Result<Option<&SharedList>> {
        let entries = &mut self.snapshot.entries;
        if entries.any_list(id).is_none() {
            let key = LockedEntries::list_key(id);
            let json = read_one(conn, &key).await?;
            entries
                .add_peeked(id, json.as_deref())
                .map_err(|cause| undecodable::entry(&key, &cause))?;
        }
        Ok(entries.any_list(id))
    }

    /// Reads the entry of a row that is not locked, and the owner of its table.
    pub(super) async fn peek_entry(
        &mut self,
        conn: &mut Conn<'_>,
        id: &RowId,
    ) -> Result<SharedRow> {
        self.find_owner(conn, id).await?;

        // The row's state may be stored in the entry of its parent's list.
        if let Some((_, Some(list))) = self.snapshot.owners.with_lists([id]).pop() {
            self.peek_list(conn, &list).await?;
            if let Some(row) = self.snapshot.entries.state_in_list(&list, id) {
                return Ok(row);
            }
        }

        let key = LockedEntries::row_key(id);
        match read_one(conn, &key).await? {
            Some(json) => {
                SharedRow::decode(&json).map_err(|cause| undecodable::entry(&key, &cause))
            }
            None => Ok(SharedRow::default()),
        }
    }
}

/// Decodes entries into the snapshot.
/// `stored` has the JSON of those that were written before, by their index in `wanted`.
fn add_entries(
    entries: &mut LockedEntries,
    wanted: BTreeMap<EntryKey, UnreadEntry<'_>>,
    mut stored: HashMap<usize, Option<String>>,
) -> Result<()> {
    for (index, (key, entry)) in wanted.into_iter().enumerate() {
        let json = stored.remove(&index).flatten();
        entries
            .add(entry, json.as_deref())
            .map_err(|cause| undecodable::entry(&key, &cause))?;
    }
    Ok(())
}

/// Reads the JSON of one entry, without a lock.
async fn read_one(conn: &mut Conn<'_>, key: &EntryKey) -> Result<Option<String>> {
    Ok(read_origins(conn, &[key]).await?.remove(&0).flatten())
}
