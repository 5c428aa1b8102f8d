//! Renames generated keys, so that two runs are equal if they differ only in which row got which
//! key.
//!
//! One run leaves the customers `(1, cus_a), (2, cus_b)` and an invoice of customer 1. Another
//! leaves `(1, cus_b), (2, cus_a)` and an invoice of customer 2. In both, the customers lose their
//! `id`, and the invoice's customer becomes `<customers cus_a>`.
//!
//! If a row has no other unique key, it gets a number, as in `<orders #1>`. The number depends only
//! on the row's values and on the rows that refer to it. Such a row keeps its key if `--before`
//! created it, because events may name it by that key.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::rows::{Normalizer, RawTables, TableAndColumn, TableContents, TestRow, values};

/// The most references that a row's name follows.
/// The limit is needed because references may form a cycle.
const MAX_DEPTH: usize = 8;

/// A value that is not NULL.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum KeyCell<'t> {
    Text(&'t str),
    /// The row's own generated key.
    OwnKey,
    /// The generated key of the row with this index.
    /// While rows are numbered, it is that row's class instead.
    Reference(usize),
}

struct KeyedRow<'t> {
    table: &'t str,
    cells: BTreeMap<&'t str, KeyCell<'t>>,
    /// The columns of a unique key whose values are the same in every run.
    natural_key: Option<&'t [String]>,
}

pub(super) fn rename(
    normalizer: &Normalizer,
    tables: &RawTables,
    before: &RawTables,
) -> TableContents {
    let rows = link(normalizer, tables, before);
    let references = rows.iter().flat_map(|row| row.cells.values());
    let unnamed = references.filter_map(|cell| match cell {
        KeyCell::Reference(index) if rows[*index].natural_key.is_none() => Some(*index),
        _ => None,
    });
    let numbers = number(&rows, &unnamed.collect());

    let mut renamed = TableContents::new();
    for (index, row) in rows.iter().enumerate() {
        let mut cells = TestRow::new();
        for (column, cell) in &row.cells {
            let text = match *cell {
                KeyCell::Text(text) => text.to_owned(),
                KeyCell::OwnKey if numbers.contains_key(&index) => name(&rows, &numbers, index, 0),
                KeyCell::OwnKey => continue,
                KeyCell::Reference(other) => name(&rows, &numbers, other, 0),
            };
            cells.insert((*column).to_owned(), text);
        }
        renamed.entry(row.table.to_owned()).or_default().push(cells);
    }
    renamed
}

/// Returns the name that replaces a row's generated key, such as `<customers cus_a>` or
/// `<orders #1>`.
fn name(
    rows: &[KeyedRow<'_>],
    numbers: &HashMap<usize, usize>,
    index: usize,
    depth: usize,
) -> String {
    let row = &rows[index];
    let part = |column: &String| match row.cells[&**column] {
        KeyCell::Text(text) => text.to_owned(),
        KeyCell::Reference(other) if depth < MAX_DEPTH => name(rows, numbers, other, depth + 1),
        KeyCell::Reference(_) | KeyCell::OwnKey => "…".to_owned(),
    };
    match row.natural_key {
        Some(columns) => format!(
            "<{} {}>",
            row.table,
            columns.iter().map(part).collect::<Vec<_>>().join(", ")
        ),
        None => format!("<{} #{}>", row.table, numbers[&index]),
    }
}

/// A cell that holds the generated key of a row.
struct ReferringCell<'t> {
    /// The index of the cell's own row.
    row: usize,
    column: &'t str,
    /// Whether only the column's name suggests that it is a reference.
    is_guessed: bool,
    /// The column that the cell refers to.
    key: TableAndColumn,
    value: &'t str,
}

impl ReferringCell<'_> {
    /// Returns whether the value is compared as it is, if no renamed row has it as its key.
    fn keeps_its_value(&self, normalizer: &Normalizer, before: &RawTables) -> bool {
        self.is_guessed
            || normalizer.is_given(&self.key, self.value)
            || values(before, &self.key).contains(self.value)
    }
}

/// Lists the rows of all tables, with references in place of the generated keys that they hold.
fn link<'t>(
    normalizer: &'t Normalizer,
    tables: &'t RawTables,
    before: &RawTables,
) -> Vec<KeyedRow<'t>> {
    let mut rows = Vec::new();
    // The index of the row that has each generated key.
    let mut owners = HashMap::<(TableAndColumn, &str), usize>::new();
    let mut referring = Vec::new();

    // First pass: list the rows, and note the cells that refer to a generated key.
    for (table, found) in tables {
        let columns: Vec<TableAndColumn> = found
            .columns
            .iter()
            .map(|name| (table.clone(), name.clone()))
            .collect();
        let is_table_ignored = columns
            .iter()
            .all(|column| normalizer.ignored.contains(column));
        if is_table_ignored {
            continue;
        }

        let is_varying = |column: &TableAndColumn| normalizer.varying.contains_key(column);
        let is_own_key = |column: &TableAndColumn| normalizer.key_of(column) == Some(column);
        let is_stable = |name: &String| {
            let column = (table.clone(), name.clone());
            !is_varying(&column) && !is_own_key(&column) && !normalizer.ignored.contains(&column)
        };
        let stable_keys: Vec<_> = normalizer
            .unique
            .get(table)
            .into_iter()
            .flatten()
            .filter(|key| key.iter().all(is_stable))
            .collect();
        let old_keys: BTreeMap<_, _> = columns
            .iter()
            .filter(|column| normalizer.counted.contains(*column))
            .map(|column| (column, values(before, column)))
            .collect();

        for raw in &found.rows {
            let cells: Vec<_> = found
                .columns
                .iter()
                .zip(&columns)
                .zip(raw)
                .filter_map(|((name, column), value)| Some((&**name, column, value.as_deref()?)))
                .collect();
            let has_value = |name: &String| cells.iter().any(|(other, ..)| other == name);
            let natural_key = stable_keys
                .iter()
                .find(|key| key.iter().all(has_value))
                .map(|key| &key[..]);
            let mut row = KeyedRow {
                table,
                cells: BTreeMap::new(),
                natural_key,
            };

            // A generated key stays text if an event gave it, or if `--before` created the row and
            // it has no other unique key.
            for (name, column, value) in cells {
                let is_old = old_keys.get(column).is_some_and(|old| old.contains(value));
                let stays_text =
                    normalizer.is_given(column, value) || (is_old && natural_key.is_none());
                let cell = if is_own_key(column) && !stays_text {
                    owners.insert((column.clone(), value), rows.len());
                    KeyCell::OwnKey
                } else {
                    KeyCell::Text(value)
                };
                if normalizer.ignored.contains(column) {
                    continue;
                }

                row.cells.insert(name, cell);
                if let Some(key) = normalizer.key_of(column)
                    && key != column
                {
                    referring.push(ReferringCell {
                        row: rows.len(),
                        column: name,
                        is_guessed: normalizer.guessed.contains(column),
                        key: key.clone(),
                        value,
                    });
                }
            }
            rows.push(row);
        }
    }

    // Second pass: all owners are known, so those cells can become references.
    for cell in referring {
        let linked = if let Some(owner) = owners.get(&(cell.key.clone(), cell.value)) {
            KeyCell::Reference(*owner)
        } else if cell.keeps_its_value(normalizer, before) {
            KeyCell::Text(cell.value)
        } else {
            // A reference to a deleted row has a value that no other run shares.
            KeyCell::Text("<no such row>")
        };
        rows[cell.row].cells.insert(cell.column, linked);
    }
    rows
}

/// Numbers some of the rows, within each table.
///
/// Rows are sorted into classes by their values, then by the classes of the rows that they refer to
/// and that refer to them, until no class splits any more. If two rows still share a class, nothing
/// distinguishes them, so either may come first.
fn number(rows: &[KeyedRow<'_>], unnamed: &BTreeSet<usize>) -> HashMap<usize, usize> {
    let mut classes = vec![0; rows.len()];
    let mut sorted = Vec::from_iter(unnamed.iter().copied());
    while !sorted.is_empty() {
        refine(rows, &mut classes);
        sorted.sort_by_key(|index| classes[*index]);
        let Some(tie) = sorted
            .windows(2)
            .find(|pair| classes[pair[0]] == classes[pair[1]])
        else {
            break;
        };

        // Break the tie by giving one of the two rows a class of its own.
        let first = tie[0];
        classes = ranks(&Vec::from_iter(
            classes
                .iter()
                .enumerate()
                .map(|(index, class)| (*class, index != first)),
        ));
    }

    let mut counts = HashMap::<&str, usize>::new();
    let mut numbers = HashMap::new();
    for index in sorted {
        let count = counts.entry(rows[index].table).or_default();
        *count += 1;
        numbers.insert(index, *count);
    }
    numbers
}

/// Splits the classes until all rows of a class have the same values, and the same classes at both
/// ends of their references.
fn refine(rows: &[KeyedRow<'_>], classes: &mut Vec<usize>) {
    loop {
        let mut referrers = vec![Vec::new(); rows.len()];
        let mut contents = Vec::with_capacity(rows.len());
        for (row, class) in rows.iter().zip(&*classes) {
            let mut cells = row.cells.clone();
            for (column, cell) in &mut cells {
                if let KeyCell::Reference(other) = *cell {
                    referrers[other].push((*class, *column));
                    *cell = KeyCell::Reference(classes[other]);
                }
            }
            contents.push((*class, row.table, cells));
        }

        referrers.iter_mut().for_each(|all| all.sort_unstable());
        let finer = ranks(&Vec::from_iter(contents.into_iter().zip(referrers)));
        if finer == *classes {
            return;
        }
        *classes = finer;
    }
}

/// Replaces each value with the number of distinct values that are lower.
fn ranks<T: Ord>(values: &[T]) -> Vec<usize> {
    let distinct = Vec::from_iter(BTreeSet::from_iter(values));
    let rank = |value| distinct.partition_point(|other| *other < value);
    values.iter().map(rank).collect()
}

#[cfg(test)]
mod tests {
    use sekali_db::TextRows;

    use super::*;

    /// Normalizes orders `(id, note)` without a unique key, and their items `(order, sku)`.
    fn normalized(orders: &[[&str; 2]], items: &[[&str; 2]]) -> TableContents {
        let table = |columns: [&str; 2], rows: &[[&str; 2]]| TextRows {
            columns: columns.map(str::to_owned).into(),
            rows: rows
                .iter()
                .map(|row| row.map(|value| Some(value.to_owned())).into())
                .collect(),
        };
        let key = ("orders".to_owned(), "id".to_owned());
        let normalizer = Normalizer {
            counted: [key.clone()].into(),
            references: [(("items".to_owned(), "order".to_owned()), key)].into(),
            ..Normalizer::default()
        };
        let tables = [
            ("orders".to_owned(), table(["id", "note"], orders)),
            ("items".to_owned(), table(["order", "sku"], items)),
        ];
        normalizer.normalize(&tables.into(), &RawTables::new(), &Default::default())
    }

    #[test]
    fn equal_parents_are_told_apart_by_their_children() {
        let orders = [["1", "x"], ["2", "x"]];
        let one = normalized(&orders, &[["1", "a"], ["1", "b"], ["2", "c"], ["2", "d"]]);
        assert_eq!(
            one,
            normalized(&orders, &[["2", "b"], ["1", "d"], ["1", "c"], ["2", "a"]])
        );
        assert_ne!(
            one,
            normalized(&orders, &[["1", "a"], ["1", "c"], ["2", "b"], ["2", "d"]])
        );
    }

    #[test]
    fn parents_that_nothing_tells_apart_still_get_two_names() {
        let orders = [["7", "x"], ["9", "x"]];
        let apart = normalized(&orders, &[["9", "a"], ["7", "a"]]);
        assert_eq!(apart["items"][1]["order"], "<orders #2>");
        assert_ne!(apart, normalized(&orders, &[["7", "a"], ["7", "a"]]));
    }
}
