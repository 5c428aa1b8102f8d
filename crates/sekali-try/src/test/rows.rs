//! Turns the tables that a run left into rows that can be compared with those of another run.
//!
//! Two things differ between runs without being a fault. Generated keys are [renamed](super::keys).
//! Values such as `now()` are found by repeating one order, and are [masked](crate::trial::noise).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use sekali_db::{ColumnType, Database, Table, TableName, TextRows, is_same_table};
use sekali_sources::{ColumnValue, Effect, GivenColumn, Source};

use super::{keys, tables};
use crate::samples::edit::names_an_id;
use crate::trial::noise::{Noise, NoiseCause, RunPeriod};
use crate::trial::{shortened, spelled_apart};

/// The name under which messages are compared and expected, as if they were a table.
pub(super) const MESSAGES: &str = "sekali.messages";

/// The tables that have rows, as the database returned them.
pub(super) type RawTables = BTreeMap<String, TextRows>;
/// The columns of a row that are not NULL.
pub(super) type TestRow = BTreeMap<String, String>;
/// The tables that have rows. Each table's rows are sorted.
pub(super) type TableContents = BTreeMap<String, Vec<TestRow>>;
/// A table and one of its columns.
pub(super) type TableAndColumn = (String, String);

/// What is known about the columns of the watched tables.
#[derive(Default)]
pub(super) struct Normalizer {
    /// The unique keys of each table, the shortest first.
    pub(super) unique: BTreeMap<String, Vec<Vec<String>>>,
    /// The keys that the database generates with a counter.
    pub(super) counted: BTreeSet<TableAndColumn>,
    /// The keys whose values are random, unless an event gives one.
    pub(super) random: BTreeMap<TableAndColumn, Noise>,
    /// The column that each referring column takes its values from.
    pub(super) references: BTreeMap<TableAndColumn, TableAndColumn>,
    /// The referring columns that were recognised only by their names, such as `customer_id`
    /// without a foreign key.
    pub(super) guessed: BTreeSet<TableAndColumn>,
    /// The columns whose values differ between runs of the same order, and how to mask them.
    pub(super) varying: BTreeMap<TableAndColumn, Noise>,
    /// The columns that `--ignore` names.
    pub(super) ignored: BTreeSet<TableAndColumn>,
}

impl Normalizer {
    pub(super) fn new(
        watched: &[TableName],
        described: &BTreeMap<String, Table>,
        filled: &[&str],
        source: &Source,
        database: &Database,
    ) -> Self {
        let mut normalizer = Self::default();
        let resolve = |table: &str, column: &str| -> Option<TableAndColumn> {
            let name = &tables::find(watched, table)?.name;
            let mut columns = described.get(name)?.columns.iter();
            let found = columns.find(|known| known.name.eq_ignore_ascii_case(column))?;
            Some((name.clone(), found.name.clone()))
        };

        // The effects show which columns get their values from events, and which from a lookup.
        let mut from_events = BTreeSet::new();
        for GivenColumn {
            table,
            column,
            value,
        } in source.effects.iter().flat_map(Effect::given_columns)
        {
            let target = resolve(table, column);
            match value {
                ColumnValue::Event => from_events.extend(target),
                ColumnValue::LookedUp { table, column } => {
                    if let Some(target) = target
                        && let Some(looked_up) = resolve(table, column)
                    {
                        normalizer.references.insert(target, looked_up);
                    }
                }
                // Two runs will show that it varies.
                ColumnValue::Random => {}
            }
        }

        // The tables' definitions show the foreign keys, the unique keys, and the counters that no
        // effect overrides.
        for (name, table) in described {
            for key in &table.foreign_keys {
                for (column, parent_column) in &key.columns {
                    if let Some(child) = resolve(name, column)
                        && let Some(parent) = resolve(&key.parent, parent_column)
                    {
                        normalizer.references.insert(child, parent);
                    }
                }
            }

            let usable = table.unique.iter().filter(|index| index.is_usable);
            let mut unique: Vec<_> = usable.map(|index| index.columns.clone()).collect();
            unique.iter_mut().for_each(|columns| columns.sort());
            unique.sort_by_key(|columns| (columns.len(), columns.clone()));
            normalizer.unique.insert(name.clone(), unique);

            let is_left_to_counter = |column: &TableAndColumn| {
                let position = table
                    .columns
                    .iter()
                    .position(|known| known.name == column.1);
                let sets = |effect: &Effect| {
                    effect.sets_by_statement(name, &column.1, position.unwrap_or(0))
                };
                !from_events.contains(column)
                    && !normalizer.references.contains_key(column)
                    && !source.effects.iter().any(sets)
            };
            let counted: Vec<_> = table
                .counted_columns(database)
                .map(|column| (name.clone(), column.to_owned()))
                .filter(is_left_to_counter)
                .collect();
            normalizer.counted.extend(counted);
        }

        // Any other integer column may still refer to a counted key by its name.
        for (name, table) in described {
            let numbers = table
                .columns
                .iter()
                .filter(|column| matches!(column.column_type, ColumnType::Integer(_)));
            for column in numbers.map(|column| (name.clone(), column.name.clone())) {
                if !from_events.contains(&column)
                    && !normalizer.references.contains_key(&column)
                    && let Some(key) = normalizer.key_named_by(&column, filled)
                {
                    normalizer.guessed.insert(column.clone());
                    normalizer.references.insert(column, key);
                }
            }
        }
        normalizer
    }

    /// Finds the counted key that a column such as `customer_id` refers to without a foreign key,
    /// as Rails and Laravel allow.
    fn key_named_by(&self, column: &TableAndColumn, filled: &[&str]) -> Option<TableAndColumn> {
        let (_, name) = column;
        if !names_an_id(name) || self.counted.contains(column) {
            return None;
        }

        let plain = |text: &str| text.to_ascii_lowercase().replace('_', "");
        let thing = plain(name.get(..name.len() - 2)?);
        let is_named = |table: &str| {
            !thing.is_empty() && sekali_verify::singular(&plain(table)).ends_with(&thing)
        };

        let keys = self.counted.iter().filter(|key| is_named(&key.0));
        let key = keys.min_by_key(|key| key.0.len())?;

        // The column may instead refer to a table that had rows from the start, whose keys are the
        // same in every run.
        let is_better_match = |table: &&str| is_named(table) && table.len() <= key.0.len();
        if filled.iter().any(is_better_match) {
            return None;
        }
        Some(key.clone())
    }

    /// Leaves out a table or a column that `--ignore` names.
    pub(super) fn ignore(
        &mut self,
        name: &str,
        described: &BTreeMap<String, Table>,
    ) -> anyhow::Result<()> {
        let mut found = Vec::new();
        for (table, description) in described {
            let is_meant = |column: &str| {
                let qualified = format!("{table}.{column}");
                table.eq_ignore_ascii_case(name)
                    || (name.contains('.') && is_same_table(&qualified, name))
            };
            let columns = description
                .columns
                .iter()
                .filter(|column| is_meant(&column.name));
            found.extend(columns.map(|column| (table.clone(), column.name.clone())));
        }

        if found.is_empty() {
            bail!(
                "--ignore {name}: none of the empty tables has this name or column; write TABLE or \
                 TABLE.COLUMN"
            );
        }
        self.ignored.extend(found);
        Ok(())
    }

    /// Returns the generated key whose values a column holds. That may be the column itself.
    pub(super) fn key_of<'n>(&'n self, column: &'n TableAndColumn) -> Option<&'n TableAndColumn> {
        // The number of steps is limited, because references may form a cycle.
        std::iter::successors(Some(column), |column| self.references.get(*column))
            .take(self.references.len() + 1)
            .find(|column| self.counted.contains(*column) || self.random.contains_key(*column))
    }

    /// Returns whether a value in a column of random keys is not random.
    pub(super) fn is_given(&self, key: &TableAndColumn, value: &str) -> bool {
        self.random
            .get(key)
            .is_some_and(|noise| noise.is_stable(value))
    }

    /// Returns whether any value has been found to vary.
    pub(super) fn has_masks(&self) -> bool {
        !self.varying.is_empty() || !self.random.is_empty()
    }

    /// Learns from several runs of the same order which columns differ regardless of the order, and
    /// how.
    pub(super) fn learn(&mut self, runs: &[(&RawTables, &RunPeriod)]) {
        let first = runs[0].0;
        let columns = first.iter().flat_map(|(name, table)| {
            table
                .columns
                .iter()
                .map(|column| (name.clone(), column.clone()))
        });
        let (differing, alike): (Vec<TableAndColumn>, Vec<TableAndColumn>) =
            columns.partition(|column| {
                let values = sorted_values(first, column);
                runs.iter()
                    .any(|(other, _)| sorted_values(other, column) != values)
            });

        // A unique column that differs, and that is neither a counter nor a reference, is a random
        // key.
        for column in &differing {
            let is_unique = self
                .unique
                .get(&column.0)
                .is_some_and(|keys| keys.contains(&vec![column.1.clone()]));
            if is_unique && !self.references.contains_key(column) && !self.counted.contains(column)
            {
                self.random.entry(column.clone()).or_default();
            }
            self.guessed.remove(column);
        }

        // Any other column that differs refers to a generated key if exactly one key has all its
        // values. Otherwise it just varies.
        for column in &differing {
            if self.varying.contains_key(column) || self.key_of(column).is_some() {
                continue;
            }

            let holds = |key: &&TableAndColumn| {
                runs.iter()
                    .all(|(run, _)| values(run, column).is_subset(&values(run, key)))
            };
            let mut keys: Vec<_> = self
                .counted
                .iter()
                .chain(self.random.keys())
                .filter(holds)
                .collect();
            // The counter of the column's own table may have the same values by coincidence, so
            // prefer the keys of other tables.
            if keys.len() > 1 {
                keys.retain(|key| key.0 != column.0);
            }

            if let [key] = keys[..] {
                self.references.insert(column.clone(), key.clone());
            } else {
                self.varying.insert(column.clone(), Noise::default());
            }
        }

        // Learn from the columns that are alike too, because a column that varies in one order may
        // hold the events' values in another.
        for column in differing.iter().chain(&alike) {
            if let Some(noise) = self.varying.get_mut(column).or(self.random.get_mut(column)) {
                let values = runs
                    .iter()
                    .map(|(run, period)| (sorted_values(run, column), *period));
                noise.learn(&values.collect::<Vec<_>>(), NoiseCause::OnlyChance);
            }
        }
    }

    /// Returns the rows in a form that is equal for two runs if they ended alike.
    /// `before` has the rows from before the first event.
    pub(super) fn normalize(
        &self,
        tables: &RawTables,
        before: &RawTables,
        period: &RunPeriod,
    ) -> TableContents {
        let mut masked = Cow::Borrowed(tables);
        for ((table, column), noise) in &self.varying {
            if let Some(table) = masked.to_mut().get_mut(table)
                && let Some(index) = position(table, column)
            {
                for value in table.rows.iter_mut().flat_map(|row| &mut row[index]) {
                    *value = noise.mask(value, period);
                }
            }
        }

        let mut tables = keys::rename(self, &masked, before);
        tables.values_mut().for_each(|rows| rows.sort_unstable());
        tables
    }
}

/// Formats rows, one on each line. NULL is left out, and long values are cut.
pub(super) fn listing(tables: &TableContents) -> Vec<String> {
    let line = |row: &TestRow| {
        let cell = |(column, value): (&String, &String)| {
            let [shown, _] = spelled_apart([Some(value), None]);
            format!("{column} = {shown}")
        };
        format!("  {}", row.iter().map(cell).collect::<Vec<_>>().join(", "))
    };

    let mut lines = Vec::new();
    for (table, rows) in tables {
        lines.push(format!("{table}:"));
        lines.extend(shortened(rows.iter().map(line).collect()));
    }
    lines
}

fn position(table: &TextRows, column: &str) -> Option<usize> {
    table.columns.iter().position(|name| name == column)
}

/// Lists the values of a column that are not NULL.
fn sorted_values<'t>(tables: &'t RawTables, (table, column): &TableAndColumn) -> Vec<&'t str> {
    let Some(table) = tables.get(table) else {
        return Vec::new();
    };
    let Some(index) = position(table, column) else {
        return Vec::new();
    };

    let mut values: Vec<&str> = table
        .rows
        .iter()
        .filter_map(|row| row[index].as_deref())
        .collect();
    values.sort_unstable();
    values
}

/// Returns the distinct values of a column.
pub(super) fn values<'t>(tables: &'t RawTables, column: &TableAndColumn) -> BTreeSet<&'t str> {
    sorted_values(tables, column).into_iter().collect()
}
