//! The transition effect, which advances an entity's state machine.
//!
//! This module validates the effect, and reads the target state from an event.
//! [`Machine`] decides whether that step is allowed.
//!
//! Example: the transitions are PENDING → PAID → REFUNDED, and the refund arrives first. It waits
//! until the payment has been applied. Another event that reports PAID after the refund is ignored,
//! so the statements of `on.PAID` do not run a second time.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use sekali_db::{Cell, SchemaCheckTarget, StateColumn};
use sekali_model::error::Failure;
use sekali_model::machine::Machine;
use sekali_model::order::EffectOrder;
use sekali_verify::{Payloads, Span};

use super::statements::{SqlSettings, check_used};
use super::{KindDescription, KindFacts};
use crate::effect::key::RowKey;
use crate::effect::value::ValueReader;
use crate::effect::{
    EffectDefinition, ParameterDefinition, PlannedStatements, Statements, ValueDefinition,
    check_name,
};

/// How long an event that arrived early waits for its transition to become possible, unless the
/// effect sets `wait`.
const DEFAULT_WAIT: Duration = Duration::from_secs(24 * 3600);

/// The settings of `kind = "transition"`.
pub(crate) struct TransitionSettings {
    /// The field that contains the target state.
    pub(crate) state: Option<ValueDefinition>,
    /// Maps values of `state` to states. If set, an unlisted value causes no transition.
    pub(crate) values: BTreeMap<String, String>,
    /// The state of a new entity.
    pub(crate) initial: Option<String>,
    /// The states that may follow each state.
    pub(crate) transitions: BTreeMap<String, Vec<String>>,
    /// How long an event that arrived early waits for its transition to become possible.
    pub(crate) wait: Option<Span>,
    /// The statements to run on entering each state, in the same transaction.
    pub(crate) on: BTreeMap<String, Vec<String>>,
    /// The values of the `:name` placeholders in those statements.
    pub(crate) parameters: BTreeMap<String, ParameterDefinition>,
    /// The user's table that stores the state.
    pub(crate) table: Option<String>,
    /// The columns that identify its row.
    pub(crate) key: BTreeMap<String, ValueDefinition>,
    /// The column that holds the state.
    pub(crate) column: Option<String>,
}

impl TransitionSettings {
    /// Takes the keys of a `transition` effect.
    pub(super) fn take(keys: &mut EffectDefinition) -> Result<Self, String> {
        Ok(Self {
            state: keys.state.take(),
            values: take(&mut keys.values),
            initial: keys.initial.take(),
            transitions: take(&mut keys.transitions),
            wait: keys.wait.take(),
            on: take(&mut keys.on),
            parameters: take(&mut keys.parameters),
            table: keys.table.take(),
            key: take(&mut keys.key),
            column: keys.column.take(),
        })
    }
}

/// A validated transition effect.
#[derive(Clone, Debug)]
pub struct Transition {
    /// The states, and the steps that are allowed between them.
    pub machine: Machine,
    /// Where the target state comes from.
    pub state: ValueDefinition,
    /// Translates the sender's values into states. If it is empty, the value is the state.
    values: BTreeMap<String, String>,
    /// The user's column that stores the authoritative state, if there is one.
    pub column: Option<StateColumn>,
    /// The key of the row that has that column.
    pub key: Option<RowKey>,
    /// The statements to run on entering each state.
    pub on: BTreeMap<String, Arc<Statements>>,
    /// How long an early event waits for its transition, counted from its arrival.
    pub wait_ms: i64,
}

/// The transition that an event requests.
#[derive(Clone, Debug)]
pub struct PlannedTransition {
    /// The effect that takes the transition.
    pub transition: Arc<Transition>,
    /// The target state, or `None` if the payload names no known state.
    pub to: Option<String>,
    /// The key of the row that holds the state.
    pub key: Vec<Cell>,
    /// The target state's `on` statements, if it has any.
    pub on: Option<PlannedStatements>,
}

impl KindDescription for Transition {
    fn facts(&self) -> KindFacts {
        KindFacts {
            default_order: EffectOrder::None,
            is_safe_to_repeat: true,
            runs_user_code: true,
            reaches_application: false,
            waits_for_row: false,
        }
    }

    fn row_key(&self) -> Option<&RowKey> {
        self.key.as_ref()
    }

    fn values(&self) -> Vec<&ValueDefinition> {
        let of_key = self.key.iter().flat_map(RowKey::values);
        let of_statements = self.statements().flat_map(Statements::columns);
        of_key.chain(of_statements).chain([&self.state]).collect()
    }

    fn checks(&self, payloads: Option<&Payloads>) -> Vec<(String, SchemaCheckTarget)> {
        let mut checks: Vec<_> = self
            .on
            .values()
            .flat_map(|statements| statements.checks(payloads))
            .collect();
        checks.extend(self.key.iter().flat_map(RowKey::checks));
        if let Some(column) = &self.column {
            checks.push((
                ".column".to_owned(),
                SchemaCheckTarget::State(column.clone()),
            ));
        }
        checks
    }

    fn may_reach_unnamed(&self, other: &RowKey) -> bool {
        let names_table = self
            .row_key()
            .is_some_and(|key| key.is_of_same_table(other));
        names_table
            || self
                .statements()
                .any(|statements| statements.may_reach_unnamed(other))
    }
}

impl Transition {
    pub(crate) fn build(config: &TransitionSettings) -> Result<Self, String> {
        let configured_state = config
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

        if configured_state.lookup.is_some() {
            return Err("state: a lookup does not apply here".into());
        }
        // An event without the field takes no transition. It does not become a dead letter.
        let state = ValueDefinition {
            optional: true,
            ..configured_state
        };

        // Without a column of the user's, Sekali stores the state with the entity, which allows
        // only ASCII.
        let column = state_column(config, &state)?;
        let is_stored_with_entity = column.is_none();
        if is_stored_with_entity && !machine.states().all(|name| name.is_ascii()) {
            return Err(
                "transitions: state names must be ASCII unless table, key and column are set"
                    .into(),
            );
        }

        let on = on_states(config, &machine)?;
        let key = match &column {
            Some(column) => Some(RowKey::new(
                Vec::from_iter(config.key.clone()),
                column.write(),
            )?),
            None => None,
        };
        let wait = config.wait.map_or(DEFAULT_WAIT, Duration::from);

        Ok(Self {
            machine,
            state,
            values: config.values.clone(),
            key,
            column,
            on,
            wait_ms: i64::try_from(wait.as_millis()).unwrap_or(i64::MAX),
        })
    }

    /// Returns the `on` statements of all states.
    pub(crate) fn statements(&self) -> impl Iterator<Item = &Statements> {
        self.on.values().map(Arc::as_ref)
    }

    /// Reads the target state from an event, and the values that entering this state needs.
    pub(crate) fn plan(
        self: &Arc<Self>,
        reader: &ValueReader<'_, '_>,
    ) -> Result<PlannedTransition, Failure> {
        // A sender has more states than most machines know.
        // An unknown one is no error, and takes no transition.
        //
        // Example: with `values = { SUCCESS = "PAID" }`, SUCCESS leads to PAID.
        // An event with DISPUTED leaves the state as it is.
        let value = reader.column("state", &self.state, false)?.into_text();
        let to = match value {
            None => None,
            Some(value) if !self.values.is_empty() => self.values.get(&value).cloned(),
            Some(state) if self.machine.knows(&state) => Some(state),
            Some(_) => None,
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

        let on = match self.on.get(state) {
            Some(statements) => Some(statements.plan(reader)?),
            None => None,
        };
        let key = match &self.key {
            Some(key) => key.read(reader)?,
            None => Vec::new(),
        };
        Ok(PlannedTransition {
            transition: self.clone(),
            key,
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
    if config.table.is_none() && config.column.is_none() && config.key.is_empty() {
        return Ok(None);
    }

    let incomplete = "table, key and column must be set together; they name the column that \
         stores the state";
    let table = config.table.as_ref().ok_or(incomplete)?;
    let column = config.column.as_ref().ok_or(incomplete)?;
    if config.key.is_empty() {
        return Err(incomplete.into());
    }
    for name in [table, column].into_iter().chain(config.key.keys()) {
        check_name(name)?;
    }

    let key_names = config.key.keys().cloned().collect();
    let value_sources = config
        .key
        .values()
        .chain([state])
        .map(|value| value.from.to_string())
        .collect();
    Ok(Some(StateColumn::new(
        table.clone(),
        key_names,
        column.clone(),
        value_sources,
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

    // All states share the parameters, so it is enough that the statements of one state use a
    // parameter.
    let all: Vec<&Statements> = on.values().map(Arc::as_ref).collect();
    check_used(&config.parameters, &all)?;
    Ok(on)
}
