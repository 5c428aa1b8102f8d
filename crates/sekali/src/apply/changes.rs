//! What each applied event changed in the rows that effects keep, told from the events themselves.
//!
//! No table is read, and nothing is stored for it: the values are taken out of the payloads, as the effects read them today, and each is
//! held against what the event before it wrote. Which events wrote at all is told by their attempts.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use serde::Serialize;

use super::prepare::plans;
use crate::db::{Cell, Store, WriteKind};
use crate::model::error::Result;
use crate::model::event::ClaimedEvent;
use crate::model::headers;
use crate::model::private::HIDDEN;
use crate::sources::effect::{EffectAction, Plan, RowEffect};
use crate::sources::source::Source;
use crate::store::{AppliedEffects, ReadHad, ReadPast};

/// What an event changed in a column.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ColumnChange {
    /// The number of the event.
    pub event_seq: i64,
    /// The table.
    pub table: String,
    /// The column.
    pub column: String,
    /// The value before; nothing where none of the events that were looked at wrote one.
    pub before: Option<String>,
    /// The value afterwards; nothing where the row was deleted.
    pub after: Option<String>,
}

/// A value, and how it is shown.
#[derive(Clone)]
struct ShownValue {
    value: Option<String>,
    text: Option<String>,
}

/// The rows as the events so far left them, by table and key.
type RowsByKey<'e> = HashMap<(&'e str, Vec<Option<String>>), BTreeMap<&'e str, ShownValue>>;

/// Tells what events of one entity changed, which are given in the order in which they were applied; `without_private` leaves
/// out of a body what nobody sees. Of events whose bodies are gone nothing is told.
pub async fn changes(
    store: &Store,
    source: &Source,
    mut seqs: Vec<i64>,
    without_private: impl Fn(&[u8]) -> Vec<u8>,
) -> Result<Vec<ColumnChange>> {
    let had = store.read(ReadHad { seqs: seqs.clone() }).await?;
    let (mut rows, mut changes) = (RowsByKey::new(), Vec::new());
    while !seqs.is_empty() {
        // Bodies that are long take more than one turn.
        let part = ReadPast { seqs: seqs.clone() };
        let (events, looked_at) = store.read(part).await?;
        seqs.drain(..looked_at);
        for mut event in events.into_iter().map(|past| past.event) {
            let (Some(body), Some(had)) = (event.body.take().map(Bytes::from), had.get(&event.seq))
            else {
                continue;
            };
            let open = without_private(&body).into();
            for (row, only, [cells, shown]) in written(source, &event, [&body, &open], had) {
                let told = (event.seq, row);
                changes.extend(write(&mut rows, told, only, cells, shown));
            }
        }
    }
    Ok(changes)
}

/// Lists the rows that an event wrote or deleted, with their values, and with those that are shown of them.
fn written<'s, 'h>(
    source: &'s Source,
    event: &ClaimedEvent,
    bodies: [&Bytes; 2],
    had: &'h AppliedEffects,
) -> impl Iterator<Item = (&'s RowEffect, Option<&'h [String]>, [Vec<Cell>; 2])> {
    let kept = headers::read(&event.headers);
    let [all, shown] = bodies.map(|body| {
        plans(source, &mut event.clone(), &kept, body, |effect| {
            effect.row().is_some()
        })
        .0
    });
    all.into_iter().filter_map(move |(index, plan)| {
        let effect = &source.effects[index];
        let (EffectAction::Row(row), Ok(Plan::Row(cells)), Some(only)) =
            (effect.act(), plan, had.get(effect.name()))
        else {
            return None;
        };
        let same = shown.iter().find(|(other, _)| *other == index);
        let shown = match same {
            Some((_, Ok(Plan::Row(shown)))) => shown.clone(),
            // What is left of its body says nothing.
            _ => vec![Cell::Text(HIDDEN.to_owned()); cells.len()],
        };
        Some((&**row, only.as_deref(), [cells, shown]))
    })
}

/// Writes a row, or `only` some columns of it, and tells which of its columns that changed.
fn write<'e>(
    rows: &mut RowsByKey<'e>,
    (event_seq, row): (i64, &'e RowEffect),
    only: Option<&[String]>,
    cells: Vec<Cell>,
    shown: Vec<Cell>,
) -> Vec<ColumnChange> {
    let key = (
        row.write.table(),
        row.key(&cells)
            .iter()
            .cloned()
            .map(Cell::into_text)
            .collect(),
    );
    let is_deleted = row.write.kind() == WriteKind::Delete;
    let before = rows.entry(key).or_default();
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
            .map(|(column, was)| change(column, Some(was), None))
            .collect();
    }
    let mut changes = Vec::new();
    for (name, (value, text)) in row.names().zip(cells.into_iter().zip(shown)) {
        if value == Cell::Keep || !is_written(name) {
            continue;
        }
        let after = ShownValue {
            value: value.into_text(),
            text: text.into_text(),
        };
        let was = before.insert(name, after.clone());
        let is_same = was.as_ref().is_some_and(|was| was.value == after.value);
        if !is_same && (was.is_some() || after.value.is_some()) {
            changes.push(change(name, was, Some(after)));
        }
    }
    changes
}
