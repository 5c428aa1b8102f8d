//! Effects: what applying an event does to the user's tables, declared in the configuration.
//!
//! An effect is validated once, when its source is built. For each event it is then planned, which reads its values
//! from the payload and needs no database. The worker runs the plan in the apply transaction.
//!
//! To add a kind, add it to `definition::Kind` and follow the compiler. No match on a kind, an action or a plan has a
//! wildcard, so each place that has to decide something stops compiling.

use std::sync::Arc;
use std::time::Duration;

use sekali_db::{Cell, Checked, StatementBatch, Value};
use sekali_model::error::Failure;
use sekali_model::event::ClaimedEvent;
use sekali_model::machine::Machine;
use sekali_model::order::EffectOrder;
use sekali_model::pattern::patterns_overlap;
use sekali_model::reason::Reason;
use sekali_verify::Payloads;

use crate::sources::handler::Run;
use crate::sources::mapping::{Lookup, Rules};

mod column;
mod definition;
mod field;
mod filter;
mod message;
mod plan;
mod privacy;
mod row;
mod samples;
mod statements;
mod tables;
mod transition;
mod value;

pub(crate) use column::ParameterDefinition;
pub use column::{ColumnDefinition, ValueDefinition};
use definition::ActionSettings;
pub use definition::EffectDefinition;
pub(crate) use definition::Kind;
pub use field::{EventField, FieldRef, FieldRefs};
use filter::FilterError;
pub use filter::{Filter, FilterSandbox};
pub(crate) use message::{MessageEffect, PlannedMessage};
pub(crate) use plan::Plan;
pub use row::{PlannedRow, RowEffect};
pub use sekali_db::ParameterKind;
pub use sekali_model::pattern::matches_pattern;
pub use sekali_verify::Missing;
pub(crate) use statements::{PlannedStatements, Statements};
pub use tables::OrderedTable;
pub(crate) use transition::PlannedTransition;
pub use transition::Transition;

/// A validated effect with its SQL statements.
#[derive(Clone, Debug)]
pub struct Effect {
    name: String,
    when: Vec<String>,
    condition: Option<Filter>,
    order: EffectOrder,
    timeout: Option<Duration>,
    act: EffectAction,
}

/// The part of an effect that depends on its kind.
#[derive(Clone, Debug)]
pub enum EffectAction {
    /// Upserts or deletes a row.
    Row(Arc<RowEffect>),
    /// Runs the user's SQL.
    Statements(Arc<Statements>),
    /// Advances a state machine.
    Transition(Arc<Transition>),
    /// Queues a message for a destination.
    Message(Box<MessageEffect>),
    /// Runs a Rust handler.
    Handler(Arc<dyn Run>),
}

/// Borrows cells as bind values.
pub(crate) fn values(cells: &[Cell]) -> Vec<Value<'_>> {
    cells.iter().map(Cell::as_value).collect()
}

impl Effect {
    /// Validates a definition and creates the effect. The caller prefixes the error with the effect's configuration
    /// path.
    pub(crate) fn from_definition(config: &EffectDefinition) -> Result<Self, String> {
        let settings = config.action()?;
        if config.timeout.is_some_and(|timeout| timeout.0.is_zero()) {
            return Err("timeout must be greater than 0".into());
        }
        let act = match settings {
            ActionSettings::Upsert(settings) => {
                EffectAction::Row(RowEffect::upsert(&settings)?.into())
            }
            ActionSettings::Delete(settings) => {
                EffectAction::Row(RowEffect::delete(&settings)?.into())
            }
            ActionSettings::Sql(settings) => {
                EffectAction::Statements(Statements::build(&settings)?.into())
            }
            ActionSettings::Transition(settings) => {
                EffectAction::Transition(Transition::build(&settings)?.into())
            }
            ActionSettings::Message(settings) => {
                EffectAction::Message(MessageEffect::build(&settings)?.into())
            }
        };
        let order = config.order.unwrap_or(match act {
            EffectAction::Row(_) => EffectOrder::LatestWins,
            EffectAction::Statements(_)
            | EffectAction::Transition(_)
            | EffectAction::Message(_)
            | EffectAction::Handler(_) => EffectOrder::None,
        });
        if order == EffectOrder::None && config.version_column.is_some() {
            return Err(
                "version_column cannot be used with order = \"none\"; remove one of them".into(),
            );
        }
        Ok(Self {
            name: config.name.clone().unwrap_or_else(|| config.default_name()),
            when: config.when.clone(),
            condition: config.condition.as_deref().map(Filter::parse).transpose()?,
            order,
            timeout: config.timeout.map(Duration::from),
            act,
        })
    }

    /// Wraps a handler in an effect, which also runs for stale events.
    pub(crate) fn from_handler(when: Vec<String>, handler: Arc<dyn Run>) -> Self {
        Self {
            name: "handler".to_owned(),
            when,
            condition: None,
            order: EffectOrder::None,
            timeout: None,
            act: EffectAction::Handler(handler),
        }
    }

    /// Expands each bare `name` in `when` to also match `name.*`, if the preset's event types have actions.
    pub(crate) fn with_preset_rules(mut self, rules: &Rules) -> Self {
        if rules.types_have_actions {
            let names = self.when.iter().filter(|pattern| !pattern.contains('.'));
            self.when
                .extend(names.map(|name| format!("{name}.*")).collect::<Vec<_>>());
        }
        self
    }

    /// Returns whether the effect applies to any event type that matches the pattern.
    pub(crate) fn may_match(&self, types: &str) -> bool {
        self.when.is_empty()
            || self
                .when
                .iter()
                .any(|pattern| patterns_overlap(pattern, types))
    }

    /// Returns the effect's name in decisions and logs.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the ordering rule, which decides whether the effect runs for stale events.
    pub fn order(&self) -> EffectOrder {
        self.order
    }

    /// Returns the effect's own statement timeout, if it has one.
    pub fn timeout(&self) -> Option<Duration> {
        self.timeout
    }

    /// Returns the state machine of a transition effect.
    pub fn machine(&self) -> Option<&Machine> {
        self.transition().map(|transition| &transition.machine)
    }

    /// Returns the destination of a message effect.
    pub fn destination(&self) -> Option<&str> {
        self.message().map(|message| &*message.to)
    }

    /// Returns whether the effect copies payload values into a message's topic or transformed body.
    pub(crate) fn copies_payload(&self) -> bool {
        self.message().is_some_and(MessageEffect::copies_payload)
    }

    /// Returns whether this is a transition that stores its state with the entity's position instead of in a user's
    /// column.
    pub(crate) fn keeps_state(&self) -> bool {
        self.transition()
            .is_some_and(|transition| transition.column.is_none())
    }

    /// Returns whether it is an upsert or delete that follows the order of events. Running one again is harmless.
    pub(crate) fn is_ordered_row(&self) -> bool {
        self.row().is_some() && self.order == EffectOrder::LatestWins
    }

    /// Returns the part of the effect that depends on its kind.
    #[doc(hidden)]
    pub fn action(&self) -> &EffectAction {
        &self.act
    }

    /// Returns the row that it upserts or deletes.
    #[doc(hidden)]
    pub fn row(&self) -> Option<&RowEffect> {
        match &self.act {
            EffectAction::Row(row) => Some(row),
            EffectAction::Statements(_)
            | EffectAction::Transition(_)
            | EffectAction::Message(_)
            | EffectAction::Handler(_) => None,
        }
    }

    /// Returns the transition that it takes.
    #[doc(hidden)]
    pub fn transition(&self) -> Option<&Transition> {
        match &self.act {
            EffectAction::Transition(transition) => Some(transition),
            EffectAction::Row(_)
            | EffectAction::Statements(_)
            | EffectAction::Message(_)
            | EffectAction::Handler(_) => None,
        }
    }

    fn message(&self) -> Option<&MessageEffect> {
        match &self.act {
            EffectAction::Message(message) => Some(message),
            EffectAction::Row(_)
            | EffectAction::Statements(_)
            | EffectAction::Transition(_)
            | EffectAction::Handler(_) => None,
        }
    }

    /// Returns whether it runs Rust code, which gets the raw payload and may write any table.
    pub(crate) fn is_handler(&self) -> bool {
        match &self.act {
            EffectAction::Handler(_) => true,
            EffectAction::Row(_)
            | EffectAction::Statements(_)
            | EffectAction::Transition(_)
            | EffectAction::Message(_) => false,
        }
    }

    /// Returns the user-written SQL that the effect runs.
    pub(crate) fn statement_batches(&self) -> impl Iterator<Item = &StatementBatch> {
        let (own, steps) = match &self.act {
            EffectAction::Statements(statements) => (Some(&statements.statement_batch), None),
            EffectAction::Transition(transition) => (None, Some(transition.statement_batches())),
            EffectAction::Row(_) | EffectAction::Message(_) | EffectAction::Handler(_) => {
                (None, None)
            }
        };
        own.into_iter().chain(steps.into_iter().flatten())
    }

    /// Returns the checks to run against the schema, each with the path of its setting.
    pub(crate) fn checks(&self, payloads: Option<&Payloads>) -> Vec<(String, Checked)> {
        match &self.act {
            EffectAction::Row(row) => {
                let samples = row
                    .columns()
                    .map(|column| samples::samples(column, payloads))
                    .collect();
                vec![(
                    String::new(),
                    Checked::Write(Box::new(row.write.clone()), samples),
                )]
            }
            EffectAction::Statements(statements) => statements.checks(),
            EffectAction::Transition(transition) => transition.checks(),
            EffectAction::Message(_) | EffectAction::Handler(_) => Vec::new(),
        }
    }

    /// Returns whether the effect applies to an event type.
    pub fn matches(&self, event_type: &str) -> bool {
        self.when.is_empty()
            || self
                .when
                .iter()
                .any(|pattern| matches_pattern(pattern, event_type))
    }

    /// Evaluates the effect's condition. Returns true if it has none.
    pub(crate) fn matches_condition(&self, body: &[u8]) -> Result<bool, Failure> {
        let Some(condition) = &self.condition else {
            return Ok(true);
        };
        condition
            .test(body)
            .map_err(|error| self.filter_failed(&error))
    }

    fn filter_failed(&self, error: &FilterError) -> Failure {
        let is_permanent = matches!(error, FilterError::Failed(_));
        Failure {
            reason: if is_permanent {
                Reason::ConditionFailed
            } else {
                Reason::EffectTimeout
            },
            message: format!("{}: {error}", self.name),
            is_permanent,
            retry_after: None,
        }
    }

    /// Returns whether planning the effect runs a jq filter.
    pub(crate) fn has_filter(&self) -> bool {
        self.condition.is_some()
            || self
                .message()
                .is_some_and(|message| message.transform.is_some())
    }

    /// Returns whether a column would get text that cannot be stored, because it has an unpaired surrogate or a NUL.
    pub(crate) fn has_unwritable_text(&self, lookup: &Lookup<'_>) -> bool {
        let is_unwritable = |column: &ValueDefinition| value::is_unwritable(lookup, column);
        match &self.act {
            EffectAction::Row(row) => row.columns().any(is_unwritable),
            EffectAction::Statements(statements) => statements.columns().any(is_unwritable),
            EffectAction::Transition(transition) => transition.columns().any(is_unwritable),
            EffectAction::Message(_) | EffectAction::Handler(_) => false,
        }
    }

    /// Returns the keys, columns, parameters and states that are read from the body, each with its configured paths.
    #[doc(hidden)]
    pub fn body_fields(&self) -> Vec<(String, &ValueDefinition)> {
        let columns: Vec<_> = match &self.act {
            EffectAction::Row(row) => row.columns().collect(),
            EffectAction::Statements(statements) => statements.columns().collect(),
            EffectAction::Transition(transition) => {
                transition.columns().chain([&transition.state]).collect()
            }
            EffectAction::Message(_) | EffectAction::Handler(_) => Vec::new(),
        };
        columns
            .into_iter()
            .filter(|column| column.reads_body())
            .map(|column| (value::describe_sources(column), column))
            .collect()
    }

    /// Reads the effect's values from an event.
    pub(crate) fn plan(&self, event: &ClaimedEvent, lookup: &Lookup<'_>) -> Result<Plan, Failure> {
        if let (EffectOrder::LatestWins, Some(reason)) = (self.order, unordered(event)) {
            let message = format!("{}: {}", self.name, reason.sentence());
            return Err(Failure {
                reason,
                message,
                is_permanent: true,
                retry_after: None,
            });
        }
        match &self.act {
            EffectAction::Row(row) => row.plan(event, lookup).map(Plan::Row),
            EffectAction::Statements(statements) => {
                statements.plan(event, lookup).map(Plan::Statements)
            }
            EffectAction::Transition(transition) => {
                transition.plan(event, lookup).map(Plan::Transition)
            }
            EffectAction::Message(message) => message
                .plan(event, lookup)
                .map(Plan::Message)
                .map_err(|error| self.filter_failed(&error)),
            EffectAction::Handler(handler) => Ok(Plan::Handler(handler.clone())),
        }
    }
}

/// Validates the name of a user's table or column.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_word = |part: &str| {
        part.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
            && part
                .bytes()
                .next()
                .is_some_and(|first| !first.is_ascii_digit())
    };
    let is_reserved = name.to_ascii_lowercase().starts_with("webhook_");
    if name.contains(['"', '`']) {
        return Err(format!(
            "write {name} without SQL quotes; Sekali quotes names and keeps their case"
        ));
    }
    if name.split('.').count() > 2 || !name.split('.').all(is_word) {
        return Err(format!(
            "{name} is not a valid table or column name; use letters, digits and _"
        ));
    }
    if is_reserved {
        return Err(format!(
            "{name} starts with webhook_, which is reserved for Sekali"
        ));
    }
    Ok(())
}

/// Returns why an event cannot be ordered. This happens if it was admitted under a different configuration.
fn unordered(event: &ClaimedEvent) -> Option<Reason> {
    let position = &event.position;
    if event.entity_id.is_empty() {
        Some(Reason::EntityMissing)
    } else if position.version.is_none() && position.occurred_at.is_none() {
        Some(Reason::PositionMissing)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_smuggle_sql() {
        for name in [
            "a;drop",
            "a\"b",
            "",
            "1a",
            "a.b.c",
            "a b",
            "webhook_inbox",
            "main.é",
        ] {
            assert!(check_name(name).is_err(), "{name}");
        }
        assert!(check_name("main.research_documents").is_ok());
    }
}
