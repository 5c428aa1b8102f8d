//! The user's own statements with their parameters.

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_db::{Checked, Sql, StatementBatch};
use sekali_model::error::Failure;
use sekali_model::event::ClaimedEvent;

use super::value::{read_all, read_parameter};
use super::{Cell, ParameterDefinition, ValueDefinition};
use crate::sources::mapping::Lookup;

/// The settings of `kind = "sql"`.
pub(super) struct SqlSettings {
    /// The statements to run in the apply transaction.
    pub(super) statements: Vec<String>,
    /// The values of the `:name` placeholders in the statements.
    pub(super) parameters: BTreeMap<String, ParameterDefinition>,
    /// Whether the remaining statements run only if the first one changed a row.
    pub(super) only_if_changed: bool,
}

/// Statements that are run one after the other.
#[derive(Clone, Debug)]
pub struct Statements {
    parameters: Vec<(String, ParameterDefinition)>,
    /// The configuration path of each statement.
    paths: Vec<String>,
    pub(crate) statement_batch: StatementBatch,
}

/// Statements with the values that one event gives their parameters.
#[derive(Clone, Debug)]
pub(crate) struct PlannedStatements {
    pub(crate) statements: Arc<Statements>,
    pub(crate) cells: Vec<Cell>,
}

impl Statements {
    /// Validates an `sql` effect.
    pub(super) fn build(config: &SqlSettings) -> Result<Self, String> {
        if config.statements.is_empty() {
            return Err("statements are missing".into());
        }
        let statements = Self::parse(
            "statements",
            &config.statements,
            &config.parameters,
            config.only_if_changed,
        )?;
        check_used(&config.parameters, &[&statements])?;
        Ok(statements)
    }

    /// Parses the statements at `path` in the configuration, with the effect's parameters.
    pub(super) fn parse(
        path: &str,
        texts: &[String],
        parameters: &BTreeMap<String, ParameterDefinition>,
        only_if_changed: bool,
    ) -> Result<Self, String> {
        let parameters = Vec::from_iter(parameters.clone());
        let kinds: Vec<_> = parameters
            .iter()
            .map(|(name, parameter)| (name.clone(), parameter.kind))
            .collect();
        let paths: Vec<String> = (0..texts.len())
            .map(|index| format!("{path}[{index}]"))
            .collect();
        let parse = |(path, text): (&String, &String)| {
            Sql::parse(text, &kinds).map_err(|problem| format!("{path}: {problem}"))
        };
        let statements = paths
            .iter()
            .zip(texts)
            .map(parse)
            .collect::<Result<_, String>>()?;
        Ok(Self {
            statement_batch: StatementBatch::new(statements, parameters.len(), only_if_changed),
            paths,
            parameters,
        })
    }

    fn is_needed(&self, index: usize) -> bool {
        self.statement_batch
            .statements()
            .iter()
            .any(|sql| sql.uses(index))
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = &ValueDefinition> {
        self.parameters
            .iter()
            .map(|(_, parameter)| &parameter.value)
    }

    pub(super) fn checks(&self) -> Vec<(String, Checked)> {
        self.paths
            .iter()
            .zip(self.statement_batch.statements())
            .map(|(path, sql)| (format!(".{path}"), Checked::Sql(sql.clone())))
            .collect()
    }

    /// Reads the parameter values from an event.
    pub(super) fn plan(
        self: &Arc<Self>,
        event: &ClaimedEvent,
        lookup: &Lookup<'_>,
    ) -> Result<PlannedStatements, Failure> {
        let read = |(index, (name, parameter)): (usize, &(String, ParameterDefinition))| {
            // A parameter that these statements do not use may be missing from the event.
            if self.is_needed(index) {
                read_parameter(event, lookup, name, parameter)
            } else {
                Ok(Cell::Null)
            }
        };
        Ok(PlannedStatements {
            statements: self.clone(),
            cells: read_all(self.parameters.iter().enumerate().map(read))?,
        })
    }
}

/// Refuses a parameter that none of an effect's statements uses.
pub(super) fn check_used(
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
