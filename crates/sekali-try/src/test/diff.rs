//! Lists the rows and columns in which two results differ.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::rows::{Normalizer, TableContents, TestRow};
use crate::trial::{spelled, spelled_apart};

/// A value that differs, or a row that only one side has.
#[derive(Clone, Debug, Serialize)]
pub(super) struct RowDifference {
    pub(super) table: String,
    /// The row's key, or all its values if it has none.
    pub(super) row: String,
    /// `None` if a whole row is missing on one side.
    pub(super) column: Option<String>,
    /// The value on each side. If a whole row is missing on one side, the other side has all the
    /// values of that row.
    pub(super) values: [Option<String>; 2],
}

/// A table with one of its columns, or with `None` for its set of rows.
pub(super) type TablePlace = (String, Option<String>);

impl RowDifference {
    pub(super) fn place(&self) -> TablePlace {
        (self.table.clone(), self.column.clone())
    }

    /// Describes the difference in one line. `sides` has a label for each side, such as `after A`.
    pub(super) fn describe(&self, sides: [&str; 2]) -> String {
        let Self { table, row, .. } = self;
        let row = if row.is_empty() {
            table.clone()
        } else {
            format!("{table} ({row})")
        };

        let Some(column) = &self.column else {
            let side = if self.values[0].is_some() {
                sides[0]
            } else {
                sides[1]
            };
            return format!("{row}: this row exists only {side}");
        };

        let [one, other] = spelled_apart(self.values.each_ref().map(Option::as_deref));
        format!(
            "{row}: {column} is {one} {}, and {other} {}",
            sides[0], sides[1]
        )
    }
}

pub(super) fn compare(normalizer: &Normalizer, sides: [&TableContents; 2]) -> Vec<RowDifference> {
    let mut differences = Vec::new();
    for table in BTreeSet::from_iter(sides.iter().flat_map(|side| side.keys())) {
        let keys = normalizer.unique.get(table).map_or(&[][..], Vec::as_slice);
        let [left, mut right] =
            surplus(sides.map(|side| side.get(table).map_or(&[][..], Vec::as_slice)));
        let difference = |row: &TestRow, column: Option<&String>, values| RowDifference {
            table: table.clone(),
            row: name(row, keys, column),
            column: column.cloned(),
            values,
        };
        let whole = |row: &TestRow| Some(name(row, &[], None));

        // Pair each row of the left side with one of the right side.
        // The rows that remain exist on one side only.
        for row in left {
            let Some(index) = counterpart(row, &right, keys) else {
                differences.push(difference(row, None, [whole(row), None]));
                continue;
            };
            let other = right.remove(index);
            for column in BTreeSet::from_iter(row.keys().chain(other.keys())) {
                let values = [row, other].map(|row| row.get(column).cloned());
                if values[0] != values[1] {
                    differences.push(difference(row, Some(column), values));
                }
            }
        }

        for row in right {
            differences.push(difference(row, None, [None, whole(row)]));
        }
    }
    differences
}

/// Returns the rows of each side that the other lacks.
fn surplus(sides: [&[TestRow]; 2]) -> [Vec<&TestRow>; 2] {
    let mut counts = BTreeMap::<&TestRow, [usize; 2]>::new();
    for (side, rows) in sides.into_iter().enumerate() {
        for row in rows {
            counts.entry(row).or_default()[side] += 1;
        }
    }

    let mut only_left = Vec::new();
    let mut only_right = Vec::new();
    for (row, [left, right]) in counts {
        only_left.extend(std::iter::repeat_n(row, left.saturating_sub(right)));
        only_right.extend(std::iter::repeat_n(row, right.saturating_sub(left)));
    }
    [only_left, only_right]
}

/// Finds the row with the same key. Without a key, it finds the most similar row.
fn counterpart(row: &TestRow, others: &[&TestRow], keys: &[Vec<String>]) -> Option<usize> {
    if let Some(key) = key_of(row, keys) {
        let has_key = |other: &&TestRow| {
            key.iter()
                .all(|column| other.get(column) == row.get(column))
        };
        return others.iter().position(has_key);
    }

    let likeness = |index: &usize| {
        row.iter()
            .filter(|(column, value)| others[*index].get(*column) == Some(value))
            .count()
    };
    (0..others.len()).rev().max_by_key(likeness)
}

fn key_of<'k>(row: &TestRow, keys: &'k [Vec<String>]) -> Option<&'k Vec<String>> {
    keys.iter()
        .find(|key| key.iter().all(|column| row.contains_key(column)))
}

/// Names a row by its key, or else by its values other than `except`.
fn name(row: &TestRow, keys: &[Vec<String>], except: Option<&String>) -> String {
    let key = key_of(row, keys);
    let is_shown = |column: &String| match key {
        Some(key) => key.contains(column),
        None => Some(column) != except,
    };
    let parts: Vec<String> = row
        .iter()
        .filter(|(column, _)| is_shown(column))
        .map(|(column, value)| format!("{column} = {}", spelled(Some(value))))
        .collect();
    parts.join(", ")
}
