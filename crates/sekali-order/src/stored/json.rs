//! What can be wrong with the JSON in which an order is stored.

/// A stored order is damaged, or has the format of a later version.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The text is not JSON, or has an unexpected shape.
    /// The parser's message is left out, because it may quote an id.
    #[error("unexpected JSON at byte {0}")]
    Json(usize),
    /// An origin is an index beyond the stored list of events.
    #[error("it refers to an event that it does not list")]
    UnknownEvent,
}

impl From<serde_json::Error> for DecodeError {
    fn from(error: serde_json::Error) -> Self {
        Self::Json(error.column())
    }
}

/// Checks that each origin is an index into a list of `len` events.
pub(super) fn check_indexes(
    mut origins: impl Iterator<Item = usize>,
    len: usize,
) -> Result<(), DecodeError> {
    if origins.all(|index| index < len) {
        Ok(())
    } else {
        Err(DecodeError::UnknownEvent)
    }
}
