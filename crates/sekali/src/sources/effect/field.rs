//! Where the values of an effect come from: places in the payload, and what identification found.

use std::fmt;
use std::str::FromStr;

use sekali_verify::{OneOrMany, ValueSource};
use serde::{Deserialize, Deserializer, de};

/// Where a value comes from: a place in the payload, or `event:field`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldRef {
    /// A place in the stored body or its headers.
    Place(ValueSource),
    /// What identification found: `event:id`, `event:type`, `event:entity_id`, `event:version`, `event:occurred_at`, …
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
        let place: ValueSource = text.parse()?;
        match place {
            ValueSource::Query(_)
            | ValueSource::Tail(_)
            | ValueSource::Above(..)
            | ValueSource::Count(..) => Err(format!(
                "{text} is read at admission only; an effect has the stored body and headers, and event:…"
            )),
            place => Ok(Self::Place(place)),
        }
    }
}

impl fmt::Display for FieldRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Place(place) => write!(f, "{place}"),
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
                "event:{name} is unknown; there are {}",
                EVENT_FIELDS.map(|(name, _)| name).join(", ")
            )
        })
}

/// A value's place with its fall-backs: the first that is there and not null counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldRefs(pub Vec<FieldRef>);

impl<'de> Deserialize<'de> for FieldRefs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        let texts = OneOrMany::deserialize(deserializer)?.0;
        texts
            .iter()
            .map(|text| place_of_value(text))
            .collect::<std::result::Result<_, _>>()
            .map(Self)
            .map_err(de::Error::custom)
    }
}

/// Reads the place of a value, which may be the whole document: its JSON pointer is empty.
fn place_of_value(text: &str) -> std::result::Result<FieldRef, String> {
    match text {
        "" => text
            .parse()
            .map(|whole| FieldRef::Place(ValueSource::Body(whole))),
        // Empty text is a value, although it could be no id.
        "literal:" => Ok(FieldRef::Place(ValueSource::Literal(String::new()))),
        _ => text.parse(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_value_may_be_the_whole_document() {
        let whole = place_of_value("");
        assert!(matches!(whole, Ok(FieldRef::Place(ValueSource::Body(_)))));
        assert!("".parse::<FieldRef>().is_err());
        assert!(place_of_value("id").is_err());
    }
}
