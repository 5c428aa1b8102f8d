//! The settings of an effect, as written in the config file.

use std::collections::BTreeMap;

use sekali_db::ParameterKind;
use sekali_model::order::EffectOrder;
use sekali_verify::{Missing, Span};
use serde::{Deserialize, Deserializer, de};

use super::FieldRefs;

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
    /// Advances a state machine.
    Transition,
    /// Delivers the event to a destination.
    Message,
    /// Runs a Rust handler. It is not available in the config file.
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
    /// The kind of effect.
    pub kind: EffectKind,
    /// The name in decisions and logs. By default it is derived from the action and its target.
    pub name: Option<String>,
    /// The event types that the effect applies to (all by default). `*` matches any text.
    #[serde(default)]
    pub when: Vec<String>,
    /// A jq filter on the payload. The effect runs only if it is true.
    pub condition: Option<String>,
    /// The table to write. For a transition, the table that stores the state.
    pub table: Option<String>,
    /// The columns that identify the row.
    #[serde(default)]
    pub key: BTreeMap<String, ColumnConfig>,
    /// The other columns that an upsert writes.
    #[serde(default)]
    pub columns: BTreeMap<String, ColumnSettings>,
    /// The column that stores the entity's version and guards against stale writes.
    pub version_column: Option<String>,
    /// The SQL statements to run in the apply transaction.
    #[serde(default)]
    pub statements: Vec<String>,
    /// The values of the `:name` placeholders in the statements.
    #[serde(default)]
    pub parameters: BTreeMap<String, ParameterConfig>,
    /// Whether the remaining statements run only if the first one changed a row.
    #[serde(default)]
    pub only_if_changed: bool,
    /// The destination to deliver the event to.
    pub to: Option<String>,
    /// A jq filter whose output is sent instead of the payload.
    pub transform: Option<String>,
    /// The topic that brokers route by. `{…}` inserts a value of the event.
    pub topic: Option<String>,
    /// The field that contains the target state.
    pub state: Option<FieldRefs>,
    /// Maps values of `state` to states. If set, an unlisted value causes no transition.
    #[serde(default)]
    pub values: BTreeMap<String, String>,
    /// The state of a new entity.
    pub initial: Option<String>,
    /// The states that may follow each state.
    #[serde(default)]
    pub transitions: BTreeMap<String, Vec<String>>,
    /// How long an event that arrived early waits for its transition to become possible (24h).
    pub wait: Option<Span>,
    /// The statements to run on entering each state, in the same transaction.
    #[serde(default)]
    pub on: BTreeMap<String, Vec<String>>,
    /// The column that holds the state, in the row that `table` and `key` name.
    pub column: Option<String>,
    /// Whether the effect runs for stale events. By default, upserts and deletes do not, and all other kinds do.
    pub order: Option<EffectOrder>,
    /// The statement timeout. Defaults to `worker.effect_timeout`.
    pub timeout: Option<Span>,
}

impl EffectSettings {
    /// Returns the first setting that is set but does not apply to this kind of effect.
    pub(super) fn inapplicable_setting(&self) -> Option<&'static str> {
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
    /// The value sources, tried in order.
    pub from: FieldRefs,
    /// Whether the column becomes NULL if no source has a value. Otherwise the event becomes a dead letter.
    pub optional: bool,
}

/// Where the value of an upsert's column comes from, and what it means if an event has none.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ColumnSettings {
    /// The value sources, and whether the value is optional.
    pub value: ColumnConfig,
    /// What happens to the column if the event has no value. By default it becomes NULL.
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

/// The source and type of an SQL parameter.
#[derive(Clone, Debug)]
pub struct ParameterConfig {
    /// Where the value comes from.
    pub column: ColumnConfig,
    /// The type. Defaults to text.
    pub kind: ParameterKind,
}

impl<'de> Deserialize<'de> for ColumnSettings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct ColumnTable {
            from: FieldRefs,
            optional: Option<bool>,
            missing: Option<Missing>,
        }
        #[derive(Deserialize)]
        #[serde(
            untagged,
            expecting = "a field (\"/a/b\", \"header:Name\", \"event:field\"), a list of them, or { from = …, missing = \"keep\" or \"null\" }"
        )]
        enum ColumnForm {
            Plain(FieldRefs),
            Table(ColumnTable),
        }
        match ColumnForm::deserialize(deserializer)? {
            ColumnForm::Plain(from) => Ok(ColumnConfig {
                from,
                optional: false,
            }
            .into()),
            ColumnForm::Table(ColumnTable {
                optional: Some(false),
                missing: Some(_),
                ..
            }) => Err(de::Error::custom(
                "setting `missing` makes a column optional; remove optional = false",
            )),
            ColumnForm::Table(ColumnTable {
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
                "`missing` applies only to the columns of an upsert, not to its key",
            )),
        }
    }
}

impl<'de> Deserialize<'de> for ParameterConfig {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct ParameterTable {
            from: FieldRefs,
            #[serde(default)]
            optional: bool,
            #[serde(default, rename = "type")]
            kind: ParameterKind,
        }
        #[derive(Deserialize)]
        #[serde(
            untagged,
            expecting = "a field (\"/a/b\", \"header:Name\", \"event:field\"), a list of them, or { from = …, \
                type = \"text|integer|decimal|boolean|timestamp|json\", optional = true }"
        )]
        enum ParameterForm {
            Plain(FieldRefs),
            Table(ParameterTable),
        }
        let (from, optional, kind) = match ParameterForm::deserialize(deserializer)? {
            ParameterForm::Plain(from) => (from, false, ParameterKind::default()),
            ParameterForm::Table(table) => (table.from, table.optional, table.kind),
        };
        let column = ColumnConfig { from, optional };
        Ok(Self { column, kind })
    }
}
