//! A row that an effect writes or deletes, and where its values come from.

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_db::{Cell, Write, WriteKind};
use sekali_model::error::Failure;
use sekali_model::event::ClaimedEvent;

use super::{ColumnDefinition, Missing, ValueDefinition, check_name, value};
use crate::sources::mapping::Lookup;

/// The row that an effect writes. These are all the settings of `kind = "delete"`.
pub(super) struct RowSettings {
    pub(super) table: Option<String>,
    /// The columns that identify the row.
    pub(super) key: BTreeMap<String, ValueDefinition>,
    /// The column that stores the entity's version and guards against stale writes.
    pub(super) version_column: Option<String>,
}

/// The settings of `kind = "upsert"`.
pub(super) struct UpsertSettings {
    pub(super) row: RowSettings,
    /// The columns to write besides the key.
    pub(super) columns: BTreeMap<String, ColumnDefinition>,
}

/// A row of a user's table, and where its values come from.
#[derive(Clone, Debug)]
pub struct RowEffect {
    /// In the order in which the statement binds them: the key, then the others sorted by name.
    columns: Vec<(String, ColumnDefinition)>,
    binds_version: bool,
    /// The statement that writes it.
    pub write: Write,
}

/// The values that one event gives a row.
#[derive(Clone, Debug)]
pub struct PlannedRow {
    /// The upsert or delete that writes them.
    pub effect: Arc<RowEffect>,
    /// The values, in the order in which the statement binds them.
    pub cells: Vec<Cell>,
}

impl RowEffect {
    pub(super) fn upsert(settings: &UpsertSettings) -> Result<Self, String> {
        Self::build(WriteKind::Upsert, &settings.row, &settings.columns)
    }

    pub(super) fn delete(settings: &RowSettings) -> Result<Self, String> {
        Self::build(WriteKind::Delete, settings, &BTreeMap::new())
    }

    fn build(
        kind: WriteKind,
        config: &RowSettings,
        mapped: &BTreeMap<String, ColumnDefinition>,
    ) -> Result<Self, String> {
        let table = config.table.clone().ok_or("table is missing")?;
        let names = std::iter::once(&table).chain(config.key.keys());
        for name in names.chain(mapped.keys()).chain(&config.version_column) {
            check_name(name)?;
        }
        if config.key.is_empty() {
            return Err("an effect needs at least one key column".into());
        }
        let mut columns = mapped.keys();
        if let Some(name) = columns.find(|name| config.key.contains_key(*name)) {
            return Err(format!("{name} is both a key and a column"));
        }
        let version = config.version_column.clone();
        let is_named = |name: &String| mapped.contains_key(name) || config.key.contains_key(name);
        if version.as_ref().is_some_and(is_named) {
            return Err(
                "version_column is written automatically; remove that column from key and columns"
                    .into(),
            );
        }
        let columns: Vec<(String, ColumnDefinition)> = config
            .key
            .iter()
            .map(|(name, key)| (name.clone(), key.clone().into()))
            .chain(mapped.clone())
            .collect();
        let value_sources = columns
            .iter()
            .map(|(_, column)| value::describe_sources(&column.value))
            .chain(version.iter().map(|_| "event:version".to_owned()))
            .collect();
        Ok(Self {
            columns,
            binds_version: version.is_some(),
            write: Write::new(
                kind,
                sekali_db::Columns {
                    table,
                    keys: config.key.keys().cloned().collect(),
                    others: mapped.keys().chain(&version).cloned().collect(),
                    version,
                    value_sources,
                    optional: mapped
                        .iter()
                        .filter(|(_, column)| column.value.optional)
                        .map(|(name, _)| name.clone())
                        .collect(),
                },
            ),
        })
    }

    pub(super) fn plan(
        self: &Arc<Self>,
        event: &ClaimedEvent,
        lookup: &Lookup<'_>,
    ) -> Result<PlannedRow, Failure> {
        let mut cells = value::read_all(self.columns.iter().map(|(name, column)| {
            Ok(match value::read(event, lookup, name, &column.value)? {
                Cell::Null
                    if column.missing == Some(Missing::Keep)
                        && !value::is_cleared(lookup, &column.value) =>
                {
                    Cell::Keep
                }
                cell => cell,
            })
        }))?;
        if self.binds_version {
            cells.push(event.position.version.map_or(Cell::Null, Cell::Int));
        }
        Ok(PlannedRow {
            effect: self.clone(),
            cells,
        })
    }

    /// Returns the value sources of each column.
    pub fn columns(&self) -> impl Iterator<Item = &ValueDefinition> {
        self.columns.iter().map(|(_, column)| &column.value)
    }

    /// Returns the column names in bind order, key columns first.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().map(|(name, _)| name.as_str())
    }

    /// Describes the value sources of each column, for messages.
    pub fn value_sources(&self) -> impl Iterator<Item = String> {
        self.columns().map(value::describe_sources)
    }

    /// Returns whether writing `cells` overwrites a column. A delete overwrites every column. If the values could not
    /// be read (`None`), they count as present.
    pub fn replaces(&self, cells: Option<&[Cell]>, column: &str) -> bool {
        let keys = self.write.key_len();
        self.write.kind().deletes()
            || self.columns[keys..]
                .binary_search_by(|(name, _)| name.as_str().cmp(column))
                .is_ok_and(|index| cells.is_none_or(|cells| cells[keys + index] != Cell::Keep))
    }

    /// Returns the value that `cells` assign to a column. A delete resets every column to its default.
    pub fn cell(&self, cells: &[Cell], column: &str) -> Cell {
        match self.write.kind() {
            WriteKind::Delete => Cell::Default,
            WriteKind::Upsert => self
                .write
                .columns()
                .names()
                .position(|name| name == column)
                .map_or(Cell::Keep, |index| cells[index].clone()),
        }
    }

    /// Returns the cells of the key columns.
    pub fn key<'c>(&self, cells: &'c [Cell]) -> &'c [Cell] {
        &cells[..self.write.key_len()]
    }
}
