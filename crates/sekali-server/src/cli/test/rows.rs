//! Turns the tables that a run left into rows that can be compared with those of another run.
//!
//! Two things differ between runs without being a fault. Generated keys are [renamed](super::keys). Columns such as `now()` are found
//! by running one order twice, and from then on only show whether they are NULL.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use sekali_db::{Database, Table, TableName, TextRows, is_same_table};
use sekali_engine::sources::effect::{ColumnValue, Effect, GivenColumn};
use sekali_engine::sources::source::Source;

use super::{keys, tables};
use crate::cli::samples::edit::names_an_id;

/// What takes the place of a value that differs from run to run.
pub(super) const VARIES: &str = "<varies>";

/// The tables that have rows, as the database returned them.
pub(super) type RawTables = BTreeMap<String, TextRows>;
/// The columns of a row that are not NULL.
pub(super) type Row = BTreeMap<String, String>;
/// The tables that have rows. Each table's rows are sorted.
pub(super) type Tables = BTreeMap<String, Vec<Row>>;
/// A table and one of its columns.
pub(super) type Column = (String, String);

/// What is known about the columns of the watched tables.
#[derive(Default)]
pub(super) struct Normalizer {
    /// The unique keys of each table, the shortest first.
    pub(super) unique: BTreeMap<String, Vec<Vec<String>>>,
    /// The keys whose values a counter gives.
    pub(super) counted: BTreeSet<Column>,
    /// The keys whose values are random.
    pub(super) random: BTreeSet<Column>,
    /// The column that each referring column takes its values from.
    pub(super) references: BTreeMap<Column, Column>,
    pub(super) varying: BTreeSet<Column>,
    /// The columns that `--ignore` names.
    pub(super) ignored: BTreeSet<Column>,
}

impl Normalizer {
    pub(super) fn new(
        watched: &[TableName],
        described: &BTreeMap<String, Table>,
        source: &Source,
        database: &Database,
    ) -> Self {
        let mut normalizer = Self::default();
        let resolve = |table: &str, column: &str| -> Option<Column> {
            let name = &tables::find(watched, table)?.name;
            let mut columns = described.get(name)?.columns.iter();
            let found = columns.find(|known| known.name.eq_ignore_ascii_case(column))?;
            Some((name.clone(), found.name.clone()))
        };
        let mut from_events = BTreeSet::new();
        for GivenColumn {
            table,
            column,
            value,
        } in source.effects.iter().flat_map(Effect::given_columns)
        {
            let own = resolve(table, column);
            match value {
                ColumnValue::Event => from_events.extend(own),
                ColumnValue::LookedUp { table, column } => normalizer
                    .references
                    .extend(own.zip(resolve(table, column))),
                // Two runs will show that it varies.
                ColumnValue::Random => {}
            }
        }
        for (name, table) in described {
            for key in &table.foreign_keys {
                let pairs = key.columns.iter();
                normalizer
                    .references
                    .extend(pairs.filter_map(|(own, theirs)| {
                        resolve(name, own).zip(resolve(&key.parent, theirs))
                    }));
            }
            let usable = table.unique.iter().filter(|index| index.is_usable);
            let mut unique: Vec<_> = usable.map(|index| index.columns.clone()).collect();
            unique.iter_mut().for_each(|columns| columns.sort());
            unique.sort_by_key(|columns| (columns.len(), columns.clone()));
            normalizer.unique.insert(name.clone(), unique);
            let counted = table
                .counted_columns(database)
                .map(|column| (name.clone(), column.to_owned()));
            let is_left_to_counter = |column: &Column| {
                !from_events.contains(column) && !normalizer.references.contains_key(column)
            };
            let counted: Vec<_> = counted.filter(is_left_to_counter).collect();
            normalizer.counted.extend(counted);
        }
        for (name, table) in described {
            for column in table
                .columns
                .iter()
                .map(|column| (name.clone(), column.name.clone()))
            {
                if !from_events.contains(&column)
                    && !normalizer.references.contains_key(&column)
                    && let Some(key) = normalizer.key_named_by(&column)
                {
                    normalizer.references.insert(column, key);
                }
            }
        }
        normalizer
    }

    /// Finds the counted key that a column such as `customer_id` refers to without a foreign key, as Rails and Laravel allow.
    fn key_named_by(&self, column: &Column) -> Option<Column> {
        let name =
            Some(&column.1).filter(|name| names_an_id(name) && !self.counted.contains(column))?;
        let plain = |text: &str| text.to_ascii_lowercase().replace('_', "");
        let thing = plain(name.get(..name.len() - 2)?);
        let is_its_table = |key: &&Column| {
            !thing.is_empty() && sekali_verify::singular(&plain(&key.0)).ends_with(&thing)
        };
        self.counted
            .iter()
            .filter(is_its_table)
            .min_by_key(|key| key.0.len())
            .cloned()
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
                "--ignore {name}: none of the empty tables has this name or column; write TABLE or TABLE.COLUMN"
            );
        }
        self.ignored.extend(found);
        Ok(())
    }

    /// Returns the generated key whose values a column holds. That may be the column itself.
    pub(super) fn key_of<'n>(&'n self, column: &'n Column) -> Option<&'n Column> {
        let chain = std::iter::successors(Some(column), |column| self.references.get(*column));
        let mut chain = chain.take(self.references.len() + 1);
        chain.find(|column| self.counted.contains(*column) || self.random.contains(*column))
    }

    /// Finds the columns that differ between two runs of one order.
    pub(super) fn learn(&mut self, one: &RawTables, other: &RawTables) {
        let mut differing = Vec::new();
        for (name, table) in one {
            let Some(twin) = other
                .get(name)
                .filter(|twin| twin.rows.len() == table.rows.len())
            else {
                continue;
            };
            for (index, column) in table.columns.iter().enumerate() {
                if sorted_values(table, index) != sorted_values(twin, index) {
                    differing.push((name.clone(), column.clone()));
                }
            }
        }
        for column in &differing {
            let is_unique = self
                .unique
                .get(&column.0)
                .is_some_and(|keys| keys.contains(&vec![column.1.clone()]));
            if is_unique && !self.references.contains_key(column) && !self.counted.contains(column)
            {
                self.random.insert(column.clone());
            }
        }
        for column in differing {
            if self.key_of(&column).is_some() {
                continue;
            }
            let own = values(one, &column);
            let keys = self.counted.iter().chain(&self.random);
            match keys
                .filter(|key| !own.is_empty() && own.is_subset(&values(one, key)))
                .collect::<Vec<_>>()[..]
            {
                [key] => drop(self.references.insert(column, key.clone())),
                _ => drop(self.varying.insert(column)),
            }
        }
    }

    /// Returns the rows in a form that is equal for two runs if they ended alike. `before` has the rows from before the first event.
    pub(super) fn normalize(&self, tables: &RawTables, before: &RawTables) -> Tables {
        let mut tables = keys::rename(self, tables, before);
        tables.values_mut().for_each(|rows| rows.sort_unstable());
        tables
    }
}

fn sorted_values(table: &TextRows, index: usize) -> Vec<Option<&str>> {
    let mut values: Vec<_> = table.rows.iter().map(|row| row[index].as_deref()).collect();
    values.sort_unstable();
    values
}

/// Returns the values of a column that are not NULL.
pub(super) fn values<'t>(tables: &'t RawTables, (table, column): &Column) -> BTreeSet<&'t str> {
    let found = tables.get(table).and_then(|table| {
        let index = table.columns.iter().position(|name| name == column)?;
        Some(sorted_values(table, index))
    });
    found.into_iter().flatten().flatten().collect()
}
