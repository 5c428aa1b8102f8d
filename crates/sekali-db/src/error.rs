//! The engine's errors, grouped by what the caller can do about them.
//!
//! Most variants of [`Error`] are not about databases.
//! The type is in this crate because it holds the drivers' errors.

use sekali_model::error::Failure;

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
    /// Another worker has taken the event over, so this worker must not commit.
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
    /// Returns whether the database role lacks a privilege.
    pub fn is_forbidden(&self) -> bool {
        matches!(self, Self::Store { source, .. } if source.kind() == DbErrorKind::Forbidden)
    }

    /// Creates the error for a stored order that cannot be decoded.
    pub fn undecodable_order(problem: String) -> Self {
        Self::Store {
            step: "read the order of events",
            source: DbError::UndecodableOrder(problem),
        }
    }

    /// Returns whether a stored order cannot be decoded.
    pub fn is_undecodable_order(&self) -> bool {
        matches!(
            self,
            Self::Store {
                source: DbError::UndecodableOrder(_),
                ..
            }
        )
    }

    /// Creates a configuration error.
    pub fn config(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Self::Config {
            field: field.into(),
            problem: problem.into(),
        }
    }
}

/// Adds the failed operation to a database error.
pub trait StepContext<T> {
    /// Names the operation. The text follows "could not" in the message.
    fn step(self, step: &'static str) -> Result<T>;
}

impl<T> StepContext<T> for Result<T, DbError> {
    fn step(self, step: &'static str) -> Result<T> {
        self.map_err(|source| Error::Store { step, source })
    }
}

/// The kind of constraint that refused a write, as far as a stored error message shows it.
///
/// Only the text of the database's error is stored, so this is a guess.
/// Do not use it for anything that a wrong guess would break.
#[derive(Clone, Copy, Debug)]
pub enum Violation {
    /// A row refers to one that does not exist, or is still referred to.
    ForeignKey,
    /// Another row has the same value.
    Unique,
}

impl Violation {
    /// Returns whether an error has the English words with which SQLite, PostgreSQL, MySQL or
    /// MariaDB report this violation.
    pub fn is_named_in(self, error: &str) -> bool {
        let error = error.to_ascii_lowercase();
        match self {
            Self::ForeignKey => error.contains("foreign key"),
            Self::Unique => error.contains("unique") || error.contains("duplicate entry"),
        }
    }
}
