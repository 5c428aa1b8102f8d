//! The values that the events of one object have sent.

use std::collections::BTreeMap;

/// The values of one event, by their value sources. `None` is a JSON null.
/// A list or an object is its JSON text.
pub(crate) type EventValues = BTreeMap<String, Option<String>>;

/// The events of one object, the oldest first. An object that was read from an API has one.
#[derive(Clone, Copy)]
pub(crate) struct History<'e>(pub(crate) &'e [&'e EventValues]);

impl<'e> History<'e> {
    pub(super) fn paths(self) -> impl Iterator<Item = &'e str> {
        self.0
            .iter()
            .flat_map(|event| event.keys().map(String::as_str))
    }

    /// Returns what an effect with `missing = "keep"` leaves in a column: the value in the newest
    /// event that has the field.
    pub(crate) fn value(self, path: &str) -> Option<&'e str> {
        self.sent(path).flatten()
    }

    /// Returns `None` if no event has the field.
    pub(super) fn sent(self, path: &str) -> Option<Option<&'e str>> {
        self.0.iter().rev().find_map(|event| match event.get(path) {
            Some(value) => Some(value.as_deref()),
            None if is_below_nothing(event, path) => Some(None),
            None => None,
        })
    }

    /// Lists the histories as they were before each of the later events.
    pub(super) fn earlier(self) -> impl Iterator<Item = Self> {
        (1..self.0.len()).map(move |len| Self(&self.0[..len]))
    }
}

/// Returns whether an absent field counts as null, as `/address/city` does in `{"address": null}`,
/// and `/tags/0` in `{"tags": []}`.
fn is_below_nothing(event: &EventValues, path: &str) -> bool {
    let mut parents = path.rmatch_indices('/').map(|(end, _)| &path[..end]);
    match parents.find_map(|parent| event.get(parent)) {
        Some(Some(json)) => json == "[]",
        Some(None) => true,
        None => false,
    }
}
