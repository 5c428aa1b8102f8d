//! Detects whether an event has a plain value, an object or a list at a mapped path.

use std::fmt;

use sekali_db::Cell;
use sekali_model::event::ClaimedEvent;
use sekali_verify::Json;
use serde::{Deserialize, Serialize};

use crate::effect::ValueDefinition;
use crate::effect::value::{FoundValue, ValueConverter, ValueProblem, ValueReader};
use crate::mapping::FieldReader;

/// The form of a value. The serialized names are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ValueShape {
    /// A text, a number or a boolean.
    Plain,
    /// A JSON object.
    Object,
    /// A JSON array.
    List,
}

impl fmt::Display for ValueShape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Plain => "a plain value",
            Self::Object => "an object",
            Self::List => "a list",
        })
    }
}

#[derive(Clone, Copy)]
struct AsShape;

impl ValueConverter<Option<ValueShape>> for AsShape {
    fn json(self, json: &Json<'_>) -> Result<Option<ValueShape>, ValueProblem> {
        Ok(match json {
            Json::Object(members) => (!members.is_empty()).then_some(ValueShape::Object),
            Json::Array(items) => (!items.is_empty()).then_some(ValueShape::List),
            plain => (plain.as_str() != Some("")).then_some(ValueShape::Plain),
        })
    }

    fn cell(self, _: Cell) -> Result<Option<ValueShape>, ValueProblem> {
        // A literal fallback says nothing about the sender, and a field of a form has only one
        // shape.
        Ok(None)
    }
}

impl ValueDefinition {
    /// Returns the shape of the event's value. Null and empty values have none: PHP writes an empty
    /// object as `[]`, and other senders as `""`.
    pub fn shape(&self, event: &ClaimedEvent, lookup: &FieldReader<'_>) -> Option<ValueShape> {
        match ValueReader::new(event, lookup).first(&self.from, AsShape) {
            Ok(FoundValue::Value(shape)) => shape,
            _ => None,
        }
    }
}
