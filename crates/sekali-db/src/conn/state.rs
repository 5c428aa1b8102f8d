//! The state of a server connection that the driver does not track.

use std::sync::atomic::AtomicU64;
use std::time::Instant;

use futures_util::future::BoxFuture;
use sekali_model::clock::Clock;

use crate::error::DbError;
use crate::session::{SessionFunctions, SessionSettings};

/// The clock, statement deadline and session functions of a server connection.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionState<'c> {
    /// A test's manual clock overrides the server's time.
    pub(super) clock: &'c Clock,
    /// The deadline for statements, if one is set.
    pub(super) deadline: Option<Instant>,
    /// The server's time when the transaction began, in milliseconds UTC.
    pub(super) now: Option<i64>,
    /// The statement batches installed in the session.
    pub(crate) functions: &'c SessionFunctions,
    /// The epoch of table definitions in which a pooled connection prepared its statements.
    /// See [`TableWatch`](crate::TableWatch).
    pub(crate) prepared_in: Option<&'c AtomicU64>,
    /// The settings of a pooled connection.
    pub(super) session: Option<&'c SessionSettings>,
}

impl<'c> ConnectionState<'c> {
    pub(crate) fn new(clock: &'c Clock, now: Option<i64>, functions: &'c SessionFunctions) -> Self {
        Self {
            clock,
            deadline: None,
            now,
            functions,
            prepared_in: None,
            session: None,
        }
    }

    /// Adds the state that only a pooled connection has.
    pub(crate) fn pooled(self, session: &'c SessionSettings, epoch: &'c AtomicU64) -> Self {
        Self {
            prepared_in: Some(epoch),
            session: Some(session),
            ..self
        }
    }

    /// Returns whether the connection leads through a transaction pooler.
    pub(crate) fn is_behind_pooler(self) -> bool {
        self.session.is_some_and(|session| session.is_pooled)
    }

    /// Awaits a statement until the deadline. A timeout leaves the connection unusable.
    pub(crate) fn within<'a, T>(
        self,
        answer: impl Future<Output = Result<T, DbError>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, DbError>> {
        let Some(deadline) = self.deadline else {
            return Box::pin(answer);
        };
        Box::pin(async move {
            let left = deadline.saturating_duration_since(Instant::now());
            match tokio::time::timeout(left, answer).await {
                Ok(answer) => answer,
                Err(_) => Err(DbError::TooSlow(left)),
            }
        })
    }
}
