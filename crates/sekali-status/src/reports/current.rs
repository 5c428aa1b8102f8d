//! Reads an entity's rows from the user's tables, and names the event that set each value.
//!
//! It covers the tables that upserts write in the order of events. What an event wrote is not
//! stored, so it is extracted from the event's body with the current effects.

use std::collections::HashMap;

use sekali_db::error::Result;
use sekali_db::{Cell, ReadRow, Store};
use sekali_engine::apply::side_paths::stored::plan_rows;
use sekali_engine::store::{ReadPast, decode_origins};
use sekali_model::error::chain;
use sekali_model::event::EntityKey;
use sekali_model::order::Position;
use sekali_model::private::{CLIENT_SECRET, HIDDEN, Private, without_client_secrets};
use sekali_model::timings::Timeout;
use sekali_order::{OrderedTable, RowOrigins};
use sekali_sources::{
    Effect, EventField, FieldRef, PlannedRow, RowEffect, Source, Transition, ValueDefinition,
    ValuePath, WrittenTables,
};
use sekali_verify::ValueSource;

use crate::reports::ReadOrigins;

/// How long to wait for a user's table, which a migration may have locked.
const ROW_TIMEOUT: Timeout = Timeout::seconds(2);

/// An entity as the user's tables have it now.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct CurrentEntity {
    /// Its row in each table.
    pub rows: Vec<CurrentRow>,
    /// Whether its versions are counters, so that a skipped number is a missing event.
    pub has_counted_versions: bool,
    /// Whether its state machine reads a private field.
    pub is_state_private: bool,
}

/// An entity's row in one table.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CurrentRow {
    /// The table.
    pub table: String,
    /// The result of looking for the row. If it was not found, `values` has what the events wrote.
    pub lookup: RowLookup,
    /// The mapped columns, keys first.
    pub values: Vec<CurrentValue>,
}

/// The result of looking for a row.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RowLookup {
    /// The table has the row.
    Found,
    /// The table has no such row.
    Absent,
    /// The row could not be read, for this reason.
    Unreadable(String),
}

/// The value of a column. Private values are replaced by a placeholder.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CurrentValue {
    /// The column.
    pub column: String,
    /// The value, unless it is null.
    pub value: Option<String>,
    /// The id of the event that set it.
    pub event_id: Option<String>,
    /// The sequence number of that event, if it is still stored.
    pub event_seq: Option<i64>,
    /// The value that the event wrote, if the table certainly has a different one.
    pub instead_of: Option<String>,
}

/// An event that is the origin of a value.
struct OriginEvent {
    seq: i64,
    /// The row of each upsert and delete, by the effect's index. `None` if the body is gone.
    rows: Option<Vec<(usize, PlannedRow)>>,
    /// The private values of its body. They are unknown once the body is pruned.
    private: Private,
}

/// Reads an entity's rows, and the origin of each value.
/// A table that cannot be read is not an error.
pub async fn current_entity(
    store: &Store,
    source: &Source,
    entity: &EntityKey,
) -> Result<CurrentEntity> {
    let (state, seqs) = store.read(ReadOrigins(entity.clone())).await?;
    let origins = decode_origins(entity, &state)?;
    let tables = WrittenTables::new(source.effects.iter());
    let events = origin_events(store, source, seqs).await?;

    let mut rows = Vec::new();
    for table in source.ordered_tables() {
        let reader = RowReader {
            source,
            entity,
            table,
            tables: &tables,
            origins: origins
                .row(&table.name)
                .map(|index| origins.events().get(*index)),
            is_shared: state.is_shared || origins.is_shared(&table.name),
            events: &events,
        };
        rows.extend(reader.read(store).await);
    }

    // An event that was applied between the reads would explain any difference.
    // So differences count only if the entity is unchanged.
    let differs = rows
        .iter()
        .flat_map(|row| &row.values)
        .any(|value| value.instead_of.is_some());
    if differs && store.read(ReadOrigins(entity.clone())).await?.0 != state {
        for value in rows.iter_mut().flat_map(|row| &mut row.values) {
            value.instead_of = None;
        }
    }

    Ok(CurrentEntity {
        rows,
        has_counted_versions: source.mapping.counts_changes(),
        is_state_private: is_all_private(source)
            || transitions(source).any(|transition| transition.state.may_read(&source.private)),
    })
}

/// Returns whether the whole body is private.
/// A form is hidden as a whole, and so is the document inside it.
pub(crate) fn is_all_private(source: &Source) -> bool {
    !source.private.is_empty() && source.mapping.decode.document.is_some()
}

/// Reads events and plans the rows that they write. Returns them by event id.
async fn origin_events(
    store: &Store,
    source: &Source,
    mut seqs: Vec<i64>,
) -> Result<HashMap<String, OriginEvent>> {
    let mut found = HashMap::new();
    while !seqs.is_empty() {
        let (events, read_count) = store.read(ReadPast { seqs: seqs.clone() }).await?;
        seqs.drain(..read_count);
        for mut event in events.into_iter().map(|past| past.event) {
            let body = event.body.take();
            let private = source.private_values(body.as_deref().unwrap_or_default());
            let rows = body.map(|body| plan_rows(source, &event, &body));
            found.insert(
                event.position.event_id,
                OriginEvent {
                    seq: event.seq,
                    rows,
                    private,
                },
            );
        }
    }
    Ok(found)
}

fn transitions(source: &Source) -> impl Iterator<Item = &Transition> {
    source.effects.iter().filter_map(Effect::transition)
}

/// Reads an entity's row in one table.
struct RowReader<'a> {
    source: &'a Source,
    entity: &'a EntityKey,
    table: &'a OrderedTable,
    tables: &'a WrittenTables,
    /// The origins among the entity's own events.
    origins: RowOrigins<&'a Position>,
    /// Whether the events of other entities may have written the row, too.
    is_shared: bool,
    events: &'a HashMap<String, OriginEvent>,
}

impl<'a> RowReader<'a> {
    /// Reads the row, and compares each column with what its origin wrote.
    /// Returns `None` if the entity's events do not write the table.
    async fn read(&self, store: &Store) -> Option<CurrentRow> {
        self.origins.newest?;
        self.source.rows_in(&self.table.name).next()?;
        let table = self.table.name.clone();

        let named = match self.key_from_events().or_else(|| self.key_from_entity()) {
            None => Err("no stored event contains the row's key"),
            Some((row, key)) if row.lookups[..key.len()].iter().any(Option::is_some) => {
                Err("the row's key comes from a lookup in another table")
            }
            Some(named) => Ok(named),
        };
        let (row, key) = match named {
            Ok(named) => named,
            Err(why) => {
                let lookup = RowLookup::Unreadable(why.to_owned());
                return Some(CurrentRow {
                    table,
                    lookup,
                    values: Vec::new(),
                });
            }
        };

        let write = self.tables.get(&row.key.shape.table)?.widened(row).clone();
        let names: Vec<String> = write.columns().names().cloned().collect();
        let mut expected = key.clone();
        expected.extend(
            names[key.len()..]
                .iter()
                .map(|name| self.written(name, &key)),
        );
        let read = ReadRow {
            write,
            expected: expected.clone(),
            time_offset: self.source.time_offset().map(str::to_owned),
        };

        let has_private = !self.source.hidden_paths().is_empty();
        let unreadable = |why: &str| (RowLookup::Unreadable(why.to_owned()), Vec::new());
        let (lookup, stored) = match tokio::time::timeout(ROW_TIMEOUT.get(), store.read(read)).await
        {
            Ok(Ok(Some(stored))) => (RowLookup::Found, stored),
            Ok(Ok(None)) => (RowLookup::Absent, Vec::new()),
            // The error may quote a private value.
            Ok(Err(_)) if has_private => {
                unreadable("the query failed; `sekali check` tests the table")
            }
            Ok(Err(error)) => unreadable(&chain(&error)),
            Err(_) => unreadable("the database did not answer in time"),
        };

        let mut values = Vec::new();
        for (index, (column, cell)) in names.into_iter().zip(expected).enumerate() {
            let written = cell.clone().into_text();
            let (value, differs) = match stored.get(index) {
                Some(stored) => (stored.text.clone(), stored.differs),
                None if cell.is_value() => (written.clone(), false),
                None => continue,
            };

            // If another entity's events may write the row, a different value is probably theirs,
            // and has no origin here.
            let is_foreign = self.is_shared && differs;
            let has_other_writers = self.has_other_writers(&column);

            // A statement or handler may have copied a private value into any column.
            let is_hidden = self.is_private(&column)
                || [&value, &written]
                    .into_iter()
                    .flatten()
                    .any(|text| self.repeats_private(text))
                || (has_private && self.table.has_opaque_writes && value != written);

            // The origin gives no value if the column was mapped later, or only the entity's last
            // event was recorded.
            let event = self.origin_event(&column);
            let is_unset = cell == Cell::Keep
                && !has_other_writers
                && !self.is_looked_up(&column)
                && event.is_some_and(|event| event.rows.is_some());
            let is_key = index < key.len();
            let origin = self.origins.of_column(&column).filter(|_| {
                !is_key && !is_unset && !is_foreign && !self.only_fills_new_row(&column)
            });
            let is_overwritten = differs && origin.is_some() && !is_hidden && !has_other_writers;

            values.push(CurrentValue {
                value: if is_hidden {
                    Some(HIDDEN.to_owned())
                } else {
                    value.map(without_client_secrets)
                },
                event_id: origin.map(|origin| origin.event_id.clone()),
                event_seq: origin.and(event).map(|event| event.seq),
                instead_of: is_overwritten
                    .then(|| written.map_or_else(|| "null".to_owned(), without_client_secrets)),
                column,
            });
        }

        Some(CurrentRow {
            table,
            lookup,
            values,
        })
    }

    fn origin_event(&self, column: &str) -> Option<&'a OriginEvent> {
        self.events.get(&self.origins.of_column(column)?.event_id)
    }

    /// Lists an event's writes to the table, the last one first.
    fn writes(&self, event: Option<&'a OriginEvent>) -> Vec<(&'a RowEffect, &'a [Cell])> {
        let rows = event
            .and_then(|event| event.rows.as_deref())
            .unwrap_or_default();
        rows.iter()
            .rev()
            .map(|(_, row)| (&*row.effect, &row.cells[..]))
            .filter(|(row, _)| row.write.table() == self.table.name)
            .collect()
    }

    /// Returns what a column's origin wrote to the row with this key, or [`Cell::Keep`].
    fn written(&self, column: &str, key: &[Cell]) -> Cell {
        if self.is_looked_up(column) || self.only_fills_new_row(column) {
            return Cell::Keep;
        }
        self.writes(self.origin_event(column))
            .into_iter()
            .filter(|(row, cells)| {
                row.key(cells)
                    .iter()
                    .map(Cell::to_text)
                    .eq(key.iter().map(Cell::to_text))
            })
            .map(|(row, cells)| row.cell(cells, column))
            .find(|cell| *cell != Cell::Keep)
            .unwrap_or(Cell::Keep)
    }

    fn key_from_events(&self) -> Option<(&'a RowEffect, Vec<Cell>)> {
        self.origins
            .events()
            .flat_map(|origin| self.writes(self.events.get(&origin.event_id)))
            .map(|(row, cells)| (row, row.key(cells).to_vec()))
            .next()
    }

    /// Finds the row's key without a body.
    /// That works if the key is read from the same fields as the entity's key.
    fn key_from_entity(&self) -> Option<(&'a RowEffect, Vec<Cell>)> {
        let (mapping, entity) = (&self.source.mapping, self.entity);
        let parts: [(EventField, &[ValueSource], &str); 4] = [
            (EventField::EntityId, &mapping.entity_id, &entity.entity_id),
            (
                EventField::EntityType,
                &mapping.entity_type,
                &entity.entity_type,
            ),
            (EventField::Scope, &mapping.scope, &entity.scope),
            (EventField::Source, &[], &entity.source),
        ];

        let cell = |column: &ValueDefinition| {
            let (.., value) =
                parts
                    .iter()
                    .find(|(field, sources, _)| match &column.from.0[..] {
                        [ValuePath::Field(FieldRef::Event(read))] => read == field,
                        [ValuePath::Field(FieldRef::Place(read))] => sources.first() == Some(read),
                        _ => false,
                    })?;
            Some(Cell::Text((*value).to_owned()))
        };

        self.source
            .rows_in(&self.table.name)
            .filter(|(_, row)| !row.write.kind().deletes())
            .find_map(|(_, row)| {
                Some((
                    row,
                    row.columns()
                        .take(row.write.key_len())
                        .map(cell)
                        .collect::<Option<Vec<_>>>()?,
                ))
            })
    }

    /// Returns the transition that stores its state in a column.
    fn transition(&self, column: &str) -> Option<&'a Transition> {
        transitions(self.source).find(|transition| {
            transition
                .column
                .as_ref()
                .is_some_and(|state| state.table() == self.table.name && state.column() == column)
        })
    }

    fn is_looked_up(&self, column: &str) -> bool {
        self.source
            .rows_in(&self.table.name)
            .any(|(_, row)| row.lookup(column).is_some())
    }

    fn only_fills_new_row(&self, column: &str) -> bool {
        let mut rows = self.source.rows_in(&self.table.name);
        rows.any(|(_, row)| row.write.columns().policy(column).only_fills_new_row())
    }

    fn has_other_writers(&self, column: &str) -> bool {
        self.table.has_opaque_writes || self.transition(column).is_some()
    }

    fn repeats_private(&self, text: &str) -> bool {
        let mut events = self.events.values();
        events.any(|event| event.private.is_repeated_in(text))
    }

    fn is_private(&self, column: &str) -> bool {
        let private = &self.source.hidden_paths();
        is_all_private(self.source)
            || column.ends_with(CLIENT_SECRET)
            || self
                .transition(column)
                .is_some_and(|transition| transition.state.may_read(private))
            || self
                .source
                .effects
                .iter()
                .filter_map(Effect::any_row)
                .filter(|row| row.write.table() == self.table.name)
                .flat_map(|row| row.names().zip(row.columns()))
                .any(|(name, config)| name == column && config.may_read(private))
    }
}
