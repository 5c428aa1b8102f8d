//! A row that an effect writes or deletes, and where its values come from.

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_db::error::DbError;
use sekali_db::{
    Cell, Conn, ExpectedValue, RowFinder, SchemaCheckTarget, TableWriter, WriteKind, WritePolicy,
    WrittenColumns,
};
use sekali_model::edition::Edition;
use sekali_model::error::Failure;
use sekali_order::{self as order, PlannedState, RowChange};
use sekali_verify::Payloads;
use serde::Deserialize;

use super::column::UnixTime;
use super::key::{ColumnLookup, RowKey, lookup_checks};
use super::states::{StateRule, StatesDefinition};
use super::value::{ValueReader, read_all};
use super::{
    ColumnDefinition, ImportWriteMask, Missing, ValueDefinition, ValuePath, check_name, samples,
};

/// What it means if an update or a statement finds no row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NoRow {
    /// The event waits for the row, and nothing of it is committed.
    Wait,
    /// The event goes on.
    Skip,
}

/// The settings of `kind = "upsert"`, `"update"` and `"delete"`.
#[derive(Clone)]
pub(super) struct RowSettings {
    pub(super) kind: WriteKind,
    pub(super) table: Option<String>,
    /// The columns that identify the row.
    pub(super) key: BTreeMap<String, ValueDefinition>,
    /// The columns that name the parent of a list's row.
    pub(super) parent: BTreeMap<String, ValueDefinition>,
    /// The columns to write besides those.
    pub(super) columns: BTreeMap<String, ColumnDefinition>,
    /// The column that stores the entity's version and guards against stale writes.
    pub(super) version_column: Option<String>,
    /// What an update does if the row does not exist. By default it waits.
    pub(super) no_row: Option<NoRow>,
    pub(super) states: Option<StatesDefinition>,
}

/// A row of a user's table, and where its values come from.
#[derive(Clone, Debug)]
pub struct RowEffect {
    /// In the order in which the statement binds them: the key, the parent, then the others sorted by name.
    pub(super) columns: Vec<(String, ColumnDefinition)>,
    /// The lookup of each column.
    pub lookups: Vec<Option<Arc<ColumnLookup>>>,
    /// The key that identifies the row.
    pub key: RowKey,
    /// The statement that writes it.
    pub write: TableWriter,
    /// Tells whether the row exists.
    pub finder: RowFinder,
    /// The states that order its events, if it has any.
    pub states: Option<StateRule>,
    pub(crate) no_row: NoRow,
    /// Whether a violation of a unique index makes the event wait, since the value may be moving from another row.
    pub(crate) waits_for_unique: bool,
}

/// The values that one event gives a row.
#[derive(Clone, Debug)]
pub struct PlannedRow {
    /// The effect that writes them.
    pub effect: Arc<RowEffect>,
    /// The values, in the order in which the statement binds them. A column with a lookup has the value to look up.
    pub cells: Vec<Cell>,
    /// What the event reports, if the effect has `states`.
    pub state: Option<PlannedState>,
}

impl RowSettings {
    fn validate(&self) -> Result<&str, String> {
        let table = self.table.as_deref().ok_or("table is missing")?;
        let all = || {
            self.key
                .keys()
                .chain(self.parent.keys())
                .chain(self.columns.keys())
        };
        check_name(table)?;
        all()
            .chain(&self.version_column)
            .try_for_each(|name| check_name(name))?;
        if self.key.is_empty() {
            return Err("an effect needs at least one key column".into());
        } else if let Some(name) = self
            .columns
            .keys()
            .find(|name| self.key.contains_key(*name))
        {
            return Err(format!("{name} is both a key and a column"));
        } else if let Some(name) = self
            .parent
            .keys()
            .find(|name| all().filter(|other| other == name).count() > 1)
        {
            return Err(format!(
                "{name} is written by parent; remove it from key and columns"
            ));
        } else if all().any(|name| self.version_column.as_ref() == Some(name)) {
            return Err(
                "version_column is written automatically; remove that column from key and columns"
                    .into(),
            );
        } else if self.kind == WriteKind::Update && self.columns.is_empty() {
            return Err("an update needs columns".into());
        } else if self.states.is_some() && self.version_column.is_some() {
            return Err(
                "states may write an older event again, so it cannot be used with version_column"
                    .into(),
            );
        }
        for (name, column) in &self.columns {
            let only_fills_new_row = column.policy.only_fills_new_row();
            if only_fills_new_row && self.kind == WriteKind::Update {
                return Err(format!(
                    "columns.{name}: an update never inserts, so insert_only does not apply"
                ));
            } else if !only_fills_new_row && column.value.paths().any(ValuePath::is_random) {
                return Err(format!(
                    "columns.{name}: every event would write another UUID; add insert_only = true"
                ));
            }
        }
        Ok(table)
    }
}

impl RowEffect {
    /// Validates the settings. `parent_is_key` says whether the parent's columns are part of the key.
    pub(super) fn build(
        settings: &RowSettings,
        parent_is_key: bool,
        edition: Edition,
    ) -> Result<Self, String> {
        let table = settings.validate()?.to_owned();
        let identifying = || settings.key.iter().chain(&settings.parent);
        let mut columns: Vec<(String, ColumnDefinition)> = identifying()
            .map(|(name, value)| (name.clone(), value.clone().into()))
            .chain(settings.columns.clone())
            .collect();
        let key_len = settings.key.len()
            + if parent_is_key {
                settings.parent.len()
            } else {
                0
            };
        for (_, column) in &mut columns[..key_len] {
            column.policy = WritePolicy::Key;
        }

        let names = |columns: &[(String, ColumnDefinition)],
                     has: fn(&ColumnDefinition) -> bool|
         -> Vec<String> {
            columns
                .iter()
                .filter(|(_, column)| has(column))
                .map(|(name, _)| name.clone())
                .collect()
        };
        let (keys, others) = columns.split_at(key_len);
        let version = settings.version_column.clone();
        let write = TableWriter::new(
            settings.kind,
            WrittenColumns {
                table,
                keys: names(keys, |_| true),
                others: [names(others, |_| true), Vec::from_iter(version.clone())].concat(),
                value_sources: columns
                    .iter()
                    .map(|(_, column)| column.value.from.to_string())
                    .chain(version.iter().map(|_| "event:version".to_owned()))
                    .collect(),
                version,
                optional: names(others, |column| column.value.optional),
                policies: others
                    .iter()
                    .map(|(name, column)| (name.clone(), column.policy))
                    .collect(),
                spelled_times: if edition >= Edition::Second {
                    names(others, |column| column.unix_time != Some(UnixTime::Number))
                } else {
                    names(others, |column| column.unix_time == Some(UnixTime::Text))
                },
            },
        );
        let key = identifying()
            .take(key_len)
            .map(|(name, value)| (name.clone(), value.clone()));
        let key = RowKey::new(key.collect(), &write)?;
        let lookups = others
            .iter()
            .map(|(_, column)| ColumnLookup::of(&column.value));
        let states = settings.states.clone();
        let states = states.map(|states| StateRule::build(states, &settings.columns));
        Ok(Self {
            lookups: key
                .lookups
                .iter()
                .cloned()
                .map(Ok)
                .chain(lookups)
                .collect::<Result<_, _>>()?,
            finder: RowFinder::new(
                write.table().to_owned(),
                keys.iter()
                    .map(|(name, column)| (name.clone(), column.value.from.to_string()))
                    .collect(),
                None,
            ),
            columns,
            key,
            write,
            states: states.transpose()?,
            no_row: settings.no_row.unwrap_or(NoRow::Wait),
            waits_for_unique: edition >= Edition::Second,
        })
    }

    pub(super) fn plan(
        self: &Arc<Self>,
        reader: &ValueReader<'_, '_>,
    ) -> Result<PlannedRow, Failure> {
        Ok(PlannedRow {
            effect: self.clone(),
            cells: self.read(reader)?,
            state: self
                .states
                .as_ref()
                .map(|rule| rule.plan(reader))
                .transpose()?,
        })
    }

    pub(super) fn read(&self, reader: &ValueReader<'_, '_>) -> Result<Vec<Cell>, Failure> {
        let is_import = reader.event.position.is_import();
        let narrowing = ImportWriteMask::of(reader.event);
        let is_new = narrowing.new_tables.contains(self.write.table());
        let mut cells = read_all(self.columns.iter().enumerate().map(
            |(index, (name, column))| {
                let is_imported = is_import && index >= self.write.key_len();
                if is_imported && narrowing.keeps(self.write.table(), name) {
                    return Ok(Cell::Keep);
                }
                // An imported object may have another API version, so a field that it lacks clears nothing.
                let keeps = (is_imported && !is_new) || column.missing == Some(Missing::Keep);
                let cell = reader.column(name, &column.value, keeps)?;
                Ok(match (cell, &column.if_null) {
                    (Cell::Null, Some(text)) => Cell::Text(text.clone()),
                    (cell, _) => cell,
                })
            },
        ))?;
        if self.write.columns().version.is_some() {
            cells.push(reader.event.position.version.map_or(Cell::Null, Cell::Int));
        }
        Ok(cells)
    }

    /// Returns the values that each column may get, as far as that is known before any event arrives.
    pub(super) fn samples(&self, payloads: Option<&Payloads>) -> Vec<Vec<ExpectedValue>> {
        self.columns()
            .map(|column| samples::samples(column, payloads))
            .collect()
    }

    pub(super) fn lookup_checks(&self) -> impl Iterator<Item = (String, SchemaCheckTarget)> {
        let setting = |(index, name): (usize, &str)| {
            let part = if index < self.write.key_len() {
                "key"
            } else {
                "columns"
            };
            format!("{part}.{name}")
        };
        lookup_checks(self.names().enumerate().map(setting), &self.lookups)
    }

    /// Returns where the value of each column comes from.
    pub fn columns(&self) -> impl Iterator<Item = &ValueDefinition> {
        self.columns.iter().map(|(_, column)| &column.value)
    }

    /// Returns the column names in bind order, key columns first.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().map(|(name, _)| name.as_str())
    }

    /// Describes the paths of each column, for messages.
    pub fn value_sources(&self) -> impl Iterator<Item = String> {
        self.columns().map(|column| column.from.to_string())
    }

    /// Returns what it does to its row.
    pub fn change(&self) -> RowChange {
        match self.write.kind() {
            WriteKind::Upsert => RowChange::Upsert,
            WriteKind::Update => RowChange::Update,
            WriteKind::Delete => RowChange::Delete,
        }
    }

    /// Returns it as the order sees it.
    pub fn for_order(&self) -> order::RowOperation<'_> {
        order::RowOperation {
            key: self.key.for_order(),
            change: self.change(),
            version_column: self.write.columns().version.as_deref(),
            waits_for_row: self.no_row == NoRow::Wait,
        }
    }

    /// Lists the columns that [follow the order of events](WritePolicy::follows_order).
    pub fn ordered_columns(&self) -> impl Iterator<Item = &str> {
        self.ordered().map(|(_, name)| name)
    }

    fn ordered(&self) -> impl Iterator<Item = (usize, &str)> {
        self.columns
            .iter()
            .enumerate()
            .filter(|(_, (_, column))| column.policy.follows_order())
            .map(|(index, (name, _))| (index, &**name))
    }

    /// Lists the ordered columns to which `cells` give a value. If the values could not be read (`None`), all count as given.
    pub fn given(&self, cells: Option<&[Cell]>) -> Vec<&str> {
        let given = self
            .ordered()
            .filter(|(index, _)| cells.is_none_or(|cells| cells[*index] != Cell::Keep));
        given.map(|(_, name)| name).collect()
    }

    /// Returns whether an event may omit one of its columns.
    pub(super) fn may_omit(&self) -> bool {
        self.columns
            .iter()
            .any(|(_, column)| column.missing == Some(Missing::Keep))
    }

    /// Returns the value that `cells` assign to a column. A delete resets every column to its default.
    pub fn cell(&self, cells: &[Cell], column: &str) -> Cell {
        match self.write.columns().names().position(|name| name == column) {
            Some(index) => cells[index].clone(),
            None if self.write.kind().deletes() => Cell::Default,
            None => Cell::Keep,
        }
    }

    /// Returns the lookup of a column, if it has one.
    pub fn lookup(&self, column: &str) -> Option<&Arc<ColumnLookup>> {
        self.lookups[self.names().position(|name| name == column)?].as_ref()
    }

    /// Returns the one spelling of a value of a column. If the column has a lookup, it is the value that is looked up.
    pub(crate) async fn spell(
        &self,
        conn: &mut Conn<'_>,
        column: &str,
        cell: &Cell,
        time_offset: Option<&str>,
    ) -> Result<Option<String>, DbError> {
        let index = self
            .names()
            .position(|name| name == column)
            .ok_or(DbError::Gone)?;
        Ok(match &self.lookups[index] {
            Some(lookup) => lookup.spell(conn, cell, time_offset).await?,
            None => self
                .write
                .speller(conn, time_offset)
                .await?
                .spell(index, cell),
        })
    }

    /// Returns the cells of the key columns.
    pub fn key<'c>(&self, cells: &'c [Cell]) -> &'c [Cell] {
        &cells[..self.write.key_len()]
    }
}
