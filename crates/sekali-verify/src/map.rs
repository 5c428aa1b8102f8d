//! The configured mapping from a payload to the values that identify and order an event.

use serde::{Deserialize, Deserializer, de};

use crate::json::Pointer;
use crate::place::{OneOrMany, ValueSource, ValueSources};
use crate::times::NumberUnit;
use crate::view::{Decode, DocumentField, InnerPlace};

/// Describes how to read a source's payload. Unset fields are taken from the preset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields, expecting = "a table of paths")]
pub struct Map {
    /// Where the event id is, or `"none"`.
    pub event_id: Option<EventIds>,
    /// Other value sources that must equal the event id if they are present.
    pub event_id_same_as: Option<ValueSources>,
    /// Where the tenant is.
    pub scope: Option<ValueSources>,
    /// Where the event type is.
    pub event_type: Option<ValueSources>,
    /// Where the entity's type is.
    pub entity_type: Option<ValueSources>,
    /// Where the entity's id is.
    pub entity_id: Option<ValueSources>,
    /// Where the id of the customer is.
    pub customer_id: Option<ValueSources>,
    /// Where the version is.
    pub version: Option<ValueSources>,
    /// Where the time of the event is.
    pub occurred_at: Option<ValueSources>,
    /// The order of events that have the same time.
    pub sequence: Option<Sequence>,
    /// Where the time of the delivery is.
    pub delivered_at: Option<ValueSources>,
    /// Where the producer is.
    pub producer: Option<ValueSources>,
    /// Where the content's URL is.
    pub source_url: Option<ValueSources>,
    /// Where the hash of the content is.
    pub content_hash: Option<ValueSources>,
    /// Whether the version is an integer or a time.
    pub version_is: Option<VersionIs>,
    /// The unit of numeric times.
    pub time_unit: Option<NumberUnit>,
    /// The offset of times that are written without one: `Z`, `+07:00`, `Africa/Cairo`.
    pub time_offset: Option<TimeOffset>,
    /// The form field that holds the document.
    pub document: Option<DocumentField>,
    /// Where an embedded document is.
    pub inner: Option<InnerPlace>,
}

impl Map {
    /// Fills unset fields from `other`.
    #[must_use]
    pub fn or(self, other: &Self) -> Self {
        let other = other.clone();
        Self {
            event_id: self.event_id.or(other.event_id),
            event_id_same_as: self.event_id_same_as.or(other.event_id_same_as),
            scope: self.scope.or(other.scope),
            event_type: self.event_type.or(other.event_type),
            entity_type: self.entity_type.or(other.entity_type),
            entity_id: self.entity_id.or(other.entity_id),
            customer_id: self.customer_id.or(other.customer_id),
            version: self.version.or(other.version),
            occurred_at: self.occurred_at.or(other.occurred_at),
            sequence: self.sequence.or(other.sequence),
            delivered_at: self.delivered_at.or(other.delivered_at),
            producer: self.producer.or(other.producer),
            source_url: self.source_url.or(other.source_url),
            content_hash: self.content_hash.or(other.content_hash),
            version_is: self.version_is.or(other.version_is),
            time_unit: self.time_unit.or(other.time_unit),
            time_offset: self.time_offset.or(other.time_offset),
            document: self.document.or(other.document),
            inner: self.inner.or(other.inner),
        }
    }

    /// Returns the rules for extracting documents from the body.
    pub fn decode(&self) -> Decode {
        Decode {
            document: self.document.clone(),
            inner: self.inner.clone(),
        }
    }
}

/// Where the event id comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(with = "OneOrMany"))]
pub enum EventIds {
    /// The id is read from the delivery.
    From(ValueSources),
    /// The sender has no ids. Each delivery gets a generated id, so events are applied at least
    /// once.
    #[default]
    Minted,
}

impl EventIds {
    /// Returns the value sources of the id, in order of preference.
    pub fn places(&self) -> &[ValueSource] {
        match self {
            Self::From(places) => &places.0,
            Self::Minted => &[],
        }
    }
}

impl<'de> Deserialize<'de> for EventIds {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let texts = OneOrMany::deserialize(deserializer)?.0;
        if texts == ["none"] {
            return Ok(Self::Minted);
        }
        if texts.is_empty() {
            return Err(de::Error::custom(
                "event_id is empty; write \"none\" if the sender has no ids",
            ));
        }
        let places: Result<Vec<ValueSource>, String> =
            texts.iter().map(|text| text.parse()).collect();
        places
            .map(|places| Self::From(ValueSources(places)))
            .map_err(de::Error::custom)
    }
}

/// How a sender indicates the order of events that have the same time.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(
    untagged,
    expecting = "a field (\"/a/b\", \"header:Name\"), a list of them, or { previous = \"/a\", current = \"/b\" }"
)]
pub enum Sequence {
    /// A value that increases from event to event.
    Rises(ValueSources),
    /// Events include their previous values.
    /// An event follows the one whose current values match them.
    Follows(Change),
}

/// Where an event has its previous and current values.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Change {
    /// The previous values of the changed fields.
    pub previous: Pointer,
    /// The current values of all fields.
    pub current: Pointer,
}

/// The type of a version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum VersionIs {
    /// An increasing integer.
    #[default]
    Integer,
    /// A time, compared in nanoseconds.
    Time,
}

/// The offset of times that are written without one, or the name of their time zone.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(with = "String"))]
#[serde(try_from = "String")]
pub struct TimeOffset(String);

impl TimeOffset {
    /// Returns the offset as written.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for TimeOffset {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let is_digit = |byte: &u8| byte.is_ascii_digit();
        let is_valid = match text.as_bytes() {
            [b'Z'] => true,
            [b'+' | b'-', a, b, b':', c, d] => [a, b, c, d].into_iter().all(is_digit),
            _ => crate::times::find_zone(&text).is_some(),
        };
        if is_valid {
            Ok(Self(text))
        } else {
            Err(format!(
                "`{text}` is not a UTC offset or a known time zone; write Z, +07:00 or a name such as Africa/Cairo"
            ))
        }
    }
}
