//! The effects `upsert`, `update` and `delete`: the row that they write, and where its values come
//! from.
//!
//! This module validates the settings, and reads one cell for each column from an event. It does
//! not decide which of those cells are written. `sekali_order` does, from the events that wrote the
//! row before.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use sekali_db::error::DbError;
use sekali_db::{
    Cell, Conn, ExpectedValue, RowFinder, SchemaCheckTarget, TableWriter, WriteKind, WritePolicy,
    WrittenColumns,
};
use sekali_model::error::Failure;
use sekali_model::order::EffectOrder;
use sekali_order::{self as order, PlannedState, RowChange};
use sekali_verify::{Missing, Payloads};
use serde::Deserialize;

use super::{KindDescription, KindFacts};
use crate::effect::key::{ColumnLookup, RowKey, lookup_checks};
use crate::effect::states::{StateRule, StatesDefinition};
use crate::effect::value::column::UnixTime;
use crate::effect::value::samples;
use crate::effect::value::{ValueReader, read_all};
use crate::effect::{
    ColumnDefinition, EffectDefinition, ImportWriteMask, ValueDefinition, ValuePath, check_name,
};

/// What it means if an update or a statement finds no row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum NoRow {
    /// The event waits for the row. None of its effects is committed until then.
    Wait,
    /// The effect changes nothing, and the event's other effects run.
    Skip,
}

/// The settings of `kind = "upsert"`, `"update"` and `"delete"`.
#[derive(Clone)]
pub(crate) struct RowSettings {
    pub(crate) kind: WriteKind,
    pub(crate) table: Option<String>,
    /// The columns that identify the row.
    pub(crate) key: BTreeMap<String, ValueDefinition>,
    /// The columns that name the parent of a list's row.
    pub(crate) parent: BTreeMap<String, ValueDefinition>,
    /// The columns to write besides the key and the parent.
    pub(crate) columns: BTreeMap<String, ColumnDefinition>,
    /// The column that stores the entity's version and guards against stale writes.
    pub(crate) version_column: Option<String>,
    /// What an update does if the row does not exist. By default it waits.
    pub(crate) no_row: Option<NoRow>,
    pub(crate) states: Option<StatesDefinition>,
}

/// A row of a user's table, and where its values come from.
#[derive(Clone, Debug)]
pub struct RowEffect {
    /// All columns, in the order in which the statement binds them: the key, the parent, then the
    /// others sorted by name.
    pub(crate) columns: Vec<(String, ColumnDefinition)>,
    /// For each column, its lookup if it has one.
    pub lookups: Vec<Option<Arc<ColumnLookup>>>,
    /// The key that identifies the row.
    pub key: RowKey,
    /// The statement that writes the row.
    pub write: TableWriter,
    /// The query that checks whether the row exists.
    pub finder: RowFinder,
    /// The states that order the row's events, if the effect has `states`.
    pub states: Option<StateRule>,
    /// What an update does if the row does not exist.
    pub no_row: NoRow,
}

/// The values that one event gives a row.
#[derive(Clone, Debug)]
pub struct PlannedRow {
    /// The effect that writes them.
    pub effect: Arc<RowEffect>,
    /// The values, in the order in which the statement binds them.
    /// A column with a lookup has the value to look up.
    pub cells: Vec<Cell>,
    /// The event's payment attempt and state, if the effect has `states`.
    pub state: Option<PlannedState>,
}

impl RowSettings {
    /// Takes the keys of an effect that writes a single row.
    pub(super) fn take_single(
        keys: &mut EffectDefinition,
        kind: WriteKind,
    ) -> Result<Self, String> {
        let settings = Self::take(keys, kind);

        // An upsert has these keys too, but only together with `each`.
        if kind == WriteKind::Upsert {
            if keys.incomplete_if.is_some() {
                return Err("incomplete_if applies only with each".into());
            }
            if keys.delete_unknown {
                return Err("delete_unknown applies only with each".into());
            }
            if !settings.parent.is_empty() {
                return Err(
                    "parent applies only with each; for one row, write its column in columns"
                        .into(),
                );
            }
        }
        Ok(settings)
    }

    /// Takes the keys that describe the row.
    pub(super) fn take(keys: &mut EffectDefinition, kind: WriteKind) -> Self {
        let common = Self {
            kind,
            table: keys.table.take(),
            key: take(&mut keys.key),
            version_column: keys.version_column.take(),
            parent: BTreeMap::new(),
            columns: BTreeMap::new(),
            no_row: None,
            states: None,
        };

        match kind {
            WriteKind::Upsert => Self {
                columns: take(&mut keys.columns),
                parent: take(&mut keys.parent),
                states: keys.states.take(),
                ..common
            },
            WriteKind::Update => Self {
                columns: take(&mut keys.columns),
                no_row: keys.no_row.take(),
                states: keys.states.take(),
                ..common
            },
            WriteKind::Delete => common,
        }
    }

    /// Validates the settings, and returns the table's name.
    fn validate(&self) -> Result<&str, String> {
        let table = self.table.as_deref().ok_or("table is missing")?;
        check_name(table)?;
        for name in self.column_names().chain(&self.version_column) {
            check_name(name)?;
        }

        if self.key.is_empty() {
            return Err("an effect needs at least one key column".into());
        }
        self.check_written_once()?;
        if self.kind == WriteKind::Update && self.columns.is_empty() {
            return Err("an update needs columns".into());
        }

        // `version_column` stops any write of an older version, but `states` needs such writes.
        //
        // Example: attempt `a` is paid in version 1. Attempt `b` is paid in version 2, and refunded
        // in version 3. The row has to go back to the values of version 1.
        if self.states.is_some() && self.version_column.is_some() {
            return Err(
                "states cannot be used with version_column, because it may have to write the \
                 values of an older event again; remove one of them"
                    .into(),
            );
        }

        self.check_insert_only()?;
        Ok(table)
    }

    /// Lists the columns of `key`, `parent` and `columns`.
    /// A name that is in several of them is listed several times.
    fn column_names(&self) -> impl Iterator<Item = &String> {
        self.key
            .keys()
            .chain(self.parent.keys())
            .chain(self.columns.keys())
    }

    /// Refuses a column that two settings write.
    fn check_written_once(&self) -> Result<(), String> {
        for name in self.columns.keys() {
            if self.key.contains_key(name) {
                return Err(format!("{name} is both a key and a column"));
            }
        }

        for name in self.parent.keys() {
            if self.key.contains_key(name) || self.columns.contains_key(name) {
                return Err(format!(
                    "{name} is written by parent; remove it from key and columns"
                ));
            }
        }

        if let Some(version_column) = &self.version_column
            && self.column_names().any(|name| name == version_column)
        {
            return Err(
                "version_column is written automatically; remove that column from key and columns"
                    .into(),
            );
        }
        Ok(())
    }

    /// Refuses `insert_only` in an update, and requires it for a column that gets a new UUID.
    fn check_insert_only(&self) -> Result<(), String> {
        for (name, column) in &self.columns {
            let is_insert_only = column.policy.only_fills_new_row();
            if is_insert_only && self.kind == WriteKind::Update {
                return Err(format!(
                    "columns.{name}: an update never inserts, so insert_only does not apply"
                ));
            }
            if !is_insert_only && column.value.paths().any(ValuePath::is_random) {
                return Err(format!(
                    "columns.{name}: every event would write another UUID; add insert_only = true"
                ));
            }
        }
        Ok(())
    }

    /// Creates the statement that writes `columns`, followed by the version column.
    /// The first `key_len` of them are the key.
    fn writer(
        &self,
        table: &str,
        columns: &[(String, ColumnDefinition)],
        key_len: usize,
    ) -> TableWriter {
        let (keys, others) = columns.split_at(key_len);
        let key_names = keys.iter().map(|(name, _)| name.clone()).collect();
        let mut other_names: Vec<String> = others.iter().map(|(name, _)| name.clone()).collect();
        let mut value_sources: Vec<String> = columns
            .iter()
            .map(|(_, column)| column.value.from.to_string())
            .collect();
        if let Some(version_column) = &self.version_column {
            other_names.push(version_column.clone());
            value_sources.push("event:version".to_owned());
        }

        let mut optional = Vec::new();
        let mut spelled_times = Vec::new();
        for (name, column) in others {
            if column.value.optional {
                optional.push(name.clone());
            }
            if column.unix_time.unwrap_or(UnixTime::Text) == UnixTime::Text {
                spelled_times.push(name.clone());
            }
        }

        let written = WrittenColumns {
            table: table.to_owned(),
            keys: key_names,
            others: other_names,
            value_sources,
            version: self.version_column.clone(),
            optional,
            policies: others
                .iter()
                .map(|(name, column)| (name.clone(), column.policy))
                .collect(),
            spelled_times,
        };
        TableWriter::new(self.kind, written)
    }
}

impl KindDescription for RowEffect {
    fn facts(&self) -> KindFacts {
        KindFacts {
            default_order: EffectOrder::LatestWins,
            is_safe_to_repeat: true,
            runs_user_code: false,
            reaches_application: false,
            waits_for_row: self.write.kind() == WriteKind::Update && self.no_row == NoRow::Wait,
        }
    }

    fn row_key(&self) -> Option<&RowKey> {
        Some(&self.key)
    }

    fn values(&self) -> Vec<&ValueDefinition> {
        let of_states = self.states.iter().flat_map(StateRule::values);
        self.columns().chain(of_states).collect()
    }

    fn checks(&self, payloads: Option<&Payloads>) -> Vec<(String, SchemaCheckTarget)> {
        let write = SchemaCheckTarget::Write(Box::new(self.write.clone()), self.samples(payloads));
        [(String::new(), write)]
            .into_iter()
            .chain(self.lookup_checks())
            .collect()
    }

    fn may_reach_unnamed(&self, other: &RowKey) -> bool {
        // A delete may cascade to other rows.
        let may_cascade = self.write.kind().deletes();
        let has_other_key = self.key.is_of_same_table(other) && self.key.shape != other.shape;
        may_cascade || has_other_key
    }
}

impl RowEffect {
    /// Validates the settings. `parent_is_key` says whether the parent's columns are part of the
    /// key.
    pub(crate) fn build(settings: &RowSettings, parent_is_key: bool) -> Result<Self, String> {
        let table = settings.validate()?;

        // The parent's columns directly follow the key's, so the cells have the same order whether
        // or not they are part of the key.
        let mut columns: Vec<(String, ColumnDefinition)> = settings
            .key
            .iter()
            .chain(&settings.parent)
            .map(|(name, value)| (name.clone(), value.clone().into()))
            .chain(settings.columns.clone())
            .collect();
        let mut key_len = settings.key.len();
        if parent_is_key {
            key_len += settings.parent.len();
        }
        for (_, column) in &mut columns[..key_len] {
            column.policy = WritePolicy::Key;
        }
        let (keys, others) = columns.split_at(key_len);

        let write = settings.writer(table, &columns, key_len);
        let key_values = keys
            .iter()
            .map(|(name, column)| (name.clone(), column.value.clone()));
        let key = RowKey::new(key_values.collect(), &write)?;
        let key_sources = keys
            .iter()
            .map(|(name, column)| (name.clone(), column.value.from.to_string()));
        let finder = RowFinder::new(write.table().to_owned(), key_sources.collect(), None);

        let mut lookups = key.lookups.clone();
        for (_, column) in others {
            lookups.push(ColumnLookup::of(&column.value)?);
        }

        let states = settings
            .states
            .clone()
            .map(|states| StateRule::build(states, &settings.columns))
            .transpose()?;

        Ok(Self {
            columns,
            lookups,
            key,
            write,
            finder,
            states,
            no_row: settings.no_row.unwrap_or(NoRow::Wait),
        })
    }

    /// Reads the row's values from an event, and its payment attempt and state if the effect has
    /// `states`.
    pub(crate) fn plan(
        self: &Arc<Self>,
        reader: &ValueReader<'_, '_>,
    ) -> Result<PlannedRow, Failure> {
        let cells = self.read(reader)?;
        let mut state = self
            .states
            .as_ref()
            .map(|rule| rule.plan(reader))
            .transpose()?;
        if let Some(state) = &mut state {
            let write_mask = ImportWriteMask::of(reader.event);
            state.is_found_right = write_mask.right_tables.contains(self.key.table());
        }

        Ok(PlannedRow {
            effect: self.clone(),
            cells,
            state,
        })
    }

    /// Reads one cell for each column, followed by the event's version if the effect has a
    /// `version_column`.
    pub(crate) fn read(&self, reader: &ValueReader<'_, '_>) -> Result<Vec<Cell>, Failure> {
        let is_import = reader.event.position.is_import();
        let write_mask = ImportWriteMask::of(reader.event);
        let import_only_creates_rows = write_mask.new_tables.contains(self.write.table());

        let read_cell = |(index, (name, column)): (usize, &(String, ColumnDefinition))| {
            // The key is read as usual even for an imported object, because it has to find the row.
            let is_imported_value = is_import && index >= self.write.key_len();
            if is_imported_value && write_mask.keeps(self.write.table(), name) {
                return Ok(Cell::Keep);
            }

            // An imported object may come from another API version than the webhooks, so a field
            // that it lacks clears nothing.
            //
            // Example: a webhook has written `phone`, which has `missing = "null"`. The imported
            // object has no such field, and `phone` keeps its value. A webhook without the field
            // would clear it.
            let import_keeps_value = is_imported_value && !import_only_creates_rows;
            let keep_if_missing = import_keeps_value || column.missing == Some(Missing::Keep);
            let cell = reader.column(name, &column.value, keep_if_missing)?;

            if cell == Cell::Null
                && let Some(text) = &column.if_null
            {
                return Ok(Cell::Text(text.clone()));
            }
            Ok(cell)
        };
        let mut cells = read_all(self.columns.iter().enumerate().map(read_cell))?;

        if self.write.columns().version.is_some() {
            cells.push(reader.event.position.version.map_or(Cell::Null, Cell::Int));
        }
        Ok(cells)
    }

    /// Returns the values that each column may get, as far as that is known before any event
    /// arrives.
    pub(crate) fn samples(&self, payloads: Option<&Payloads>) -> Vec<Vec<ExpectedValue>> {
        self.columns()
            .map(|column| samples::samples(column, payloads))
            .collect()
    }

    pub(crate) fn lookup_checks(&self) -> impl Iterator<Item = (String, SchemaCheckTarget)> {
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

    /// Returns what the effect does to its row.
    pub fn change(&self) -> RowChange {
        match self.write.kind() {
            WriteKind::Upsert => RowChange::Upsert,
            WriteKind::Update => RowChange::Update,
            WriteKind::Delete => RowChange::Delete,
        }
    }

    /// Returns the effect in the form that `sekali_order` takes.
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

    /// Lists the ordered columns to which `cells` give a value.
    /// If the values could not be read (`None`), all count as given.
    ///
    /// An event becomes the origin of only these columns, so a partial update does not make an
    /// older event late for the others.
    ///
    /// Example: version 3 omits `email`, which has `missing = "keep"`.
    /// Then version 2 arrives with an email, which is still written.
    pub fn given(&self, cells: Option<&[Cell]>) -> Vec<&str> {
        self.ordered()
            .filter(|(index, _)| cells.is_none_or(|cells| cells[*index] != Cell::Keep))
            .map(|(_, name)| name)
            .collect()
    }

    /// Returns whether any column has `missing = "keep"`, so that an event may leave it unwritten.
    pub(crate) fn may_omit(&self) -> bool {
        self.columns
            .iter()
            .any(|(_, column)| column.missing == Some(Missing::Keep))
    }

    /// Returns the value that `cells` assign to a column.
    /// A delete resets every column to its default.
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

    /// Returns the canonical text of a column's value, so that two spellings of one value are
    /// equal.
    ///
    /// If the column has a lookup, `cell` is the value that is looked up, not the result.
    pub async fn spell(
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
