//! The strings of a JSON document.
//!
//! Strings borrow from the document if possible.
//! Lone surrogates are kept as bytes, so that two different strings never compare equal.

use std::hash::{Hash, Hasher};

/// An unescaped JSON string. Equality compares the unescaped bytes.
#[derive(Clone, Debug)]
pub enum Text<'a> {
    /// A string that had no escapes.
    Borrowed(&'a str),
    /// A string that had escapes.
    Unescaped(String),
    /// A string with a lone surrogate, encoded as WTF-8.
    LoneSurrogate(Vec<u8>),
}

impl Text<'_> {
    /// Returns the string, or `None` if it contains a lone surrogate.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::Borrowed(text) => Some(text),
            Self::Unescaped(text) => Some(text),
            Self::LoneSurrogate(_) => None,
        }
    }

    /// Returns the string as UTF-8, or as WTF-8 if it contains a lone surrogate.
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Borrowed(text) => text.as_bytes(),
            Self::Unescaped(text) => text.as_bytes(),
            Self::LoneSurrogate(bytes) => bytes,
        }
    }

    /// Wraps unescaped bytes. Invalid UTF-8 can only come from a lone surrogate.
    pub(super) fn from_unescaped(bytes: Vec<u8>) -> Self {
        match String::from_utf8(bytes) {
            Ok(text) => Self::Unescaped(text),
            Err(error) => Self::LoneSurrogate(error.into_bytes()),
        }
    }
}

impl PartialEq for Text<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Text<'_> {}

impl Hash for Text<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equality_compares_bytes() {
        assert_eq!(Text::Borrowed("a"), Text::Unescaped("a".to_owned()));
        assert_ne!(
            Text::Borrowed("a"),
            Text::LoneSurrogate(vec![0xed, 0xa0, 0x80])
        );
    }

    #[test]
    fn a_lone_surrogate_is_not_a_str() {
        let lone = Text::from_unescaped(vec![0xed, 0xa0, 0x80]);
        assert_eq!(
            (lone.as_str(), lone.as_bytes()),
            (None, &[0xed, 0xa0, 0x80][..])
        );
        assert_eq!(Text::from_unescaped(b"ab".to_vec()).as_str(), Some("ab"));
    }
}
