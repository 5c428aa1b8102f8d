//! Where the values of keys, columns and parameters come from, as written in the config file.
//!
//! # Add a column option
//!
//! An option such as `if_null` is a key in the table of one mapped column.
//!
//! 1. Add it to `ColumnDefinition` and to `RawValueConfig` here. The compiler then asks for it
//!    wherever a column is built. It also asks in `column_key`, which refuses the option for keys
//!    and parameters.
//! 2. Use it in `effect/kind/row.rs`, where an event's value becomes a cell. Workers, replays,
//!    rebuilds, imports and `test` all get their values there. Refuse a senseless combination when
//!    the effect is built, with an error that names the column. If the option changes *whether* a
//!    column is written, as `insert_only` does, add a `WritePolicy` in `sekali-db` instead.
//! 3. List the key in `config.default.toml` of `sekali-node`, which a test asks for. The top of
//!    that crate's `config/template.rs` has the steps.
//! 4. Explain it in `docs/reference/effects.md`, and test it in `crates/sekali/tests/it`.

use std::fmt;

use sekali_db::{ParameterKind, WritePolicy};
use sekali_verify::Missing;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::{Deserialize, Deserializer, de};

use super::computed::ComputedValue;
use super::path::{ValuePath, ValuePaths};

/// Where a value comes from. Keys, columns, parameters and states all have one.
#[derive(Clone, Debug, Default, PartialEq)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(schema_with = "value_schema"))]
pub struct ValueDefinition {
    /// The paths, tried in order.
    pub from: ValuePaths,
    /// Whether the value is NULL if no path has one. Otherwise the event becomes a dead letter.
    pub optional: bool,
    /// The path to the currency, if the value is an amount in its minor units.
    pub minor_units: Option<ValuePaths>,
    /// Set if the value only identifies a row of another table.
    /// A column of that row is then written in its place.
    pub lookup: Option<LookupDefinition>,
}

impl ValueDefinition {
    pub(crate) fn new(from: ValuePaths, optional: bool) -> Self {
        Self {
            from,
            optional,
            ..Self::default()
        }
    }

    /// Lists the paths of the value, followed by those of its currency.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &ValuePath> {
        let currency = self.minor_units.iter().flat_map(|paths| &paths.0);
        self.from.0.iter().chain(currency)
    }
}

/// Takes the column `take` of the row in `table` whose column `by` has the value.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LookupDefinition {
    /// The table to search.
    pub table: String,
    /// The column that is compared with the event's value.
    pub by: String,
    /// The column whose value is written. Defaults to `id`.
    #[serde(default = "default_take")]
    pub take: String,
}

fn default_take() -> String {
    "id".to_owned()
}

/// A column that an upsert or update writes.
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(schema_with = "value_schema"))]
pub struct ColumnDefinition {
    /// Where its value comes from.
    pub value: ValueDefinition,
    /// What happens to the column if the event has no value. By default it becomes NULL.
    pub missing: Option<Missing>,
    /// When the column is written.
    pub policy: WritePolicy,
    /// The text that is written in place of null.
    pub if_null: Option<String>,
    /// How a Unix time is stored in a time column on SQLite. The default is text.
    pub unix_time: Option<UnixTime>,
}

/// How a Unix time is stored in a time column on SQLite, which has no type for times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum UnixTime {
    /// As `2026-01-02 03:04:05`, in UTC.
    Text,
    /// As it was sent.
    Number,
}

impl From<ValueDefinition> for ColumnDefinition {
    fn from(value: ValueDefinition) -> Self {
        Self {
            value,
            missing: None,
            policy: WritePolicy::NewestWins,
            if_null: None,
            unix_time: None,
        }
    }
}

/// A parameter of SQL statements.
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(schema_with = "value_schema"))]
pub(crate) struct ParameterDefinition {
    pub(crate) value: ValueDefinition,
    /// The type, if the configuration sets one.
    pub(crate) kind: Option<ParameterKind>,
}

impl ParameterDefinition {
    pub(crate) fn kind(&self) -> ParameterKind {
        match (self.kind, &self.value.minor_units) {
            (Some(kind), _) => kind,
            (None, Some(_)) => ParameterKind::Decimal,
            (None, None) => ParameterKind::Text,
        }
    }
}

/// The settings of a key, a column or a parameter, before they are validated.
///
/// This has the fields of all three.
/// The conversion into each of them refuses the fields that do not apply.
#[derive(Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct RawValueConfig {
    from: Option<ValuePaths>,
    jq: Option<String>,
    optional: Option<bool>,
    missing: Option<Missing>,
    minor_units: Option<ValuePaths>,
    lookup: Option<LookupDefinition>,
    #[serde(default)]
    insert_only: bool,
    if_null: Option<String>,
    unix_time: Option<UnixTime>,
    #[serde(rename = "type")]
    kind: Option<ParameterKind>,
}

impl RawValueConfig {
    /// Reads a path, a list of paths or a table, and lets `build` validate it.
    fn read<'de, D: Deserializer<'de>, T>(
        deserializer: D,
        build: fn(Self) -> Result<T, String>,
    ) -> Result<T, D::Error> {
        build(deserializer.deserialize_any(RawValueVisitor)?).map_err(de::Error::custom)
    }

    fn into_value(self) -> Result<ValueDefinition, String> {
        let from = match (self.from, self.jq) {
            (Some(from), None) => from,
            (None, Some(jq)) => ValuePaths(vec![ValuePath::Jq(ComputedValue::parse(&jq)?)]),
            _ => return Err("write either from or jq".into()),
        };
        if self.lookup.is_some() && self.minor_units.is_some() {
            return Err("lookup and minor_units cannot be combined".into());
        }
        Ok(ValueDefinition {
            from,
            optional: self.optional.unwrap_or(self.missing.is_some()),
            minor_units: self.minor_units,
            lookup: self.lookup,
        })
    }

    fn into_column(self) -> Result<ColumnDefinition, String> {
        if self.kind.is_some() {
            return Err(
                "`type` applies only to parameters; a column's value gets the type of its column"
                    .into(),
            );
        }
        if self.optional == Some(false) && self.missing.is_some() {
            return Err(
                "setting `missing` makes a column optional; remove optional = false".into(),
            );
        }

        let policy = if self.insert_only {
            WritePolicy::InsertOnly
        } else {
            WritePolicy::NewestWins
        };
        Ok(ColumnDefinition {
            missing: self.missing,
            policy,
            if_null: self.if_null.clone(),
            unix_time: self.unix_time,
            value: self.into_value()?,
        })
    }

    /// Returns the name of the first setting that is present and applies only to columns.
    fn column_key(&self) -> Option<&'static str> {
        // The pattern names every field, so a new field does not compile until it is classified
        // here.
        let Self {
            from: _,
            jq: _,
            optional: _,
            minor_units: _,
            lookup: _,
            kind: _,
            missing,
            insert_only,
            if_null,
            unix_time,
        } = self;
        missing
            .map(|_| "missing")
            .or(insert_only.then_some("insert_only"))
            .or(if_null.as_ref().map(|_| "if_null"))
            .or(unix_time.map(|_| "unix_time"))
    }
}

#[cfg(feature = "schema")]
fn value_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({ "anyOf": [
        generator.subschema_for::<ValuePaths>(),
        generator.subschema_for::<RawValueConfig>(),
    ] })
}

struct RawValueVisitor;

impl<'de> de::Visitor<'de> for RawValueVisitor {
    type Value = RawValueConfig;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field (\"/a/b\", \"header:Name\", \"event:field\"), a list of them, or a table such as { from = … }")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<RawValueConfig, E> {
        let from = ValuePaths::parse(&[text.to_owned()]).map_err(E::custom)?;
        Ok(RawValueConfig {
            from: Some(from),
            ..RawValueConfig::default()
        })
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, list: A) -> Result<RawValueConfig, A::Error> {
        let from = ValuePaths::deserialize(SeqAccessDeserializer::new(list))?;
        Ok(RawValueConfig {
            from: Some(from),
            ..RawValueConfig::default()
        })
    }

    fn visit_map<A: de::MapAccess<'de>>(self, table: A) -> Result<RawValueConfig, A::Error> {
        RawValueConfig::deserialize(MapAccessDeserializer::new(table))
    }
}

impl<'de> Deserialize<'de> for ColumnDefinition {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        RawValueConfig::read(deserializer, RawValueConfig::into_column)
    }
}

impl<'de> Deserialize<'de> for ValueDefinition {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        RawValueConfig::read(deserializer, |raw| match raw.column_key() {
            None => Ok(raw.into_column()?.value),
            Some(key) => Err(format!(
                "`{key}` applies only to the columns of an upsert, not to its key"
            )),
        })
    }
}

impl<'de> Deserialize<'de> for ParameterDefinition {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        RawValueConfig::read(deserializer, |raw| match raw.column_key() {
            None => Ok(Self {
                kind: raw.kind,
                value: raw.into_value()?,
            }),
            Some(key) => Err(format!(
                "`{key}` applies only to columns; a parameter takes optional = true"
            )),
        })
    }
}
