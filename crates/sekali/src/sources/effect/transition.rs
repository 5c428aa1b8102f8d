//! A step of a state machine: which state an event leads to, and where the state is kept.

use std::collections::BTreeMap;
use std::time::Duration;

use super::value::read;
use super::{Cell, ColumnConfig, EffectSettings, Statements, check_name, values};
use crate::db::{Checked, Conn, StateColumn, StatementBatch};
use crate::model::error::{DbError, Failure};
use crate::model::event::ClaimedEvent;
use crate::model::machine::Machine;
use crate::sources::mapping::Lookup;

/// For how long a step waits whose time has not come.
const WAIT: Duration = Duration::from_secs(24 * 3600);

/// Takes things from state to state.
#[derive(Clone, Debug)]
pub(crate) struct Transition {
    pub(crate) machine: Machine,
    state: ColumnConfig,
    values: BTreeMap<String, String>,
    /// The column that is the truth, where the user has one.
    pub(crate) column: Option<StateColumn>,
    key: Vec<(String, ColumnConfig)>,
    /// What is run where a step leads to a state.
    on: BTreeMap<String, Statements>,
    pub(crate) wait_ms: i64,
}

/// A step that an event asks for.
#[derive(Clone, Debug)]
pub(crate) struct PlannedStep {
    /// The state it leads to; `None` where the payload names none of the machine's.
    pub(crate) to: Option<String>,
    /// The key of the row that holds the state.
    pub(crate) key: Vec<Cell>,
    /// The values for the statements that belong to the state.
    pub(crate) on: Vec<Cell>,
}

impl Transition {
    pub(super) fn build(config: &EffectSettings) -> Result<Self, String> {
        let from = config
            .state
            .clone()
            .ok_or("state is missing: where the payload says which state is reached")?;
        let initial = config
            .initial
            .as_deref()
            .ok_or("initial is missing: the first state")?;
        let machine = Machine::new(initial, &config.transitions)
            .map_err(|problem| format!("transitions: {problem}"))?;
        if let Some(state) = config.values.values().find(|state| !machine.knows(state)) {
            return Err(format!("values: {state} is no state of the transitions"));
        }
        let column = state_column(config)?;
        if column.is_none() && !machine.states().all(|state| state.is_ascii()) {
            return Err("transitions: a state that no column of yours holds is plain ASCII".into());
        }
        let wait = config.wait.map_or(WAIT, Duration::from);
        let on = on_states(config, &machine)?;
        Ok(Self {
            machine,
            state: ColumnConfig {
                from,
                optional: true,
            },
            values: config.values.clone(),
            column,
            key: config
                .key
                .iter()
                .map(|(name, column)| (name.clone(), column.clone()))
                .collect(),
            on,
            wait_ms: i64::try_from(wait.as_millis()).unwrap_or(i64::MAX),
        })
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = &ColumnConfig> {
        self.key
            .iter()
            .map(|(_, column)| column)
            .chain(self.on.values().flat_map(Statements::columns))
    }

    pub(super) fn checks(&self) -> Vec<(String, Checked)> {
        let mut checks: Vec<_> = self.on.values().flat_map(Statements::checks).collect();
        let column = self.column.clone();
        checks.extend(column.map(|column| (".column".to_owned(), Checked::State(column))));
        checks
    }

    /// Returns the statements that belong to states.
    pub(super) fn routines(&self) -> impl Iterator<Item = &StatementBatch> {
        self.on
            .values()
            .map(|statements| &statements.statement_batch)
    }

    /// Takes a step that was judged under the lock of what holds the state; the guard stands in the write all the same.
    pub(crate) async fn run(&self, conn: &mut Conn<'_>, step: &PlannedStep) -> Result<(), DbError> {
        if let (Some(column), Some(to)) = (&self.column, &step.to) {
            let from: Vec<&str> = self.machine.before(to).collect();
            let (key, initial) = (values(&step.key), self.machine.initial());
            if !column.change(conn, &key, &from, to, initial).await? {
                return Err(DbError::Gone);
            }
        }
        let on = step.to.as_ref().and_then(|to| self.on.get(to));
        match on {
            Some(statements) => {
                let row = values(&step.on);
                statements.statement_batch.run(conn, &[row]).await.map(drop)
            }
            None => Ok(()),
        }
    }

    pub(super) fn plan(
        &self,
        event: &ClaimedEvent,
        lookup: &Lookup<'_>,
    ) -> Result<PlannedStep, Failure> {
        let said = read(event, lookup, "state", &self.state)?.into_text();
        let to = if self.values.is_empty() {
            said.filter(|state| self.machine.knows(state))
        } else {
            said.and_then(|said| self.values.get(&said).cloned())
        };
        // What belongs to a step need not be there where none is asked for.
        let Some(state) = &to else {
            return Ok(PlannedStep {
                to,
                key: Vec::new(),
                on: Vec::new(),
            });
        };
        let on = self
            .on
            .get(state)
            .map(|statements| statements.plan(event, lookup))
            .transpose()?;
        let key = self
            .key
            .iter()
            .map(|(name, column)| read(event, lookup, name, column));
        Ok(PlannedStep {
            key: key.collect::<Result<_, _>>()?,
            on: on.unwrap_or_default(),
            to,
        })
    }
}

/// Finds the column of the user that holds the state, where there is one.
fn state_column(config: &EffectSettings) -> Result<Option<StateColumn>, String> {
    let (table, column) = match (&config.table, &config.column, config.key.is_empty()) {
        (None, None, true) => return Ok(None),
        (Some(table), Some(column), false) => (table, column),
        _ => {
            return Err(
                "table, key and column belong together: they name the column that holds the state"
                    .into(),
            );
        }
    };
    let mut names = [table, column].into_iter().chain(config.key.keys());
    names.try_for_each(|name| check_name(name))?;
    Ok(Some(StateColumn {
        table: table.clone(),
        keys: config.key.keys().cloned().collect(),
        column: column.clone(),
    }))
}

/// Reads the statements that belong to states.
fn on_states(
    config: &EffectSettings,
    machine: &Machine,
) -> Result<BTreeMap<String, Statements>, String> {
    let mut on = BTreeMap::new();
    for (state, statements) in &config.on {
        if !machine.knows(state) {
            return Err(format!("on: {state} is no state of the transitions"));
        }
        let place = format!("on.{state}");
        on.insert(
            state.clone(),
            Statements::build(&place, statements, config)?,
        );
    }
    let all: Vec<&Statements> = on.values().collect();
    let unused = if all.is_empty() {
        config.parameters.keys().next().map(String::as_str)
    } else {
        Statements::unused(&all)
    };
    if let Some(name) = unused {
        return Err(format!("parameters: no statement has a place for :{name}"));
    }
    Ok(on)
}
