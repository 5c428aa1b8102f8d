//! Decodes and encodes the entries of `webhook_origins` that one transaction uses.
//!
//! A row whose key has the parent of a list has that list as its *home*. Locking the home also locks the row, and the home is
//! saved whenever the row is. The rows that a list's newest event wrote usually have one state. The home stores it once for these *alike* rows.
//! An order with five items then takes one entry instead of six:
//!
//! | event                      | alike, in the list's entry | with entries of their own |
//! | -------------------------- | -------------------------- | ------------------------- |
//! | a list of `a, b, c`        | `a, b, c`                  |                           |
//! | an update of `b`           | `a, c`                     | `b`                       |
//! | a newer list of `a, b`     | `a, b`                     | `c`, which has left       |
//!
//! While a row is alike, its own entry is out of date and is not read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use foldhash::HashMap;

use super::json::DecodeError;
use super::shared::{AlikeRows, SharedList, SharedRow};
use crate::ids::{KeyShape, KeyValues, ListId, RowId};

/// The key of an entry: a table, and the digest of a row's key or of a list's parent.
pub type EntryKey = (String, String);

/// A row, with its home if it has one.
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
    home: Option<Arc<ListId>>,
}

struct ListEntry {
    list: LockedEntry<SharedList>,
    /// As they were stored when the transaction began.
    alike: Option<AlikeRows>,
    /// Whether it was never saved. Then none of the rows whose home it is has an entry either.
    is_new: bool,
}

/// An entry that has to be read.
pub enum UnreadEntry<'r> {
    /// That of a row.
    Row(RowWithList<'r>),
    /// That of a list.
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

impl ListEntry {
    fn decode(json: Option<&str>) -> Result<Self, DecodeError> {
        let (list, alike) = json
            .map(SharedList::decode)
            .transpose()?
            .unwrap_or_default();
        Ok(Self {
            list: LockedEntry::new(list),
            alike,
            is_new: json.is_none(),
        })
    }

    fn state_if_alike(&self, id: &RowId) -> Option<&SharedRow> {
        let alike = self.alike.as_ref()?;
        (alike.key == id.shape.columns && alike.rows.contains(&id.values)).then_some(&alike.state)
    }

    /// Returns the state of a row whose home it is, unless the row's own entry has to be read.
    fn state_of(&self, id: &RowId) -> Option<SharedRow> {
        self.state_if_alike(id)
            .cloned()
            .or_else(|| self.is_new.then(SharedRow::default))
    }
}

impl LockedEntries {
    /// Returns a locked row as its entry has it.
    pub fn row(&self, id: &RowId) -> Option<&SharedRow> {
        Some(&self.rows.get(id)?.row.state)
    }

    /// Returns a locked list.
    pub fn list(&self, id: &ListId) -> Option<&SharedList> {
        Some(&self.lists.get(id)?.list.state)
    }

    pub(crate) fn lists(&self) -> impl Iterator<Item = (&ListId, &SharedList)> {
        self.lists.iter().map(|(id, entry)| (id, &entry.list.state))
    }

    /// Lists the locked rows, apart from those whose list is their home and so is locked with them.
    pub(crate) fn rows_away_from_home(&self) -> impl Iterator<Item = (&RowId, &SharedRow)> {
        let is_at_home = |RowEntry { row, home }: &RowEntry| {
            home.as_ref()
                .is_some_and(|home| row.state.list_position.list.as_ref() == Some(&home.name))
        };
        let away = self
            .rows
            .iter()
            .filter(move |(_, entry)| !is_at_home(entry));
        away.map(|(id, entry)| (id, &entry.row.state))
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

    /// Returns a locked list, which counts as changed.
    pub fn list_mut(&mut self, id: &ListId) -> Option<&mut SharedList> {
        let entry = &mut self.lists.get_mut(id)?.list;
        entry.has_changed = true;
        Some(&mut entry.state)
    }

    /// Returns the entries that lock these new rows and any of these lists. A row that has a home needs only that.
    pub fn to_lock<'r>(
        &self,
        rows: &[RowWithList<'r>],
        lists: &[ListId],
    ) -> BTreeMap<EntryKey, UnreadEntry<'r>> {
        let mut wanted = BTreeMap::new();
        let homes = rows.iter().filter_map(|(_, home)| home.as_deref());
        for id in homes.chain(lists).collect::<BTreeSet<_>>() {
            if !self.lists.contains_key(id) {
                wanted.insert(Self::list_key(id), UnreadEntry::List(id.clone()));
            }
        }
        for (id, _) in rows.iter().filter(|(_, home)| home.is_none()) {
            wanted.insert(Self::row_key(id), UnreadEntry::Row((id, None)));
        }
        wanted
    }

    /// Adds those of the rows whose state their locked home has. Returns the entries that the others with a home have to read.
    pub fn add_residents<'r>(
        &mut self,
        rows: Vec<RowWithList<'r>>,
    ) -> BTreeMap<EntryKey, UnreadEntry<'r>> {
        self.rows.reserve(rows.len());
        let mut unread = BTreeMap::new();
        for (id, home) in rows {
            match home.as_deref().map(|home| self.lists[home].state_of(id)) {
                Some(Some(state)) => self.add_row((id, home), state),
                Some(None) => drop(unread.insert(Self::row_key(id), UnreadEntry::Row((id, home)))),
                None => {}
            }
        }
        unread
    }

    /// Adds an entry that is locked now. `json` is `None` if it was never written.
    pub fn add(&mut self, entry: UnreadEntry<'_>, json: Option<&str>) -> Result<(), DecodeError> {
        match entry {
            UnreadEntry::Row(row) => {
                let state = json.map(SharedRow::decode).transpose()?;
                self.add_row(row, state.unwrap_or_default());
            }
            UnreadEntry::List(id) => drop(self.lists.insert(id, ListEntry::decode(json)?)),
        }
        Ok(())
    }

    fn add_row(&mut self, (id, home): RowWithList<'_>, state: SharedRow) {
        let row = LockedEntry::new(state);
        self.rows.insert(id.clone(), RowEntry { row, home });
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

    /// Returns the state of an unlocked row, if its home was read and has it.
    pub fn state_at_home(&self, home: &ListId, id: &RowId) -> Option<SharedRow> {
        self.any_entry(home)?.state_of(id)
    }

    /// Returns the key of a row's entry.
    pub fn row_key(id: &RowId) -> EntryKey {
        (id.shape.table.clone(), id.digest())
    }

    /// Returns the key of a list's entry.
    pub fn list_key(id: &ListId) -> EntryKey {
        (id.table.to_string(), id.digest.to_string())
    }

    /// Encodes the entries that have changed.
    pub fn changed(&self) -> Vec<(EntryKey, String)> {
        let mut changed = Vec::new();
        let mut residents = HashMap::<_, RowsOfList<'_>>::default();
        for (id, RowEntry { row, home }) in &self.rows {
            match home {
                Some(home) => drop(residents.entry(&**home).or_default().insert(id, row)),
                None if row.has_changed => changed.push((Self::row_key(id), row.state.encode())),
                None => {}
            }
        }
        for (id, entry) in &self.lists {
            let residents = residents.remove(id).unwrap_or_default();
            if entry.list.has_changed || residents.values().any(|row| row.has_changed) {
                entry.encode(id, &residents, &mut changed);
            }
        }
        changed
    }
}

/// The rows of one home that were read.
type RowsOfList<'e> = BTreeMap<&'e RowId, &'e LockedEntry<SharedRow>>;

impl ListEntry {
    /// Encodes the list, and each of its rows that needs a new entry of its own.
    fn encode(
        &self,
        id: &ListId,
        residents: &RowsOfList<'_>,
        changed: &mut Vec<(EntryKey, String)>,
    ) {
        let list = &self.list.state;
        let usual = self.usual_state(residents);
        let is_alike = |row: &RowId, state: &SharedRow| {
            usual == Some(state) && list.has(&row.shape.columns, &row.values)
        };
        let mut alike = BTreeSet::<&KeyValues>::new();
        for (row, entry) in residents {
            if is_alike(row, &entry.state) {
                alike.insert(&row.values);
            } else if entry.has_changed || self.state_if_alike(row).is_some() {
                changed.push((LockedEntries::row_key(row), entry.state.encode()));
            }
        }
        if let Some(former) = &self.alike {
            let shape = Arc::new(KeyShape {
                table: id.table.to_string(),
                columns: former.key.clone(),
            });
            for values in &former.rows {
                let row = RowId {
                    shape: shape.clone(),
                    values: values.clone(),
                };
                if residents.contains_key(&row) {
                    continue;
                } else if is_alike(&row, &former.state) {
                    alike.insert(values);
                } else {
                    changed.push((LockedEntries::row_key(&row), former.state.encode()));
                }
            }
        }
        changed.push((
            LockedEntries::list_key(id),
            list.encode(usual.map(|state| (state, &alike))),
        ));
    }

    /// Returns the state that most of its rows are likely to have: one that the list's newest event left.
    fn usual_state<'e>(&'e self, residents: &RowsOfList<'e>) -> Option<&'e SharedRow> {
        let former = self.alike.as_ref().map(|alike| &alike.state);
        let is_from_newest = |state: &&SharedRow| {
            let pair = self
                .list
                .state
                .newest
                .as_ref()
                .zip(state.origins.newest.as_ref());
            pair.is_some_and(|(of_list, of_row)| of_list.is(of_row))
        };
        let states = residents.values().map(|row| &row.state);
        former
            .into_iter()
            .chain(states)
            .find(is_from_newest)
            .or(former)
    }
}
