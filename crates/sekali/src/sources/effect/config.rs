//! The settings of an effect as they stand in the config file.

use std::collections::BTreeMap;

use sekali_verify::{Missing, Span};
use serde::{Deserialize, Deserializer, de};

use super::FieldRefs;
use crate::db::ParameterKind;
use crate::model::order::EffectOrder;

/// What an effect does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EffectKind {
    /// Writes the entity's row.
    Upsert,
    /// Deletes the entity's row and leaves a tombstone.
    Delete,
    /// Runs statements.
    Sql,
    /// Takes a step of a state machine.
    Transition,
    /// Hands the event on to a destination.
    Message,
    /// Runs a handler, which no configuration can name.
    #[serde(skip)]
    Handler,
}

impl EffectKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Upsert => "upsert",
            Self::Delete => "delete",
            Self::Sql => "sql",
            Self::Transition => "transition",
            Self::Message => "message",
            Self::Handler => "handler",
        }
    }
}

/// The settings of an effect.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct EffectSettings {
    /// What it does.
    pub kind: EffectKind,
    /// What it is called in decisions and logs; made of what it does otherwise.
    pub name: Option<String>,
    /// Event types it applies to; `*` stands for any text. All by default.
    #[serde(default)]
    pub when: Vec<String>,
    /// A filter of jq that has to hold for the payload.
    pub condition: Option<String>,
    /// The table it writes; for a transition the one whose column holds the state.
    pub table: Option<String>,
    /// The columns that identify the row.
    #[serde(default)]
    pub key: BTreeMap<String, ColumnConfig>,
    /// The other columns that an upsert writes.
    #[serde(default)]
    pub columns: BTreeMap<String, ColumnSettings>,
    /// The column that holds the entity's version; it guards the write.
    pub version_column: Option<String>,
    /// The statements that are run, in the same transaction.
    #[serde(default)]
    pub statements: Vec<String>,
    /// The values that stand in the statements as `:name`.
    #[serde(default)]
    pub parameters: BTreeMap<String, ParameterConfig>,
    /// Whether the other statements are run only where the first changed a row.
    #[serde(default)]
    pub only_if_changed: bool,
    /// The destination that the event is handed on to.
    pub to: Option<String>,
    /// A filter of jq whose output is sent instead of the payload.
    pub transform: Option<String>,
    /// What brokers sort messages by: a text in which `{…}` stands for a value of the event.
    pub topic: Option<String>,
    /// Where the payload says which state is reached.
    pub state: Option<FieldRefs>,
    /// The states that its values stand for; those that are not listed are none.
    #[serde(default)]
    pub values: BTreeMap<String, String>,
    /// The state in which things begin.
    pub initial: Option<String>,
    /// The states that may follow each state.
    #[serde(default)]
    pub transitions: BTreeMap<String, Vec<String>>,
    /// For how long a step waits whose time has not come (24h).
    pub wait: Option<Span>,
    /// The statements that are run where a step leads to a state, in the same transaction.
    #[serde(default)]
    pub on: BTreeMap<String, Vec<String>>,
    /// The column that holds the state, in the row that `table` and `key` name.
    pub column: Option<String>,
    /// Whether stale events have the effect: not those that write a whole row, all others.
    pub order: Option<EffectOrder>,
    /// After how long its statements are interrupted; `worker.effect_timeout` without.
    pub timeout: Option<Span>,
}

impl EffectSettings {
    /// Finds a setting that an effect of this kind does not have.
    pub(super) fn foreign(&self) -> Option<&'static str> {
        let (is_row, is_step, is_message) = (
            matches!(self.kind, EffectKind::Upsert | EffectKind::Delete),
            self.kind == EffectKind::Transition,
            self.kind == EffectKind::Message,
        );
        let settings = [
            ("table", self.table.is_some(), is_row || is_step),
            ("key", !self.key.is_empty(), is_row || is_step),
            (
                "columns",
                !self.columns.is_empty(),
                self.kind == EffectKind::Upsert,
            ),
            ("version_column", self.version_column.is_some(), is_row),
            (
                "statements",
                !self.statements.is_empty(),
                self.kind == EffectKind::Sql,
            ),
            (
                "parameters",
                !self.parameters.is_empty(),
                !is_row && !is_message,
            ),
            (
                "only_if_changed",
                self.only_if_changed,
                self.kind == EffectKind::Sql,
            ),
            ("to", self.to.is_some(), is_message),
            ("transform", self.transform.is_some(), is_message),
            ("topic", self.topic.is_some(), is_message),
            ("state", self.state.is_some(), is_step),
            ("values", !self.values.is_empty(), is_step),
            ("initial", self.initial.is_some(), is_step),
            ("transitions", !self.transitions.is_empty(), is_step),
            ("wait", self.wait.is_some(), is_step),
            ("on", !self.on.is_empty(), is_step),
            ("column", self.column.is_some(), is_step),
        ];
        settings
            .iter()
            .find(|(_, is_set, belongs)| *is_set && !belongs)
            .map(|(name, ..)| *name)
    }
}

/// Where a column's value comes from.
#[derive(Clone, Debug)]
pub struct ColumnConfig {
    /// The places, in the order in which they are tried.
    pub from: FieldRefs,
    /// Whether the column becomes NULL where none of them holds a value; without it the event goes to the dead letter.
    pub optional: bool,
}

/// Where the value of an upsert's column comes from, and what it means if an event has none.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ColumnSettings {
    /// The places, and whether an event may lack them all.
    pub value: ColumnConfig,
    /// What it means if an event does. By default, null.
    pub missing: Option<Missing>,
}

impl From<ColumnConfig> for ColumnSettings {
    fn from(value: ColumnConfig) -> Self {
        Self {
            value,
            missing: None,
        }
    }
}

/// Where a parameter's value comes from, and what it is.
#[derive(Clone, Debug)]
pub struct ParameterConfig {
    /// The value.
    pub column: ColumnConfig,
    /// What it is; text by default.
    pub kind: ParameterKind,
}

impl<'de> Deserialize<'de> for ColumnSettings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Table {
            from: FieldRefs,
            optional: Option<bool>,
            missing: Option<Missing>,
        }
        #[derive(Deserialize)]
        #[serde(
            untagged,
            expecting = "a place (\"/a/b\", \"header:Name\", \"event:field\"), a list of them, or { from = …, missing = \"keep\" or \"null\" }"
        )]
        enum Form {
            Plain(FieldRefs),
            Table(Table),
        }
        match Form::deserialize(deserializer)? {
            Form::Plain(from) => Ok(ColumnConfig {
                from,
                optional: false,
            }
            .into()),
            Form::Table(Table {
                optional: Some(false),
                missing: Some(_),
                ..
            }) => Err(de::Error::custom(
                "a column with missing is optional; remove optional = false",
            )),
            Form::Table(Table {
                from,
                optional,
                missing,
            }) => {
                let optional = optional.unwrap_or(missing.is_some());
                Ok(Self {
                    value: ColumnConfig { from, optional },
                    missing,
                })
            }
        }
    }
}

impl<'de> Deserialize<'de> for ColumnConfig {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match ColumnSettings::deserialize(deserializer)? {
            ColumnSettings {
                value,
                missing: None,
            } => Ok(value),
            _ => Err(de::Error::custom(
                "only the columns of an upsert take missing; a key does not",
            )),
        }
    }
}

impl<'de> Deserialize<'de> for ParameterConfig {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Table {
            from: FieldRefs,
            #[serde(default)]
            optional: bool,
            #[serde(default, rename = "type")]
            kind: ParameterKind,
        }
        #[derive(Deserialize)]
        #[serde(
            untagged,
            expecting = "a place (\"/a/b\", \"header:Name\", \"event:field\"), a list of them, or { from = …, \
                type = \"text|integer|decimal|boolean|timestamp|json\", optional = true }"
        )]
        enum Form {
            Plain(FieldRefs),
            Table(Table),
        }
        let (from, optional, kind) = match Form::deserialize(deserializer)? {
            Form::Plain(from) => (from, false, ParameterKind::default()),
            Form::Table(table) => (table.from, table.optional, table.kind),
        };
        let column = ColumnConfig { from, optional };
        Ok(Self { column, kind })
    }
}
