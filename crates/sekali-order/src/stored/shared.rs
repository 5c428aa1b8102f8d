//! The stored order of a row that is not one entity's own, and of a parent's list of rows.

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
    /// The events that gave it its values.
    pub origins: RowOrigins<Arc<Origin>>,
    /// The numbers of events that wait to write it. A new row may take values from them.
    pub waiting: BTreeSet<i64>,
    /// Its place in lists, if its table has any.
    pub list_position: ListPosition,
    /// What its events reported, if its effects have `states`.
    pub payments: PaymentHistory,
    /// Set if it is no row, but an order that handlers follow. The newest of its origins is then the event that has this key.
    pub highest_key: Option<HighestKey>,
}

/// A digest of the value of each column that names a parent. The rows of one list share it.
pub type Parents = Arc<BTreeMap<String, String>>;

/// A row's place in its parent's list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListPosition {
    /// The name of the `each` that wrote it, if one did.
    pub list: Option<Arc<str>>,
    /// The parents that its columns name.
    pub parents: Parents,
    /// Whether it is absent because a newer list lacks it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_left: bool,
}

impl ListPosition {
    /// Records a write: the parents that it sets, and the list that makes it. `keys` are the columns of the row's key.
    /// Returns whether the row may have moved to another list.
    pub(crate) fn record(
        &mut self,
        parents: &Parents,
        list: Option<&Arc<str>>,
        keys: &[String],
        extent: &AllowedChanges<'_>,
    ) -> bool {
        let is_written =
            |name: &str| keys.iter().any(|key| key == name) || extent.columns.contains(&name);
        let has_new_parent = self.set_parents(parents, is_written);
        let has_new_list = list.is_some()
            && self.list.as_ref() != list
            && (extent.decides_presence || self.list.is_none());
        if has_new_list {
            self.list = list.cloned();
        }
        has_new_parent || has_new_list
    }

    /// Takes those of `parents` whose columns are written. Returns whether one of them is new.
    pub(crate) fn set_parents(
        &mut self,
        parents: &Parents,
        is_written: impl Fn(&str) -> bool,
    ) -> bool {
        let written = || parents.iter().filter(|(column, _)| is_written(column));
        let new = written()
            .filter(|(column, digest)| self.parents.get(*column) != Some(digest))
            .count();
        if new == parents.len() && self.parents.is_empty() {
            self.parents = parents.clone();
        } else if new > 0 {
            Arc::make_mut(&mut self.parents)
                .extend(written().map(|(column, digest)| (column.clone(), digest.clone())));
        }
        new > 0
    }
}

/// The JSON of a [`SharedRow`]. Origins are indexes into `events`.
#[derive(Serialize, Deserialize)]
struct StoredSharedRow {
    events: Vec<Arc<Origin>>,
    row: RowOrigins<usize>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    waiting: BTreeSet<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    child: Option<ListPosition>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    reports: Vec<PaymentUpdate<usize>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    highest_key: Option<HighestKey>,
}

impl TryFrom<StoredSharedRow> for SharedRow {
    type Error = DecodeError;

    fn try_from(stored: StoredSharedRow) -> Result<Self, DecodeError> {
        let reported = stored.reports.iter().map(|report| report.origin);
        check_indexes(
            stored.row.events().copied().chain(reported),
            stored.events.len(),
        )?;
        let report = |report: &PaymentUpdate<usize>| {
            report.with_origin(stored.events[report.origin].clone())
        };
        Ok(Self {
            payments: PaymentHistory(stored.reports.iter().map(report).collect()),
            origins: stored.row.map(|index| stored.events.get(*index).cloned()),
            waiting: stored.waiting,
            highest_key: stored.highest_key,
            list_position: stored.child.unwrap_or_default(),
        })
    }
}

impl From<&SharedRow> for StoredSharedRow {
    fn from(shared: &SharedRow) -> Self {
        let mut events = Vec::new();
        let mut index = |origin: &Arc<Origin>| {
            events
                .iter()
                .position(|known| known == origin)
                .unwrap_or_else(|| {
                    events.push(origin.clone());
                    events.len() - 1
                })
        };
        let row = shared.origins.map(|origin| Some(index(origin)));
        let reports = shared
            .payments
            .0
            .iter()
            .map(|report| report.with_origin(index(&report.origin)))
            .collect();
        Self {
            events,
            row,
            reports,
            waiting: shared.waiting.clone(),
            highest_key: shared.highest_key,
            child: (shared.list_position != ListPosition::default())
                .then(|| shared.list_position.clone()),
        }
    }
}

impl SharedRow {
    /// Returns whether Sekali has deleted it, or it has left its list.
    pub fn is_gone(&self) -> bool {
        self.origins.is_deleted || self.list_position.has_left
    }

    /// Decodes a row.
    pub fn decode(json: &str) -> Result<Self, DecodeError> {
        serde_json::from_str::<StoredSharedRow>(json)?.try_into()
    }

    /// Encodes it for `webhook_origins.origins`.
    pub fn encode(&self) -> String {
        serde_json::to_string(&StoredSharedRow::from(self)).unwrap_or_default()
    }
}

/// What is known about the rows of one parent.
///
/// A row that a list wrote exists as long as its newest upsert is not older than `newest`. If that list had the row, it is
/// that upsert itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedList {
    /// The newest event that had the whole list, or that deleted the parent.
    pub newest: Option<Arc<Origin>>,
    /// The columns of the keys in `rows`.
    pub key: String,
    /// The keys of the rows that a newer list may have to delete.
    pub rows: BTreeSet<KeyValues>,
}

/// Rows of a list that have one state. It is stored once, with the list, and they need no entries of their own.
#[derive(Debug)]
pub struct AlikeRows {
    /// The state of each.
    pub state: SharedRow,
    /// The columns of their keys.
    pub key: String,
    /// Their keys.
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
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    unlike: BTreeSet<KeyValues>,
}

impl SharedList {
    /// Remembers or forgets a row. `key` has the columns of its key.
    pub fn place(&mut self, key: &str, values: &KeyValues, is_member: bool) {
        if self.key != key {
            key.clone_into(&mut self.key);
            self.rows.clear();
        }
        if !is_member {
            self.rows.remove(values);
        } else if !self.rows.contains(values) {
            self.rows.insert(values.clone());
        }
    }

    /// Returns whether it remembers a row.
    pub fn has(&self, key: &str, values: &KeyValues) -> bool {
        self.key == key && self.rows.contains(values)
    }

    /// Decodes a list.
    pub fn decode(json: &str) -> Result<(Self, Option<AlikeRows>), DecodeError> {
        let stored: StoredList<'_> = serde_json::from_str(json)?;
        let state = stored.alike.map(SharedRow::try_from).transpose()?;
        let alike = state.map(|state| AlikeRows {
            state,
            key: stored.key.to_string(),
            rows: &*stored.rows - &stored.unlike,
        });
        let list = Self {
            newest: stored.newest,
            key: stored.key.into_owned(),
            rows: stored.rows.into_owned(),
        };
        Ok((list, alike))
    }

    /// Encodes it for `webhook_origins.origins`. `alike` is a state, and the keys of those of its rows that have it.
    pub fn encode(&self, alike: Option<(&SharedRow, &BTreeSet<&KeyValues>)>) -> String {
        let alike = alike.filter(|(_, rows)| !rows.is_empty());
        let is_unlike = |row: &&KeyValues| alike.is_some_and(|(_, rows)| !rows.contains(row));
        let stored = StoredList {
            newest: self.newest.clone(),
            key: Cow::Borrowed(&self.key),
            rows: Cow::Borrowed(&self.rows),
            alike: alike.map(|(state, _)| state.into()),
            unlike: self.rows.iter().filter(is_unlike).cloned().collect(),
        };
        serde_json::to_string(&stored).unwrap_or_default()
    }
}

/// Checks that JSON is that of a row or a list.
pub fn check(json: &str) -> Result<(), DecodeError> {
    SharedRow::decode(json)
        .map(drop)
        .or_else(|_| SharedList::decode(json).map(drop))
}

/// Replaces origins in the JSON of a row or a list. Returns `None` if `replace` takes none of them.
///
/// With `forgets_rows`, a list whose newest event is replaced loses the keys of its rows.
pub fn replace_origins(
    json: &str,
    replace: impl Fn(&Origin) -> Option<Origin>,
    forgets_rows: bool,
) -> Result<Option<String>, DecodeError> {
    let replace_all = |origins: &mut [Arc<Origin>]| {
        let replaced = origins
            .iter_mut()
            .filter_map(|origin| replace(origin).map(|new| *origin = Arc::new(new)));
        replaced.count() > 0
    };
    if let Ok(mut row) = serde_json::from_str::<StoredSharedRow>(json) {
        let replaced = replace_all(&mut row.events).then(|| serde_json::to_string(&row));
        return Ok(replaced.transpose()?);
    }
    let mut list: StoredList<'_> = serde_json::from_str(json)?;
    let had_newest = replace_all(list.newest.as_mut_slice());
    let had_rows = list
        .alike
        .as_mut()
        .is_some_and(|alike| replace_all(&mut alike.events));
    if had_newest && forgets_rows {
        list = StoredList {
            newest: list.newest,
            ..StoredList::default()
        };
    }
    let replaced = (had_newest || had_rows).then(|| serde_json::to_string(&list));
    Ok(replaced.transpose()?)
}
