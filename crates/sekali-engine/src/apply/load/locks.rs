//! Locks entities, and then the entries of shared rows and lists, each in key order.
//!
//! An entry is a row of `webhook_origins`, which says which event gave each column of a user's row
//! its value. No row of the user's tables is locked here. A read-only loader runs the same steps,
//! but only reads.

use std::collections::{BTreeMap, BTreeSet, HashMap};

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

    /// Reads lists into the snapshot's entries, unless they are there. It locks nothing.
    pub async fn peek_lists(&mut self, conn: &mut Conn<'_>, ids: &[ListId]) -> Result<()> {
        let entries = &mut self.snapshot.entries;
        let unread: BTreeMap<EntryKey, &ListId> = ids
            .iter()
            .filter(|id| entries.any_list(id).is_none())
            .map(|id| (LockedEntries::list_key(id), id))
            .collect();

        let mut stored = read_origins(conn, &Vec::from_iter(unread.keys())).await?;
        for (index, (key, id)) in unread.iter().enumerate() {
            let json = stored.remove(&index).flatten();
            entries
                .add_peeked(id, json.as_deref())
                .map_err(|cause| undecodable::entry(key, &cause))?;
        }
        Ok(())
    }

    /// Reads the entry of each row without a lock, and the owners of their tables.
    pub(super) async fn peek_entries(
        &mut self,
        conn: &mut Conn<'_>,
        ids: &[RowId],
    ) -> Result<Vec<SharedRow>> {
        for shape in BTreeSet::from_iter(ids.iter().map(|id| &id.shape)) {
            self.read_owner(conn, shape).await?;
        }

        // A row's state may be stored in the entry of its parent's list.
        let with_lists = self.snapshot.owners.with_lists(ids);
        let lists = with_lists.iter().filter_map(|(_, list)| list.as_deref());
        let lists = Vec::from_iter(lists.cloned());
        self.peek_lists(conn, &lists).await?;

        let mut rows = Vec::with_capacity(ids.len());
        let mut unread = Vec::new();
        for (index, (id, list)) in with_lists.iter().enumerate() {
            let entries = &self.snapshot.entries;
            let in_list = list
                .as_ref()
                .and_then(|list| entries.state_in_list(list, id));
            if in_list.is_none() {
                unread.push((index, LockedEntries::row_key(id)));
            }
            rows.push(in_list.unwrap_or_default());
        }

        let keys = Vec::from_iter(unread.iter().map(|(_, key)| key));
        for (unread_index, json) in read_origins(conn, &keys).await? {
            let (index, key) = &unread[unread_index];
            if let Some(json) = json {
                rows[*index] =
                    SharedRow::decode(&json).map_err(|cause| undecodable::entry(key, &cause))?;
            }
        }
        Ok(rows)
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
