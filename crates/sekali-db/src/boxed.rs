//! A type-erased [`Transaction`].
//!
//! There are some two hundred kinds of transaction, and four backends. A backend that was generic
//! over the transaction would be compiled once for each kind. With this type, each backend is
//! compiled only once. The price is a few allocations per transaction.

use std::any::Any;
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::conn::Conn;
use crate::error::Result;
use crate::statement_batch::StatementBatch;
use crate::transaction::Transaction;

/// The output of a [`BoxedTransaction`]. The code that boxed the transaction knows its type.
pub(crate) type BoxedOutput = Box<dyn Any + Send>;

/// The transaction that a backend runs. The fields hold what the methods of [`Transaction`] return.
pub(crate) struct BoxedTransaction {
    pub(crate) step: &'static str,
    pub(crate) within: Duration,
    pub(crate) statement_timeout: Duration,
    pub(crate) runs_only_own_statements: bool,
    /// Whether the transaction is given up if it waits long for another session's lock.
    /// Its output is then the [`ForeignLock`](crate::ForeignLock).
    pub(crate) gives_way_to_locks: bool,
    statements: Box<dyn BoxedStatements>,
}

impl BoxedTransaction {
    pub(crate) fn new<T: Transaction>(transaction: T) -> Self {
        Self {
            step: T::STEP,
            within: transaction.within(),
            statement_timeout: transaction.statement_timeout(),
            runs_only_own_statements: transaction.runs_only_own_statements(),
            gives_way_to_locks: false,
            statements: Box::new(transaction),
        }
    }

    pub(crate) fn statement_batches(&self) -> Vec<&StatementBatch> {
        self.statements.batches()
    }

    pub(crate) async fn run(&self, conn: &mut Conn<'_>) -> Result<BoxedOutput> {
        self.statements.run_boxed(conn).await
    }
}

/// The methods of [`Transaction`] that keep it from being a trait object, with boxed results.
trait BoxedStatements: Send + Sync {
    fn batches(&self) -> Vec<&StatementBatch>;

    fn run_boxed<'a>(&'a self, conn: &'a mut Conn<'_>) -> BoxFuture<'a, Result<BoxedOutput>>;
}

impl<T: Transaction> BoxedStatements for T {
    fn batches(&self) -> Vec<&StatementBatch> {
        self.statement_batches().collect()
    }

    fn run_boxed<'a>(&'a self, conn: &'a mut Conn<'_>) -> BoxFuture<'a, Result<BoxedOutput>> {
        Box::pin(async move {
            let output: BoxedOutput = Box::new(self.run(conn).await?);
            Ok(output)
        })
    }
}
