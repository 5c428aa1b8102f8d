//! Effects: what applying an event does to the user's tables, declared in the configuration.
//!
//! An effect is checked once, when its source is built, and planned for each event away from the database: the values
//! are taken out of the payload there. Running the plan belongs to the worker, inside the apply transaction.

use std::sync::Arc;
use std::time::Duration;

use sekali_verify::Payloads;

use crate::db::{Cell, Checked, StatementBatch, Value};
use crate::model::error::Failure;
use crate::model::event::ClaimedEvent;
use crate::model::order::EffectOrder;
use crate::model::pattern::patterns_overlap;
use crate::model::reason::Reason;
use crate::sources::handler::Run;
use crate::sources::mapping::{Lookup, Rules};

mod compat;
mod config;
mod field;
mod filter;
mod message;
mod row;
mod samples;
mod statements;
mod tables;
mod transition;
mod value;

pub use crate::db::ParameterKind;
pub use crate::model::pattern::matches_pattern;
pub use compat::EffectConfig;
pub use config::{ColumnConfig, ColumnSettings, EffectKind, EffectSettings, ParameterConfig};
pub use field::{EventField, FieldRef, FieldRefs};
use filter::FilterError;
pub use filter::{Filter, FilterSandbox};
pub(crate) use message::{MessageEffect, PlannedMessage};
pub(crate) use row::RowEffect;
pub use sekali_verify::Missing;
pub(crate) use statements::Statements;
pub(crate) use tables::KeptTable;
pub(crate) use transition::{PlannedStep, Transition};

/// An effect, checked and with its statements made.
#[derive(Clone, Debug)]
pub struct Effect {
    name: String,
    kind: EffectKind,
    when: Vec<String>,
    condition: Option<Filter>,
    order: EffectOrder,
    timeout: Option<Duration>,
    act: EffectAction,
}

/// What is done.
#[derive(Clone, Debug)]
pub(crate) enum EffectAction {
    /// A row is written.
    Row(Box<RowEffect>),
    /// Statements are run.
    Statements(Statements),
    /// A step is taken.
    Step(Box<Transition>),
    /// The event is handed on.
    Message(Box<MessageEffect>),
    /// A handler is run.
    Handler(Arc<dyn Run>),
}

/// An effect with its values, ready to run.
#[derive(Clone, Debug)]
pub(crate) enum Plan {
    /// The values of a row.
    Row(Vec<Cell>),
    /// The values of the parameters.
    Statements(Vec<Cell>),
    /// The state that is to be reached.
    Step(PlannedStep),
    /// What is handed on.
    Message(PlannedMessage),
    /// The handler reads the payload itself.
    Handler,
}

/// Returns cells as they are bound.
pub(crate) fn values(cells: &[Cell]) -> Vec<Value<'_>> {
    cells.iter().map(Cell::as_value).collect()
}

impl Effect {
    /// Checks an effect's settings; the message reads after its place in the configuration.
    pub fn new(config: &EffectSettings) -> Result<Self, String> {
        if let Some(name) = config.foreign() {
            let kind = config.kind.name();
            return Err(format!("{name} is no setting of kind = \"{kind}\""));
        }
        if config.timeout.is_some_and(|timeout| timeout.0.is_zero()) {
            return Err("a timeout of 0 would end every statement".into());
        }
        let act = match config.kind {
            EffectKind::Upsert | EffectKind::Delete => {
                EffectAction::Row(Box::new(RowEffect::build(config)?))
            }
            EffectKind::Sql if config.statements.is_empty() => {
                return Err("statements are missing".into());
            }
            EffectKind::Sql => {
                let statements = Statements::build("statements", &config.statements, config)?;
                if let Some(name) = Statements::unused(&[&statements]) {
                    return Err(format!("parameters: no statement has a place for :{name}"));
                }
                EffectAction::Statements(statements)
            }
            EffectKind::Transition => EffectAction::Step(Box::new(Transition::build(config)?)),
            EffectKind::Message => EffectAction::Message(Box::new(MessageEffect::build(config)?)),
            EffectKind::Handler => {
                return Err("a handler is given to a source, not configured".into());
            }
        };
        let order = config.order.unwrap_or(match act {
            EffectAction::Row(_) => EffectOrder::LatestWins,
            EffectAction::Statements(_)
            | EffectAction::Step(_)
            | EffectAction::Message(_)
            | EffectAction::Handler(_) => EffectOrder::None,
        });
        if order == EffectOrder::None && config.version_column.is_some() {
            return Err(
                "version_column guards the order of versions, and order = \"none\" has none".into(),
            );
        }
        Ok(Self {
            name: config.name.clone().unwrap_or_else(|| called(config)),
            kind: config.kind,
            when: config.when.clone(),
            condition: config.condition.as_deref().map(Filter::parse).transpose()?,
            order,
            timeout: config.timeout.map(Duration::from),
            act,
        })
    }

    /// Makes an effect of a handler; stale events have it, too.
    pub(crate) fn handled(when: Vec<String>, handler: Arc<dyn Run>) -> Self {
        Self {
            name: "handler".to_owned(),
            kind: EffectKind::Handler,
            when,
            condition: None,
            order: EffectOrder::None,
            timeout: None,
            act: EffectAction::Handler(handler),
        }
    }

    /// Lets a name in `when` stand for all its actions, if the preset says that types have them.
    pub(crate) fn under(mut self, rules: &Rules) -> Self {
        if rules.types_have_actions {
            let names = self.when.iter().filter(|pattern| !pattern.contains('.'));
            self.when
                .extend(names.map(|name| format!("{name}.*")).collect::<Vec<_>>());
        }
        self
    }

    /// Returns whether it applies to any of the types that a pattern stands for.
    pub(crate) fn may_match(&self, types: &str) -> bool {
        self.when.is_empty()
            || self
                .when
                .iter()
                .any(|pattern| patterns_overlap(pattern, types))
    }

    /// Returns what it is called in decisions and logs.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns what it does.
    pub fn kind(&self) -> EffectKind {
        self.kind
    }

    /// Tells whether stale events have the effect.
    pub fn order(&self) -> EffectOrder {
        self.order
    }

    /// Returns after how long its statements are interrupted, where it has a limit of its own.
    pub fn timeout(&self) -> Option<Duration> {
        self.timeout
    }

    /// Returns the state machine that it takes a step of.
    pub fn machine(&self) -> Option<&crate::model::machine::Machine> {
        match &self.act {
            EffectAction::Step(transition) => Some(&transition.machine),
            EffectAction::Row(_)
            | EffectAction::Statements(_)
            | EffectAction::Message(_)
            | EffectAction::Handler(_) => None,
        }
    }

    /// Returns the destination that it hands events on to.
    pub fn destination(&self) -> Option<&str> {
        match &self.act {
            EffectAction::Message(handing) => Some(&handing.to),
            _ => None,
        }
    }

    /// Tells whether it hands on something of the payload beside the body as it was received.
    pub(crate) fn copies_payload(&self) -> bool {
        matches!(&self.act, EffectAction::Message(handing) if handing.copies_payload())
    }

    /// Tells whether it keeps a state beside the entity's position, and in no column of the user.
    pub(crate) fn keeps_state(&self) -> bool {
        matches!(&self.act, EffectAction::Step(transition) if transition.column.is_none())
    }

    /// Returns the row that it upserts or deletes.
    pub(crate) fn row(&self) -> Option<&RowEffect> {
        match &self.act {
            EffectAction::Row(row) => Some(row),
            _ => None,
        }
    }

    pub(crate) fn act(&self) -> &EffectAction {
        &self.act
    }

    /// Returns the statements of the user that it runs.
    pub(crate) fn routines(&self) -> impl Iterator<Item = &StatementBatch> {
        let (own, steps) = match &self.act {
            EffectAction::Statements(statements) => (Some(&statements.statement_batch), None),
            EffectAction::Step(transition) => (None, Some(transition.routines())),
            EffectAction::Row(_) | EffectAction::Message(_) | EffectAction::Handler(_) => {
                (None, None)
            }
        };
        own.into_iter().chain(steps.into_iter().flatten())
    }

    /// Lists what can be held against the schema, each with its setting.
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
            EffectAction::Step(transition) => transition.checks(),
            EffectAction::Message(_) | EffectAction::Handler(_) => Vec::new(),
        }
    }

    /// Tells whether it applies to an event type.
    pub fn matches(&self, event_type: &str) -> bool {
        self.when.is_empty()
            || self
                .when
                .iter()
                .any(|pattern| matches_pattern(pattern, event_type))
    }

    /// Tells whether its condition holds for a payload.
    pub(crate) fn is_meant(&self, body: &[u8]) -> Result<bool, Failure> {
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

    /// Returns whether planning it runs a filter of jq.
    pub(crate) fn has_filter(&self) -> bool {
        self.condition.is_some()
            || matches!(&self.act, EffectAction::Message(handing) if handing.transform.is_some())
    }

    /// Tells whether a column would get a text that no database holds: with half a character or a NUL.
    pub(crate) fn meets_unwritable_text(&self, lookup: &Lookup<'_>) -> bool {
        let is_unwritable = |column: &ColumnConfig| value::is_unwritable(lookup, column);
        match &self.act {
            EffectAction::Row(row) => row.columns().any(is_unwritable),
            EffectAction::Statements(statements) => statements.columns().any(is_unwritable),
            EffectAction::Step(transition) => transition.columns().any(is_unwritable),
            EffectAction::Message(_) | EffectAction::Handler(_) => false,
        }
    }

    /// Takes the values for one event out of its payload.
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
            EffectAction::Step(transition) => transition.plan(event, lookup).map(Plan::Step),
            EffectAction::Message(handing) => handing
                .plan(event, lookup)
                .map(Plan::Message)
                .map_err(|error| self.filter_failed(&error)),
            EffectAction::Handler(_) => Ok(Plan::Handler),
        }
    }
}

/// Says what an effect does to which table.
fn called(config: &EffectSettings) -> String {
    let kind = config.kind.name();
    if let Some(what) = config.table.as_ref().or(config.to.as_ref()) {
        return format!("{kind} {what}");
    }
    let fills = ["into", "from", "or", "ignore", "only"];
    let words: Vec<&str> = config
        .statements
        .iter()
        .flat_map(|text| text.split_whitespace())
        .filter(|word| !fills.contains(&word.to_ascii_lowercase().as_str()))
        .take(2)
        .collect();
    match words[..] {
        [verb, table] if config.kind == EffectKind::Sql => {
            format!("{} {table}", verb.to_ascii_lowercase())
        }
        _ => kind.to_owned(),
    }
}

/// Tells whether a text can be the name of a table or column of a user; the message says why not.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_word = |part: &str| {
        part.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
            && part
                .bytes()
                .next()
                .is_some_and(|first| !first.is_ascii_digit())
    };
    let is_ours = name.to_ascii_lowercase().starts_with("webhook_");
    match name.split('.').count() <= 2 && name.split('.').all(is_word) {
        true if is_ours => Err(format!("{name} is one of Sekali's own names (webhook_…)")),
        true => Ok(()),
        false if name.contains(['"', '`']) => Err(format!(
            "write {name} without SQL quotes; Sekali quotes names and keeps their case"
        )),
        false => Err(format!(
            "{name} is no name of a table or column; it may have letters, digits and _"
        )),
    }
}

/// Tells why an event cannot be ordered; such a one is stored where the configuration was another when it came.
fn unordered(event: &ClaimedEvent) -> Option<Reason> {
    let position = &event.position;
    match (
        event.entity_id.is_empty(),
        position.version.or(position.occurred_at),
    ) {
        (true, _) => Some(Reason::EntityMissing),
        (false, None) => Some(Reason::PositionMissing),
        (false, Some(_)) => None,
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
