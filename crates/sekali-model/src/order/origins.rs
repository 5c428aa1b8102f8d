//! Tracks the origin of each column: the event that set its value. Pure.
//!
//! Each column has the newest value that any event gave it. By default, its origin is the newest event that wrote the
//! row, and that event is the entity's last. Only exceptions are stored, so nothing is stored if the last event set
//! every column.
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

use serde::{Deserialize, Serialize};

use super::Position;

/// The index of an event in [`Origins`], or `None` if no event gave the value.
type Origin = Option<usize>;

/// The entity's last event, which comes first in stored origins.
const LAST: Origin = Some(0);

/// The origins of one entity's columns.
#[derive(Debug, Default)]
pub struct Origins {
    events: Vec<Position>,
    /// The origin of every column in the tables that are not listed.
    unlisted: Origin,
    tables: BTreeMap<String, RowOrigins>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct RowOrigins {
    /// The newest event that wrote or deleted the row.
    newest: Origin,
    /// The origins of the columns that `newest` did not set.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    older: BTreeMap<String, Origin>,
}

impl RowOrigins {
    fn of_column(&self, column: &str) -> Origin {
        self.older.get(column).copied().unwrap_or(self.newest)
    }

    fn iter_mut(&mut self) -> impl Iterator<Item = &mut Origin> {
        self.older.values_mut().chain([&mut self.newest])
    }
}

/// The JSON in `webhook_entities.origins`. The first event is the entity's last.
#[derive(Serialize, Deserialize)]
struct StoredOrigins {
    events: Vec<StoredPosition>,
    #[serde(rename = "rest")]
    unlisted: Origin,
    tables: BTreeMap<String, RowOrigins>,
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
    fn renumber(&mut self, origin: Origin) -> Origin {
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
    fn origin(&self) -> Origin {
        Some(self.0.len())
    }

    /// Returns whether it may overwrite a value. That includes its own values, since its effects run in sequence.
    fn overwrites(&self, origin: Origin) -> bool {
        origin
            .and_then(|index| self.0.get(index))
            .is_none_or(|is_newer| *is_newer)
    }
}

/// How much of a row an event may write.
#[derive(Debug, PartialEq, Eq)]
pub enum WriteExtent<'t> {
    /// All its columns, since no newer event wrote the row.
    Row,
    /// These columns only, which may be none.
    Columns(Vec<&'t str>),
}

impl Origins {
    /// Decodes the stored origins of an entity whose last event is `last`.
    pub fn decode(json: Option<&str>, last: Option<&Position>) -> Self {
        json.and_then(|json| serde_json::from_str::<StoredOrigins>(json).ok())
            .map(|stored| Self {
                events: stored.events.into_iter().map(Position::from).collect(),
                unlisted: stored.unlisted,
                tables: stored.tables,
            })
            // A reset, or a node of an earlier release, changes the position without updating the origins.
            .filter(|origins| origins.events.first() == last)
            .unwrap_or_else(|| Self::all_from(last))
    }

    /// Creates the default origins, in which the last event set every column.
    fn all_from(last: Option<&Position>) -> Self {
        Self {
            events: last.cloned().into_iter().collect(),
            unlisted: last.and(LAST),
            tables: BTreeMap::new(),
        }
    }

    /// Encodes the origins of an entity whose last event is now `last`. Returns `None` if that event set every column.
    ///
    /// `all_tables` names the tables that the source writes in order.
    pub fn encode<'t>(
        mut self,
        last: &Position,
        mut all_tables: impl Iterator<Item = &'t str>,
    ) -> Option<String> {
        let mut events = Renumbering {
            old: &self.events,
            new: vec![last],
        };
        // If every table is listed, any origin will do for the others. The last event costs nothing to store.
        let unlisted = if all_tables.all(|table| self.tables.contains_key(table)) {
            LAST
        } else {
            events.renumber(self.unlisted)
        };
        for origin in self.tables.values_mut().flat_map(RowOrigins::iter_mut) {
            *origin = events.renumber(*origin);
        }
        // A table is listed only if it differs from the unlisted ones.
        self.tables
            .retain(|_, row| row.newest != unlisted || !row.older.is_empty());
        if unlisted == LAST && self.tables.is_empty() {
            return None;
        }
        let stored = StoredOrigins {
            events: events.new.into_iter().map(StoredPosition::from).collect(),
            unlisted,
            tables: self.tables,
        };
        serde_json::to_string(&stored).ok()
    }

    /// Returns the events that a new one is compared with. After [`Self::decode`], the first is the entity's last.
    pub fn events(&self) -> &[Position] {
        &self.events
    }

    /// Adds an event. `is_newer` has an entry for each of [`Self::events`].
    pub fn add(&mut self, event: Position, is_newer: Vec<bool>) -> IncomingEvent {
        debug_assert_eq!(is_newer.len(), self.events.len());
        self.events.push(event);
        IncomingEvent(is_newer)
    }

    /// Decides which of a table's `mapped` columns an event may write, and records it as their origin. `replaces`
    /// returns whether the event sets a column.
    pub fn assign<'t>(
        &mut self,
        event: &IncomingEvent,
        table: &str,
        mapped: &'t [String],
        replaces: impl Fn(&str) -> bool,
    ) -> WriteExtent<'t> {
        let own = event.origin();
        let row = self.tables.entry(table.to_owned()).or_insert(RowOrigins {
            newest: self.unlisted,
            ..RowOrigins::default()
        });
        if event.overwrites(row.newest) {
            // The event becomes the row's newest. The columns that it leaves alone keep their origins, as exceptions.
            row.older = mapped
                .iter()
                .filter(|column| !replaces(column) && row.of_column(column) != own)
                .map(|column| (column.clone(), row.of_column(column)))
                .collect();
            row.newest = own;
            return WriteExtent::Row;
        }
        // The event is late. It can only set columns that the row's newest event left alone.
        let mut assigned = Vec::new();
        for column in mapped {
            if let Some(origin) = row.older.get_mut(column)
                && event.overwrites(*origin)
                && replaces(column)
            {
                *origin = own;
                assigned.push(column.as_str());
            }
        }
        WriteExtent::Columns(assigned)
    }

    /// Lists the origins of a table's row, starting with the newest. A column without a value yields `None`.
    pub fn of_table(&self, table: &str) -> impl Iterator<Item = Option<&Position>> {
        let row = self.tables.get(table);
        std::iter::once(row.map_or(self.unlisted, |row| row.newest))
            .chain(row.into_iter().flat_map(|row| row.older.values().copied()))
            .map(|origin| self.events.get(origin?))
    }

    /// Returns the event that set a column.
    pub fn of_column(&self, table: &str, column: &str) -> Option<&Position> {
        let origin = self
            .tables
            .get(table)
            .map_or(self.unlisted, |row| row.of_column(column));
        self.events.get(origin?)
    }

    /// Replaces the origins of the tables that `other` lists.
    pub fn adopt(&mut self, other: Self) {
        let offset = self.events.len();
        self.events.extend(other.events);
        for (table, mut row) in other.tables {
            for index in row.iter_mut().flatten() {
                *index += offset;
            }
            self.tables.insert(table, row);
        }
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

    /// Applies the next version, which has these columns.
    fn next(text: Option<&str>, version: i64, columns: &[&str]) -> Option<String> {
        let mut origins = Origins::decode(text, Some(&at(version - 1)));
        let event = origins.add(at(version), vec![true; origins.events().len()]);
        origins.assign(
            &event,
            "people",
            &["email".into(), "name".into()],
            |column| columns.contains(&column),
        );
        origins.encode(&at(version), ["people"].into_iter())
    }

    #[test]
    fn only_exceptions_are_stored() {
        let partial = next(None, 2, &["name"]);
        assert_eq!(
            partial.as_deref(),
            Some(
                r#"{"events":[[2,null,0,"e2"],[1,null,0,"e1"]],"rest":0,"tables":{"people":{"newest":0,"older":{"email":1}}}}"#
            )
        );
        assert_eq!(next(partial.as_deref(), 3, &["email", "name"]), None);
    }

    /// The example in the module's documentation.
    #[test]
    fn a_late_event_writes_the_columns_that_newer_ones_left_alone() {
        let columns = ["email".to_owned(), "name".to_owned()];
        let mut origins = Origins::decode(None, Some(&at(1)));
        let newest = origins.add(at(3), vec![true]);
        let extent = origins.assign(&newest, "people", &columns, |column| column == "name");
        assert_eq!(extent, WriteExtent::Row);
        let stored = origins.encode(&at(3), ["people"].into_iter());

        let mut origins = Origins::decode(stored.as_deref(), Some(&at(3)));
        assert_eq!(origins.events(), [at(3), at(1)]);
        let late = origins.add(at(2), vec![false, true]);
        let extent = origins.assign(&late, "people", &columns, |_| true);
        assert_eq!(extent, WriteExtent::Columns(vec!["email"]));
        assert_eq!(
            origins.encode(&at(3), ["people"].into_iter()).as_deref(),
            Some(
                r#"{"events":[[3,null,0,"e3"],[2,null,0,"e2"]],"rest":0,"tables":{"people":{"newest":0,"older":{"email":1}}}}"#
            )
        );
    }

    #[test]
    fn origins_that_an_older_node_left_behind_are_dropped() {
        let origins = Origins::decode(next(None, 2, &["name"]).as_deref(), Some(&at(7)));
        assert!(origins.of_table("people").eq([Some(&at(7))]));
    }
}
