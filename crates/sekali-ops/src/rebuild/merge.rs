//! Merges an entity's events into rows. Pure.
//!
//! Events are added from the newest backwards. So each is a late event, and [`Origins::assign`] decides what it adds, as it does
//! for the workers.

use std::cmp::Reverse;

use sekali_db::{Cell, Write};
use sekali_engine::apply::stored::PlannedEvent;
use sekali_engine::sources::effect::{PlannedRow, RowEffect};
use sekali_model::order::Position;
use sekali_model::order::origins::{IncomingEvent, Origins, WriteExtent};
use sekali_model::private::Private;

use super::{EffectWrites, SourceWriter};

/// The rows of one entity. There is one, unless its events have different keys.
pub(super) struct Merge<'w> {
    writer: &'w SourceWriter,
    pub(super) rows: Vec<MergedRow<'w>>,
    /// The private values of each event that was added.
    private: Vec<Private>,
    /// The writes of the effects that those events have.
    seen: Vec<&'w Write>,
}

pub(super) struct MergedRow<'w> {
    key: Vec<Option<String>>,
    upsert: &'w Write,
    cells: Vec<Cell>,
    /// Set if the row's newest event deletes it.
    delete: Option<(&'w Write, Vec<Cell>)>,
    pub(super) origins: Origins,
    /// The event that is being added.
    event: Option<IncomingEvent>,
    /// Orders the rows as their newest events wrote them.
    write_order: (Reverse<usize>, usize),
}

impl<'w> Merge<'w> {
    pub(super) fn new(writer: &'w SourceWriter) -> Self {
        Self {
            writer,
            rows: Vec::new(),
            private: Vec::new(),
            seen: Vec::new(),
        }
    }

    /// Adds an event that is older than all added so far. Returns `false` if it lacks a value that an effect needs.
    pub(super) fn add(&mut self, stored: &PlannedEvent, position: &Position) -> bool {
        let writer = self.writer;
        let mapped = writer
            .source
            .ordered_table(&writer.table)
            .map_or(&[][..], |table| &table.columns);
        self.private.push(stored.private().clone());
        let mut is_usable = true;
        for (index, planned) in stored.effects() {
            let Some(writes) = writer.writes.get(&index) else {
                continue;
            };
            let Some(PlannedRow { effect: row, cells }) = planned else {
                is_usable = false;
                continue;
            };
            // A delete makes the event's earlier effects irrelevant.
            is_usable |= row.write.kind().deletes();
            self.seen.push(&writes.own);
            let write_order = (Reverse(self.private.len()), index);
            let superseded = self.written_under_other_keys(&writes.merged);
            let merged = self.row(writes, row.key(cells));
            let origins = &mut merged.origins;
            let event = merged.event.get_or_insert_with(|| {
                origins.add(position.clone(), vec![false; origins.events().len()])
            });
            let mut extent = origins.assign(event, &writer.table, mapped, |column| {
                row.replaces(Some(cells), column)
            });
            if let WriteExtent::Columns(columns) = &mut extent {
                columns.retain(|column| !superseded.contains(column));
            } else {
                merged.write_order = write_order;
                merged.delete = (row.write.kind().deletes()).then(|| (&writes.own, cells.clone()));
            }
            merged.fill(row, cells, &extent);
        }
        for row in &mut self.rows {
            row.event = None;
        }
        self.rows.sort_by_key(|row| row.write_order);
        is_usable
    }

    /// Returns the columns that newer events wrote under another unique key, which may identify the same row.
    fn written_under_other_keys(&self, upsert: &Write) -> Vec<&'w str> {
        self.rows
            .iter()
            .filter(|row| row.upsert.columns().keys != upsert.columns().keys)
            .flat_map(|row| row.upsert.columns().names().zip(&row.cells))
            .filter(|(_, cell)| **cell != Cell::Keep)
            .map(|(name, _)| name.as_str())
            .collect()
    }

    fn row(&mut self, writes: &'w EffectWrites, key_cells: &[Cell]) -> &mut MergedRow<'w> {
        let columns = writes.merged.columns();
        let key: Vec<_> = key_cells.iter().cloned().map(Cell::into_text).collect();
        let index = self
            .rows
            .iter()
            .position(|row| row.key == key && row.upsert.columns().keys == columns.keys)
            .unwrap_or(self.rows.len());
        if index == self.rows.len() {
            self.rows.push(MergedRow {
                key,
                upsert: &writes.merged,
                cells: [key_cells, &vec![Cell::Keep; columns.others.len()]].concat(),
                delete: None,
                origins: Origins::default(),
                event: None,
                write_order: Default::default(),
            });
        }
        &mut self.rows[index]
    }

    /// Returns whether older events have nothing to add.
    pub(super) fn is_complete(&self) -> bool {
        let key_sources = |write: &'w Write| &write.columns().value_sources[..write.key_len()];
        let is_covered = |write: &'w Write| {
            write.kind().deletes()
                || self
                    .seen
                    .iter()
                    .any(|seen| key_sources(seen) == key_sources(write))
        };
        let has_delete = self.seen.iter().any(|write| write.kind().deletes());
        !self.rows.is_empty()
            && self.rows.iter().all(|row| {
                row.origins
                    .of_table(&self.writer.table)
                    .all(|origin| origin.is_some())
            })
            && (has_delete
                || self
                    .writer
                    .writes
                    .values()
                    .all(|writes| is_covered(&writes.own)))
    }

    /// Removes the events' private values from a message.
    pub(super) fn redact(&self, message: String) -> String {
        self.private
            .iter()
            .fold(message, |message, private| private.left_out_of(&message))
    }
}

impl MergedRow<'_> {
    fn fill(&mut self, row: &RowEffect, cells: &[Cell], extent: &WriteExtent<'_>) {
        let names = &self.upsert.columns().others;
        for (name, merged) in names.iter().zip(&mut self.cells[self.key.len()..]) {
            let is_given = match extent {
                WriteExtent::Row => true,
                // Newer events leave the version unset if their effects have no `version_column`.
                WriteExtent::Columns(columns) => {
                    columns.contains(&name.as_str())
                        || (*merged == Cell::Keep
                            && row.write.columns().version.as_ref() == Some(name))
                }
            };
            match row.cell(cells, name) {
                cell if is_given && cell != Cell::Keep => *merged = cell,
                _ => {}
            }
        }
    }

    /// Returns the row's final upsert or delete, and its values.
    pub(super) fn write(&self) -> (&Write, &[Cell]) {
        match &self.delete {
            Some((delete, cells)) => (delete, cells),
            None => (self.upsert, &self.cells),
        }
    }
}
