//! Reads, locks and encodes the entries of `webhook_origins` that one transaction uses.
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
use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::order::shared::{AlikeRows, KeyValues, SharedList, SharedRow};

use super::targets::ListId;
use crate::sources::effect::{KeyShape, RowId};
use crate::store::origins::{ChangedOrigins, OriginsKey, lock_origins, read_origins};
use crate::store::undecodable;

/// The shared rows and lists that a transaction has locked.
#[derive(Default)]
pub(super) struct Entries {
    pub(super) rows: HashMap<RowId, RowEntry>,
    pub(super) lists: HashMap<ListId, ListEntry>,
    /// The lists that were read without a lock. They are never saved.
    peeked: HashMap<ListId, ListEntry>,
}

/// A state, and whether it has to be saved.
pub(super) struct Entry<T> {
    pub(super) state: T,
    pub(super) has_changed: bool,
}

pub(super) struct RowEntry {
    pub(super) row: Entry<SharedRow>,
    home: Option<Arc<ListId>>,
}

pub(super) struct ListEntry {
    pub(super) list: Entry<SharedList>,
    /// As they were stored when the transaction began.
    alike: Option<AlikeRows>,
    /// Whether it was never saved. Then none of the rows whose home it is has an entry either.
    is_new: bool,
}

/// A row to lock, with its home if it has one.
pub(super) type HomedRow<'r> = (&'r RowId, Option<Arc<ListId>>);

enum Wanted<'r> {
    Row(&'r RowId),
    List(ListId),
}

impl<T: PartialEq> Entry<T> {
    fn new(state: T) -> Self {
        Self {
            state,
            has_changed: false,
        }
    }

    pub(super) fn set(&mut self, state: T) {
        self.has_changed |= self.state != state;
        self.state = state;
    }
}

impl ListEntry {
    fn decode(key: &OriginsKey, json: Option<String>) -> Result<Self> {
        let (list, alike) = match &json {
            Some(json) => {
                SharedList::decode(json).map_err(|cause| undecodable::entry(key, &cause))?
            }
            None => Default::default(),
        };
        Ok(Self {
            list: Entry::new(list),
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

impl RowEntry {
    /// Returns whether the list that it belongs to is its home, and so is locked with it.
    pub(super) fn is_listed_at_home(&self) -> bool {
        self.home
            .as_ref()
            .is_some_and(|home| self.row.state.child.list.as_ref() == Some(&home.name))
    }
}

impl Entries {
    /// Locks and reads rows that are not locked yet, and lists unless they are. Returns whether that took a new lock.
    ///
    /// `now` is `None` if the role may not use the table. Everything then counts as never written.
    pub(super) async fn lock(
        &mut self,
        conn: &mut Conn<'_>,
        rows: Vec<HomedRow<'_>>,
        lists: Vec<ListId>,
        now: Option<i64>,
    ) -> Result<bool> {
        let mut wanted = BTreeMap::new();
        let homes = rows.iter().filter_map(|(_, home)| home.as_deref());
        for id in homes.chain(&lists).collect::<BTreeSet<_>>() {
            if !self.lists.contains_key(id) {
                wanted.insert(list_key(id), Wanted::List(id.clone()));
            }
        }
        for (id, _) in rows.iter().filter(|(_, home)| home.is_none()) {
            wanted.insert(row_key(id), Wanted::Row(id));
        }
        let locks = !wanted.is_empty();
        self.rows.reserve(rows.len());
        let mut stored = match now {
            Some(now) => lock_origins(conn, &Vec::from_iter(wanted.keys()), now).await?,
            None => Default::default(),
        };
        for (index, (key, id)) in wanted.into_iter().enumerate() {
            let json = stored.remove(&index).flatten();
            match id {
                Wanted::Row(id) => self.add_row((id, None), decode_row(&key, json)?),
                Wanted::List(id) => drop(self.lists.insert(id, ListEntry::decode(&key, json)?)),
            }
        }
        self.read_residents(conn, rows).await?;
        Ok(locks)
    }

    fn add_row(&mut self, (id, home): HomedRow<'_>, state: SharedRow) {
        let row = Entry::new(state);
        self.rows.insert(id.clone(), RowEntry { row, home });
    }

    /// Reads the rows that have a home. Their homes must be locked.
    async fn read_residents(&mut self, conn: &mut Conn<'_>, rows: Vec<HomedRow<'_>>) -> Result<()> {
        let mut unread = Vec::new();
        for (id, home) in rows {
            match home.as_deref().map(|home| self.lists[home].state_of(id)) {
                Some(Some(state)) => self.add_row((id, home), state),
                Some(None) => unread.push((id, home)),
                None => {}
            }
        }
        let keys: Vec<OriginsKey> = unread.iter().map(|(id, _)| row_key(id)).collect();
        let mut stored = read_origins(conn, &Vec::from_iter(&keys)).await?;
        for (index, row) in unread.into_iter().enumerate() {
            let json = stored.remove(&index).flatten();
            self.add_row(row, decode_row(&keys[index], json)?);
        }
        Ok(())
    }

    /// Returns a list. It locks nothing.
    pub(super) async fn peek_list(
        &mut self,
        conn: &mut Conn<'_>,
        id: &ListId,
    ) -> Result<&ListEntry> {
        if !self.lists.contains_key(id) && !self.peeked.contains_key(id) {
            let key = list_key(id);
            let json = read_one(conn, &key).await?;
            self.peeked
                .insert(id.clone(), ListEntry::decode(&key, json)?);
        }
        Ok(self.lists.get(id).unwrap_or_else(|| &self.peeked[id]))
    }

    /// Returns a row that is not locked. It locks nothing.
    pub(super) async fn peek_row(
        &mut self,
        conn: &mut Conn<'_>,
        (id, home): HomedRow<'_>,
    ) -> Result<SharedRow> {
        if let Some(home) = home
            && let Some(state) = self.peek_list(conn, &home).await?.state_of(id)
        {
            return Ok(state);
        }
        let key = row_key(id);
        decode_row(&key, read_one(conn, &key).await?)
    }

    /// Encodes the entries that have changed.
    pub(super) fn changed(&self) -> Vec<ChangedOrigins> {
        let (mut changed, mut residents) = (Vec::new(), HashMap::<_, Residents<'_>>::default());
        for (id, RowEntry { row, home }) in &self.rows {
            match home {
                Some(home) => drop(residents.entry(&**home).or_default().insert(id, row)),
                None if row.has_changed => changed.push((row_key(id), row.state.encode())),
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
type Residents<'e> = BTreeMap<&'e RowId, &'e Entry<SharedRow>>;

impl ListEntry {
    /// Encodes the list, and each of its rows that needs a new entry of its own.
    fn encode(&self, id: &ListId, residents: &Residents<'_>, changed: &mut Vec<ChangedOrigins>) {
        let (list, usual) = (&self.list.state, self.usual_state(residents));
        let is_alike = |row: &RowId, state: &SharedRow| {
            usual == Some(state) && list.has(&row.shape.columns, &row.values)
        };
        let mut alike = BTreeSet::<&KeyValues>::new();
        for (row, entry) in residents {
            if is_alike(row, &entry.state) {
                alike.insert(&row.values);
            } else if entry.has_changed || self.state_if_alike(row).is_some() {
                changed.push((row_key(row), entry.state.encode()));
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
                    changed.push((row_key(&row), former.state.encode()));
                }
            }
        }
        changed.push((
            list_key(id),
            list.encode(usual.map(|state| (state, &alike))),
        ));
    }

    /// Returns the state that most of its rows are likely to have: one that the list's newest event left.
    fn usual_state<'e>(&'e self, residents: &Residents<'e>) -> Option<&'e SharedRow> {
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

fn row_key(id: &RowId) -> OriginsKey {
    (id.shape.table.clone(), id.digest())
}

fn list_key(id: &ListId) -> OriginsKey {
    (id.table.to_string(), id.digest.to_string())
}

fn decode_row(key: &OriginsKey, json: Option<String>) -> Result<SharedRow> {
    match json {
        Some(json) => SharedRow::decode(&json).map_err(|cause| undecodable::entry(key, &cause)),
        None => Ok(SharedRow::default()),
    }
}

async fn read_one(conn: &mut Conn<'_>, key: &OriginsKey) -> Result<Option<String>> {
    Ok(read_origins(conn, &[key]).await?.remove(&0).flatten())
}
