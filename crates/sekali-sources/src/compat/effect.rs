//! The released types of effects. They convert into an [`EffectDefinition`].

use std::collections::BTreeMap;

use sekali_db::{ParameterKind, WriteKind, WritePolicy};
use sekali_model::edition::Edition;
use sekali_model::order::EffectOrder;
use sekali_verify::{Missing, Span};
use serde::{Deserialize, Deserializer, de};

use super::predecessor::predecessor;
use crate::effect::{
    ColumnDefinition, Effect, EffectAction, EffectDefinition, EffectKindName, FieldRefs,
    ParameterDefinition, ValueDefinition, ValuePath,
};

impl Effect {
    /// Validates the settings and creates the effect.
    /// The caller prefixes the error with the effect's configuration path.
    pub fn new(config: &EffectSettings) -> Result<Self, String> {
        Self::from_settings(config, Edition::First)
    }

    pub(super) fn from_settings(config: &EffectSettings, edition: Edition) -> Result<Self, String> {
        Self::from_definition(&definition(config.clone())?, edition)
    }

    /// Like [`Effect::new`], but takes the older [`EffectConfig`].
    pub fn build(config: &EffectConfig) -> Result<Self, String> {
        Self::new(&config.clone().into())
    }

    /// Returns the kind of effect. An update and a list count as upserts.
    pub fn kind(&self) -> EffectKind {
        match self.action() {
            EffectAction::Row(row) => match row.write.kind() {
                WriteKind::Upsert | WriteKind::Update => EffectKind::Upsert,
                WriteKind::Delete => EffectKind::Delete,
            },
            EffectAction::List(_) => EffectKind::Upsert,
            EffectAction::Statements(_) => EffectKind::Sql,
            EffectAction::Transition(_) => EffectKind::Transition,
            EffectAction::Message(_) => EffectKind::Message,
            EffectAction::Handler(_) => EffectKind::Handler,
        }
    }
}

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
    /// Whether the effect runs for stale events.
    /// By default, upserts and deletes do not, and all other kinds do.
    pub order: Option<EffectOrder>,
    /// The statement timeout. Defaults to `worker.effect_timeout`.
    pub timeout: Option<Span>,
}

predecessor! {
    EffectConfig of EffectSettings, without [] {
        kind: EffectKind,
        name: Option<String>,
        #[serde(default)] when: Vec<String>,
        condition: Option<String>,
        table: Option<String>,
        #[serde(default)] key: BTreeMap<String, ColumnConfig>,
        version_column: Option<String>,
        #[serde(default)] statements: Vec<String>,
        #[serde(default)] parameters: BTreeMap<String, ParameterConfig>,
        #[serde(default)] only_if_changed: bool,
        to: Option<String>,
        transform: Option<String>,
        topic: Option<String>,
        state: Option<FieldRefs>,
        #[serde(default)] values: BTreeMap<String, String>,
        initial: Option<String>,
        #[serde(default)] transitions: BTreeMap<String, Vec<String>>,
        wait: Option<Span>,
        #[serde(default)] on: BTreeMap<String, Vec<String>>,
        column: Option<String>,
        order: Option<EffectOrder>,
        timeout: Option<Span>,
        #[serde(default)] columns: BTreeMap<String, ColumnConfig> =>
            columns.into_iter().map(|(name, column)| (name, column.into())).collect(),
    }
}

/// Where a column's value comes from.
#[derive(Clone, Debug)]
pub struct ColumnConfig {
    /// The value sources, tried in order.
    pub from: FieldRefs,
    /// Whether the column becomes NULL if no source has a value.
    /// Otherwise the event becomes a dead letter.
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

fn definition(settings: EffectSettings) -> Result<EffectDefinition, String> {
    let kind = match settings.kind {
        EffectKind::Upsert => EffectKindName::Upsert,
        EffectKind::Delete => EffectKindName::Delete,
        EffectKind::Sql => EffectKindName::Sql,
        EffectKind::Transition => EffectKindName::Transition,
        EffectKind::Message => EffectKindName::Message,
        EffectKind::Handler => {
            return Err("a handler cannot be configured; add it with Source::handled_by".into());
        }
    };

    // The released type has no field for the newer settings, so those are left unset.
    Ok(EffectDefinition {
        key: map_values(settings.key, value),
        columns: map_values(settings.columns, |column| ColumnDefinition {
            value: value(column.value),
            missing: column.missing,
            policy: WritePolicy::NewestWins,
            if_null: None,
            unix_time: None,
        }),
        parameters: map_values(settings.parameters, |parameter| ParameterDefinition {
            value: value(parameter.column),
            kind: Some(parameter.kind),
        }),
        name: settings.name,
        when: settings.when,
        condition: settings.condition,
        order: settings.order,
        timeout: settings.timeout,
        table: settings.table,
        version_column: settings.version_column,
        statements: settings.statements,
        only_if_changed: settings.only_if_changed,
        to: settings.to,
        transform: settings.transform,
        topic: settings.topic,
        state: settings
            .state
            .map(|from| ValueDefinition::new(from.into(), false)),
        values: settings.values,
        initial: settings.initial,
        transitions: settings.transitions,
        wait: settings.wait,
        on: settings.on,
        column: settings.column,
        ..EffectDefinition::empty(kind)
    })
}

fn map_values<T, U>(map: BTreeMap<String, T>, convert: fn(T) -> U) -> BTreeMap<String, U> {
    map.into_iter()
        .map(|(name, value)| (name, convert(value)))
        .collect()
}

fn value(ColumnConfig { from, optional }: ColumnConfig) -> ValueDefinition {
    ValueDefinition::new(from.into(), optional)
}

// A released type is deserialized as the engine's type, and then converted. It cannot hold the
// settings that were added after its release. The patterns below name every field, so a new field
// does not compile until it is refused here.

fn column_config<E: de::Error>(value: ValueDefinition) -> Result<ColumnConfig, E> {
    let ValueDefinition {
        from,
        optional,
        minor_units: None,
        lookup: None,
    } = value
    else {
        return Err(too_new());
    };

    let field = |path| match path {
        ValuePath::Field(field) => Ok(field),
        _ => Err(too_new()),
    };
    let from = FieldRefs(from.0.into_iter().map(field).collect::<Result<_, E>>()?);
    Ok(ColumnConfig { from, optional })
}

fn too_new<E: de::Error>() -> E {
    E::custom(
        "this type cannot hold the setting; read a SourceDefinition, and use Source::from_definition",
    )
}

impl<'de> Deserialize<'de> for ColumnConfig {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        column_config(ValueDefinition::deserialize(deserializer)?)
    }
}

impl<'de> Deserialize<'de> for ColumnSettings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let ColumnDefinition {
            value,
            missing,
            policy: WritePolicy::NewestWins,
            if_null: None,
            unix_time: None,
        } = Deserialize::deserialize(deserializer)?
        else {
            return Err(too_new());
        };
        let value = column_config(value)?;
        Ok(Self { value, missing })
    }
}

impl<'de> Deserialize<'de> for ParameterConfig {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let ParameterDefinition { value, kind } = Deserialize::deserialize(deserializer)?;
        let column = column_config(value)?;
        Ok(Self {
            column,
            kind: kind.unwrap_or_default(),
        })
    }
}
