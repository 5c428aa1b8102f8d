//! The sources of an effect's values: the stored request, and the event fields identified at
//! admission.

use std::fmt;
use std::str::FromStr;

use sekali_verify::{OneOrMany, ValueSource};
use serde::{Deserialize, Deserializer, de};

/// Where a value comes from: the stored request, or `event:field`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldRef {
    /// A value in the stored body or headers.
    Place(ValueSource),
    /// A field identified at admission, such as `event:id`, `event:type` or `event:version`.
    Event(EventField),
}

/// A field of an identified event that an effect can write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventField {
    /// The event's id.
    Id,
    /// The event's type.
    Type,
    /// The tenant.
    Scope,
    /// The source's id.
    Source,
    /// The entity's type.
    EntityType,
    /// The entity's id.
    EntityId,
    /// The version.
    Version,
    /// When it happened, as RFC 3339 text in UTC.
    OccurredAt,
    /// When it was received, as RFC 3339 text in UTC.
    ReceivedAt,
}

impl FromStr for FieldRef {
    type Err = String;

    fn from_str(text: &str) -> std::result::Result<Self, String> {
        if let Some(name) = text.strip_prefix("event:") {
            return event_field(name).map(Self::Event);
        }
        let source: ValueSource = text.parse()?;
        match source {
            ValueSource::Query(_)
            | ValueSource::Tail(_)
            | ValueSource::Above(..)
            | ValueSource::Count(..) => Err(format!(
                "{text} is not stored with the event; an effect can read only the body, the stored headers and event:…"
            )),
            source => Ok(Self::Place(source)),
        }
    }
}

impl fmt::Display for FieldRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Place(source) => write!(f, "{source}"),
            Self::Event(field) => {
                let name = EVENT_FIELDS.iter().find(|(_, known)| known == field);
                write!(f, "event:{}", name.map_or("", |(name, _)| name))
            }
        }
    }
}

const EVENT_FIELDS: [(&str, EventField); 9] = [
    ("id", EventField::Id),
    ("type", EventField::Type),
    ("scope", EventField::Scope),
    ("source", EventField::Source),
    ("entity_type", EventField::EntityType),
    ("entity_id", EventField::EntityId),
    ("version", EventField::Version),
    ("occurred_at", EventField::OccurredAt),
    ("received_at", EventField::ReceivedAt),
];

fn event_field(name: &str) -> std::result::Result<EventField, String> {
    EVENT_FIELDS
        .iter()
        .find(|(known, _)| *known == name)
        .map(|(_, field)| *field)
        .ok_or_else(|| {
            format!(
                "event:{name} is unknown; use one of {}",
                EVENT_FIELDS.map(|(name, _)| name).join(", ")
            )
        })
}

/// A value source with fallbacks. The first value that is present and not null is used.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldRefs(pub Vec<FieldRef>);

impl<'de> Deserialize<'de> for FieldRefs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        let texts = OneOrMany::deserialize(deserializer)?.0;
        texts
            .iter()
            .map(|text| parse_value_source(text))
            .collect::<std::result::Result<_, _>>()
            .map(Self)
            .map_err(de::Error::custom)
    }
}

/// Parses the source of a column or parameter. The empty JSON pointer selects the whole document.
pub(crate) fn parse_value_source(text: &str) -> std::result::Result<FieldRef, String> {
    match text {
        "" => text
            .parse()
            .map(|whole| FieldRef::Place(ValueSource::Body(whole))),
        // An empty literal is a valid value, although it is not a valid id.
        "literal:" => Ok(FieldRef::Place(ValueSource::Literal(String::new()))),
        _ => text.parse(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_value_may_be_the_whole_document() {
        let whole = parse_value_source("");
        assert!(matches!(whole, Ok(FieldRef::Place(ValueSource::Body(_)))));
        assert!("".parse::<FieldRef>().is_err());
        assert!(parse_value_source("id").is_err());
    }
}
