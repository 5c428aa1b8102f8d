//! Why an effect failed, and how errors are formatted.
//! The error types that can wrap a database driver's error are in `sekali_db`.

use std::fmt::Write as _;
use std::time::Duration;

use crate::limits::MAX_MESSAGE_BYTES;
use crate::reason::Reason;

/// Why an effect could not be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The stable code.
    pub reason: Reason,
    /// A human-readable description.
    pub message: String,
    /// Whether a retry cannot help.
    pub is_permanent: bool,
    /// The delay before the retry, if the failure specifies one.
    pub retry_after: Option<Duration>,
}

/// Renders an error and its causes as `a: b: c`.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let _ = write!(text, ": {error}");
        cause = error.source();
    }
    text
}

/// Replaces NULs and truncates a message so that every database can store it.
/// Messages may quote a sender's input.
pub fn storable(message: &str) -> String {
    let mut message = message.replace('\0', "\u{fffd}");
    message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
    message
}

/// Formats a duration in seconds.
pub fn seconds(span: std::time::Duration) -> String {
    format!("{} s", span.as_secs_f64())
}
