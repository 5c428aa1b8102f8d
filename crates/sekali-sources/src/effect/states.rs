//! Validates the `states` of an upsert or update, and reads an event's payment attempt and state.
//!
//! The rules that choose between attempts and states are not here.
//! They are in `sekali_order`, starting at [`States`].

use std::collections::BTreeMap;

use sekali_model::error::Failure;
use sekali_order::{PlannedState, States, digest};
use sekali_verify::PayloadStates;
use serde::Deserialize;

use super::follow::preset_value;
use super::state_column::{blind_spot, columns_of};
use super::value::ValueReader;
use super::{ColumnDefinition, ValueDefinition};

/// A longer text does not count as a state.
/// This bounds what a sender can get stored with the row's origins.
const MAX_STATE_BYTES: usize = 64;

/// The `states` table in the config file.
/// [`States`] documents `order`, `paid`, `refunded` and `failed`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct StatesDefinition {
    /// Where an event has its state. Without it, the preset supplies the keys that are not written.
    state: Option<ValueDefinition>,
    /// Where an event has the id of its payment attempt, if a row can have several.
    attempt: Option<ValueDefinition>,
    #[serde(default)]
    order: Vec<String>,
    #[serde(default)]
    paid: Vec<String>,
    #[serde(default)]
    refunded: Vec<String>,
    #[serde(default)]
    failed: Vec<String>,
    /// The application's own values in the state's column, such as SHIPPED.
    #[serde(default)]
    keep: Vec<String>,
    /// Whether any value that is none of the states stays, once a payment was applied to the row.
    keep_after_payment: Option<bool>,
    /// The columns that get the status, if the states are the preset's.
    #[serde(skip)]
    status_columns: Vec<String>,
}

/// The validated `states` of an effect.
#[derive(Clone, Debug, PartialEq)]
pub struct StateRule {
    pub(super) state: ValueDefinition,
    attempt: Option<ValueDefinition>,
    /// The sender's states.
    pub states: States,
    /// The columns that the effect fills from the state, and whose stored values can stop a write.
    /// See [`super::state_column`].
    pub(super) guarded_columns: Vec<String>,
    pub(super) keep: Vec<String>,
    /// `None` if the file does not say.
    keep_after_payment: Option<bool>,
    /// Why the guard may not work. The text follows the effect's name in a warning.
    pub(super) blind_spot: Option<String>,
}

impl StatesDefinition {
    /// Returns whether it says where the state is, and so takes nothing from the preset.
    pub(super) fn is_complete(&self) -> bool {
        self.state.is_some()
    }

    pub(super) fn has_attempt(&self) -> bool {
        self.attempt.is_some()
    }

    /// Fills the keys that are not written from a preset's states.
    pub(super) fn completed(
        self,
        known: PayloadStates,
        status_columns: Vec<String>,
    ) -> Result<Self, String> {
        let written_or =
            |written: Vec<String>, known| if written.is_empty() { known } else { written };
        let attempt = known
            .attempt
            .map(|path| preset_value(&[path]))
            .transpose()?;
        Ok(Self {
            state: Some(preset_value(&known.state)?),
            attempt: self.attempt.or(attempt),
            order: written_or(self.order, known.order),
            paid: written_or(self.paid, known.paid),
            refunded: written_or(self.refunded, known.refunded),
            failed: written_or(self.failed, known.failed),
            status_columns,
            ..self
        })
    }

    /// Validates the settings. `state_columns` are the columns that the effect fills from the
    /// state.
    fn validate(&self, state: &ValueDefinition, state_columns: &[String]) -> Result<(), String> {
        if self.order.is_empty() {
            return Err(
                "states.order is empty; list the states in the order in which they can \
                 follow each other"
                    .into(),
            );
        }

        // Without paid states, nothing would rank a payment above a newer attempt that is still
        // pending.
        //
        // Example: `a` is paid, and then `b` is opened.
        // Both would count as pending, and the row would show the newer `b`.
        if self.attempt.is_some() && self.paid.is_empty() {
            return Err(
                "states.attempt needs states.paid, which says which payment attempt the row shows"
                    .into(),
            );
        }

        if state_columns.is_empty() && !self.keep.is_empty() {
            return Err(format!(
                "states.keep needs a column that is filled from the state, but none reads {}",
                state.from
            ));
        }

        if self.keep.iter().any(|value| value == "*") && !self.paid.is_empty() {
            let problem = "states.keep = [\"*\"] also matches an unpaid order, so no payment could \
                replace its status; list your statuses";
            return Err(problem.into());
        }
        if self.keep_after_payment == Some(true) && self.paid.is_empty() {
            return Err("states.keep_after_payment needs states.paid".into());
        }

        let is_converted =
            |value: &ValueDefinition| value.lookup.is_some() || value.minor_units.is_some();
        if is_converted(state) || self.attempt.as_ref().is_some_and(is_converted) {
            return Err(
                "states.state and states.attempt cannot have a lookup or minor_units".into(),
            );
        }

        // Each state has exactly one payment rank.
        let ranked_states = || self.paid.iter().chain(&self.refunded).chain(&self.failed);
        for state in ranked_states() {
            let times_listed = ranked_states().filter(|other| *other == state).count();
            if times_listed > 1 {
                return Err(format!(
                    "the state {state} is listed twice in paid, refunded and failed"
                ));
            }
        }
        Ok(())
    }
}

impl StateRule {
    /// Validates the settings. `columns` are those that the effect writes besides its key.
    pub(super) fn build(
        config: StatesDefinition,
        columns: &BTreeMap<String, ColumnDefinition>,
    ) -> Result<Self, String> {
        let state = config.state.clone().ok_or(
            "states.state is missing, and Sekali knows no payment whose status this effect writes; \
             write the path of the state",
        )?;
        let mut state_columns = columns_of(&state, columns);
        // A column such as `status = "literal:paid"` gets the status without reading it.
        let has_literal_status = state_columns.is_empty() && !config.status_columns.is_empty();
        if has_literal_status {
            state_columns.clone_from(&config.status_columns);
        }
        config.validate(&state, &state_columns)?;

        let StatesDefinition {
            attempt,
            order,
            paid,
            refunded,
            failed,
            keep,
            keep_after_payment,
            ..
        } = config;
        let states = States {
            order,
            paid,
            refunded,
            failed,
        };

        // A guard costs a read of the row, and protects only payments and the values of `keep`.
        //
        // Example: with only `order = ["sent", "delivered"]`, no stored value can stop a write, so
        // the column is not read.
        let has_values_to_protect = !states.paid.is_empty() || !keep.is_empty();
        let guarded_columns = if has_values_to_protect {
            state_columns
        } else {
            Vec::new()
        };

        Ok(Self {
            blind_spot: if has_literal_status {
                None
            } else {
                blind_spot(&state, &states, columns)
            },
            // An event may change other fields and leave the state out.
            state: ValueDefinition {
                optional: true,
                ..state
            },
            attempt,
            guarded_columns,
            keep,
            keep_after_payment,
            states,
        })
    }

    /// Returns whether a row can have several payment attempts.
    pub(crate) fn has_attempts(&self) -> bool {
        self.attempt.is_some()
    }

    /// Returns whether a value of the application's own stays once the row has had a payment.
    pub(super) fn keeps_after_payment(&self) -> bool {
        self.keep_after_payment
            .unwrap_or(!self.states.paid.is_empty())
    }

    /// Returns whether the effect writes a payment's status, and the file does not say what happens
    /// to the application's own statuses.
    pub(super) fn leaves_statuses_undecided(&self) -> bool {
        let has_decided = self.keep_after_payment.is_some() || !self.keep.is_empty();
        !has_decided && !self.states.paid.is_empty() && !self.guarded_columns.is_empty()
    }

    /// Returns whether a value is one of the states, or a field of one, in any letter case.
    pub(super) fn knows(&self, value: &str) -> bool {
        let States {
            order,
            paid,
            refunded,
            failed,
        } = &self.states;
        let states = [order, paid, refunded, failed].into_iter().flatten();
        let mut fields = states.flat_map(|state| state.split(':').chain([&**state]));
        fields.any(|field| field.trim_end_matches('*').eq_ignore_ascii_case(value))
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &ValueDefinition> {
        self.attempt.iter().chain([&self.state])
    }

    /// Reads an event's state and payment attempt.
    /// Without `states.attempt`, all events of a row belong to one attempt.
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

/// Returns a short digest that identifies a payment attempt among those of all sources.
/// It is stored, so it must never change.
///
/// The digest covers the source, because two providers may use the same id for attempts at one
/// order.
///
/// Example: attempt 1 at one provider is paid, and attempt 1 at another expires later.
/// They are two attempts, so the row stays paid.
pub(super) fn attempt_digest(reader: &ValueReader<'_, '_>, id: Option<&str>) -> String {
    digest([Some(&*reader.event.source), id])[..16].to_owned()
}

/// Combines an attempt's digest with its state and the payment rank of that state.
/// A text that is too long counts as no state.
pub(super) fn planned_state(
    states: &States,
    attempt: String,
    state: Option<String>,
) -> PlannedState {
    let state = state.filter(|state| state.len() <= MAX_STATE_BYTES);
    PlannedState {
        attempt,
        state: state.map(|state| {
            let rank = states.rank_of(&state);
            (state, rank)
        }),
        is_found_right: false,
    }
}
