//! Decides from the configuration whether a column may hold a private value.
//!
//! Redacting a body is not enough for a value that is read from a table, because the body may be gone.

use sekali_verify::{Pointer, ValueSource};

use super::{ValueDefinition, ValuePath};

impl ValueDefinition {
    /// Returns whether it reads beside a batch element.
    pub fn reads_context(&self) -> bool {
        let mut places = self.paths().flat_map(ValuePath::places);
        places.any(|place| matches!(place, ValueSource::Above(..)))
    }

    /// Returns whether its value may contain a private one, or be a part of one. If that is unknown, it returns true.
    pub fn may_read(&self, private: &[Pointer]) -> bool {
        let may_read = |path: &ValuePath| match path {
            ValuePath::Item(_) | ValuePath::Jq(_) => !private.is_empty(),
            _ => path
                .places()
                .iter()
                .any(|place| private.iter().any(|hidden| overlaps(place, hidden))),
        };
        self.paths().any(may_read)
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
