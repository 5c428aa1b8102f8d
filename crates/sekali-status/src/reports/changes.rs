//! Reconstructs the column changes of applied events from their payloads.
//!
//! This reads no user table and needs no extra storage. Values are extracted with the current
//! effects and compared with those of the previous event. The attempt rows show which effects ran.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use sekali_db::error::Result;
use sekali_db::{Cell, Store};
use sekali_engine::apply::side_paths::stored::plan_rows;
use sekali_engine::store::{AppliedEffects, ReadAppliedEffects, ReadPast};
use sekali_model::event::ClaimedEvent;
use sekali_model::private::HIDDEN;
use sekali_sources::{PlannedRow, RowEffect, Source};
use serde::Serialize;

/// A change that an event made to a column.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ColumnChange {
    /// The number of the event.
    pub event_seq: i64,
    /// The table.
    pub table: String,
    /// The column.
    pub column: String,
    /// The previous value. Null if none of the inspected events wrote one.
    pub before: Option<String>,
    /// The new value. Null if the row was deleted.
    pub after: Option<String>,
}

/// A value and its redacted text for display.
#[derive(Clone)]
struct ShownValue {
    value: Option<String>,
    text: Option<String>,
}

/// A row that an event wrote or deleted.
struct WrittenRow<'s, 'h> {
    row: &'s RowEffect,
    /// Set if a late event wrote only these columns.
    only: Option<&'h [String]>,
    cells: Vec<Cell>,
    /// The same cells, read from the redacted body.
    shown: Vec<Cell>,
}

/// The values that the rows have after the events applied so far, by table and key.
type RowsByKey<'e> = HashMap<(&'e str, Vec<Option<String>>), BTreeMap<&'e str, ShownValue>>;

/// Returns the column changes of one entity's events.
/// `seqs` lists them in the order in which they were applied.
///
/// `without_private` redacts a body. Events whose bodies are gone are skipped.
pub async fn changes(
    store: &Store,
    source: &Source,
    mut seqs: Vec<i64>,
    without_private: impl Fn(&[u8]) -> Vec<u8>,
) -> Result<Vec<ColumnChange>> {
    let applied = store
        .read(ReadAppliedEffects { seqs: seqs.clone() })
        .await?;
    let (mut rows, mut changes) = (RowsByKey::new(), Vec::new());
    while !seqs.is_empty() {
        // A read is limited in bytes, so large bodies need several.
        let read = ReadPast { seqs: seqs.clone() };
        let (events, read_count) = store.read(read).await?;
        seqs.drain(..read_count);
        for mut event in events.into_iter().map(|past| past.event) {
            let (Some(body), Some(applied)) = (event.body.take(), applied.get(&event.seq)) else {
                continue;
            };
            let redacted = without_private(&body).into();
            for written in written_rows(source, &event, [&body, &redacted], applied) {
                changes.extend(apply_write(&mut rows, event.seq, written));
            }
        }
    }
    Ok(changes)
}

/// Lists the rows that an event wrote or deleted.
/// `bodies` holds the original body and the redacted one.
fn written_rows<'s, 'h>(
    source: &'s Source,
    event: &ClaimedEvent,
    bodies: [&Bytes; 2],
    applied: &'h AppliedEffects,
) -> impl Iterator<Item = WrittenRow<'s, 'h>> {
    let [all, shown] = bodies.map(|body| plan_rows(source, event, body));
    all.into_iter()
        .filter_map(move |(index, PlannedRow { cells, .. })| {
            let effect = &source.effects[index];
            let (row, only) = effect.row().zip(applied.get(effect.name()))?;
            let shown = match shown.iter().find(|(other, _)| *other == index) {
                Some((_, shown)) => without_context(source, row, shown.cells.clone()),
                // The redacted body lacks a value that the effect needs.
                None => vec![Cell::Text(HIDDEN.to_owned()); cells.len()],
            };
            Some(WrittenRow {
                row,
                only: only.as_deref(),
                cells,
                shown,
            })
        })
}

/// Hides the private values that were read beside a batch element.
/// Redacting the element leaves them in.
fn without_context(source: &Source, row: &RowEffect, mut cells: Vec<Cell>) -> Vec<Cell> {
    for (cell, value) in cells.iter_mut().zip(row.columns()) {
        if value.reads_context() && value.may_read(&source.hidden_paths()) && cell.is_value() {
            *cell = Cell::Text(HIDDEN.to_owned());
        }
    }
    cells
}

/// Applies a write to `rows` and returns the columns that changed.
fn apply_write<'e>(
    rows: &mut RowsByKey<'e>,
    event_seq: i64,
    written: WrittenRow<'e, '_>,
) -> Vec<ColumnChange> {
    let WrittenRow {
        row,
        only,
        cells,
        shown,
    } = written;

    let key = (
        row.write.table(),
        row.key(&cells)
            .iter()
            .cloned()
            .map(Cell::into_text)
            .collect(),
    );
    let is_deleted = row.write.kind().deletes();
    let before = rows.entry(key).or_default();
    let is_new = before.is_empty();
    let is_written = |name: &str| only.is_none_or(|only| only.iter().any(|column| column == name));

    let change =
        |column: &str, before: Option<ShownValue>, after: Option<ShownValue>| ColumnChange {
            event_seq,
            table: row.write.table().to_owned(),
            column: column.to_owned(),
            before: before.and_then(|shown| shown.text),
            after: after.and_then(|shown| shown.text),
        };

    if is_deleted {
        return before
            .extract_if(.., |name, _| is_written(name))
            .map(|(column, previous)| change(column, Some(previous), None))
            .collect();
    }

    let mut changes = Vec::new();
    for (name, (value, text)) in row.names().zip(cells.into_iter().zip(shown)) {
        let is_left_alone = !is_new && row.write.columns().policy(name).only_fills_new_row();
        if value == Cell::Keep || !is_written(name) || is_left_alone {
            continue;
        }

        let after = ShownValue {
            value: value.into_text(),
            text: text.into_text(),
        };
        let previous = before.insert(name, after.clone());
        let is_same = previous
            .as_ref()
            .is_some_and(|previous| previous.value == after.value);
        if !is_same && (previous.is_some() || after.value.is_some()) {
            changes.push(change(name, previous, Some(after)));
        }
    }
    changes
}
