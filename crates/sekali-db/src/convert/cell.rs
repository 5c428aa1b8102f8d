//! A value extracted from an event for a column or parameter.

use std::borrow::Cow;
use std::fmt;

use sekali_verify::Json;

use super::column_type::Vendor;
use crate::value::{Kind, Value};

/// A value to write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Cell {
    /// No value. An existing row keeps its current value, and a new row gets the column's default.
    Keep,
    /// The column's default.
    Default,
    /// SQL's null.
    Null,
    /// A JSON boolean.
    Bool(bool),
    /// A whole number.
    Int(i64),
    /// A string value, such as a JSON string.
    Text(String),
    /// Untyped text: the exact digits of a number that is not an `i64`, a list, an object, a form
    /// field or a literal.
    Raw(String),
}

impl Cell {
    /// Converts a JSON value. Returns `None` for a string that cannot be stored, because it has an
    /// unpaired surrogate or a NUL.
    pub fn from_json(json: &Json<'_>) -> Option<Self> {
        Some(match json {
            Json::Null => Self::Null,
            Json::Bool(value) => Self::Bool(*value),
            Json::Number(text) => text
                .parse()
                .map_or_else(|_| Self::Raw((*text).to_owned()), Self::Int),
            Json::String(_) => Self::Text(
                json.as_str()
                    .filter(|text| !text.contains('\0'))?
                    .to_owned(),
            ),
            Json::Array(_) | Json::Object(_) => Self::Raw(json.to_string()),
        })
    }

    /// Returns whether the cell has a value to bind. Null counts as a value.
    pub fn is_value(&self) -> bool {
        !matches!(self, Self::Keep | Self::Default)
    }

    /// Borrows the cell as a value to bind. A boolean becomes 1 or 0.
    pub fn as_value(&self) -> Value<'_> {
        match self {
            Self::Keep | Self::Default | Self::Null => Value::Null(Kind::Text),
            Self::Bool(value) => Value::Int(i64::from(*value)),
            Self::Int(value) => Value::Int(*value),
            Self::Text(text) | Self::Raw(text) => Value::Text(text),
        }
    }

    /// Returns the cell to bind for a placeholder. PostgreSQL fixes the types of a statement's
    /// parameters when the statement is first prepared, so PostgreSQL always gets text.
    pub(crate) fn bound_on(&self, vendor: Vendor) -> Self {
        match (vendor, self.as_value()) {
            (Vendor::Postgres, Value::Int(number)) => Self::Text(number.to_string()),
            _ => self.clone(),
        }
    }

    /// Returns the value as text, or `None` if it is null or there is none.
    pub fn to_text(&self) -> Option<Cow<'_, str>> {
        match self {
            Self::Keep | Self::Default | Self::Null => None,
            Self::Bool(value) => Some(value.to_string().into()),
            Self::Int(value) => Some(value.to_string().into()),
            Self::Text(text) | Self::Raw(text) => Some(text.into()),
        }
    }

    /// Converts the value into text. Returns `None` if it is null or there is none.
    pub fn into_text(self) -> Option<String> {
        match self {
            Self::Text(text) | Self::Raw(text) => Some(text),
            other => other.to_text().map(Cow::into_owned),
        }
    }
}

/// Shows the value in a message.
impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MAX_CHARS: usize = 120;
        let text = self.to_text().unwrap_or("null".into());
        match (self, text.chars().count()) {
            // A long value is left out and not truncated, because redaction would not recognise a
            // part of a private value.
            (_, len @ MAX_CHARS..) => write!(f, "a value of {len} characters"),
            (Self::Text(_), _) | (_, 0) => write!(f, "\"{text}\""),
            _ => f.write_str(&text),
        }
    }
}
