//! The rule of a row: each column has the newest value that any event gave it.
//!
//! The *origin* of a column is the event that gave it its value. An event may write the columns
//! whose origins are older than the event. Only upserts and deletes decide whether the row exists.
//! Workers, replays and `rebuild` all use this one implementation.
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
//! The late delete `e3` does not remove the row, because the newer `e4` would have created it
//! again. But that new row would have no email address, so `e3` resets it. The result is the same
//! as if the events had arrived in order.
//!
//! The caller says how two events compare. [`EntityOrigins`](crate::EntityOrigins) stores the
//! origins of an entity's own rows, and [`SharedRow`](crate::SharedRow) those of all other rows.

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
    /// The newest event that wrote any part of the row.
    pub newest: Option<O>,
    /// The newest event that decided whether the row exists. An update never does.
    pub presence: Option<O>,
    /// Whether that event deleted the row.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_deleted: bool,
    /// The origin of every column that is not in `columns`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rest: Option<O>,
    /// The columns that have an origin of their own.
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
    /// Whether the write may create or delete the row.
    /// It may not if it is an update, or if a newer event has decided that.
    pub decides_presence: bool,
    /// Whether no newer event wrote any part of the row.
    pub is_newest: bool,
    /// Those of the write's columns that no newer event wrote.
    pub columns: Vec<&'c str>,
    /// Whether `columns` has all of the write's columns.
    pub is_whole: bool,
    /// Whether the write becomes the origin of all older columns, even of those that it does not
    /// name. A delete or a replace does.
    pub(crate) takes_rest: bool,
}

impl AllowedChanges<'_> {
    /// Returns whether newer events have replaced all that the write would do.
    pub fn is_superseded(&self) -> bool {
        !self.decides_presence && !self.is_newest && self.columns.is_empty()
    }

    /// Keeps only the changes that `other` allows too.
    ///
    /// `other` was decided by origins that cover only `known_columns`, so it has no say about any
    /// other column.
    ///
    /// Example: a row's origins allow `name` and `plan`. The entity's origins allow no column, but
    /// know only `name`, because another source maps `plan`. The write keeps `plan`.
    pub fn limit_to(&mut self, other: &Self, known_columns: &[String]) {
        let len_before = self.columns.len();
        self.columns.retain(|column| {
            other.columns.contains(column) || known_columns.iter().all(|known| known != column)
        });

        self.is_whole &= self.columns.len() == len_before;
        self.decides_presence &= other.decides_presence;
        self.is_newest &= other.is_newest;
    }
}

impl<O: Clone> RowOrigins<O> {
    /// Returns the event that set a column.
    pub fn of_column(&self, column: &str) -> Option<&O> {
        self.columns.get(column).unwrap_or(&self.rest).as_ref()
    }

    /// Sets the origin of one column, even if its present origin is newer.
    pub fn set_column(&mut self, column: &str, origin: Option<O>) {
        self.columns.insert(Arc::from(column), origin);
    }

    /// Returns the newest event that removed or replaced the whole row, even if a later one has
    /// created it again.
    pub fn wiped_by(&self) -> Option<&O> {
        self.rest.as_ref()
    }

    /// Lists all events that are origins. An event may appear more than once.
    pub fn events(&self) -> impl Iterator<Item = &O> {
        [&self.newest, &self.presence, &self.rest]
            .into_iter()
            .chain(self.columns.values())
            .flatten()
    }

    /// Decides how much of the row an event may write.
    ///
    /// `overwrites` returns whether the event may replace what another event wrote. `columns` are
    /// the columns that the write sets. For a delete, they are the columns that it would reset if
    /// the row stays.
    pub fn allowed_changes<'c>(
        &self,
        overwrites: impl Fn(&O) -> bool,
        change: RowChange,
        columns: &[&'c str],
    ) -> AllowedChanges<'c> {
        let may_replace = |origin: Option<&O>| origin.is_none_or(&overwrites);
        let allowed_columns: Vec<&str> = columns
            .iter()
            .copied()
            .filter(|column| may_replace(self.of_column(column)))
            .collect();

        // The row's existence has an origin of its own, which updates never become.
        //
        // Example: `e1` creates a row, `e2` deletes it and `e3` updates it. In that order, the
        // update finds no row. So if `e2` arrives last, it must still delete the row, although `e3`
        // is newer.
        let decides_presence = change != RowChange::Update && may_replace(self.presence.as_ref());
        let is_newest = may_replace(self.newest.as_ref());
        let affects_all_columns = matches!(change, RowChange::Delete | RowChange::Replace);

        AllowedChanges {
            change,
            decides_presence,
            is_newest,
            is_whole: allowed_columns.len() == columns.len(),
            columns: allowed_columns,
            takes_rest: affects_all_columns && may_replace(self.rest.as_ref()),
        }
    }

    /// Records an event as the origin of what it wrote.
    /// `allowed` is what [`Self::allowed_changes`] returned for the same `overwrites`.
    pub fn record(
        &mut self,
        event: &O,
        overwrites: impl Fn(&O) -> bool,
        allowed: &AllowedChanges<'_>,
    ) {
        if allowed.is_newest {
            self.newest = Some(event.clone());
        }
        if allowed.decides_presence {
            self.presence = Some(event.clone());
            self.is_deleted = allowed.change == RowChange::Delete;
        }

        // The event becomes the origin of every column, except those that a newer event wrote.
        // Only those stay listed.
        if allowed.takes_rest {
            self.rest = Some(event.clone());
            self.columns
                .retain(|_, origin| origin.as_ref().is_some_and(|origin| !overwrites(origin)));
            return;
        }

        // Look the column up first, because inserting it allocates its name.
        for column in &allowed.columns {
            if let Some(origin) = self.columns.get_mut(*column) {
                *origin = Some(event.clone());
            } else {
                self.set_column(column, Some(event.clone()));
            }
        }
    }

    /// Merges another record of the same row, and keeps the newer origin of each part.
    /// `is_newer(a, b)` returns whether `a` is newer.
    ///
    /// Example: this record has `name` from `e1` and `email` from `e3`, and `other` has both from
    /// `e2`. The result has `name` from `e2` and `email` from `e3`.
    pub fn merge(&mut self, other: &Self, is_newer: impl Fn(&O, &O) -> bool) {
        let replaces = |incoming: Option<&O>, present: Option<&O>| match (incoming, present) {
            (Some(incoming), Some(present)) => is_newer(incoming, present),
            (Some(_), None) => true,
            (None, _) => false,
        };
        let newer_of = |incoming: Option<&O>, present: Option<&O>| {
            if replaces(incoming, present) {
                incoming.cloned()
            } else {
                present.cloned()
            }
        };

        // The columns come first, because a column that only one side lists is compared with the
        // other side's unmerged `rest`.
        let names = self.columns.keys().chain(other.columns.keys());
        self.columns = names
            .map(|name| {
                let origin = newer_of(other.of_column(name), self.of_column(name));
                (name.clone(), origin)
            })
            .collect();

        self.rest = newer_of(other.rest.as_ref(), self.rest.as_ref());
        self.newest = newer_of(other.newest.as_ref(), self.newest.as_ref());
        if replaces(other.presence.as_ref(), self.presence.as_ref()) {
            self.presence.clone_from(&other.presence);
            self.is_deleted = other.is_deleted;
        }
    }

    /// Returns a copy that identifies the events in another way.
    /// If `identify` returns `None` for an event, the copy forgets it.
    pub fn map<P>(&self, mut identify: impl FnMut(&O) -> Option<P>) -> RowOrigins<P> {
        let mut convert = |origin: &Option<O>| origin.as_ref().and_then(&mut identify);
        let newest = convert(&self.newest);
        let presence = convert(&self.presence);
        let rest = convert(&self.rest);
        let columns = self
            .columns
            .iter()
            .map(|(name, origin)| (name.clone(), convert(origin)))
            .collect();

        RowOrigins {
            newest,
            is_deleted: self.is_deleted && presence.is_some(),
            presence,
            rest,
            columns,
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
        let allowed = row.allowed_changes(overwrites, change, columns);
        row.record(&event, overwrites, &allowed);
        (allowed.decides_presence, allowed.columns)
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
