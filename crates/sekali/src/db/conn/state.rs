//! What is known about a connection that leads to a server, beside the driver's own.

use std::time::Instant;

use crate::db::statement_batch::SessionFunctions;
use crate::model::clock::Clock;
use crate::model::error::DbError;

/// What is known about a connection that leads to a server.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionState<'c> {
    /// The clock where a test moves it; the database's own otherwise.
    pub(super) clock: &'c Clock,
    /// Until when a statement may run, where that is limited.
    pub(super) deadline: Option<Instant>,
    /// The server's time when the transaction began, in milliseconds UTC.
    pub(super) now: Option<i64>,
    /// The routines that the session keeps.
    pub(in crate::db) kept: &'c SessionFunctions,
}

impl<'c> ConnectionState<'c> {
    pub(in crate::db) fn new(
        clock: &'c Clock,
        now: Option<i64>,
        kept: &'c SessionFunctions,
    ) -> Self {
        Self {
            clock,
            deadline: None,
            now,
            kept,
        }
    }

    /// Waits for an answer until the deadline. A statement that is given up leaves its connection unusable.
    pub(in crate::db) async fn within<T>(
        self,
        answer: impl Future<Output = Result<T, DbError>> + Send,
    ) -> Result<T, DbError> {
        let Some(deadline) = self.deadline else {
            return answer.await;
        };
        let left = deadline.saturating_duration_since(Instant::now());
        match tokio::time::timeout(left, answer).await {
            Ok(answer) => answer,
            Err(_) => Err(DbError::TooSlow(left)),
        }
    }
}
