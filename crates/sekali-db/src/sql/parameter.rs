//! The types that a user can declare for a parameter, and their casts on each database.

use serde::Deserialize;

/// The type of a parameter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ParameterKind {
    /// Text.
    #[default]
    Text,
    /// A 64-bit integer.
    Integer,
    /// A number with its digits as they were written.
    Decimal,
    /// True or false. It is 1 or 0 if the database has no boolean type.
    Boolean,
    /// A time, in UTC.
    Timestamp,
    /// A JSON value.
    Json,
}

impl ParameterKind {
    /// Returns the name for error messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Integer => "integer",
            Self::Decimal => "decimal number without an exponent",
            Self::Boolean => "boolean",
            Self::Timestamp => "time",
            Self::Json => "JSON",
        }
    }

    pub(super) fn on_postgres(self, number: usize) -> String {
        // Every value is bound as text and cast explicitly, so the server never infers a type.
        match self {
            Self::Text => format!("${number}::text"),
            Self::Integer => format!("${number}::text::bigint"),
            Self::Decimal => format!("${number}::text::numeric"),
            Self::Boolean => format!("${number}::text::boolean"),
            Self::Timestamp => format!("(${number}::text || '+00')::timestamptz"),
            Self::Json => format!("${number}::text::jsonb"),
        }
    }

    pub(super) fn on_mysql(self) -> &'static str {
        match self {
            // MySQL would convert text to a float to compare it with a number.
            Self::Decimal => "cast(? as decimal(65,30))",
            Self::Timestamp => "cast(? as datetime(6))",
            Self::Text | Self::Integer | Self::Boolean | Self::Json => "?",
        }
    }
}
