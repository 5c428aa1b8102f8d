//! The `states` of an upsert or update, as written in the config file. The rule itself is [`States`].

use std::collections::BTreeMap;

use sekali_model::error::Failure;
use sekali_order::{PlannedState, States, digest};
use serde::Deserialize;

use super::state_column::{blind_spot, columns_of};
use super::value::ValueReader;
use super::{ColumnDefinition, ValueDefinition};

/// A longer text is no state, and is not stored with the row's origins.
const MAX_STATE_BYTES: usize = 64;

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StatesDefinition {
    /// Where an event has its state.
    state: ValueDefinition,
    /// Where it has the id of its payment attempt, if a row can have several.
    attempt: Option<ValueDefinition>,
    order: Vec<String>,
    #[serde(default)]
    paid: Vec<String>,
    #[serde(default)]
    refunded: Vec<String>,
    #[serde(default)]
    failed: Vec<String>,
    /// The application's own values in the state's column.
    #[serde(default)]
    keep: Vec<String>,
}

/// The validated `states` of an effect.
#[derive(Clone, Debug)]
pub struct StateRule {
    pub(super) state: ValueDefinition,
    attempt: Option<ValueDefinition>,
    /// The sender's states.
    pub states: States,
    /// The columns that the effect fills from the state, if their stored values can stop a write.
    pub(super) guarded_columns: Vec<String>,
    pub(super) keep: Vec<String>,
    /// Why the guard may not work, as the end of a warning.
    pub(super) blind_spot: Option<String>,
}

impl StateRule {
    /// Validates the settings. `columns` are those that the effect writes besides its key.
    pub(super) fn build(
        config: StatesDefinition,
        columns: &BTreeMap<String, ColumnDefinition>,
    ) -> Result<Self, String> {
        let StatesDefinition {
            state,
            attempt,
            order,
            paid,
            refunded,
            failed,
            keep,
        } = config;
        let guarded = columns_of(&state, columns);
        let classes = || paid.iter().chain(&refunded).chain(&failed);
        if order.is_empty() {
            return Err("states.order is empty; list the states in the order in which they can follow each other".into());
        } else if attempt.is_some() && paid.is_empty() {
            return Err(
                "states.attempt needs states.paid, which says which payment attempt the row shows"
                    .into(),
            );
        } else if guarded.is_empty() && !keep.is_empty() {
            return Err(format!(
                "states.keep needs a column that is filled from the state, but none reads {}",
                state.from
            ));
        } else if attempt
            .iter()
            .chain([&state])
            .any(|value| value.lookup.is_some() || value.minor_units.is_some())
        {
            return Err("states.state and states.attempt take no lookup and no minor_units".into());
        } else if let Some(twice) =
            classes().find(|name| classes().filter(|other| other == name).count() > 1)
        {
            return Err(format!(
                "the state {twice} is listed twice in paid, refunded and failed"
            ));
        }
        let states = States {
            order,
            paid,
            refunded,
            failed,
        };
        Ok(Self {
            blind_spot: blind_spot(&state, &states, columns),
            // An event may change other fields and leave the state out.
            state: ValueDefinition {
                optional: true,
                ..state
            },
            attempt,
            guarded_columns: if states.paid.is_empty() && keep.is_empty() {
                Vec::new()
            } else {
                guarded
            },
            keep,
            states,
        })
    }

    /// Returns whether a row can have several payment attempts.
    pub(crate) fn has_attempts(&self) -> bool {
        self.attempt.is_some()
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &ValueDefinition> {
        self.attempt.iter().chain([&self.state])
    }

    pub(super) fn plan(&self, reader: &ValueReader<'_, '_>) -> Result<PlannedState, Failure> {
        let state = reader.setting("states.state", &self.state)?.into_text();
        let attempt = match &self.attempt {
            Some(attempt) => {
                let id = reader.setting("states.attempt", attempt)?.into_text();
                attempt_digest(reader, id.as_deref())
            }
            None => String::new(),
        };
        Ok(planned_state(&self.states, attempt, state))
    }
}

/// Returns what identifies a payment attempt among those of all sources.
pub(super) fn attempt_digest(reader: &ValueReader<'_, '_>, id: Option<&str>) -> String {
    digest([Some(&*reader.event.source), id])[..16].to_owned()
}

pub(super) fn planned_state(
    states: &States,
    attempt: String,
    state: Option<String>,
) -> PlannedState {
    let state = state.filter(|state| state.len() <= MAX_STATE_BYTES);
    PlannedState {
        attempt,
        state: state.map(|state| {
            let merit = states.rank_of(&state);
            (state, merit)
        }),
    }
}
