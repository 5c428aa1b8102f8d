//! The paths by which an effect names a value. Besides the stored request and the event's fields, a
//! path can read an element of a list, a field outside of a batch element, a new UUID or the output
//! of a filter.

use std::fmt;
use std::str::FromStr;

use sekali_verify::{OneOrMany, Path, ValueSource, ValueSources};
use serde::{Deserialize, Deserializer, de};

use super::computed::ComputedValue;
use super::field::{FieldRef, FieldRefs, parse_value_source};

/// Where one value comes from.
#[derive(Clone, Debug, PartialEq)]
pub enum ValuePath {
    /// A value of the request or a field of the event.
    Field(FieldRef),
    /// `item:/path`, a value in the element of a list. `item:` is the element itself.
    Item(Path),
    /// `item:index`, the element's index in its list, from 0.
    ItemIndex,
    /// `uuid:v4`, a random UUID.
    RandomUuid,
    /// `uuid:v7`, a UUID that sorts by the time at which its event arrived.
    TimeUuid,
    /// The first output of a jq filter.
    Jq(ComputedValue),
}

impl ValuePath {
    /// Returns the place in the request that the path reads.
    pub(crate) fn place(&self) -> Option<&ValueSource> {
        match self {
            Self::Field(FieldRef::Place(place)) => Some(place),
            _ => None,
        }
    }

    /// Lists the places that the path reads, including those within a template or a hash.
    pub(crate) fn places(&self) -> Vec<ValueSource> {
        let outer = ValueSources(self.place().cloned().into_iter().collect());
        outer.all().cloned().collect()
    }

    /// Formats the path as the `payloads` of a preset write it, so that the two can be compared.
    pub fn as_in_preset(&self) -> String {
        match self {
            Self::Jq(computed) => computed.text().to_owned(),
            _ => self.to_string(),
        }
    }

    /// Returns whether the path reads an element of a list.
    pub(crate) fn reads_item(&self) -> bool {
        match self {
            Self::Item(_) | Self::ItemIndex => true,
            Self::Jq(computed) => computed.reads_item(),
            Self::Field(_) | Self::RandomUuid | Self::TimeUuid => false,
        }
    }

    /// Returns whether the path gives a different value each time it is read.
    pub(crate) fn is_random(&self) -> bool {
        matches!(self, Self::RandomUuid | Self::TimeUuid)
    }
}

impl FromStr for ValuePath {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once(':') {
            Some(("item", "index")) => Ok(Self::ItemIndex),
            Some(("item", path)) if path.is_empty() || path.starts_with('/') => {
                path.parse().map(Self::Item)
            }
            Some(("item", _)) => Err(format!(
                "{text} is unknown; write item:/field, item:index, or item: for the whole element"
            )),
            Some(("uuid", "v4")) => Ok(Self::RandomUuid),
            Some(("uuid", "v7")) => Ok(Self::TimeUuid),
            Some(("uuid", _)) => Err(format!("{text} is unknown; write uuid:v4 or uuid:v7")),
            _ => match text.parse() {
                Ok(above @ ValueSource::Above(..)) => Ok(Self::Field(FieldRef::Place(above))),
                _ => parse_value_source(text).map(Self::Field),
            },
        }
    }
}

impl fmt::Display for ValuePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(field) => field.fmt(f),
            Self::Item(path) => write!(f, "item:{path}"),
            Self::ItemIndex => f.write_str("item:index"),
            Self::RandomUuid => f.write_str("uuid:v4"),
            Self::TimeUuid => f.write_str("uuid:v7"),
            Self::Jq(computed) => write!(f, "the jq filter {}", computed.text()),
        }
    }
}

/// A path with fallbacks. The first value that is present and not null is used.
#[derive(Clone, Debug, Default, PartialEq)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(with = "OneOrMany"))]
pub struct ValuePaths(pub Vec<ValuePath>);

impl ValuePaths {
    pub(crate) fn parse(texts: &[String]) -> Result<Self, String> {
        let paths = texts.iter().map(|text| text.parse());
        paths.collect::<Result<_, _>>().map(Self)
    }
}

impl From<FieldRefs> for ValuePaths {
    fn from(fields: FieldRefs) -> Self {
        Self(fields.0.into_iter().map(ValuePath::Field).collect())
    }
}

impl<'de> Deserialize<'de> for ValuePaths {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&OneOrMany::deserialize(deserializer)?.0).map_err(de::Error::custom)
    }
}

/// Describes the paths, for messages.
impl fmt::Display for ValuePaths {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |path: &ValuePath| match path.to_string() {
            name if name.is_empty() => "the whole body".to_owned(),
            name => name,
        };
        f.write_str(&self.0.iter().map(name).collect::<Vec<_>>().join(" or "))
    }
}
