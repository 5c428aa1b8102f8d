//! The kinds of effect. This file lists them, and the files below it describe them. An upsert, an
//! update and a delete share [`row`], and an upsert with `each` is a [`list`].
//!
//! The config file [names](EffectKindName) a kind. Validation turns the effect into an
//! [`EffectAction`], and the values of one event turn that into an [`EffectPlan`]. Code that only
//! needs to know *about* a kind asks its [`KindDescription`], through a method of `Effect`.
//!
//! # How to add a kind
//!
//! 1. Write its file, like [`message`]: the settings with their `take`, the validated action with
//!    its `plan`, and a [`KindDescription`].
//! 2. Add it to the three enums here, and its new keys to the macro in `definition.rs`.
//! 3. Follow the compiler. In the engine's `apply`, it asks how the plan is ordered, run and
//!    rebuilt. For a kind that names no row, `sekali_order::PlanAction::Run` is enough, so that
//!    crate does not change.
//!
//! A kind that writes one row needs only its name here, and a new `WriteKind`. The compiler asks
//! for its keys in [`row`], and for its statements in `sekali_db`.
//!
//! The compiler cannot ask for the rest: the kind in `docs/reference/effects.md`, its keys in
//! `crates/sekali/tests/it/effect_settings.rs`, and its default name in `wrote_table` of
//! `sekali_repair`. If it writes rows, add it to the model test in `crates/sekali/tests/it/worlds`.

use std::sync::Arc;

use sekali_db::{Cell, SchemaCheckTarget, WriteKind};
use sekali_model::error::Failure;
use sekali_model::order::EffectOrder;
use sekali_verify::Payloads;
use serde::Deserialize;

use self::list::{ListEffect, ListSettings, PlannedList};
use self::message::{MessageEffect, MessageSettings, PlannedMessage};
use self::row::{PlannedRow, RowEffect, RowSettings};
use self::statements::{PlannedStatements, SqlSettings, Statements};
use self::transition::{PlannedTransition, Transition, TransitionSettings};
use super::definition::EffectDefinition;
use super::key::RowKey;
use super::value::ValueReader;
use super::value::column::ValueDefinition;
use crate::handler::ErasedHandler;

mod handler;
pub(crate) mod list;
pub(crate) mod message;
pub(crate) mod row;
pub(crate) mod statements;
pub(crate) mod transition;

/// What the checks and the engine ask about an effect of any kind.
pub(crate) trait KindDescription {
    /// Returns how the effect behaves.
    fn facts(&self) -> KindFacts;

    /// Returns the key by which the effect identifies rows.
    fn row_key(&self) -> Option<&RowKey>;

    /// Lists every value that the effect reads.
    fn values(&self) -> Vec<&ValueDefinition>;

    /// Returns the checks to run against the schema, each with the path of its setting.
    fn checks(&self, payloads: Option<&Payloads>) -> Vec<(String, SchemaCheckTarget)>;

    /// Returns whether the effect may change a row of `other` without naming it by the same key.
    fn may_reach_unnamed(&self, other: &RowKey) -> bool;
}

/// How an effect behaves. It has no default, so that each kind has to answer every question.
pub(crate) struct KindFacts {
    /// The value of `order` if the config file has none. Only upserts, updates and deletes
    /// skip what a newer event has written.
    pub(crate) default_order: EffectOrder,
    /// Whether running the effect twice is harmless, as writing a row or reaching a state is.
    pub(crate) is_safe_to_repeat: bool,
    /// Whether the transaction may run SQL or Rust code that a user wrote.
    pub(crate) runs_user_code: bool,
    /// Whether the event goes to an application's code, which Sekali cannot read.
    pub(crate) reaches_application: bool,
    /// Whether the event waits if the effect finds no row.
    pub(crate) waits_for_row: bool,
}

/// The value of `kind`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub(crate) enum EffectKindName {
    Upsert,
    Update,
    Delete,
    Sql,
    Transition,
    Message,
}

impl EffectKindName {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Upsert => "upsert",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::Sql => "sql",
            Self::Transition => "transition",
            Self::Message => "message",
        }
    }
}

/// The part of an effect that depends on its kind.
#[derive(Clone, Debug)]
pub enum EffectAction {
    /// Upserts, updates or deletes a row.
    Row(Arc<RowEffect>),
    /// Keeps the rows of a list.
    List(Arc<ListEffect>),
    /// Runs the user's SQL.
    Statements(Arc<Statements>),
    /// Advances a state machine.
    Transition(Arc<Transition>),
    /// Queues a message for a destination.
    Message(Box<MessageEffect>),
    /// Runs a Rust handler.
    Handler(Arc<dyn ErasedHandler>),
}

impl EffectAction {
    /// Validates the keys of the definition's kind. Fails if a key of another kind is set.
    pub(super) fn build(mut keys: EffectDefinition) -> Result<Self, String> {
        let row = |keys: &mut EffectDefinition, kind| {
            let settings = keys.take_all(|keys| RowSettings::take_single(keys, kind))?;
            Ok(Self::Row(RowEffect::build(&settings, false)?.into()))
        };

        match keys.kind {
            EffectKindName::Upsert => match keys.each.take() {
                Some(each) => {
                    let settings = keys.take_all(|keys| ListSettings::take(keys, each))?;
                    Ok(Self::List(ListEffect::build(&settings)?.into()))
                }
                None => row(&mut keys, WriteKind::Upsert),
            },
            EffectKindName::Update => row(&mut keys, WriteKind::Update),
            EffectKindName::Delete => row(&mut keys, WriteKind::Delete),
            EffectKindName::Sql => {
                let settings = keys.take_all(SqlSettings::take)?;
                Ok(Self::Statements(Statements::build(&settings)?.into()))
            }
            EffectKindName::Transition => {
                let settings = keys.take_all(TransitionSettings::take)?;
                Ok(Self::Transition(Transition::build(&settings)?.into()))
            }
            EffectKindName::Message => {
                let settings = keys.take_all(MessageSettings::take)?;
                Ok(Self::Message(MessageEffect::build(&settings)?.into()))
            }
        }
    }

    /// Returns what the action's kind says about it.
    pub(super) fn description(&self) -> &dyn KindDescription {
        match self {
            Self::Row(row) => &**row,
            Self::List(list) => &**list,
            Self::Statements(statements) => &**statements,
            Self::Transition(transition) => &**transition,
            Self::Message(message) => &**message,
            Self::Handler(handler) => handler,
        }
    }

    /// Returns the row that the action upserts, updates or deletes. For a list, that is the upsert
    /// of each element.
    pub(super) fn row(&self) -> Option<&Arc<RowEffect>> {
        match self {
            Self::Row(row) => Some(row),
            Self::List(list) => Some(list.row()),
            Self::Statements(_) | Self::Transition(_) | Self::Message(_) | Self::Handler(_) => None,
        }
    }

    /// Reads the action's values from an event.
    pub(super) fn plan(&self, reader: &ValueReader<'_, '_>) -> Result<EffectPlan, Failure> {
        Ok(match self {
            Self::Row(row) => EffectPlan::Row(row.plan(reader)?),
            Self::List(list) => EffectPlan::List(list.plan(reader)?),
            Self::Statements(statements) => EffectPlan::Statements(statements.plan(reader)?),
            Self::Transition(transition) => EffectPlan::Transition(transition.plan(reader)?),
            Self::Message(message) => EffectPlan::Message(message.plan(reader)?),
            Self::Handler(handler) => EffectPlan::Handler(handler.clone()),
        })
    }
}

/// An effect with its values, ready to run.
/// Each plan holds its own action, so the values cannot be used with another effect.
#[derive(Clone, Debug)]
pub enum EffectPlan {
    /// One row.
    Row(PlannedRow),
    /// The rows of a list.
    List(PlannedList),
    /// The user's statements.
    Statements(PlannedStatements),
    /// A step of a state machine.
    Transition(PlannedTransition),
    /// A message.
    Message(PlannedMessage),
    /// The handler reads the payload itself.
    Handler(Arc<dyn ErasedHandler>),
}

impl EffectPlan {
    /// Returns the key of the single row that the plan names, and cells that start with the values
    /// of that key.
    pub fn named_row(&self) -> Option<(&RowKey, &[Cell])> {
        match self {
            Self::Row(row) => Some((&row.effect.key, &row.cells)),
            Self::Statements(planned) => Some((&planned.statements.row.as_ref()?.0, &planned.key)),
            Self::Transition(planned) => planned
                .to
                .as_ref()
                .and(planned.transition.key.as_ref())
                .map(|key| (key, &planned.key[..])),
            Self::List(_) | Self::Message(_) | Self::Handler(_) => None,
        }
    }

    /// Returns how many rows the plan may write, for time limits.
    pub fn row_count(&self) -> usize {
        match self {
            Self::List(list) => list.rows.len(),
            Self::Row(_)
            | Self::Statements(_)
            | Self::Transition(_)
            | Self::Message(_)
            | Self::Handler(_) => 1,
        }
    }
}
