//! Where the values of keys, columns and parameters come from, as written in the config file.

use sekali_db::ParameterKind;
use sekali_verify::Missing;
use serde::{Deserialize, Deserializer, de};

use super::field::FieldRefs;

/// Where a value comes from. Keys, columns, parameters and states all have one.
#[derive(Clone, Debug, PartialEq)]
pub struct ValueDefinition {
    /// The value sources, tried in order.
    pub from: FieldRefs,
    /// Whether the value is NULL if no source has one. Otherwise the event becomes a dead letter.
    pub optional: bool,
}

/// A column that an upsert writes.
#[derive(Clone, Debug, PartialEq)]
pub struct ColumnDefinition {
    /// Where its value comes from.
    pub value: ValueDefinition,
    /// What happens to the column if the event has no value. By default it becomes NULL.
    pub missing: Option<Missing>,
}

impl From<ValueDefinition> for ColumnDefinition {
    fn from(value: ValueDefinition) -> Self {
        Self {
            value,
            missing: None,
        }
    }
}

/// A parameter of SQL statements.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ParameterDefinition {
    pub(crate) value: ValueDefinition,
    /// The type. Defaults to text.
    pub(crate) kind: ParameterKind,
}

impl<'de> Deserialize<'de> for ColumnDefinition {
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
            ColumnForm::Plain(from) => Ok(ValueDefinition {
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
                    value: ValueDefinition { from, optional },
                    missing,
                })
            }
        }
    }
}

impl<'de> Deserialize<'de> for ValueDefinition {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match ColumnDefinition::deserialize(deserializer)? {
            ColumnDefinition {
                value,
                missing: None,
            } => Ok(value),
            _ => Err(de::Error::custom(
                "`missing` applies only to the columns of an upsert, not to its key",
            )),
        }
    }
}

impl<'de> Deserialize<'de> for ParameterDefinition {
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
        let value = ValueDefinition { from, optional };
        Ok(Self { value, kind })
    }
}
