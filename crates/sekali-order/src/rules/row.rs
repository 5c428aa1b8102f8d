//! The rule of a row: each column has the newest value that any event gave it.
//!
//! The origin of a column is the event that gave it its value. An event may write the columns whose origins are older than
//! it. Only upserts and deletes decide whether the row exists. Workers, replays and `rebuild` all decide here.
//!
//! # Example
//!
//! A row has the columns `name` and `email`. Its events arrive in this order:
//!
//! | event | is                       | it may               | origin of `name` | origin of `email` |
//! | ----- | ------------------------ | -------------------- | ---------------- | ----------------- |
//! | `e1`  | an upsert of both        | create the row       | `e1`             | `e1`              |
//! | `e4`  | an upsert of `name`      | write `name`         | `e4`             | `e1`              |
//! | `e3`  | a delete                 | reset `email`        | `e4`             | `e3`              |
//! | `e2`  | an upsert of both        | do nothing           | `e4`             | `e3`              |
//!
//! How two events are compared is the caller's business. [`EntityOrigins`](crate::EntityOrigins) stores the origins of an entity's own rows, and
//! [`SharedRow`](crate::SharedRow) those of all other rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// What a write does to its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowChange {
    /// Sets some columns, and creates the row if it is absent.
    Upsert,
    /// Sets some columns of a row that exists.
    Update,
    /// Removes the row, and with it every value.
    Delete,
    /// May create the row and set any column, as a handler or an `insert` statement does.
    Replace,
}

/// The origins of one row. `O` identifies an event, and `None` means that no event gave a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(deserialize = "O: Deserialize<'de>"))]
pub struct RowOrigins<O> {
    /// The newest event that wrote any of it.
    pub newest: Option<O>,
    /// The newest event that decided whether it exists.
    pub presence: Option<O>,
    /// Whether that event deleted it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_deleted: bool,
    /// The origin of every column that is not listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rest: Option<O>,
    pub(crate) columns: BTreeMap<Arc<str>, Option<O>>,
}

impl<O> Default for RowOrigins<O> {
    fn default() -> Self {
        Self {
            newest: None,
            presence: None,
            is_deleted: false,
            rest: None,
            columns: BTreeMap::new(),
        }
    }
}

/// How much of a row one write may change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllowedChanges<'c> {
    /// What the write does.
    pub change: RowChange,
    /// Whether it creates or deletes the row. An upsert or delete that is late does not.
    pub decides_presence: bool,
    /// Whether no newer event wrote any of the row.
    pub is_newest: bool,
    /// Those of its columns that no newer event wrote.
    pub columns: Vec<&'c str>,
    /// Whether these are all of its columns.
    pub is_whole: bool,
    /// Whether it becomes the origin of the columns that are not listed.
    pub(crate) takes_rest: bool,
}

impl AllowedChanges<'_> {
    /// Returns whether newer events have replaced all that the write would do.
    pub fn is_superseded(&self) -> bool {
        !self.decides_presence && !self.is_newest && self.columns.is_empty()
    }

    /// Keeps only what another order allows too. That order knows nothing of columns outside of `known`.
    pub fn limit_to(&mut self, other: &Self, known: &[String]) {
        let all = self.columns.len();
        self.columns.retain(|column| {
            other.columns.contains(column) || known.iter().all(|name| name != column)
        });
        self.is_whole &= self.columns.len() == all;
        self.decides_presence &= other.decides_presence;
        self.is_newest &= other.is_newest;
    }
}

impl<O: Clone> RowOrigins<O> {
    /// Returns the event that set a column.
    pub fn of_column(&self, column: &str) -> Option<&O> {
        self.columns.get(column).unwrap_or(&self.rest).as_ref()
    }

    /// Lists the columns that have an origin of their own.
    pub fn named_columns(&self) -> impl Iterator<Item = &str> {
        self.columns.keys().map(|name| &**name)
    }

    /// Sets the origin of one column, whatever it was.
    pub fn set_column(&mut self, column: &str, origin: Option<O>) {
        self.columns.insert(Arc::from(column), origin);
    }

    /// Returns the newest event that removed or replaced the whole row, even if a later one has created it again.
    pub fn wiped_by(&self) -> Option<&O> {
        self.rest.as_ref()
    }

    /// Lists its origins, some of them more than once.
    pub fn events(&self) -> impl Iterator<Item = &O> {
        [&self.newest, &self.presence, &self.rest]
            .into_iter()
            .chain(self.columns.values())
            .flatten()
    }

    /// Decides how much of the row an event may write. `overwrites` returns whether the event may replace what another gave.
    ///
    /// `columns` are those that the write sets. For a delete they are those that it would reset if the row stays.
    pub fn allowed_changes<'c>(
        &self,
        overwrites: impl Fn(&O) -> bool,
        change: RowChange,
        columns: &[&'c str],
    ) -> AllowedChanges<'c> {
        let is_older = |origin: Option<&O>| origin.is_none_or(&overwrites);
        let allowed: Vec<&str> = columns
            .iter()
            .copied()
            .filter(|column| is_older(self.of_column(column)))
            .collect();
        AllowedChanges {
            change,
            decides_presence: change != RowChange::Update && is_older(self.presence.as_ref()),
            is_newest: is_older(self.newest.as_ref()),
            is_whole: allowed.len() == columns.len(),
            columns: allowed,
            takes_rest: matches!(change, RowChange::Delete | RowChange::Replace)
                && is_older(self.rest.as_ref()),
        }
    }

    /// Records an event as the origin of what it wrote.
    pub fn record(
        &mut self,
        event: &O,
        overwrites: impl Fn(&O) -> bool,
        extent: &AllowedChanges<'_>,
    ) {
        if extent.is_newest {
            self.newest = Some(event.clone());
        }
        if extent.decides_presence {
            self.presence = Some(event.clone());
            self.is_deleted = extent.change == RowChange::Delete;
        }
        if extent.takes_rest {
            self.rest = Some(event.clone());
            self.columns
                .retain(|_, origin| !origin.as_ref().is_none_or(&overwrites));
            return;
        }
        for column in &extent.columns {
            match self.columns.get_mut(*column) {
                Some(origin) => *origin = Some(event.clone()),
                None => drop(self.columns.insert(Arc::from(*column), Some(event.clone()))),
            }
        }
    }

    /// Takes each origin of `other` that is newer than its own. `is_newer(a, b)` returns whether `a` is newer than `b`.
    pub fn merge(&mut self, other: &Self, is_newer: impl Fn(&O, &O) -> bool) {
        let wins = |new: Option<&O>, old: Option<&O>| {
            new.is_some_and(|new| old.is_none_or(|old| is_newer(new, old)))
        };
        let newer =
            |new: Option<&O>, old: Option<&O>| if wins(new, old) { new } else { old }.cloned();
        let names = self.columns.keys().chain(other.columns.keys());
        self.columns = names
            .map(|name| {
                (
                    name.clone(),
                    newer(other.of_column(name), self.of_column(name)),
                )
            })
            .collect();
        self.rest = newer(other.rest.as_ref(), self.rest.as_ref());
        self.newest = newer(other.newest.as_ref(), self.newest.as_ref());
        if wins(other.presence.as_ref(), self.presence.as_ref()) {
            self.presence.clone_from(&other.presence);
            self.is_deleted = other.is_deleted;
        }
    }

    /// Identifies the events in another way. `identify` returns `None` for an event to forget.
    pub fn map<P>(&self, mut identify: impl FnMut(&O) -> Option<P>) -> RowOrigins<P> {
        let mut map = |origin: &Option<O>| origin.as_ref().and_then(&mut identify);
        let newest = map(&self.newest);
        let presence = map(&self.presence);
        RowOrigins {
            newest,
            is_deleted: self.is_deleted && presence.is_some(),
            presence,
            rest: map(&self.rest),
            columns: self
                .columns
                .iter()
                .map(|(name, origin)| (name.clone(), map(origin)))
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RowChange::{Delete, Update, Upsert};
    use super::*;

    const BOTH: &[&str] = &["email", "name"];

    fn write<'c>(
        row: &mut RowOrigins<u8>,
        event: u8,
        change: RowChange,
        columns: &[&'c str],
    ) -> (bool, Vec<&'c str>) {
        let overwrites = |other: &u8| *other <= event;
        let extent = row.allowed_changes(overwrites, change, columns);
        row.record(&event, overwrites, &extent);
        (extent.decides_presence, extent.columns)
    }

    /// The example in the module's documentation.
    #[test]
    fn a_late_delete_resets_what_is_older_than_it() {
        let row = &mut RowOrigins::default();
        assert_eq!(write(row, 1, Upsert, BOTH), (true, BOTH.to_vec()));
        assert_eq!(write(row, 4, Upsert, &["name"]), (true, vec!["name"]));
        assert_eq!(write(row, 3, Delete, BOTH), (false, vec!["email"]));
        assert_eq!(write(row, 2, Upsert, BOTH), (false, vec![]));
        assert_eq!(
            [row.of_column("name"), row.of_column("email")],
            [Some(&4), Some(&3)]
        );
        assert!(!row.is_deleted);
    }

    #[test]
    fn an_update_does_not_decide_whether_the_row_exists() {
        let row = &mut RowOrigins::default();
        write(row, 1, Upsert, BOTH);
        assert_eq!(write(row, 5, Update, &["name"]), (false, vec!["name"]));
        assert!(write(row, 2, Delete, BOTH).0 && row.is_deleted);
        assert_eq!(write(row, 3, Upsert, BOTH), (true, vec!["email"]));
    }
}
