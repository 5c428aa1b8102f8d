//! The origins of the rows that one entity writes, as `webhook_entities.origins` stores them.
//!
//! They decide about the entity's own rows. They are kept for its other rows too, since older nodes know no other order.
//!
//! By default, a column's origin is the newest event that wrote the row, and that event is the entity's last. Only exceptions
//! are stored, so nothing is stored if the last event set every column.
//!
//! # Example
//!
//! The table `people` has the columns `name` and `email`. Three events of one entity arrive in this order:
//!
//! | event | has             | may write | origin of `name` | origin of `email` |
//! | ----- | --------------- | --------- | ---------------- | ----------------- |
//! | `e1`  | `name`, `email` | the row   | `e1`             | `e1`              |
//! | `e3`  | `name`          | the row   | `e3`             | `e1`              |
//! | `e2`  | `name`, `email` | `email`   | `e3`             | `e2`              |
//!
//! After `e1` nothing is stored. After `e2` the entity has the JSON below, in which origins are indexes into `events`.
//! `e1` is no longer the origin of anything, so it is left out.
//!
//! ```json
//! {
//!   "events": [[3, null, 0, "e3"], [2, null, 0, "e2"]],
//!   "rest": 0,
//!   "tables": { "people": { "newest": 0, "older": { "email": 1 } } }
//! }
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_model::order::Position;
use serde::{Deserialize, Serialize};

use super::json::{DecodeError, check_indexes};
use crate::rules::row::{AllowedChanges, RowChange, RowOrigins};

/// The index of an event in [`EntityOrigins`], or `None` if no event gave the value.
type EventIndex = Option<usize>;

/// The entity's last event, which comes first in stored origins.
const LAST: EventIndex = Some(0);

/// The origins of one entity's columns.
#[derive(Clone, Debug, Default)]
pub struct EntityOrigins {
    events: Vec<Position>,
    /// The row of each table that is not listed.
    unlisted: TableRow,
    tables: BTreeMap<String, TableRow>,
    /// The tables whose rows have origins of their own, each with the newest event that wrote it before they had.
    ///
    /// An older node drops this field when it applies an event, so that all events up to its own count as unrecorded again.
    shared: BTreeMap<String, EventIndex>,
    /// When the entity was last reset.
    pub epoch: Option<i64>,
    /// The newest event that a sender has sent. It is only stored while the entity's last event is an imported object.
    pub last_sent: Option<Position>,
}

/// The origins of the row in one table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct TableRow {
    /// The newest event that wrote or deleted the row.
    newest: EventIndex,
    /// The origins of the columns that `newest` did not set.
    older: BTreeMap<Arc<str>, EventIndex>,
    presence: EventIndex,
    is_deleted: bool,
    /// The newest delete. It is the origin of the columns that only other sources write.
    wiped: EventIndex,
}

impl TableRow {
    fn all_from(origin: EventIndex, is_deleted: bool) -> Self {
        Self {
            newest: origin,
            older: BTreeMap::new(),
            presence: origin,
            is_deleted: is_deleted && origin.is_some(),
            wiped: if is_deleted { origin } else { None },
        }
    }

    fn iter_mut(&mut self) -> impl Iterator<Item = &mut EventIndex> {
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
    /// Whether the rows of unlisted tables are deleted, if the entity's tombstone does not say so.
    #[serde(skip_serializing_if = "Option::is_none")]
    rest_deleted: Option<bool>,
    tables: BTreeMap<String, StoredOwnRow>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    shared: BTreeMap<String, EventIndex>,
    #[serde(skip_serializing_if = "Option::is_none")]
    epoch: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_sent: Option<StoredPosition>,
}

#[derive(Serialize, Deserialize)]
struct StoredOwnRow {
    newest: EventIndex,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    older: BTreeMap<Arc<str>, EventIndex>,
    /// The newest upsert or delete, and whether it is a delete. By default it is `newest`, and the entity's tombstone decides.
    #[serde(skip_serializing_if = "Option::is_none")]
    presence: Option<(EventIndex, bool)>,
    /// The newest delete, if the row was created again after it.
    #[serde(skip_serializing_if = "Option::is_none")]
    wiped: EventIndex,
}

impl StoredOwnRow {
    fn of(row: TableRow, is_deleted: bool) -> Self {
        let usual = TableRow::all_from(row.newest, is_deleted);
        let presence = (row.presence, row.is_deleted);
        Self {
            newest: row.newest,
            older: row.older,
            presence: (presence != (usual.presence, usual.is_deleted)).then_some(presence),
            wiped: if row.is_deleted { None } else { row.wiped },
        }
    }

    fn into_row(self, is_deleted: bool) -> TableRow {
        let usual = TableRow::all_from(self.newest, is_deleted);
        let (presence, is_deleted) = self.presence.unwrap_or((usual.presence, usual.is_deleted));
        TableRow {
            newest: self.newest,
            older: self.older,
            presence,
            is_deleted,
            wiped: if is_deleted { presence } else { self.wiped },
        }
    }
}

/// Version, time, rank and id.
#[derive(Serialize, Deserialize)]
struct StoredPosition(Option<i64>, Option<i64>, i64, String);

impl From<&Position> for StoredPosition {
    fn from(at: &Position) -> Self {
        Self(at.version, at.occurred_at, at.rank, at.event_id.clone())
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

/// Gives events new indexes, in the order of their first use. An event that is no longer an origin gets none.
struct Renumbering<'e> {
    old: &'e [Position],
    new: Vec<&'e Position>,
}

impl Renumbering<'_> {
    fn renumber(&mut self, origin: EventIndex) -> EventIndex {
        let event = self.old.get(origin?)?;
        let known = self.new.iter().position(|known| *known == event);
        known.or_else(|| {
            self.new.push(event);
            Some(self.new.len() - 1)
        })
    }
}

/// The event that is being applied. Entry `i` is true if it is newer than the known event `i`.
pub struct IncomingEvent(Vec<bool>);

impl IncomingEvent {
    /// Returns the event as an origin. It comes directly after the events that it was compared with.
    fn origin(&self) -> usize {
        self.0.len()
    }

    /// Returns whether it may overwrite a value. That includes its own values, since its effects run in sequence.
    pub fn overwrites(&self, origin: &usize) -> bool {
        self.0.get(*origin).is_none_or(|is_newer| *is_newer)
    }
}

impl EntityOrigins {
    /// Decodes the stored origins of an entity whose last event is `last`. `is_deleted` is its tombstone.
    pub fn decode(
        json: Option<&str>,
        last: Option<&Position>,
        is_deleted: bool,
    ) -> Result<Self, DecodeError> {
        // A reset, or a node of an earlier release, changes the position without updating the origins.
        if let (Some(json), Some(last)) = (json, last) {
            let origins = Self::from_json(json, is_deleted)?;
            if origins.events.first() == Some(last) {
                return Ok(origins);
            }
        }
        Ok(Self {
            events: last.cloned().into_iter().collect(),
            unlisted: TableRow::all_from(last.and(LAST), is_deleted),
            ..Self::default()
        })
    }

    fn from_json(json: &str, is_deleted: bool) -> Result<Self, DecodeError> {
        let stored: StoredOrigins = serde_json::from_str(json)?;
        let mut tables: BTreeMap<_, _> = stored
            .tables
            .into_iter()
            .map(|(table, row)| (table, row.into_row(is_deleted)))
            .collect();
        let indexes = tables
            .values_mut()
            .flat_map(TableRow::iter_mut)
            .map(|index| *index)
            .chain(stored.shared.values().copied())
            .chain([stored.unlisted, LAST]);
        check_indexes(indexes.flatten(), stored.events.len())?;
        Ok(Self {
            events: stored.events.into_iter().map(Position::from).collect(),
            unlisted: TableRow::all_from(
                stored.unlisted,
                stored.rest_deleted.unwrap_or(is_deleted),
            ),
            tables,
            shared: stored.shared,
            epoch: stored.epoch,
            last_sent: stored.last_sent.map(Position::from),
        })
    }

    /// Returns stored origins with other ids for their events, or `None` if they cannot be read.
    pub fn rename_events(json: &str, rename: impl Fn(&str) -> String) -> Option<String> {
        let mut stored: StoredOrigins = serde_json::from_str(json).ok()?;
        for StoredPosition(.., event_id) in stored.events.iter_mut().chain(&mut stored.last_sent) {
            *event_id = rename(event_id);
        }
        serde_json::to_string(&stored).ok()
    }

    /// Encodes the origins of an entity whose last event is now `last`. Returns `None` if that event set every column.
    ///
    /// `all_tables` names the tables that the source writes in order.
    pub fn encode<'t>(
        mut self,
        last: &Position,
        is_deleted: bool,
        mut all_tables: impl Iterator<Item = &'t str>,
    ) -> Option<String> {
        let mut events = Renumbering {
            old: &self.events,
            new: vec![last],
        };
        // If every table is listed, any origin will do for the others. The last event costs nothing to store.
        let usual = TableRow::all_from(LAST, is_deleted);
        let unlisted = if all_tables.all(|table| self.tables.contains_key(table)) {
            usual.clone()
        } else {
            TableRow::all_from(
                events.renumber(self.unlisted.newest),
                self.unlisted.is_deleted,
            )
        };
        let origins = self.tables.values_mut().flat_map(TableRow::iter_mut);
        for origin in origins.chain(self.shared.values_mut()) {
            *origin = events.renumber(*origin);
        }
        if !last.is_import() {
            self.last_sent = None;
        }
        // A table is listed only if it differs from the unlisted ones.
        self.tables.retain(|_, row| *row != unlisted);
        if unlisted == usual
            && self.tables.is_empty()
            && self.shared.is_empty()
            && self.epoch.is_none()
            && self.last_sent.is_none()
        {
            return None;
        }
        let stored = StoredOrigins {
            events: events.new.into_iter().map(StoredPosition::from).collect(),
            unlisted: unlisted.newest,
            rest_deleted: (unlisted != TableRow::all_from(unlisted.newest, is_deleted))
                .then_some(unlisted.is_deleted),
            tables: self
                .tables
                .into_iter()
                .map(|(table, row)| (table, StoredOwnRow::of(row, is_deleted)))
                .collect(),
            shared: self.shared,
            epoch: self.epoch,
            last_sent: self.last_sent.as_ref().map(StoredPosition::from),
        };
        serde_json::to_string(&stored).ok()
    }

    /// Returns the events that a new one is compared with. After [`Self::decode`], the first is the entity's last.
    pub fn events(&self) -> &[Position] {
        &self.events
    }

    /// Lists the tables that have origins of their own.
    pub fn named_tables(&self) -> impl Iterator<Item = &str> {
        self.tables.keys().map(String::as_str)
    }

    /// Adds an event. `is_newer` has an entry for each of [`Self::events`].
    pub fn add(&mut self, event: Position, is_newer: Vec<bool>) -> IncomingEvent {
        debug_assert_eq!(is_newer.len(), self.events.len());
        self.events.push(event);
        IncomingEvent(is_newer)
    }

    /// Returns the origins of the row in a table, as indexes into [`Self::events`].
    pub fn row(&self, table: &str) -> RowOrigins<usize> {
        let row = self.tables.get(table).unwrap_or(&self.unlisted);
        RowOrigins {
            newest: row.newest,
            presence: row.presence,
            is_deleted: row.is_deleted,
            rest: row.newest,
            columns: row.older.clone(),
        }
    }

    /// Returns the origins of the row in a table, for the events of any source. The entity's own source writes only `mapped`.
    pub fn row_for_all(&self, table: &str, mapped: &[String]) -> RowOrigins<usize> {
        let row = self.row(table);
        let columns = mapped
            .iter()
            .map(|name| (Arc::from(&**name), row.of_column(name).copied()));
        RowOrigins {
            rest: self.wiped(table),
            columns: columns.collect(),
            ..row
        }
    }

    fn wiped(&self, table: &str) -> EventIndex {
        self.tables.get(table).unwrap_or(&self.unlisted).wiped
    }

    /// Replaces the origins of the row in a table. Only the `mapped` columns can have another origin than its newest event.
    fn set_row(
        &mut self,
        table: &str,
        mapped: &[String],
        row: &RowOrigins<usize>,
        wiped: EventIndex,
    ) {
        let origins = mapped
            .iter()
            .map(|column| (column, row.of_column(column).copied()));
        let stored = TableRow {
            newest: row.newest,
            older: origins
                .filter(|(_, origin)| *origin != row.newest)
                .map(|(column, origin)| (Arc::from(&**column), origin))
                .collect(),
            presence: row.presence,
            is_deleted: row.is_deleted,
            wiped,
        };
        self.tables.insert(table.to_owned(), stored);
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

    /// Records an event as the origin of what it wrote in a table. Returns whether it became the origin of anything.
    pub fn record(
        &mut self,
        event: &IncomingEvent,
        table: &str,
        mapped: &[String],
        extent: &AllowedChanges<'_>,
    ) -> bool {
        let mut row = self.row(table);
        let overwrites = |origin: &usize| event.overwrites(origin);
        if !extent.takes_rest
            && mapped
                .iter()
                .all(|name| extent.columns.contains(&name.as_str()))
        {
            // Usually it has written every column, and none has to be listed.
            row.record(
                &event.origin(),
                overwrites,
                &AllowedChanges {
                    columns: Vec::new(),
                    ..*extent
                },
            );
            row.rest = Some(event.origin());
            row.columns.clear();
        } else {
            row.record(&event.origin(), overwrites, extent);
        }
        let wiped = self.wiped(table);
        let wipes = extent.change == RowChange::Delete
            && wiped.is_none_or(|origin| event.overwrites(&origin));
        self.set_row(
            table,
            mapped,
            &row,
            if wipes { Some(event.origin()) } else { wiped },
        );
        wipes || !extent.is_superseded()
    }

    /// Replaces the origins of the row in a table with those that a rebuild found.
    pub fn replace(&mut self, table: &str, mapped: &[String], row: &RowOrigins<Position>) {
        let row = row.map(|position| {
            self.events.push(position.clone());
            Some(self.events.len() - 1)
        });
        self.set_row(table, mapped, &row, row.rest);
    }

    /// Returns whether each of the entity's writes to a table is recorded with its row.
    pub fn is_shared(&self, table: &str) -> bool {
        self.shared.contains_key(table)
    }

    /// Notes that from now on, the entity's writes to a table are recorded with their rows.
    pub fn share(&mut self, table: &str) {
        if !self.is_shared(table) {
            self.shared.insert(table.to_owned(), self.row(table).newest);
        }
    }

    /// Notes that the entity wrote a table without recording it with a row.
    pub fn unshare(&mut self, table: &str) {
        self.shared.remove(table);
    }

    /// Returns whether an event is newer than all of the entity's writes to a table that no row has recorded.
    pub fn is_newer_than_entity_only_writes(&self, event: &IncomingEvent, table: &str) -> bool {
        let newest = self.tables.get(table).unwrap_or(&self.unlisted).newest;
        let unrecorded = self.shared.get(table).copied().unwrap_or(newest);
        unrecorded.is_none_or(|origin| event.overwrites(&origin))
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
        let extent = origins.allowed_changes(event, "people", change, columns);
        origins.record(event, "people", &mapped(), &extent);
        extent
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
        let extent = write(&mut origins, &late, RowChange::Upsert, &["email", "name"]);
        assert_eq!(
            (extent.decides_presence, extent.columns),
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
