//! Decides from the configuration whether a column may hold a private value.
//!
//! Redacting a body is not enough for a value that is read from a table, because the body may be gone.

use sekali_verify::{Pointer, ValueSource, ValueSources};

use super::{FieldRef, ValueDefinition};

impl ValueDefinition {
    /// Returns whether its value may contain a private one, or be a part of one. If that is unknown, it returns true.
    pub fn may_read(&self, private: &[Pointer]) -> bool {
        let places = self.from.0.iter().filter_map(|field| match field {
            FieldRef::Place(place) => Some(place.clone()),
            FieldRef::Event(_) => None,
        });
        ValueSources(places.collect())
            .all()
            .any(|place| private.iter().any(|hidden| overlaps(place, hidden)))
    }
}

fn overlaps(place: &ValueSource, hidden: &Pointer) -> bool {
    match place {
        ValueSource::Header(_)
        | ValueSource::DecodedHeader(_)
        | ValueSource::Literal(_)
        | ValueSource::Nonce => false,
        ValueSource::Body(path) => path.pointer().is_none_or(|read| {
            hidden
                .tokens()
                .iter()
                .zip(read.tokens())
                .all(|(hidden, read)| hidden == "*" || hidden == read)
        }),
        _ => true,
    }
}
