//! The user's own statements with their parameters.

use super::value::{read_all, read_parameter};
use super::{Cell, ColumnConfig, EffectSettings, ParameterConfig};
use crate::db::{Checked, Sql, StatementBatch};
use crate::model::error::Failure;
use crate::model::event::ClaimedEvent;
use crate::sources::mapping::Lookup;

/// Statements that are run one after the other.
#[derive(Clone, Debug)]
pub(crate) struct Statements {
    parameters: Vec<(String, ParameterConfig)>,
    /// Where each stands in the configuration.
    places: Vec<String>,
    pub(crate) statement_batch: StatementBatch,
}

impl Statements {
    /// Reads statements that stand in a place of the configuration; they keep the parameters that they use.
    pub(super) fn build(
        place: &str,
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
        let places: Vec<String> = (0..texts.len())
            .map(|index| format!("{place}[{index}]"))
            .collect();
        let parse = |(place, text): (&String, &String)| {
            Sql::parse(text, &kinds).map_err(|problem| format!("{place}: {problem}"))
        };
        let statements = places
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
            places,
            parameters,
        })
    }

    /// Finds a parameter that none of these has a place for.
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
        self.places
            .iter()
            .zip(self.statement_batch.statements())
            .map(|(place, sql)| (format!(".{place}"), Checked::Sql(sql.clone())))
            .collect()
    }

    /// Takes the values of the parameters out of a payload.
    pub(super) fn plan(
        &self,
        event: &ClaimedEvent,
        lookup: &Lookup<'_>,
    ) -> Result<Vec<Cell>, Failure> {
        let read = |(index, (name, parameter)): (usize, &(String, ParameterConfig))| {
            // What no statement asks for need not be there.
            if self.is_needed(index) {
                read_parameter(event, lookup, name, parameter)
            } else {
                Ok(Cell::Null)
            }
        };
        read_all(self.parameters.iter().enumerate().map(read))
    }
}
