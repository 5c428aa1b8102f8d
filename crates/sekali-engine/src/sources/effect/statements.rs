//! The user's own statements with their parameters.

use std::sync::Arc;

use sekali_db::{Checked, Sql, StatementBatch};
use sekali_model::error::Failure;
use sekali_model::event::ClaimedEvent;

use super::value::{read_all, read_parameter};
use super::{Cell, ColumnConfig, EffectSettings, ParameterConfig};
use crate::sources::mapping::Lookup;

/// Statements that are run one after the other.
#[derive(Clone, Debug)]
pub struct Statements {
    parameters: Vec<(String, ParameterConfig)>,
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
    /// Parses the statements at `path` in the configuration, with the effect's parameters.
    pub(super) fn build(
        path: &str,
        texts: &[String],
        config: &EffectSettings,
    ) -> Result<Self, String> {
        let mut parameters: Vec<(String, ParameterConfig)> = Vec::new();
        for (name, parameter) in &config.parameters {
            parameters.push((name.clone(), parameter.clone()));
        }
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
            statement_batch: StatementBatch::new(
                statements,
                parameters.len(),
                config.only_if_changed,
            ),
            paths,
            parameters,
        })
    }

    /// Returns a parameter that none of the statements uses.
    pub(super) fn unused<'s>(all: &[&'s Self]) -> Option<&'s str> {
        let parameters = &all.first()?.parameters;
        let is_used = |index: usize| {
            all.iter()
                .flat_map(|one| one.statement_batch.statements())
                .any(|sql| sql.uses(index))
        };
        let unused = (0..parameters.len()).find(|index| !is_used(*index))?;
        Some(&parameters[unused].0)
    }

    fn is_needed(&self, index: usize) -> bool {
        self.statement_batch
            .statements()
            .iter()
            .any(|sql| sql.uses(index))
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = &ColumnConfig> {
        self.parameters
            .iter()
            .map(|(_, parameter)| &parameter.column)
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
        let read = |(index, (name, parameter)): (usize, &(String, ParameterConfig))| {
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
