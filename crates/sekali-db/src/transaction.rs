//! The unit of work that a store runs.

use std::future::Future;
use std::time::Duration;

use crate::conn::Conn;
use crate::error::Result;
use crate::statement_batch::StatementBatch;

/// One unit of work against the database; it commits or rolls back as a whole.
///
/// It may run more than once. After a conflict with another transaction, it is rolled back and
/// retried. That is why [`Self::run`] takes `&self`.
pub trait Transaction: Send + Sync + 'static {
    /// The result of the transaction.
    type Output: Send + 'static;
    /// Names the operation in errors, after the words "could not".
    const STEP: &'static str;

    /// Returns the timeout for the whole transaction on a database server.
    fn within(&self) -> Duration {
        Duration::from_secs(120)
    }

    /// Returns how long one of its statements may run.
    /// Behind a transaction pooler the server enforces this limit.
    fn statement_timeout(&self) -> Duration {
        self.within()
    }

    /// Returns whether all statements are Sekali's own, and the transaction stops at the first one
    /// that fails.
    ///
    /// On a MySQL server that is not in a cluster, such a transaction cannot end unnoticed. It
    /// therefore skips the savepoint that detects an early end, and takes fewer statements to begin
    /// and to commit.
    fn runs_only_own_statements(&self) -> bool {
        false
    }

    /// Returns the user's statement batches that the transaction runs, so that the session can
    /// install them first.
    fn statement_batches(&self) -> impl Iterator<Item = &StatementBatch> + Send {
        std::iter::empty()
    }

    /// Runs the statements; an error rolls everything back.
    fn run(&self, conn: &mut Conn<'_>) -> impl Future<Output = Result<Self::Output>> + Send;
}
