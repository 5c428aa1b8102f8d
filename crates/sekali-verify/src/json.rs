//! A strict JSON parser that preserves what the sender wrote.
//!
//! Numbers keep their spelling, also when they are serialized again. Duplicate keys and lone
//! surrogates are kept, so that a lookup can detect and refuse them. There is no conversion to
//! other types.

mod parse;
mod pointer;
mod string;
mod text;
mod write;

use thiserror::Error;

pub use pointer::{Pointer, PointerError};
pub use text::Text;

/// The maximum nesting depth of arrays and objects.
pub const MAX_DEPTH: usize = 128;

/// The maximum number of values in a document. It bounds memory use independently of the body size.
pub const MAX_VALUES: usize = 500_000;

/// A JSON value that borrows from its input. Number spellings and duplicate keys are preserved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Json<'a> {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number, exactly as written.
    Number(&'a str),
    /// A string.
    String(Text<'a>),
    /// An array.
    Array(Vec<Json<'a>>),
    /// An object, with its members in document order.
    Object(Vec<(Text<'a>, Json<'a>)>),
}

impl<'a> Json<'a> {
    /// Parses exactly one RFC 8259 document. Skips a leading UTF-8 byte order mark.
    pub fn parse(text: &'a [u8]) -> Result<Self, JsonError> {
        parse::document(text)
    }

    /// Finds the value that a pointer names, if there is one.
    ///
    /// # Errors
    ///
    /// Fails if a key on the path occurs twice in its object, because different parsers may choose
    /// different values.
    pub fn get(&self, pointer: &Pointer) -> Result<Option<&Self>, Ambiguous> {
        pointer.find(self)
    }

    /// Returns the value if it is a string without lone surrogates.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => text.as_str(),
            _ => None,
        }
    }
}

/// Why the input could not be parsed as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum JsonError {
    /// The input is not UTF-8.
    #[error("the body is not UTF-8")]
    NotUtf8,
    /// The input violates the JSON grammar.
    #[error("the body is not JSON: unexpected content at byte {offset}")]
    Syntax {
        /// The zero-based byte offset at which parsing stopped.
        offset: usize,
    },
    /// Arrays and objects are nested too deeply.
    #[error("the body is nested deeper than {MAX_DEPTH} levels")]
    TooDeep,
    /// The document has too many values.
    #[error("the body has more than {MAX_VALUES} values")]
    TooManyValues,
    /// The input is empty or only whitespace.
    #[error("the body is empty")]
    Empty,
}

/// A pointer matches more than one value because of a duplicate key.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("the key at `{at}` occurs more than once in its object")]
pub struct Ambiguous {
    at: String,
}

impl Ambiguous {
    /// Returns the pointer to the duplicate key.
    pub fn at(&self) -> &str {
        &self.at
    }
}
