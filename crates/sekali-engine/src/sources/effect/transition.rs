//! The transition effect, which advances an entity's state machine.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sekali_db::{SchemaCheckTarget, StateColumn};
use sekali_model::error::Failure;

use sekali_model::machine::Machine;
use sekali_verify::Span;

use super::key::RowKey;
use super::statements::{SqlSettings, check_used};
use super::value::ValueReader;
use super::{
    Cell, ParameterDefinition, PlannedStatements, Statements, ValueDefinition, check_name,
};

/// How long an event that arrived early waits for its transition to become possible.
const DEFAULT_WAIT: Duration = Duration::from_secs(24 * 3600);

/// The settings of `kind = "transition"`.
pub(super) struct TransitionSettings {
    /// The field that contains the target state.
    pub(super) state: Option<ValueDefinition>,
    /// Maps values of `state` to states. If set, an unlisted value causes no transition.
    pub(super) values: BTreeMap<String, String>,
    /// The state of a new entity.
    pub(super) initial: Option<String>,
    /// The states that may follow each state.
    pub(super) transitions: BTreeMap<String, Vec<String>>,
    /// How long an event that arrived early waits for its transition to become possible.
    pub(super) wait: Option<Span>,
    /// The statements to run on entering each state, in the same transaction.
    pub(super) on: BTreeMap<String, Vec<String>>,
    /// The values of the `:name` placeholders in those statements.
    pub(super) parameters: BTreeMap<String, ParameterDefinition>,
    /// The user's table that stores the state.
    pub(super) table: Option<String>,
    /// The columns that identify its row.
    pub(super) key: BTreeMap<String, ValueDefinition>,
    /// The column that holds the state.
    pub(super) column: Option<String>,
}

/// A validated transition effect.
#[derive(Clone, Debug)]
pub struct Transition {
    pub(crate) machine: Machine,
    /// Where the target state comes from.
    pub state: ValueDefinition,
    values: BTreeMap<String, String>,
    /// The user's column that stores the authoritative state, if there is one.
    pub column: Option<StateColumn>,
    /// The key of the row that has that column.
    pub key: Option<RowKey>,
    /// The statements to run on entering each state.
    pub(crate) on: BTreeMap<String, Arc<Statements>>,
    pub(crate) wait_ms: i64,
}

/// The transition that an event requests.
#[derive(Clone, Debug)]
pub struct PlannedTransition {
    /// The effect that takes it.
    pub transition: Arc<Transition>,
    /// The target state, or `None` if the payload names no known state.
    pub to: Option<String>,
    /// The key of the row that holds the state.
    pub key: Vec<Cell>,
    /// The target state's `on` statements, if it has any.
    pub on: Option<PlannedStatements>,
}

impl Transition {
    pub(super) fn build(config: &TransitionSettings) -> Result<Self, String> {
        let from = config
            .state
            .clone()
            .ok_or("state is missing; set it to the field that contains the new state")?;
        let initial = config
            .initial
            .as_deref()
            .ok_or("initial is missing; set it to the state of a new entity")?;
        let machine = Machine::new(initial, &config.transitions)
            .map_err(|problem| format!("transitions: {problem}"))?;
        if let Some(state) = config.values.values().find(|state| !machine.knows(state)) {
            return Err(format!(
                "values: {state} is not a state listed in transitions"
            ));
        }
        if from.lookup.is_some() {
            return Err("state: a lookup does not apply here".into());
        }
        let state = ValueDefinition {
            optional: true,
            ..from
        };
        let column = state_column(config, &state)?;
        if column.is_none() && !machine.states().all(|state| state.is_ascii()) {
            return Err(
                "transitions: state names must be ASCII unless table, key and column are set"
                    .into(),
            );
        }
        let wait = config.wait.map_or(DEFAULT_WAIT, Duration::from);
        let on = on_states(config, &machine)?;
        Ok(Self {
            machine,
            state,
            values: config.values.clone(),
            key: column
                .as_ref()
                .map(|column| RowKey::new(Vec::from_iter(config.key.clone()), column.write()))
                .transpose()?,
            column,
            on,
            wait_ms: i64::try_from(wait.as_millis()).unwrap_or(i64::MAX),
        })
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = &ValueDefinition> {
        self.key
            .iter()
            .flat_map(RowKey::values)
            .chain(self.on.values().flat_map(|statements| statements.columns()))
    }

    pub(super) fn checks(&self) -> Vec<(String, SchemaCheckTarget)> {
        let mut checks: Vec<_> = self
            .on
            .values()
            .flat_map(|statements| statements.checks())
            .collect();
        checks.extend(self.key.iter().flat_map(RowKey::checks));
        let column = self.column.clone();
        checks
            .extend(column.map(|column| (".column".to_owned(), SchemaCheckTarget::State(column))));
        checks
    }

    /// Returns the `on` statements of all states.
    pub(super) fn statements(&self) -> impl Iterator<Item = &Statements> {
        self.on.values().map(Arc::as_ref)
    }

    pub(super) fn plan(
        self: &Arc<Self>,
        reader: &ValueReader<'_, '_>,
    ) -> Result<PlannedTransition, Failure> {
        let value = reader.column("state", &self.state, false)?.into_text();
        let to = if self.values.is_empty() {
            value.filter(|state| self.machine.knows(state))
        } else {
            value.and_then(|value| self.values.get(&value).cloned())
        };
        // Without a target state, the key and parameters may be missing from the event.
        let Some(state) = &to else {
            return Ok(PlannedTransition {
                transition: self.clone(),
                to,
                key: Vec::new(),
                on: None,
            });
        };
        let on = self
            .on
            .get(state)
            .map(|statements| statements.plan(reader))
            .transpose()?;
        Ok(PlannedTransition {
            transition: self.clone(),
            key: self
                .key
                .as_ref()
                .map_or(Ok(Vec::new()), |key| key.read(reader))?,
            on,
            to,
        })
    }
}

/// Returns the user's state column, if one is configured.
fn state_column(
    config: &TransitionSettings,
    state: &ValueDefinition,
) -> Result<Option<StateColumn>, String> {
    let (table, column) = match (&config.table, &config.column, config.key.is_empty()) {
        (None, None, true) => return Ok(None),
        (Some(table), Some(column), false) => (table, column),
        _ => {
            return Err(
                "table, key and column must be set together; they name the column that stores the state"
                    .into(),
            );
        }
    };
    let mut names = [table, column].into_iter().chain(config.key.keys());
    names.try_for_each(|name| check_name(name))?;
    Ok(Some(StateColumn::new(
        table.clone(),
        config.key.keys().cloned().collect(),
        column.clone(),
        config
            .key
            .values()
            .chain([state])
            .map(|value| value.from.to_string())
            .collect(),
    )))
}

/// Parses the `on` statements of each state.
fn on_states(
    config: &TransitionSettings,
    machine: &Machine,
) -> Result<BTreeMap<String, Arc<Statements>>, String> {
    let mut on = BTreeMap::new();
    for (state, statements) in &config.on {
        if !machine.knows(state) {
            return Err(format!("on: {state} is not a state listed in transitions"));
        }
        let path = format!("on.{state}");
        let settings = SqlSettings {
            statements: statements.clone(),
            parameters: config.parameters.clone(),
            ..SqlSettings::default()
        };
        on.insert(
            state.clone(),
            Arc::new(Statements::parse(&path, &settings)?),
        );
    }
    let all: Vec<&Statements> = on.values().map(Arc::as_ref).collect();
    check_used(&config.parameters, &all)?;
    Ok(on)
}
