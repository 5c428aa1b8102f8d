//! Decodes and encodes the entries of `webhook_origins` that one transaction uses.
//!
//! An entry holds the order of one shared row or of one list. With an entry for each row, an order
//! with five items would need six locks and six writes. Two rules bring that down to one, for rows
//! whose key includes their parent, such as `(order_id, sku)`:
//!
//! 1. Such a key names the *parent's list*. Locking that list's entry also locks the row, and the
//!    list's entry is saved whenever the row changes.
//! 2. The rows that a list's newest event wrote usually all have the same origins. The list's entry
//!    stores that state once for all of these *alike* rows. Only the other rows need entries of
//!    their own.
//!
//! # Example
//!
//! | event                  | alike, in the list's entry | with entries of their own |
//! | ---------------------- | -------------------------- | ------------------------- |
//! | a list of `a, b, c`    | `a, b, c`                  |                           |
//! | an update of `b`       | `a, c`                     | `b`                       |
//! | a newer list of `a, b` | `a, b`                     | `c`, which has left       |
//!
//! After the last event, `b` still has its own entry from the update.
//! While a row is alike, that entry is out of date and is not read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use foldhash::HashMap;

use super::json::DecodeError;
use super::shared::{AlikeRows, SharedList, SharedRow};
use crate::ids::{KeyShape, KeyValues, ListId, RowId};

/// The key of an entry: a table, and the digest of a row's key or of a list's parent.
pub type EntryKey = (String, String);

/// A row, with its parent's list if the row's key names one.
pub type RowWithList<'r> = (&'r RowId, Option<Arc<ListId>>);

/// The shared rows and lists that a transaction has locked.
#[derive(Default)]
pub struct LockedEntries {
    rows: HashMap<RowId, RowEntry>,
    lists: HashMap<ListId, ListEntry>,
    /// The lists that were read without a lock. They are never saved.
    peeked: HashMap<ListId, ListEntry>,
}

/// A state, and whether it has to be saved.
struct LockedEntry<T> {
    state: T,
    has_changed: bool,
}

struct RowEntry {
    row: LockedEntry<SharedRow>,
    /// The list whose entry locks this row, if the row's key names one.
    parent_list: Option<Arc<ListId>>,
}

struct ListEntry {
    list: LockedEntry<SharedList>,
    /// The alike rows, as they were stored when the transaction began.
    alike: Option<AlikeRows>,
    /// Whether the list was never saved.
    /// It is saved whenever one of its rows is, so none of its rows has an entry either.
    is_new: bool,
}

/// An entry that the caller has to read.
pub enum UnreadEntry<'r> {
    /// The entry of a row.
    Row(RowWithList<'r>),
    /// The entry of a list.
    List(ListId),
}

impl<T: PartialEq> LockedEntry<T> {
    fn new(state: T) -> Self {
        Self {
            state,
            has_changed: false,
        }
    }

    fn set(&mut self, state: T) {
        self.has_changed |= self.state != state;
        self.state = state;
    }
}

impl RowEntry {
    /// Returns whether the list that wrote the row is the one whose entry locks it.
    fn is_written_by_parent_list(&self) -> bool {
        let Some(parent_list) = &self.parent_list else {
            return false;
        };
        self.row.state.list_position.list.as_ref() == Some(&parent_list.name)
    }
}

impl ListEntry {
    /// Decodes a list's entry. `json` is `None` if the entry was never written.
    fn decode(json: Option<&str>) -> Result<Self, DecodeError> {
        let (list, alike) = match json {
            Some(json) => SharedList::decode(json)?,
            None => (SharedList::default(), None),
        };
        Ok(Self {
            list: LockedEntry::new(list),
            alike,
            is_new: json.is_none(),
        })
    }

    /// Returns the stored state of a row, if it was one of the alike rows when the transaction
    /// began.
    fn state_if_alike(&self, id: &RowId) -> Option<&SharedRow> {
        let alike = self.alike.as_ref()?;
        let is_alike = alike.key == id.shape.columns && alike.rows.contains(&id.values);
        if is_alike { Some(&alike.state) } else { None }
    }

    /// Returns the state of one of the list's rows.
    /// Returns `None` if the row's own entry has to be read for that.
    fn state_of(&self, id: &RowId) -> Option<SharedRow> {
        if let Some(state) = self.state_if_alike(id) {
            return Some(state.clone());
        }
        if self.is_new {
            Some(SharedRow::default())
        } else {
            None
        }
    }
}

impl LockedEntries {
    /// Returns a locked row as its entry has it, without the writes that are recorded only with its
    /// owner.
    pub fn row(&self, id: &RowId) -> Option<&SharedRow> {
        Some(&self.rows.get(id)?.row.state)
    }

    /// Returns a locked list.
    pub fn list(&self, id: &ListId) -> Option<&SharedList> {
        Some(&self.lists.get(id)?.list.state)
    }

    /// Returns all locked lists.
    pub(crate) fn lists(&self) -> impl Iterator<Item = (&ListId, &SharedList)> {
        self.lists.iter().map(|(id, entry)| (id, &entry.list.state))
    }

    /// Lists the locked rows whose list may still have to be locked.
    ///
    /// A row is left out if the list that wrote it is the one that its key names, because that list
    /// was locked with the row.
    pub(crate) fn rows_not_locked_with_their_list(
        &self,
    ) -> impl Iterator<Item = (&RowId, &SharedRow)> {
        self.rows
            .iter()
            .filter(|(_, entry)| !entry.is_written_by_parent_list())
            .map(|(id, entry)| (id, &entry.row.state))
    }

    /// Replaces the state of a locked row.
    pub fn set_row(&mut self, id: &RowId, row: SharedRow) {
        if let Some(entry) = self.rows.get_mut(id) {
            entry.row.set(row);
        }
    }

    /// Replaces the state of a locked list.
    pub(crate) fn set_list(&mut self, id: &ListId, list: SharedList) {
        if let Some(entry) = self.lists.get_mut(id) {
            entry.list.set(list);
        }
    }

    /// Returns a locked list for changing it.
    /// It will be saved, whether or not the caller changes it.
    pub fn list_mut(&mut self, id: &ListId) -> Option<&mut SharedList> {
        let entry = &mut self.lists.get_mut(id)?.list;
        entry.has_changed = true;
        Some(&mut entry.state)
    }

    /// Returns the entries to lock for these rows and lists.
    /// The rows must not be locked yet, and lists that already are get skipped.
    ///
    /// A row whose key names its parent's list is locked through that list alone.
    /// Pass it to [`Self::add_rows_of_lists`] afterwards.
    pub fn to_lock<'r>(
        &self,
        rows: &[RowWithList<'r>],
        lists: &[ListId],
    ) -> BTreeMap<EntryKey, UnreadEntry<'r>> {
        let mut entries = BTreeMap::new();

        // Many rows have the same list, so remove duplicates before a key is built for each.
        let parent_lists = rows.iter().filter_map(|(_, list)| list.as_deref());
        let all_lists: BTreeSet<&ListId> = parent_lists.chain(lists).collect();
        for id in all_lists {
            if !self.lists.contains_key(id) {
                entries.insert(Self::list_key(id), UnreadEntry::List(id.clone()));
            }
        }

        for (id, parent_list) in rows {
            if parent_list.is_none() {
                entries.insert(Self::row_key(id), UnreadEntry::Row((id, None)));
            }
        }
        entries
    }

    /// Adds the rows that are locked through their parents' lists.
    /// Those lists must have been [added](Self::add).
    ///
    /// If a list's entry does not have a row's state, the row's own entry has to be read.
    /// Returns those entries.
    pub fn add_rows_of_lists<'r>(
        &mut self,
        rows: Vec<RowWithList<'r>>,
    ) -> BTreeMap<EntryKey, UnreadEntry<'r>> {
        self.rows.reserve(rows.len());

        let mut unread = BTreeMap::new();
        for (id, parent_list) in rows {
            let Some(list_id) = parent_list.as_deref() else {
                continue;
            };
            if let Some(state) = self.lists[list_id].state_of(id) {
                self.add_row((id, parent_list), state);
            } else {
                unread.insert(Self::row_key(id), UnreadEntry::Row((id, parent_list)));
            }
        }
        unread
    }

    /// Adds an entry that the caller has locked and read.
    /// `json` is `None` if the entry was never written.
    pub fn add(&mut self, entry: UnreadEntry<'_>, json: Option<&str>) -> Result<(), DecodeError> {
        match entry {
            UnreadEntry::Row(row) => {
                let state = match json {
                    Some(json) => SharedRow::decode(json)?,
                    None => SharedRow::default(),
                };
                self.add_row(row, state);
            }
            UnreadEntry::List(id) => {
                self.lists.insert(id, ListEntry::decode(json)?);
            }
        }
        Ok(())
    }

    fn add_row(&mut self, (id, parent_list): RowWithList<'_>, state: SharedRow) {
        let row = LockedEntry::new(state);
        self.rows.insert(id.clone(), RowEntry { row, parent_list });
    }

    /// Adds a list that was read without a lock.
    pub fn add_peeked(&mut self, id: &ListId, json: Option<&str>) -> Result<(), DecodeError> {
        self.peeked.insert(id.clone(), ListEntry::decode(json)?);
        Ok(())
    }

    fn any_entry(&self, id: &ListId) -> Option<&ListEntry> {
        self.lists.get(id).or_else(|| self.peeked.get(id))
    }

    /// Returns a list that was read, with or without a lock.
    pub fn any_list(&self, id: &ListId) -> Option<&SharedList> {
        Some(&self.any_entry(id)?.list.state)
    }

    /// Returns the state of an unlocked row, if its parent's list was read and has that state.
    pub fn state_in_list(&self, parent_list: &ListId, id: &RowId) -> Option<SharedRow> {
        self.any_entry(parent_list)?.state_of(id)
    }

    /// Returns the key of a row's entry.
    pub fn row_key(id: &RowId) -> EntryKey {
        (id.shape.table.clone(), id.digest())
    }

    /// Returns the key of a list's entry.
    pub fn list_key(id: &ListId) -> EntryKey {
        (id.table.to_string(), id.digest.to_string())
    }

    /// Encodes the entries that have changed, for the caller to save.
    pub fn changed(&self) -> Vec<(EntryKey, String)> {
        let mut changed = Vec::new();

        // A row that is locked through a list is encoded with that list, which decides whether the
        // row needs an entry of its own.
        let mut rows_by_list = HashMap::<&ListId, RowsOfList<'_>>::default();
        for (id, RowEntry { row, parent_list }) in &self.rows {
            if let Some(list_id) = parent_list.as_deref() {
                rows_by_list.entry(list_id).or_default().insert(id, row);
            } else if row.has_changed {
                changed.push((Self::row_key(id), row.state.encode()));
            }
        }

        for (id, entry) in &self.lists {
            let rows = rows_by_list.remove(id).unwrap_or_default();
            if entry.list.has_changed || rows.values().any(|row| row.has_changed) {
                entry.encode(id, &rows, &mut changed);
            }
        }
        changed
    }
}

/// The rows of one list that the transaction has read.
type RowsOfList<'e> = BTreeMap<&'e RowId, &'e LockedEntry<SharedRow>>;

impl ListEntry {
    /// Adds the list's entry to `changed`, and also the entry of each row that needs a new one of
    /// its own.
    fn encode(
        &self,
        id: &ListId,
        read_rows: &RowsOfList<'_>,
        changed: &mut Vec<(EntryKey, String)>,
    ) {
        let list = &self.list.state;
        let common_state = self.common_state(read_rows);
        let is_alike = |row: &RowId, state: &SharedRow| {
            common_state == Some(state) && list.has(&row.shape.columns, &row.values)
        };
        let mut alike_rows = BTreeSet::<&KeyValues>::new();

        // A row that stops being alike needs its own entry even if it has not changed, because only
        // the list's entry had its state.
        for (row, entry) in read_rows {
            if is_alike(row, &entry.state) {
                alike_rows.insert(&row.values);
            } else if entry.has_changed || self.state_if_alike(row).is_some() {
                changed.push((LockedEntries::row_key(row), entry.state.encode()));
            }
        }

        // The same goes for the alike rows that the transaction has not read.
        // They keep the state that was stored for them.
        if let Some(stored) = &self.alike {
            let shape = Arc::new(KeyShape {
                table: id.table.to_string(),
                columns: stored.key.clone(),
            });
            for values in &stored.rows {
                let row = RowId {
                    shape: shape.clone(),
                    values: values.clone(),
                };
                if read_rows.contains_key(&row) {
                    continue;
                }

                if is_alike(&row, &stored.state) {
                    alike_rows.insert(values);
                } else {
                    changed.push((LockedEntries::row_key(&row), stored.state.encode()));
                }
            }
        }

        let json = list.encode(common_state.map(|state| (state, &alike_rows)));
        changed.push((LockedEntries::list_key(id), json));
    }

    /// Chooses the state to store with the list, which as many rows as possible should have.
    ///
    /// The best guess is a state that the list's newest event wrote last.
    /// If there is none, the stored state stays.
    fn common_state<'e>(&'e self, read_rows: &RowsOfList<'e>) -> Option<&'e SharedRow> {
        let stored_state = self.alike.as_ref().map(|alike| &alike.state);
        let Some(newest_of_list) = &self.list.state.newest else {
            return stored_state;
        };

        let is_from_newest_of_list = |state: &&SharedRow| {
            let newest_of_row = state.origins.newest.as_ref();
            newest_of_row.is_some_and(|origin| newest_of_list.is(origin))
        };
        let read_states = read_rows.values().map(|row| &row.state);
        stored_state
            .into_iter()
            .chain(read_states)
            .find(is_from_newest_of_list)
            .or(stored_state)
    }
}
