//! The `error_message` of an event that cannot be applied for an outside reason, such as a lock or
//! a failing database.

use std::fmt;

const STALLED: &str = "stalled: ";
const LOCK: &str = "waiting for a lock: ";
const PROVIDER: &str = "the object cannot be fetched: ";

/// Why an event is not applied. Each variant holds the text that describes the cause.
///
/// A detail code has the same information, but a database role with old grants stores no details.
/// Nodes of other versions write and read these messages too, so the prefixes are still written and
/// must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StallMessage<'t> {
    /// The database fails, or an effect does not match its table.
    Database(&'t str),
    /// Another session holds a lock.
    Lock(&'t str),
    /// The event is a notice, and the provider's API does not answer.
    Provider(&'t str),
}

impl<'t> StallMessage<'t> {
    /// Parses an `error_message`. Returns `None` if it is not a stall's message, but an error of
    /// the event itself.
    pub(super) fn parse(message: &'t str) -> Option<Self> {
        let cause = message.strip_prefix(STALLED)?;
        Some(if let Some(lock) = cause.strip_prefix(LOCK) {
            Self::Lock(lock)
        } else if let Some(error) = cause.strip_prefix(PROVIDER) {
            Self::Provider(error)
        } else {
            Self::Database(cause)
        })
    }

    /// Returns the cause for operators to read.
    /// A lock's description needs no prefix, because it already says that it is a lock.
    pub(super) fn cause(self) -> String {
        match self {
            Self::Database(cause) | Self::Lock(cause) => cause.to_owned(),
            Self::Provider(error) => format!("{PROVIDER}{error}"),
        }
    }
}

impl fmt::Display for StallMessage<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Database(cause) => write!(f, "{STALLED}{cause}"),
            Self::Lock(lock) => write!(f, "{STALLED}{LOCK}{lock}"),
            Self::Provider(error) => write!(f, "{STALLED}{PROVIDER}{error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_read_as_it_was_written() {
        for (message, stored) in [
            (StallMessage::Database("disk full"), "stalled: disk full"),
            (
                StallMessage::Lock("session 7"),
                "stalled: waiting for a lock: session 7",
            ),
            (
                StallMessage::Provider("503"),
                "stalled: the object cannot be fetched: 503",
            ),
        ] {
            assert_eq!(message.to_string(), stored);
            assert_eq!(StallMessage::parse(stored), Some(message));
        }
        assert_eq!(StallMessage::parse("orders: stalled: no"), None);
    }
}
