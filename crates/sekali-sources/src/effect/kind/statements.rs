//! The user's own statements with their parameters.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use sekali_db::{
    Cell, ChangeKind, ParameterKind, RowFinder, SchemaCheckTarget, Sql, StatementBatch, TableChange,
};
use sekali_model::error::Failure;
use sekali_model::order::EffectOrder;
use sekali_order::{RowChange, TableWrite};
use sekali_verify::Payloads;

use super::row::NoRow;
use super::{KindDescription, KindFacts};
use crate::effect::key::{ColumnLookup, RowKey, lookup_checks};
use crate::effect::value::{ValueReader, read_all};
use crate::effect::{EffectDefinition, ParameterDefinition, ValueDefinition};

/// The settings of `kind = "sql"`.
#[derive(Default)]
pub(crate) struct SqlSettings {
    /// The statements to run in the apply transaction.
    pub(crate) statements: Vec<String>,
    /// The values of the `:name` placeholders in the statements.
    pub(crate) parameters: BTreeMap<String, ParameterDefinition>,
    /// Whether the remaining statements run only if the first one changed a row.
    pub(crate) only_if_changed: bool,
    /// What it means if the first statement changes no row.
    pub(crate) no_row: Option<NoRow>,
    /// The table of the row that the statements write.
    pub(crate) table: Option<String>,
    /// The key of that row.
    pub(crate) key: BTreeMap<String, ValueDefinition>,
}

impl SqlSettings {
    /// Takes the keys of an `sql` effect.
    pub(super) fn take(keys: &mut EffectDefinition) -> Result<Self, String> {
        // The effect itself reads this key, so it only has to count as taken.
        keys.accept_fetched = false;

        Ok(Self {
            statements: take(&mut keys.statements),
            parameters: take(&mut keys.parameters),
            only_if_changed: take(&mut keys.only_if_changed),
            no_row: keys.no_row.take(),
            table: keys.table.take(),
            key: take(&mut keys.key),
        })
    }
}

/// Statements that are run one after the other.
#[derive(Clone, Debug)]
pub struct Statements {
    parameters: Vec<(String, ParameterDefinition)>,
    /// The lookup of each parameter.
    pub lookups: Vec<Option<Arc<ColumnLookup>>>,
    /// The configuration path of each statement.
    paths: Vec<String>,
    /// The parsed statements, and whether the first one can stop the rest.
    pub statement_batch: StatementBatch,
    /// `None` if the configuration does not say, which acts as `skip`.
    pub no_row: Option<NoRow>,
    /// The key of the row that the statements write, and a finder for it.
    /// Set if the configuration has `table` and `key`.
    pub row: Option<(RowKey, RowFinder)>,
}

/// Statements with the values that one event gives their parameters.
#[derive(Clone, Debug)]
pub struct PlannedStatements {
    /// The statements.
    pub statements: Arc<Statements>,
    /// The value of each parameter.
    pub cells: Vec<Cell>,
    /// The key of the row that the statements write. Empty if they name none.
    pub key: Vec<Cell>,
}

impl PlannedStatements {
    /// Lists the text and integer parameters by which the statements choose rows, each with its
    /// name and value.
    pub(crate) fn compared(&self) -> impl Iterator<Item = (&str, &ValueDefinition, &Cell)> {
        let Statements {
            parameters,
            statement_batch,
            ..
        } = &*self.statements;
        parameters
            .iter()
            .zip(&self.cells)
            .filter_map(|((name, parameter), cell)| {
                let may_be_key = matches!(
                    parameter.kind(),
                    ParameterKind::Text | ParameterKind::Integer
                );
                let is_compared = || {
                    statement_batch
                        .statements()
                        .iter()
                        .any(|sql| sql.finds_rows_by(name))
                };
                (may_be_key && is_compared()).then_some((name.as_str(), &parameter.value, cell))
            })
    }
}

impl KindDescription for Statements {
    fn facts(&self) -> KindFacts {
        KindFacts {
            default_order: EffectOrder::None,
            is_safe_to_repeat: false,
            runs_user_code: true,
            reaches_application: false,
            waits_for_row: self.no_row == Some(NoRow::Wait),
        }
    }

    fn row_key(&self) -> Option<&RowKey> {
        self.row.as_ref().map(|(key, _)| key)
    }

    fn values(&self) -> Vec<&ValueDefinition> {
        self.columns().collect()
    }

    fn checks(&self, _: Option<&Payloads>) -> Vec<(String, SchemaCheckTarget)> {
        let statements = self.paths.iter().zip(self.all());
        let names = self
            .parameters
            .iter()
            .map(|(name, _)| format!("parameters.{name}"));
        let mut checks: Vec<_> = lookup_checks(names, &self.lookups).collect();
        checks.extend(statements.map(|(path, sql)| {
            (
                format!(".{path}"),
                SchemaCheckTarget::Sql(sql.clone().into()),
            )
        }));
        if let Some((key, finder)) = &self.row {
            checks.extend(
                key.checks()
                    .chain([(".key".to_owned(), SchemaCheckTarget::Find(finder.clone()))]),
            );
        }
        checks
    }

    fn may_reach_unnamed(&self, other: &RowKey) -> bool {
        let names_table = self
            .row_key()
            .is_some_and(|key| key.is_of_same_table(other));
        names_table || self.has_unknown_writes() || self.write_to(other.table()).is_some()
    }
}

impl Statements {
    /// Validates an `sql` effect.
    pub(crate) fn build(config: &SqlSettings) -> Result<Self, String> {
        if config.statements.is_empty() {
            return Err("statements are missing".into());
        }
        let statements = Self::parse("statements", config)?;
        check_used(&config.parameters, &[&statements])?;

        if config.only_if_changed && config.no_row == Some(NoRow::Wait) && statements.row.is_none()
        {
            return Err(
                "only_if_changed with no_row = \"wait\" needs table and key, to tell a missing \
                 row from a row that needs no change"
                    .into(),
            );
        }
        Ok(statements)
    }

    /// Parses the statements at `path` in the configuration, with the effect's parameters.
    pub(crate) fn parse(path: &str, config: &SqlSettings) -> Result<Self, String> {
        let parameters = Vec::from_iter(config.parameters.clone());
        let lookups = parameters
            .iter()
            .map(|(_, parameter)| ColumnLookup::of(&parameter.value));
        let lookups = lookups.collect::<Result<_, _>>()?;

        // A looked-up parameter without a declared type gets the type of the column that the lookup
        // takes.
        let kinds: Vec<_> = parameters
            .iter()
            .map(|(name, parameter)| (name.clone(), parameter.kind()))
            .collect();
        let like: Vec<_> = parameters
            .iter()
            .map(|(_, parameter)| {
                parameter
                    .value
                    .lookup
                    .as_ref()
                    .filter(|_| parameter.kind.is_none())
            })
            .map(|lookup| lookup.map(|lookup| (&*lookup.table, &*lookup.take)))
            .collect();

        let paths: Vec<String> = (0..config.statements.len())
            .map(|index| format!("{path}[{index}]"))
            .collect();
        let parse = |(path, text): (&String, &String)| {
            Sql::parse_like(text, &kinds, &like).map_err(|problem| format!("{path}: {problem}"))
        };
        let statements = paths
            .iter()
            .zip(&config.statements)
            .map(parse)
            .collect::<Result<_, String>>()?;

        let row = match (&config.table, config.key.is_empty()) {
            (None, true) => None,
            (Some(table), false) => Some(RowKey::with_finder(table, &config.key)?),
            _ => return Err(
                "table and key must be set together; they name the row that the statements write"
                    .into(),
            ),
        };

        // If the event is going to wait, a later statement could only fail in a misleading way.
        let stops = config.only_if_changed || (config.no_row == Some(NoRow::Wait) && row.is_none());
        Ok(Self {
            statement_batch: StatementBatch::new(statements, parameters.len(), stops),
            no_row: config
                .no_row
                .or(config.only_if_changed.then_some(NoRow::Skip)),
            paths,
            parameters,
            lookups,
            row,
        })
    }

    /// Returns the statements, in the order in which they run.
    pub fn all(&self) -> &[Sql] {
        self.statement_batch.statements()
    }

    /// Lists the changes that the statements are known to make.
    pub fn changes(&self) -> impl Iterator<Item = &TableChange> {
        self.all().iter().filter_map(Sql::changes).flatten()
    }

    /// Returns whether one of the statements is a merge that adds to a column.
    pub(crate) fn has_adding_merge(&self) -> bool {
        self.all().iter().any(Sql::has_adding_merge)
    }

    /// Returns the name and the value of the parameter with this index.
    pub fn parameter(&self, index: usize) -> (&str, &ValueDefinition) {
        let (name, parameter) = &self.parameters[index];
        (name, &parameter.value)
    }

    /// Returns whether the number of rows that each statement reports is the number that it
    /// changed.
    pub fn counts_changes(&self) -> bool {
        self.all()
            .iter()
            .all(|sql| sql.changes().is_some_and(|changes| changes.len() == 1))
    }

    /// Returns whether the first statement can only change rows that exist.
    pub(crate) fn starts_with_existing_row(&self) -> bool {
        self.all().first().is_some_and(Sql::needs_existing_rows)
    }

    /// Returns what the statements do to a table, or `None` if they do not write it.
    ///
    /// A statement that cannot be parsed counts as doing anything to every table that it names.
    pub fn write_to(&self, table: &str) -> Option<TableWrite> {
        if self
            .all()
            .iter()
            .any(|sql| sql.changes().is_none() && sql.names(table))
        {
            return Some(TableWrite::ANYTHING);
        }

        let mut write = None;
        for change in self.changes().filter(|change| change.is_of(table)) {
            let write = write.get_or_insert(TableWrite {
                change: RowChange::Update,
                columns: Vec::new(),
            });
            match &change.kind {
                ChangeKind::Insert => write.change = RowChange::Replace,
                ChangeKind::Delete => write.change = RowChange::Delete,
                ChangeKind::Update(columns) => write.columns.extend(columns.iter().cloned()),
            }
        }
        write
    }

    /// Returns whether one of the statements cannot be parsed, or only calls a function.
    pub fn has_unknown_writes(&self) -> bool {
        let mut all = self.all().iter();
        all.any(|sql| sql.changes().is_none_or(<[_]>::is_empty))
    }

    /// Returns the key of the row that the statements name, and what they do to that row.
    /// A function that they call may do anything.
    pub fn keyed_write(&self) -> Option<(&RowKey, TableWrite)> {
        let (key, _) = self.row.as_ref()?;
        let is_opaque = self.has_unknown_writes();
        Some((
            key,
            self.write_to(key.table())
                .or(is_opaque.then_some(TableWrite::ANYTHING))?,
        ))
    }

    fn is_needed(&self, index: usize) -> bool {
        self.all().iter().any(|sql| sql.uses(index))
    }

    pub(crate) fn columns(&self) -> impl Iterator<Item = &ValueDefinition> {
        let key = self.row.iter().flat_map(|(key, _)| key.values());
        self.parameters
            .iter()
            .map(|(_, parameter)| &parameter.value)
            .chain(key)
    }

    /// Reads the parameter values from an event.
    pub(crate) fn plan(
        self: &Arc<Self>,
        reader: &ValueReader<'_, '_>,
    ) -> Result<PlannedStatements, Failure> {
        let read = |(index, (name, parameter)): (usize, &(String, ParameterDefinition))| {
            // A parameter that these statements do not use may be missing from the event.
            if self.is_needed(index) {
                parameter.read(reader, name)
            } else {
                Ok(Cell::Null)
            }
        };
        Ok(PlannedStatements {
            statements: self.clone(),
            cells: read_all(self.parameters.iter().enumerate().map(read))?,
            key: self
                .row
                .as_ref()
                .map_or(Ok(Vec::new()), |(key, _)| key.read(reader))?,
        })
    }

    /// Converts the values that were looked up to the types of their parameters.
    pub fn convert_looked_up(
        &self,
        cells: &mut [Cell],
        time_offset: Option<&str>,
    ) -> Result<(), Failure> {
        for ((name, parameter), cell) in self.parameters.iter().zip(cells) {
            if parameter.value.lookup.is_some() {
                *cell =
                    parameter.convert(std::mem::replace(cell, Cell::Null), name, time_offset)?;
            }
        }
        Ok(())
    }
}

/// Refuses a parameter that none of an effect's statements uses.
pub(crate) fn check_used(
    parameters: &BTreeMap<String, ParameterDefinition>,
    all: &[&Statements],
) -> Result<(), String> {
    let is_used = |index: usize| all.iter().any(|statements| statements.is_needed(index));
    match parameters
        .keys()
        .enumerate()
        .find(|(index, _)| !is_used(*index))
    {
        None => Ok(()),
        Some((_, name)) => Err(format!("parameters: no statement uses :{name}")),
    }
}
