//! A source's effects, grouped by the tables that they write in the order of events.

use std::collections::{BTreeMap, BTreeSet};

use sekali_db::{Columns, Write, WriteKind};

use super::{Effect, RowEffect};

/// A table that at least one effect writes in the order of events.
#[derive(Debug)]
pub struct OrderedTable {
    /// The table as the effects name it.
    pub name: String,
    /// The columns that any upsert maps, without keys and versions.
    pub columns: Vec<String>,
    /// The write that resets columns when a delete arrives late, by the index of the delete effect.
    pub(crate) resets: BTreeMap<usize, Write>,
    /// The indexes of effects whose changes Sekali cannot track: handlers, and statements that name the table.
    pub opaque: Vec<usize>,
}

impl OrderedTable {
    pub(crate) fn all(effects: &[Effect]) -> Vec<Self> {
        let names: BTreeSet<&str> = effects
            .iter()
            .filter(|effect| effect.is_ordered_row())
            .filter_map(|effect| Some(effect.row()?.write.table()))
            .collect();
        names
            .into_iter()
            .map(|name| Self::new(name, effects))
            .collect()
    }

    fn new(name: &str, effects: &[Effect]) -> Self {
        let columns: BTreeSet<&str> = rows(name, effects)
            .flat_map(|(_, row)| row.names().skip(row.write.key_len()))
            .collect();
        let columns: Vec<String> = columns.into_iter().map(str::to_owned).collect();
        let resets = rows(name, effects)
            .filter(|(_, row)| row.write.kind().deletes())
            .map(|(index, row)| (index, widened(row.write.columns(), &columns, effects)))
            .collect();
        let is_opaque = |effect: &Effect| {
            effect.is_handler()
                || effect.statement_batches().any(|statement_batch| {
                    statement_batch
                        .statements()
                        .iter()
                        .any(|sql| sql.names(name))
                })
        };
        Self {
            name: name.to_owned(),
            columns,
            resets,
            opaque: (0..effects.len())
                .filter(|index| is_opaque(&effects[*index]))
                .collect(),
        }
    }

    /// Lists the table's upserts and deletes, each with its index among the effects.
    pub fn rows<'e>(&self, effects: &'e [Effect]) -> impl Iterator<Item = (usize, &'e RowEffect)> {
        rows(&self.name, effects)
    }

    /// Creates an upsert with the key of `row` and the columns of all effects. It writes version columns without a
    /// guard.
    pub fn upsert_of_all(&self, row: &RowEffect, effects: &[Effect]) -> Write {
        let names: BTreeSet<&String> = self
            .rows(effects)
            .flat_map(|(_, row)| &row.write.columns().others)
            .collect();
        let names: Vec<String> = names.into_iter().cloned().collect();
        widened(
            &Columns {
                version: None,
                ..row.write.columns().clone()
            },
            &names,
            effects,
        )
    }
}

fn rows<'e>(table: &str, effects: &'e [Effect]) -> impl Iterator<Item = (usize, &'e RowEffect)> {
    effects
        .iter()
        .enumerate()
        .filter_map(|(index, effect)| Some((index, effect.row()?)))
        .filter(move |(_, row)| row.write.table() == table)
}

/// Creates an upsert of these columns, with the key and the version of `base`.
fn widened(base: &Columns, names: &[String], effects: &[Effect]) -> Write {
    let all = || rows(&base.table, effects).map(|(_, row)| row.write.columns());
    let others: Vec<String> = names
        .iter()
        .filter(|name| !base.keys.contains(name) && base.version.as_ref() != Some(name))
        .chain(&base.version)
        .cloned()
        .collect();
    let value_source = |name: &String| {
        all()
            .find_map(|columns| {
                Some(
                    columns.value_sources[columns.names().position(|other| other == name)?].clone(),
                )
            })
            .unwrap_or_default()
    };
    let columns = Columns {
        value_sources: base.keys.iter().chain(&others).map(value_source).collect(),
        optional: all().flat_map(|columns| columns.optional.clone()).collect(),
        others,
        ..base.clone()
    };
    Write::new(WriteKind::Upsert, columns)
}
