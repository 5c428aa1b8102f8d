//! The two kinds of entry in `webhook_origins`: the order of a shared row, and that of a parent's
//! list of rows.
//!
//! Both are stored as JSON. The private `Stored…` types define that format.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::json::{DecodeError, check_indexes};
use super::origin::Origin;
use crate::ids::KeyValues;
use crate::rules::handler_states::HighestKey;
use crate::rules::row::{AllowedChanges, RowOrigins};
use crate::rules::states::{PaymentHistory, PaymentUpdate};

/// What is known about a shared row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedRow {
    /// The events that gave the row its values.
    pub origins: RowOrigins<Arc<Origin>>,
    /// The inbox numbers of the events that wait to write the row.
    /// The event that creates the row may take values from them.
    pub waiting: BTreeSet<i64>,
    /// The row's list and parents, if its table has lists.
    pub list_position: ListPosition,
    /// The row's payment history, if its effects have `states`.
    pub payments: PaymentHistory,
    /// Set if this entry is not for a row, but for an order whose states handlers follow.
    /// `origins.newest` is then the event that has this key.
    pub highest_key: Option<HighestKey>,
}

/// The digest of a row's value in each column that names a parent.
/// It is in an `Arc`, because the rows of one list have the same.
pub type Parents = Arc<BTreeMap<String, String>>;

/// A row's place in its parent's list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListPosition {
    /// The name of the list that wrote the row, if one did.
    pub list: Option<Arc<str>>,
    /// The parents that the row's columns name.
    pub parents: Parents,
    /// Whether the row is absent because a newer list lacks it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_left: bool,
}

impl ListPosition {
    /// Records the parents that a write sets, and the `list` that makes the write.
    /// Returns whether the row may have moved to another list.
    ///
    /// A parent follows the order like any other column, so a late write does not move the row.
    ///
    /// Example: `e2` lists the item `x` under the parent `b`. Then the older `e1` arrives, and
    /// lists `x` under `a`. It may not write the parent's column, so `x` stays with `b`.
    pub(crate) fn record(
        &mut self,
        parents: &Parents,
        list: Option<&Arc<str>>,
        key_columns: &[String],
        allowed: &AllowedChanges<'_>,
    ) -> bool {
        let is_written = |column: &str| {
            key_columns.iter().any(|key| key == column) || allowed.columns.contains(&column)
        };
        let has_new_parent = self.set_parents(parents, is_written);

        // Only the newest upsert can take the row from another list.
        // A row that is in no list yet joins any list that has it.
        let is_of_other_list = list.is_some() && self.list.as_ref() != list;
        let has_new_list = is_of_other_list && (allowed.decides_presence || self.list.is_none());
        if has_new_list {
            self.list = list.cloned();
        }

        has_new_parent || has_new_list
    }

    /// Sets those of `parents` whose columns are written. Returns whether that changed any parent.
    pub(crate) fn set_parents(
        &mut self,
        parents: &Parents,
        is_written: impl Fn(&str) -> bool,
    ) -> bool {
        let written = || parents.iter().filter(|(column, _)| is_written(column));
        let changed_count = written()
            .filter(|(column, digest)| self.parents.get(*column) != Some(digest))
            .count();

        // A new row usually takes all of the parents.
        // It can then share their map with the other rows of its list.
        let takes_all = self.parents.is_empty() && changed_count == parents.len();
        if takes_all {
            self.parents = parents.clone();
        } else if changed_count > 0 {
            let copies = written().map(|(column, digest)| (column.clone(), digest.clone()));
            Arc::make_mut(&mut self.parents).extend(copies);
        }

        changed_count > 0
    }
}

/// The JSON of a [`SharedRow`]. Origins are indexes into `events`.
#[derive(Serialize, Deserialize)]
struct StoredSharedRow {
    events: Vec<Arc<Origin>>,
    row: RowOrigins<usize>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    waiting: BTreeSet<i64>,
    /// The row's list and parents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    child: Option<ListPosition>,
    /// The row's payment history.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    reports: Vec<PaymentUpdate<usize>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    highest_key: Option<HighestKey>,
}

impl TryFrom<StoredSharedRow> for SharedRow {
    type Error = DecodeError;

    fn try_from(stored: StoredSharedRow) -> Result<Self, DecodeError> {
        let payment_events = stored.reports.iter().map(|update| update.origin);
        let indexes = stored.row.events().copied().chain(payment_events);
        check_indexes(indexes, stored.events.len())?;

        let updates = stored
            .reports
            .iter()
            .map(|update| update.with_origin(stored.events[update.origin].clone()))
            .collect();
        Ok(Self {
            payments: PaymentHistory(updates),
            origins: stored.row.map(|index| stored.events.get(*index).cloned()),
            waiting: stored.waiting,
            highest_key: stored.highest_key,
            list_position: stored.child.unwrap_or_default(),
        })
    }
}

impl From<&SharedRow> for StoredSharedRow {
    fn from(shared: &SharedRow) -> Self {
        // One event is usually the origin of many columns, so each event is stored once and
        // referred to by its index.
        let mut events = Vec::new();
        let mut index_of = |origin: &Arc<Origin>| {
            if let Some(index) = events.iter().position(|known| known == origin) {
                return index;
            }
            events.push(origin.clone());
            events.len() - 1
        };

        let row = shared.origins.map(|origin| Some(index_of(origin)));
        let updates = shared
            .payments
            .0
            .iter()
            .map(|update| update.with_origin(index_of(&update.origin)))
            .collect();

        let has_list_position = shared.list_position != ListPosition::default();
        Self {
            events,
            row,
            reports: updates,
            waiting: shared.waiting.clone(),
            highest_key: shared.highest_key,
            child: if has_list_position {
                Some(shared.list_position.clone())
            } else {
                None
            },
        }
    }
}

impl SharedRow {
    /// Returns whether Sekali has deleted the row, or the row has left its list.
    pub fn is_gone(&self) -> bool {
        self.origins.is_deleted || self.list_position.has_left
    }

    /// Decodes a row's entry.
    pub fn decode(json: &str) -> Result<Self, DecodeError> {
        serde_json::from_str::<StoredSharedRow>(json)?.try_into()
    }

    /// Encodes the row's entry for `webhook_origins.origins`.
    pub fn encode(&self) -> String {
        serde_json::to_string(&StoredSharedRow::from(self)).unwrap_or_default()
    }
}

/// What is known about the list of one parent.
///
/// A row that a list wrote exists as long as its newest upsert is not older than `newest`.
/// If the newest list has the row, that list is itself an upsert of the row.
///
/// Example: `e1` lists the items `a` and `b`, and `e3` lists only `a`, so `b` is deleted.
/// Then `e2` arrives late and lists `b`. It is older than `e3`, so `b` does not come back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedList {
    /// The newest event that had the whole list, or that deleted the parent.
    pub newest: Option<Arc<Origin>>,
    /// The columns of the keys in `rows`.
    pub key: String,
    /// The keys of the rows that a newer list may have to delete.
    pub rows: BTreeSet<KeyValues>,
}

/// Rows of a list that all have the same state.
/// It is stored once, with the list, so the rows need no entries of their own.
#[derive(Debug)]
pub struct AlikeRows {
    /// The state of each of the rows.
    pub state: SharedRow,
    /// The columns of the rows' keys.
    pub key: String,
    /// The rows' keys.
    pub rows: BTreeSet<KeyValues>,
}

/// The JSON of a [`SharedList`].
#[derive(Default, Serialize, Deserialize)]
struct StoredList<'l> {
    newest: Option<Arc<Origin>>,
    key: Cow<'l, str>,
    rows: Cow<'l, BTreeSet<KeyValues>>,
    /// The state of each of `rows` that is not in `unlike`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    alike: Option<StoredSharedRow>,
    /// Those of `rows` that have entries of their own. It is empty if there is no `alike`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    unlike: BTreeSet<KeyValues>,
}

impl SharedList {
    /// Adds a row to the list, or removes it. `key_columns` names the columns of the row's key.
    pub fn set_member(&mut self, key_columns: &str, values: &KeyValues, is_member: bool) {
        // If the configured key has changed, the stored values belong to other columns and no
        // longer name any row.
        if self.key != key_columns {
            key_columns.clone_into(&mut self.key);
            self.rows.clear();
        }

        if !is_member {
            self.rows.remove(values);
        } else if !self.rows.contains(values) {
            self.rows.insert(values.clone());
        }
    }

    /// Returns whether the list has a row. `key_columns` names the columns of the row's key.
    pub fn has(&self, key_columns: &str, values: &KeyValues) -> bool {
        self.key == key_columns && self.rows.contains(values)
    }

    /// Decodes a list's entry, with the rows whose state is stored in it.
    pub fn decode(json: &str) -> Result<(Self, Option<AlikeRows>), DecodeError> {
        let stored: StoredList<'_> = serde_json::from_str(json)?;
        let alike = match stored.alike {
            Some(state) => Some(AlikeRows {
                state: SharedRow::try_from(state)?,
                key: stored.key.to_string(),
                rows: stored.rows.difference(&stored.unlike).cloned().collect(),
            }),
            None => None,
        };

        let list = Self {
            newest: stored.newest,
            key: stored.key.into_owned(),
            rows: stored.rows.into_owned(),
        };
        Ok((list, alike))
    }

    /// Encodes the list's entry for `webhook_origins.origins`.
    /// `alike` has a state, and the keys of the rows that have that state.
    pub fn encode(&self, alike: Option<(&SharedRow, &BTreeSet<&KeyValues>)>) -> String {
        let mut stored = StoredList {
            newest: self.newest.clone(),
            key: Cow::Borrowed(&self.key),
            rows: Cow::Borrowed(&self.rows),
            alike: None,
            unlike: BTreeSet::new(),
        };

        // Most rows are alike, so it is shorter to store the keys of those that are not.
        if let Some((state, alike_rows)) = alike
            && !alike_rows.is_empty()
        {
            stored.alike = Some(state.into());
            stored.unlike = self
                .rows
                .iter()
                .filter(|row| !alike_rows.contains(row))
                .cloned()
                .collect();
        }

        serde_json::to_string(&stored).unwrap_or_default()
    }
}

/// Checks that JSON is the entry of a row or of a list.
pub fn check(json: &str) -> Result<(), DecodeError> {
    if SharedRow::decode(json).is_err() {
        SharedList::decode(json)?;
    }
    Ok(())
}

/// Replaces origins in the entry of a row or a list, as an erasure does to mask their ids.
///
/// `replace` returns `None` for an origin that stays. If all of them stay, this returns `None` too.
/// With `forgets_rows`, a list whose newest event is replaced also loses the keys of its rows.
pub fn replace_origins(
    json: &str,
    replace: impl Fn(&Origin) -> Option<Origin>,
    forgets_rows: bool,
) -> Result<Option<String>, DecodeError> {
    // An entry does not say which kind it is. If it is not a row's, it must be a list's.
    if let Ok(mut row) = serde_json::from_str::<StoredSharedRow>(json) {
        let is_replaced = replace_each(&mut row.events, &replace);
        if !is_replaced {
            return Ok(None);
        }
        return Ok(Some(serde_json::to_string(&row)?));
    }

    let mut list: StoredList<'_> = serde_json::from_str(json)?;
    let is_newest_replaced = replace_each(list.newest.as_mut_slice(), &replace);
    let is_alike_replaced = match &mut list.alike {
        Some(alike) => replace_each(&mut alike.events, &replace),
        None => false,
    };
    if !is_newest_replaced && !is_alike_replaced {
        return Ok(None);
    }

    if is_newest_replaced && forgets_rows {
        list = StoredList {
            newest: list.newest,
            ..StoredList::default()
        };
    }
    Ok(Some(serde_json::to_string(&list)?))
}

/// Replaces each origin for which `replace` returns another. Returns whether there was any.
fn replace_each(origins: &mut [Arc<Origin>], replace: impl Fn(&Origin) -> Option<Origin>) -> bool {
    let mut has_replaced = false;
    for origin in origins {
        if let Some(replacement) = replace(origin) {
            *origin = Arc::new(replacement);
            has_replaced = true;
        }
    }
    has_replaced
}
