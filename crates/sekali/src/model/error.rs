//! The engine's errors, grouped by what the caller can do about them.

use std::fmt::Write as _;
use std::time::Duration;

use crate::model::limits::MAX_MESSAGE_BYTES;
use crate::model::reason::Reason;

mod database;

pub use database::{DbError, DbErrorKind};

/// The engine's result.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error of the engine.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A queue is full. The caller still has the event and can retry.
    #[error("the {queue} queue is full")]
    Busy {
        /// Which queue.
        queue: &'static str,
    },
    /// The engine is shutting down.
    #[error("the engine is shutting down")]
    Closed,
    /// The requested item does not exist.
    #[error("{what} not found: {name}")]
    NotFound {
        /// The kind of item.
        what: &'static str,
        /// Its name.
        name: String,
    },
    /// The request conflicts with the current state.
    #[error("{problem}")]
    Conflict {
        /// The conflict, as a sentence without its full stop.
        problem: String,
    },
    /// The database stayed unreachable after retries.
    #[error("{problem}")]
    Unreachable {
        /// What was tried, as a sentence without its full stop.
        problem: String,
    },
    /// Another worker took the event over; this one must not commit.
    #[error("the lease on event {seq} was lost")]
    LostLease {
        /// The event's number in the inbox.
        seq: i64,
    },
    /// A setting cannot be used.
    #[error("{field}: {problem}")]
    Config {
        /// The setting's name as in the config file.
        field: String,
        /// What is wrong with it, as a sentence without its full stop.
        problem: String,
    },
    /// An effect of one event failed.
    #[error("an effect of event {index} of the batch failed")]
    Effect {
        /// The event's index in the batch.
        index: usize,
        /// What failed.
        #[source]
        failure: Failure,
    },
    /// A write for several events failed. Running them separately finds the faulty one.
    #[error("a write for several events failed")]
    Together {
        /// The events' indexes in the batch. An empty list means all events.
        places: Vec<usize>,
        /// What failed.
        #[source]
        failure: Failure,
    },
    /// The store failed.
    #[error("could not {step}")]
    Store {
        /// The operation that failed.
        step: &'static str,
        /// The database's error.
        #[source]
        source: DbError,
    },
}

impl Error {
    /// Creates a configuration error.
    pub fn config(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Self::Config {
            field: field.into(),
            problem: problem.into(),
        }
    }
}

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

/// Adds the failed operation to a database error.
pub(crate) trait StepContext<T> {
    /// Names the operation. The text follows "could not" in the message.
    fn step(self, step: &'static str) -> Result<T>;
}

impl<T> StepContext<T> for Result<T, DbError> {
    fn step(self, step: &'static str) -> Result<T> {
        self.map_err(|source| Error::Store { step, source })
    }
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

/// Replaces NULs and truncates a message so that every database can store it. Messages may quote a sender's input.
pub(crate) fn storable(message: &str) -> String {
    let mut message = message.replace('\0', "\u{fffd}");
    message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
    message
}

/// Formats a duration in seconds.
pub(crate) fn seconds(span: std::time::Duration) -> String {
    format!("{} s", span.as_secs_f64())
}
