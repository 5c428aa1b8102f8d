//! An event's *context*: the values that effects read from parts of the request that are not
//! otherwise stored.
//!
//! Those parts are the headers that the source does not keep, and the fields outside of a batch
//! element, such as `../../shop`. Admission stores the values with the payload, as a JSON object
//! whose keys are their paths. They are never sent to a destination.

use std::fmt::Write as _;

use sekali_model::headers::{KeptHeaders, is_credential};
use sekali_verify::{Json, ValueSource};

use super::path::ValuePath;
use crate::effect::Effect;
use crate::mapping::FieldReader;

/// Every element of a batch stores its own copy, so a value may not be longer than this.
pub(crate) const MAX_VALUE_BYTES: usize = 64 << 10;

/// The paths whose values are stored with each event of a source.
#[derive(Debug, Default)]
pub struct ContextPaths(Vec<ValueSource>);

impl ContextPaths {
    /// Collects the paths that have to be stored.
    /// `mark` has the paths that say whether an event is live or a test.
    pub fn of(effects: &[Effect], mark: &[ValueSource], kept: &KeptHeaders) -> Self {
        let mut paths = mark.to_vec();
        paths.retain(|place| matches!(place, ValueSource::Above(..)));
        for path in effects.iter().flat_map(Effect::paths) {
            let places = path.places();
            let is_unlisted = |place: &ValueSource| unlisted_header(place, kept).is_some();
            let is_needed = places
                .iter()
                .any(|place| is_unlisted(place) || matches!(place, ValueSource::Above(..)));
            if let Some(place) = path.place()
                && is_needed
                && never_stored(path, kept).is_none()
                && !paths.contains(place)
            {
                paths.push(place.clone());
            }
        }
        Self(paths)
    }

    /// Reads the values from a request, and returns the JSON to store.
    /// Each value is `[value]`, or `[]` if it is too long.
    pub fn capture(&self, lookup: &FieldReader<'_>) -> Option<String> {
        let mut members = String::new();
        for place in &self.0 {
            let value = match lookup.view.json_at(place) {
                Ok(Some(json)) => json.to_string(),
                _ if let Ok(Some(scalar)) = lookup.scalar_at(place) => quoted(scalar.as_text()),
                _ => continue,
            };
            let value = if value.len() <= MAX_VALUE_BYTES {
                &value
            } else {
                ""
            };
            let _ = write!(members, ",{}:[{value}]", quoted(&place.to_string()));
        }
        Some(format!("{{{}}}", members.strip_prefix(',')?))
    }
}

/// Finds a stored value. Returns `Some(None)` if the request had the value, but it was too long to
/// store.
pub(crate) fn find<'j, 'a>(
    context: &'j Json<'a>,
    place: &ValueSource,
) -> Option<Option<&'j Json<'a>>> {
    let name = place.to_string();
    let Json::Object(members) = context else {
        return None;
    };
    match members
        .iter()
        .find(|(key, _)| key.as_str() == Some(&name))?
    {
        (_, Json::Array(value)) => Some(value.first()),
        _ => None,
    }
}

/// Returns why the value at a path is never stored with an event, or `None` if it can be.
pub(crate) fn never_stored(path: &ValuePath, kept: &KeptHeaders) -> Option<&'static str> {
    path.places().iter().find_map(|place| match place {
        ValueSource::Query(_) | ValueSource::Tail(_) | ValueSource::Count(..) => {
            Some("the URL and counts are not stored with an event")
        }
        _ => unlisted_header(place, kept)
            .filter(|name| is_credential(name))
            .map(|_| "a header that is named like a credential is not stored"),
    })
}

fn unlisted_header<'p>(place: &'p ValueSource, kept: &KeptHeaders) -> Option<&'p str> {
    match place {
        ValueSource::Header(name) | ValueSource::DecodedHeader(name) if !kept.has(name) => {
            Some(name.as_str())
        }
        _ => None,
    }
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
