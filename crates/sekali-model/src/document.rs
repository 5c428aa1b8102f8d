//! A parsed body that travels with its event, so that the worker need not parse it again.

use std::fmt;

use bytes::Bytes;
use sekali_verify::{Json, JsonError};
use self_cell::self_cell;

self_cell!(
    struct ParsedJson {
        owner: Bytes,
        #[covariant]
        dependent: Json,
    }
);

/// JSON, together with the bytes that it borrows from.
pub struct Document {
    parsed: ParsedJson,
    tree_bytes: usize,
}

impl Document {
    /// Parses one document.
    pub fn parse(bytes: Bytes) -> Result<Self, JsonError> {
        let parsed = ParsedJson::try_new(bytes, |bytes| Json::parse(bytes))?;
        Ok(Self {
            tree_bytes: tree_bytes(parsed.borrow_dependent()),
            parsed,
        })
    }

    /// Returns the bytes that were parsed.
    pub fn bytes(&self) -> &[u8] {
        self.parsed.borrow_owner()
    }

    /// Returns the parsed value.
    pub fn json(&self) -> &Json<'_> {
        self.parsed.borrow_dependent()
    }

    /// Returns the memory that the parsed arrays and objects take.
    /// For a usual webhook, that is three times the body's length.
    pub fn tree_bytes(&self) -> usize {
        self.tree_bytes
    }
}

fn tree_bytes(json: &Json<'_>) -> usize {
    let is_tree = |json: &&Json<'_>| matches!(json, Json::Array(_) | Json::Object(_));
    match json {
        Json::Array(items) => {
            size_of_val(&items[..]) + items.iter().filter(is_tree).map(tree_bytes).sum::<usize>()
        }
        Json::Object(members) => {
            let values = members.iter().map(|(_, value)| value);
            size_of_val(&members[..]) + values.filter(is_tree).map(tree_bytes).sum::<usize>()
        }
        _ => 0,
    }
}

impl fmt::Debug for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Document").finish_non_exhaustive()
    }
}
