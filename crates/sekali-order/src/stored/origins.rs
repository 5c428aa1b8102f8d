//! The origins of the rows that one entity writes, as `webhook_entities.origins` stores them.
//!
//! An entity has one set of origins for each table. They decide what an event may write to the
//! entity's own rows. They are kept up to date for its shared rows too, because handlers and
//! statements without a key have no other order.
//!
//! Usually the entity's last event has written every column of every table. That is the default,
//! and nothing is stored for it. The JSON lists only the exceptions: a table that the last event
//! did not write, or a column that has an older origin than its row.
//!
//! # Example
//!
//! The table `people` has the columns `name` and `email`.
//! Three events of one entity arrive in this order:
//!
//! | event | has             | may write | origin of `name` | origin of `email` |
//! | ----- | --------------- | --------- | ---------------- | ----------------- |
//! | `e1`  | `name`, `email` | the row   | `e1`             | `e1`              |
//! | `e3`  | `name`          | the row   | `e3`             | `e1`              |
//! | `e2`  | `name`, `email` | `email`   | `e3`             | `e2`              |
//!
//! After `e1` nothing is stored. After `e2` the entity has the JSON below, in which origins are
//! indexes into `events`. `e1` is no longer the origin of anything, so it is left out.
//!
//! ```json
//! {
//!   "events": [[3, null, 0, "e3"], [2, null, 0, "e2"]],
//!   "rest": 0,
//!   "tables": { "people": { "newest": 0, "older": { "email": 1 } } }
//! }
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sekali_model::order::Position;
use serde::{Deserialize, Serialize};

use super::json::{DecodeError, check_indexes};
use crate::rules::row::{AllowedChanges, RowChange, RowOrigins};

/// The index of an event in [`EntityOrigins`], or `None` if no event gave the value.
type EventIndex = Option<usize>;

/// The index of the entity's last event, which comes first in stored origins.
const LAST: EventIndex = Some(0);

/// The origins of one entity's columns.
#[derive(Clone, Debug, Default)]
pub struct EntityOrigins {
    /// The events that the origins refer to.
    events: Vec<Position>,
    /// The origins of the row in each table that is not in `tables`.
    unlisted: TableRow,
    tables: BTreeMap<String, TableRow>,
    /// The tables in which the entity's writes are also recorded with their rows.
    /// Each has the newest entity-only write from before that.
    ///
    /// Without this field, all writes up to the last event count as entity-only.
    shared: BTreeMap<String, EventIndex>,
    /// When the entity was last reset, in milliseconds UTC.
    pub epoch_ms: Option<i64>,
    /// The newest event that came from the sender.
    /// It is only stored while the entity's last event is an imported object.
    pub last_sent: Option<Position>,
}

/// The origins of the row in one table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct TableRow {
    /// The newest event that wrote or deleted the row.
    newest: EventIndex,
    /// The origins of the columns that `newest` did not set.
    older: BTreeMap<Arc<str>, EventIndex>,
    /// The newest event that decided whether the row exists.
    presence: EventIndex,
    /// Whether that event deleted the row.
    is_deleted: bool,
    /// The newest delete. It is the origin of the columns that only other sources write.
    wiped: EventIndex,
}

impl TableRow {
    /// Returns the origins of a row that one event wrote in full, or deleted.
    fn all_from(origin: EventIndex, is_deleted: bool) -> Self {
        Self {
            newest: origin,
            older: BTreeMap::new(),
            presence: origin,
            is_deleted: is_deleted && origin.is_some(),
            wiped: if is_deleted { origin } else { None },
        }
    }

    /// Lists all event indexes in the row.
    fn indexes_mut(&mut self) -> impl Iterator<Item = &mut EventIndex> {
        self.older
            .values_mut()
            .chain([&mut self.newest, &mut self.presence, &mut self.wiped])
    }
}

/// The JSON in `webhook_entities.origins`. The first event is the entity's last.
#[derive(Serialize, Deserialize)]
struct StoredOrigins {
    events: Vec<StoredPosition>,
    #[serde(rename = "rest")]
    unlisted: EventIndex,
    /// Whether the rows of unlisted tables are deleted.
    /// It is only stored if that differs from the entity's tombstone.
    #[serde(skip_serializing_if = "Option::is_none")]
    rest_deleted: Option<bool>,
    tables: BTreeMap<String, StoredOwnRow>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    shared: BTreeMap<String, EventIndex>,
    /// When the entity was last reset, in milliseconds UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    epoch: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_sent: Option<StoredPosition>,
}

/// The JSON of a [`TableRow`], without the fields that have their default values.
#[derive(Serialize, Deserialize)]
struct StoredOwnRow {
    newest: EventIndex,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    older: BTreeMap<Arc<str>, EventIndex>,
    /// The newest upsert or delete, and whether it is a delete.
    /// By default it is `newest`, and the entity's tombstone decides.
    #[serde(skip_serializing_if = "Option::is_none")]
    presence: Option<(EventIndex, bool)>,
    /// The newest delete, if the row was created again after it.
    #[serde(skip_serializing_if = "Option::is_none")]
    wiped: EventIndex,
}

impl StoredOwnRow {
    /// Leaves out what follows from the row's newest event and from the entity's tombstone.
    fn from_row(row: TableRow, is_tombstone: bool) -> Self {
        let default = TableRow::all_from(row.newest, is_tombstone);
        let has_default_presence =
            row.presence == default.presence && row.is_deleted == default.is_deleted;

        Self {
            newest: row.newest,
            older: row.older,
            presence: if has_default_presence {
                None
            } else {
                Some((row.presence, row.is_deleted))
            },
            // While the row is deleted, its newest delete is `presence`.
            wiped: if row.is_deleted { None } else { row.wiped },
        }
    }

    /// Fills in what [`Self::from_row`] has left out.
    fn into_row(self, is_tombstone: bool) -> TableRow {
        let default = TableRow::all_from(self.newest, is_tombstone);
        let (presence, is_deleted) = self
            .presence
            .unwrap_or((default.presence, default.is_deleted));

        TableRow {
            newest: self.newest,
            older: self.older,
            presence,
            is_deleted,
            wiped: if is_deleted { presence } else { self.wiped },
        }
    }
}

/// The JSON of a [`Position`]: an array of the version, the time in nanoseconds, the rank and the
/// event id.
#[derive(Serialize, Deserialize)]
struct StoredPosition(Option<i64>, Option<i64>, i64, String);

impl From<&Position> for StoredPosition {
    fn from(position: &Position) -> Self {
        Self(
            position.version,
            position.occurred_at,
            position.rank,
            position.event_id.clone(),
        )
    }
}

impl From<StoredPosition> for Position {
    fn from(StoredPosition(version, occurred_at, rank, event_id): StoredPosition) -> Self {
        Self {
            version,
            occurred_at,
            rank,
            event_id,
        }
    }
}

/// Gives events new indexes, in the order of their first use.
/// That drops the events which are no longer the origin of anything.
struct Renumbering<'e> {
    old: &'e [Position],
    new: Vec<&'e Position>,
}

impl Renumbering<'_> {
    /// Returns the new index of the event that had the index `origin`.
    fn renumber(&mut self, origin: EventIndex) -> EventIndex {
        let event = self.old.get(origin?)?;
        if let Some(index) = self.new.iter().position(|known| *known == event) {
            return Some(index);
        }

        self.new.push(event);
        Some(self.new.len() - 1)
    }
}

/// The event that is being applied, compared with the events that its entity's origins refer to.
pub struct IncomingEvent {
    /// For the index of each of those events, whether the incoming event is newer.
    is_newer: Vec<bool>,
}

impl IncomingEvent {
    /// Returns the event's own index. It comes directly after the events that it was compared with.
    fn index(&self) -> usize {
        self.is_newer.len()
    }

    /// Returns whether the event may overwrite a value of the event with this index.
    ///
    /// It may always overwrite its own values, because its effects run in sequence.
    pub fn overwrites(&self, origin: &usize) -> bool {
        let is_own_value = *origin >= self.index();
        is_own_value || self.is_newer[*origin]
    }

    /// Sets whether the event may overwrite the values of the event with this index.
    pub(crate) fn set_overwrites(&mut self, origin: usize, overwrites: bool) {
        self.is_newer[origin] = overwrites;
    }
}

impl EntityOrigins {
    /// Decodes the stored origins of an entity whose last event is `last`.
    /// `is_tombstone` says whether the entity is deleted.
    pub fn decode(
        json: Option<&str>,
        last: Option<&Position>,
        is_tombstone: bool,
    ) -> Result<Self, DecodeError> {
        // A reset changes the position without updating the origins. So the JSON only counts if it
        // starts with the entity's last event.
        //
        // Example: the JSON was stored with version 2, and the position has since become version 7.
        // Version 7 counts as the origin of every column.
        if let Some(json) = json
            && let Some(last) = last
        {
            let origins = Self::from_json(json, is_tombstone)?;
            if origins.events.first() == Some(last) {
                return Ok(origins);
            }
        }

        // By default, the last event wrote everything.
        let origin = if last.is_some() { LAST } else { None };
        Ok(Self {
            events: last.cloned().into_iter().collect(),
            unlisted: TableRow::all_from(origin, is_tombstone),
            ..Self::default()
        })
    }

    fn from_json(json: &str, is_tombstone: bool) -> Result<Self, DecodeError> {
        let stored: StoredOrigins = serde_json::from_str(json)?;
        let mut tables: BTreeMap<_, _> = stored
            .tables
            .into_iter()
            .map(|(table, row)| (table, row.into_row(is_tombstone)))
            .collect();

        // Other code indexes `events` without a check, so damaged JSON has to fail here.
        let indexes = tables
            .values_mut()
            .flat_map(TableRow::indexes_mut)
            .map(|index| *index)
            .chain(stored.shared.values().copied())
            .chain([stored.unlisted, LAST]);
        check_indexes(indexes.flatten(), stored.events.len())?;

        let is_unlisted_deleted = stored.rest_deleted.unwrap_or(is_tombstone);
        Ok(Self {
            events: stored.events.into_iter().map(Position::from).collect(),
            unlisted: TableRow::all_from(stored.unlisted, is_unlisted_deleted),
            tables,
            shared: stored.shared,
            epoch_ms: stored.epoch,
            last_sent: stored.last_sent.map(Position::from),
        })
    }

    /// Replaces the event ids in stored origins, as an erasure does.
    /// Returns `None` if the JSON cannot be read.
    pub fn rename_events(json: &str, rename: impl Fn(&str) -> String) -> Option<String> {
        let mut stored: StoredOrigins = serde_json::from_str(json).ok()?;
        for StoredPosition(.., event_id) in stored.events.iter_mut().chain(&mut stored.last_sent) {
            *event_id = rename(event_id);
        }
        serde_json::to_string(&stored).ok()
    }

    /// Encodes the origins of an entity whose last event is now `last`.
    /// Returns `None` if they are the default, which is not stored.
    ///
    /// `all_tables` names the tables that the source writes in order.
    pub fn encode<'t>(
        mut self,
        last: &Position,
        is_tombstone: bool,
        mut all_tables: impl Iterator<Item = &'t str>,
    ) -> Option<String> {
        let mut events = Renumbering {
            old: &self.events,
            new: vec![last],
        };

        // If all of the source's tables are listed, any origin will do for the unlisted ones.
        // The default costs nothing to store.
        let default_row = TableRow::all_from(LAST, is_tombstone);
        let are_all_listed = all_tables.all(|table| self.tables.contains_key(table));
        let unlisted = if are_all_listed {
            default_row.clone()
        } else {
            let newest = events.renumber(self.unlisted.newest);
            TableRow::all_from(newest, self.unlisted.is_deleted)
        };

        let indexes = self.tables.values_mut().flat_map(TableRow::indexes_mut);
        for index in indexes.chain(self.shared.values_mut()) {
            *index = events.renumber(*index);
        }

        // Leave out whatever the reader can infer.
        // Unless the last event is imported, it is also the last one that the sender sent.
        self.tables.retain(|_, row| *row != unlisted);
        if !last.is_import() {
            self.last_sent = None;
        }
        let is_default = unlisted == default_row
            && self.tables.is_empty()
            && self.shared.is_empty()
            && self.epoch_ms.is_none()
            && self.last_sent.is_none();
        if is_default {
            return None;
        }

        let follows_tombstone = unlisted == TableRow::all_from(unlisted.newest, is_tombstone);
        let stored = StoredOrigins {
            events: events.new.into_iter().map(StoredPosition::from).collect(),
            unlisted: unlisted.newest,
            rest_deleted: if follows_tombstone {
                None
            } else {
                Some(unlisted.is_deleted)
            },
            tables: self
                .tables
                .into_iter()
                .map(|(table, row)| (table, StoredOwnRow::from_row(row, is_tombstone)))
                .collect(),
            shared: self.shared,
            epoch: self.epoch_ms,
            last_sent: self.last_sent.as_ref().map(StoredPosition::from),
        };
        serde_json::to_string(&stored).ok()
    }

    /// Returns the events that a new event has to be compared with.
    /// After [`Self::decode`], the first is the entity's last event.
    pub fn events(&self) -> &[Position] {
        &self.events
    }

    /// Adds the event that is being applied.
    /// `is_newer` says for each of [`Self::events`] whether the new event is newer.
    pub fn add(&mut self, event: Position, is_newer: Vec<bool>) -> IncomingEvent {
        debug_assert_eq!(is_newer.len(), self.events.len());
        self.events.push(event);
        IncomingEvent { is_newer }
    }

    fn table_row(&self, table: &str) -> &TableRow {
        self.tables.get(table).unwrap_or(&self.unlisted)
    }

    /// Records that the events with these indexes have never written a table.
    pub(crate) fn forget(&mut self, table: &str, mapped: &[String], events: &BTreeSet<usize>) {
        let keep = |origin: &usize| Some(*origin).filter(|origin| !events.contains(origin));
        let wiped = self.table_row(table).wiped.as_ref().and_then(keep);
        self.set_row(table, mapped, &self.row(table).map(keep), wiped);
    }

    /// Returns the origins of the row in a table, as indexes into [`Self::events`].
    pub fn row(&self, table: &str) -> RowOrigins<usize> {
        let row = self.table_row(table);
        RowOrigins {
            newest: row.newest,
            presence: row.presence,
            is_deleted: row.is_deleted,
            rest: row.newest,
            columns: row.older.clone(),
        }
    }

    /// Returns the origins of the row in a table, in a form that events of any source can be
    /// compared with.
    ///
    /// [`Self::row`] takes the newest event for the origin of every column that is not listed. But
    /// the entity's source writes only the `mapped` columns, and changes the others only by
    /// deleting the row.
    ///
    /// Example: a customer's source maps `name`, and another source maps `plan`. A customer's
    /// upsert is not the origin of `plan`, so an older event of the other source may still write
    /// it.
    pub fn row_for_all(&self, table: &str, mapped: &[String]) -> RowOrigins<usize> {
        let row = self.row(table);
        let columns = mapped
            .iter()
            .map(|name| (Arc::from(name.as_str()), row.of_column(name).copied()))
            .collect();

        RowOrigins {
            rest: self.table_row(table).wiped,
            columns,
            ..row
        }
    }

    /// Replaces the origins of the row in a table.
    /// Only the `mapped` columns can have another origin than the row's newest event.
    fn set_row(
        &mut self,
        table: &str,
        mapped: &[String],
        row: &RowOrigins<usize>,
        wiped: EventIndex,
    ) {
        let mut older = BTreeMap::new();
        for column in mapped {
            let origin = row.of_column(column).copied();
            if origin != row.newest {
                older.insert(Arc::from(column.as_str()), origin);
            }
        }

        let table_row = TableRow {
            newest: row.newest,
            older,
            presence: row.presence,
            is_deleted: row.is_deleted,
            wiped,
        };
        self.tables.insert(table.to_owned(), table_row);
    }

    /// Decides how much of the row in a table an event may write.
    pub fn allowed_changes<'c>(
        &self,
        event: &IncomingEvent,
        table: &str,
        change: RowChange,
        columns: &[&'c str],
    ) -> AllowedChanges<'c> {
        self.row(table)
            .allowed_changes(|origin| event.overwrites(origin), change, columns)
    }

    /// Records an event as the origin of what it wrote in a table.
    /// Returns whether it became the origin of anything.
    pub fn record(
        &mut self,
        event: &IncomingEvent,
        table: &str,
        mapped: &[String],
        allowed: &AllowedChanges<'_>,
    ) -> bool {
        let mut row = self.row(table);
        let overwrites = |origin: &usize| event.overwrites(origin);

        // Usually the event has written every column.
        // It is then cheaper to make it the origin of the rest than to list each column.
        let is_written = |name: &String| allowed.columns.contains(&name.as_str());
        let sets_every_column = !allowed.takes_rest && mapped.iter().all(is_written);
        if sets_every_column {
            let without_columns = AllowedChanges {
                columns: Vec::new(),
                ..*allowed
            };
            row.record(&event.index(), overwrites, &without_columns);
            row.rest = Some(event.index());
            row.columns.clear();
        } else {
            row.record(&event.index(), overwrites, allowed);
        }

        // The newest delete is remembered even if newer events have replaced all mapped columns,
        // because it is still the origin of the columns that only other sources write.
        let wiped_before = self.table_row(table).wiped;
        let is_newest_delete = allowed.change == RowChange::Delete
            && wiped_before.is_none_or(|origin| event.overwrites(&origin));
        let wiped = if is_newest_delete {
            Some(event.index())
        } else {
            wiped_before
        };

        self.set_row(table, mapped, &row, wiped);
        is_newest_delete || !allowed.is_superseded()
    }

    /// Replaces the origins of the row in a table with those that a rebuild found.
    pub fn replace(&mut self, table: &str, mapped: &[String], row: &RowOrigins<Position>) {
        // This may add an event several times. Encoding removes the duplicates.
        let indexed = row.map(|position| {
            self.events.push(position.clone());
            Some(self.events.len() - 1)
        });
        self.set_row(table, mapped, &indexed, indexed.rest);
    }

    /// Returns whether the entity's writes to a table are recorded with their rows too.
    pub fn is_shared(&self, table: &str) -> bool {
        self.shared.contains_key(table)
    }

    /// Notes that from now on, the entity's writes to a table are recorded with their rows too.
    pub fn share(&mut self, table: &str) {
        if !self.is_shared(table) {
            self.shared
                .insert(table.to_owned(), self.table_row(table).newest);
        }
    }

    /// Notes that the entity has made an entity-only write to a table, which no row's entry has
    /// recorded.
    pub fn unshare(&mut self, table: &str) {
        self.shared.remove(table);
    }

    /// Returns whether an event is newer than all of the entity's writes to a table that no row's
    /// entry has recorded.
    ///
    /// If it is, the origins of a shared row are enough to decide about the event.
    /// Otherwise the entity's origins may have to limit it too.
    ///
    /// Example: version 5 was recorded only with the entity. Then version 4 arrives. The shared
    /// row's entry would let it write, but this returns false.
    pub fn is_newer_than_entity_only_writes(&self, event: &IncomingEvent, table: &str) -> bool {
        let newest_entity_only_write = match self.shared.get(table) {
            Some(newest_before_sharing) => *newest_before_sharing,
            None => self.table_row(table).newest,
        };
        newest_entity_only_write.is_none_or(|origin| event.overwrites(&origin))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(version: i64) -> Position {
        Position {
            version: Some(version),
            event_id: format!("e{version}"),
            ..Position::default()
        }
    }

    fn mapped() -> [String; 2] {
        ["email".into(), "name".into()]
    }

    fn write<'c>(
        origins: &mut EntityOrigins,
        event: &IncomingEvent,
        change: RowChange,
        columns: &[&'c str],
    ) -> AllowedChanges<'c> {
        let allowed = origins.allowed_changes(event, "people", change, columns);
        origins.record(event, "people", &mapped(), &allowed);
        allowed
    }

    fn encode(origins: EntityOrigins, version: i64) -> Option<String> {
        origins.encode(&at(version), false, ["people"].into_iter())
    }

    /// Applies the next version, which has these columns.
    fn next(
        text: Option<&str>,
        version: i64,
        change: RowChange,
        columns: &[&str],
    ) -> Option<String> {
        let mut origins = EntityOrigins::decode(text, Some(&at(version - 1)), false).unwrap();
        let event = origins.add(at(version), vec![true; origins.events().len()]);
        write(&mut origins, &event, change, columns);
        encode(origins, version)
    }

    #[test]
    fn only_exceptions_are_stored() {
        let partial = next(None, 2, RowChange::Upsert, &["name"]);
        assert_eq!(
            partial.as_deref(),
            Some(
                r#"{"events":[[2,null,0,"e2"],[1,null,0,"e1"]],"rest":0,"tables":{"people":{"newest":0,"older":{"email":1}}}}"#
            )
        );
        assert_eq!(
            next(partial.as_deref(), 3, RowChange::Upsert, &["email", "name"]),
            None
        );
    }

    /// The example in the module's documentation.
    #[test]
    fn a_late_event_writes_the_columns_that_newer_ones_left_alone() {
        let mut origins = EntityOrigins::decode(None, Some(&at(1)), false).unwrap();
        let newest = origins.add(at(3), vec![true]);
        assert!(write(&mut origins, &newest, RowChange::Upsert, &["name"]).is_whole);
        let stored = encode(origins, 3);

        let mut origins = EntityOrigins::decode(stored.as_deref(), Some(&at(3)), false).unwrap();
        assert_eq!(origins.events(), [at(3), at(1)]);
        let late = origins.add(at(2), vec![false, true]);
        let allowed = write(&mut origins, &late, RowChange::Upsert, &["email", "name"]);
        assert_eq!(
            (allowed.decides_presence, allowed.columns),
            (false, vec!["email"])
        );
        assert_eq!(
            encode(origins, 3).as_deref(),
            Some(
                r#"{"events":[[3,null,0,"e3"],[2,null,0,"e2"]],"rest":0,"tables":{"people":{"newest":0,"older":{"email":1}}}}"#
            )
        );
    }

    #[test]
    fn an_update_is_stored_beside_the_upsert_before_it() {
        let stored = next(None, 2, RowChange::Update, &["email", "name"]);
        let origins = EntityOrigins::decode(stored.as_deref(), Some(&at(2)), false).unwrap();
        let row = origins
            .row("people")
            .map(|index| origins.events()[*index].version);
        assert_eq!((row.newest, row.presence), (Some(2), Some(1)));
    }

    #[test]
    fn origins_that_an_older_node_left_behind_are_dropped() {
        let stored = next(None, 2, RowChange::Upsert, &["name"]);
        let origins = EntityOrigins::decode(stored.as_deref(), Some(&at(7)), false).unwrap();
        assert_eq!(origins.events(), [at(7)]);
        assert_eq!(origins.row("people").of_column("email"), Some(&0));
    }
}
