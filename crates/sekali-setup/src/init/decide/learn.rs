//! Learns from a table's rows which of the provider's fields each column holds.
//!
//! The handler that Sekali replaces has written those rows, so a column that equals a field in
//! every row holds that field. This module only counts. It does no I/O. [`super::agreement`] turns
//! the counts into mappings and questions.
//!
//! 1. [`find_keys`] pairs rows with objects.
//! 2. [`learn`] sets aside the rows that are [`stale`], because the old handler has missed one of
//!    their events.
//! 3. It counts in how many of the other rows each field agrees with each column, under each
//!    [`Conversion`].
//! 4. For a column with a few words, it also counts which of them go with which of a field's, in a
//!    [`WordTable`].
//!
//! The second step is what makes the third safe. "Agrees in nearly all rows" is not enough, since a
//! wrong field does that too: a customer's first address is her primary one in nearly all rows.
//! Only with the stale rows gone can we demand all.
//!
//! To add a conversion, give it a variant of [`Conversion`], a comparison and a way to be proposed
//! in [`conversion`], and its column options in [`super::agreement`].

use std::collections::{BTreeMap, BTreeSet, HashMap};

use sekali_db::ColumnType;

pub(crate) use self::conversion::Conversion;
pub(crate) use self::history::{EventValues, History};
pub(crate) use self::key::{KeyMatch, find_keys, identifying_values};
pub(crate) use self::word_table::WordTable;
use super::columns::Lookup;

mod conversion;
mod history;
mod key;
mod stale;
#[cfg(test)]
mod tests;
mod word_table;

/// With fewer usable rows, a field may agree by chance.
/// Two fields that differ in 3 % of all objects are told apart 19 times in 20.
pub(crate) const ENOUGH_ROWS: usize = 100;

/// The values of one column in the rows that were paired with an object.
#[derive(Clone, Default)]
pub(crate) struct ColumnValues {
    pub(crate) name: String,
    pub(crate) column_type: ColumnType,
    /// Set if `cells` are not the column's own, but the provider's ids in the rows that it refers
    /// to.
    pub(crate) lookup: Option<Lookup>,
    pub(crate) is_nullable: bool,
    /// Its default, if that is a constant.
    pub(crate) default: Option<String>,
    /// Whether every new row needs a value for it.
    pub(crate) is_required: bool,
    /// One for each row, as the database writes it in text.
    pub(crate) cells: Vec<Option<String>>,
}

/// Rows, each with the events of its object.
pub(crate) struct PairedRows<'e> {
    pub(crate) columns: Vec<ColumnValues>,
    /// One for each row.
    pub(crate) histories: Vec<History<'e>>,
    /// The offset of the provider's local times, such as `+07:00`.
    pub(crate) time_offset: Option<&'e str>,
}

/// A way in which a field may fill a column.
#[derive(Clone)]
pub(crate) struct Candidate {
    /// A value source, or one of the preset's jq filters.
    pub(crate) path: String,
    pub(crate) conversion: Conversion,
    pub(crate) lookup: Option<Lookup>,
    /// The number of rows in which it does not give the column's value.
    pub(crate) errors: usize,
    /// How many of those rows have null in the column.
    pub(crate) errors_in_nulls: usize,
    /// The field's value for some row. It may be personal.
    pub(crate) real_value: Option<String>,
}

/// What the rows show about one column.
#[derive(Default)]
pub(crate) struct ColumnFindings {
    /// The number of rows in which it is not null.
    pub(crate) filled: usize,
    /// The number of rows that differ from its commonest value. Only those can tell fields apart.
    pub(crate) unusual: usize,
    /// The number of different values.
    pub(crate) distinct: usize,
    /// If those values are few, how they go with the values of each field that has few too.
    pub(crate) word_tables: Vec<WordTable>,
    /// The candidates that give at least half of its values, those with the fewest errors first.
    pub(crate) candidates: Vec<Candidate>,
}

/// What the rows show about a table.
#[derive(Default)]
pub(crate) struct Findings {
    /// The number of rows that were compared, without the stale ones.
    pub(crate) usable: usize,
    pub(crate) stale: usize,
    pub(crate) columns: BTreeMap<String, ColumnFindings>,
}

impl Findings {
    /// Returns whether agreement alone can settle a column.
    ///
    /// If more than a tenth look stale, the likelier cause is that the application edits a column.
    /// The rows that remain would hide that.
    pub(crate) fn is_conclusive(&self) -> bool {
        self.usable >= ENOUGH_ROWS && self.stale * 9 <= self.usable
    }
}

impl ColumnFindings {
    /// Returns whether a candidate makes at most half the errors of always guessing the commonest
    /// value.
    ///
    /// Example: `cancel_at` is null in 180 of 200 rows.
    /// A field that is always null agrees in those 180, and explains nothing.
    pub(crate) fn is_explained_by(&self, candidate: &Candidate) -> bool {
        self.unusual > 0 && candidate.errors * 2 <= self.unusual
    }

    /// Returns whether a candidate gives every value of the column, which has several, but not its
    /// nulls.
    ///
    /// Example: the old handler has stored a payment's method only if the payment succeeded.
    pub(crate) fn has_values_of(&self, candidate: &Candidate) -> bool {
        candidate.errors == candidate.errors_in_nulls && self.distinct > 2
    }

    /// Returns whether the column varies enough that agreement is no accident.
    pub(crate) fn varies(&self) -> bool {
        self.unusual >= 3
    }
}

/// Compares every column with every field.
pub(crate) fn learn(rows: &PairedRows<'_>) -> Findings {
    let all: Vec<usize> = (0..rows.histories.len()).collect();
    let stale = stale::find(rows, &compare(rows, &all));
    let usable: Vec<usize> = all.into_iter().filter(|row| !stale.contains(row)).collect();

    let mut columns = compare(rows, &usable);
    for column in &rows.columns {
        let found = columns.entry(column.name.clone()).or_default();
        found
            .word_tables
            .extend(word_table::tables(column, &rows.histories));
    }

    Findings {
        usable: usable.len(),
        stale: stale.len(),
        columns,
    }
}

/// Counts the errors of all candidates in the rows with these indexes.
fn compare(rows: &PairedRows<'_>, indexes: &[usize]) -> BTreeMap<String, ColumnFindings> {
    let histories: Vec<History<'_>> = indexes.iter().map(|row| rows.histories[*row]).collect();
    let paths: BTreeSet<&str> = histories
        .iter()
        .flat_map(|history| history.paths())
        .collect();
    let values_of = |path| {
        histories
            .iter()
            .map(|history| history.value(path))
            .collect()
    };
    let fields: conversion::Fields<'_> = paths
        .into_iter()
        .map(|path| (path, values_of(path)))
        .collect();

    let mut findings = BTreeMap::<String, ColumnFindings>::new();
    for column in &rows.columns {
        let cells: Vec<Option<&str>> = indexes
            .iter()
            .map(|row| column.cells[*row].as_deref())
            .collect();
        let found = findings.entry(column.name.clone()).or_default();
        if column.lookup.is_none() {
            found.count(&cells);
        }

        let has_local_times = rows.time_offset.is_some();
        for (path, conversion) in conversion::propose(column, &cells, &fields, has_local_times) {
            let mut candidate = Candidate {
                path: path.to_owned(),
                conversion,
                lookup: column.lookup.clone(),
                errors: 0,
                errors_in_nulls: 0,
                real_value: fields[path]
                    .iter()
                    .flatten()
                    .next()
                    .map(|value| (*value).to_owned()),
            };

            let agreements = histories
                .iter()
                .zip(&cells)
                .map(|(history, cell)| candidate.gives(*cell, *history, column, rows.time_offset));
            if let Some(errors) = count_errors(&cells, agreements) {
                candidate.errors = errors.in_values + errors.in_nulls;
                candidate.errors_in_nulls = errors.in_nulls;
                found.candidates.push(candidate);
            }
        }
        found.candidates.sort_by_key(|candidate| candidate.errors);
    }
    findings
}

/// How many cells of a column disagree with a field.
struct CellErrors {
    in_values: usize,
    in_nulls: usize,
}

/// Counts the cells that disagree. Gives up once more than half of those with a value do.
///
/// Null cells do not count towards that.
/// A column that was added last month is null in all older rows.
fn count_errors(
    cells: &[Option<&str>],
    agreements: impl Iterator<Item = bool>,
) -> Option<CellErrors> {
    let allowed = cells.iter().flatten().count() / 2;
    let mut in_values = 0;
    let mut in_nulls = 0;
    for (cell, _) in cells.iter().zip(agreements).filter(|(_, agrees)| !agrees) {
        match cell {
            Some(_) if in_values == allowed => return None,
            Some(_) => in_values += 1,
            None => in_nulls += 1,
        }
    }
    Some(CellErrors {
        in_values,
        in_nulls,
    })
}

impl ColumnFindings {
    fn count(&mut self, cells: &[Option<&str>]) {
        let mut counts = HashMap::<Option<&str>, usize>::new();
        for cell in cells {
            *counts.entry(*cell).or_default() += 1;
        }
        self.filled = cells.iter().flatten().count();
        self.unusual = cells.len() - counts.values().max().unwrap_or(&0);
        self.distinct = counts.len();
    }
}
