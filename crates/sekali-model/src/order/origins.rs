//! Tracks the origin of each column: the event that set its value. Pure.
//!
//! Each column has the newest value that any event gave it. By default, its origin is the newest event that wrote the
//! row, and that event is the entity's last. Only exceptions are stored, so nothing is stored if the last event set
//! every column.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Position;

/// The index of an event in [`Origins`], or `None` if no event gave the value.
type Origin = Option<usize>;

/// The origins of one entity's columns.
#[derive(Debug, Default)]
pub struct Origins {
    events: Vec<Position>,
    /// The origin of the tables that are not listed.
    rest: Origin,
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

/// The JSON in `webhook_entities.origins`. The first event is the entity's last.
#[derive(Serialize, Deserialize)]
struct StoredOrigins {
    /// Version, time, rank and id.
    events: Vec<(Option<i64>, Option<i64>, i64, String)>,
    rest: Origin,
    tables: BTreeMap<String, RowOrigins>,
}

/// The event that is being applied. Entry `i` is true if it is newer than the known event `i`.
pub struct IncomingEvent(Vec<bool>);

impl IncomingEvent {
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
    pub fn read(text: Option<&str>, last: Option<&Position>) -> Self {
        text.and_then(|text| serde_json::from_str::<StoredOrigins>(text).ok())
            .map(
                |StoredOrigins {
                     events,
                     rest,
                     tables,
                 }| Self {
                    events: events
                        .into_iter()
                        .map(|(version, occurred_at, rank, event_id)| Position {
                            version,
                            occurred_at,
                            rank,
                            event_id,
                        })
                        .collect(),
                    rest,
                    tables,
                },
            )
            // A reset, or a node of an earlier release, changes the position without updating the origins.
            .filter(|origins| origins.events.first() == last)
            .unwrap_or_else(|| Self {
                events: last.cloned().into_iter().collect(),
                rest: last.map(|_| 0),
                tables: BTreeMap::new(),
            })
    }

    /// Returns the JSON to store, if any is needed. `kept` names all tables that the source maintains.
    pub fn write<'t>(
        mut self,
        last: &Position,
        mut kept: impl Iterator<Item = &'t str>,
    ) -> Option<String> {
        let mut used = vec![last];
        let mut renumber = |origin: Origin| {
            let event = self.events.get(origin?)?;
            Some(
                used.iter()
                    .position(|known| *known == event)
                    .unwrap_or_else(|| {
                        used.push(event);
                        used.len() - 1
                    }),
            )
        };
        let rest = if kept.all(|table| self.tables.contains_key(table)) {
            Some(0)
        } else {
            renumber(self.rest)
        };
        self.tables.retain(|_, row| {
            for origin in row.older.values_mut().chain([&mut row.newest]) {
                *origin = renumber(*origin);
            }
            row.newest != rest || !row.older.is_empty()
        });
        if rest == Some(0) && self.tables.is_empty() {
            return None;
        }
        let events = used
            .iter()
            .map(|at| (at.version, at.occurred_at, at.rank, at.event_id.clone()))
            .collect();
        serde_json::to_string(&StoredOrigins {
            events,
            rest,
            tables: self.tables,
        })
        .ok()
    }

    /// Returns the events that a new one is compared with. After [`Self::read`], the first is the entity's last.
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
        let own = Some(event.0.len());
        let row = self.tables.entry(table.to_owned()).or_insert(RowOrigins {
            newest: self.rest,
            ..RowOrigins::default()
        });
        if event.overwrites(row.newest) {
            row.older = mapped
                .iter()
                .filter(|column| !replaces(column))
                .map(|column| {
                    (
                        column.clone(),
                        row.older.get(column).copied().unwrap_or(row.newest),
                    )
                })
                .filter(|(_, origin)| *origin != own)
                .collect();
            row.newest = own;
            return WriteExtent::Row;
        }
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
        std::iter::once(row.map_or(self.rest, |row| row.newest))
            .chain(row.into_iter().flat_map(|row| row.older.values().copied()))
            .map(|origin| self.events.get(origin?))
    }

    /// Returns the event that set a column.
    pub fn of_column(&self, table: &str, column: &str) -> Option<&Position> {
        let origin = self.tables.get(table).map_or(self.rest, |row| {
            row.older.get(column).copied().unwrap_or(row.newest)
        });
        self.events.get(origin?)
    }

    /// Replaces the origins of the tables that `other` lists.
    pub fn adopt(&mut self, other: Self) {
        let offset = self.events.len();
        self.events.extend(other.events);
        for (table, mut row) in other.tables {
            for index in row.older.values_mut().chain([&mut row.newest]).flatten() {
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
        let mut origins = Origins::read(text, Some(&at(version - 1)));
        let event = origins.add(at(version), vec![true; origins.events().len()]);
        origins.assign(
            &event,
            "people",
            &["email".into(), "name".into()],
            |column| columns.contains(&column),
        );
        origins.write(&at(version), ["people"].into_iter())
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

    #[test]
    fn origins_that_an_older_node_left_behind_are_dropped() {
        let origins = Origins::read(next(None, 2, &["name"]).as_deref(), Some(&at(7)));
        assert!(origins.of_table("people").eq([Some(&at(7))]));
    }
}
