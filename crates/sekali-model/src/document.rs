//! A parsed body that travels with its event, so that the worker need not parse it again.

use std::fmt;

use bytes::Bytes;
use sekali_verify::{Json, JsonError};
use self_cell::self_cell;

self_cell!(
    /// JSON, together with the bytes that it borrows from.
    pub struct Document {
        owner: Bytes,
        #[covariant]
        dependent: Json,
    }
);

impl Document {
    /// Parses one document.
    pub fn parse(bytes: Bytes) -> Result<Self, JsonError> {
        Self::try_new(bytes, |bytes| Json::parse(bytes))
    }

    /// Returns the bytes that were parsed.
    pub fn bytes(&self) -> &[u8] {
        self.borrow_owner()
    }

    /// Returns its value.
    pub fn json(&self) -> &Json<'_> {
        self.borrow_dependent()
    }

    /// Returns the memory that its arrays and objects take. For a usual webhook, that is three times its length.
    pub fn tree_bytes(&self) -> usize {
        tree_bytes(self.json())
    }
}

fn tree_bytes(json: &Json<'_>) -> usize {
    match json {
        Json::Array(items) => size_of_val(&items[..]) + items.iter().map(tree_bytes).sum::<usize>(),
        Json::Object(members) => {
            size_of_val(&members[..])
                + members
                    .iter()
                    .map(|(_, value)| tree_bytes(value))
                    .sum::<usize>()
        }
        _ => 0,
    }
}

impl fmt::Debug for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Document").finish_non_exhaustive()
    }
}
