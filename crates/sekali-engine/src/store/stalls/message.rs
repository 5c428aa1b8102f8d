//! The `error_message` of an event that waits for something other than itself.

use std::fmt;

const STALLED: &str = "stalled: ";
const LOCK: &str = "waiting for a lock: ";
const PROVIDER: &str = "the object cannot be fetched: ";

/// Why an event is not applied. Each variant has the cause in its own words.
///
/// A detail code says the same, but a role with old grants stores none. Nodes of other versions write and read these messages
/// too, so the prefixes never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StallMessage<'t> {
    /// The database fails, or an effect does not fit its table.
    Database(&'t str),
    /// Another session holds a lock.
    Lock(&'t str),
    /// The event is a notice, and the provider's API does not answer.
    Provider(&'t str),
}

impl<'t> StallMessage<'t> {
    /// Returns `None` if the message is about the event itself.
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

    /// Returns what operators read. A lock's own words already say what it is.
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
