//! The backend of a sandbox's store: runs the engine's transactions on the only connection.

use std::sync::Arc;

use tokio::sync::{Mutex, MutexGuard};

use super::{mysql, postgres, sqlite};
use crate::boxed::{BoxedOutput, BoxedTransaction};
use crate::direct::DirectConnection;
use crate::error::{DbError, Error, Result, StepContext as _};

/// The sandbox's only connection. Transactions take turns on it.
#[derive(Clone)]
pub(crate) struct SharedSession(pub(super) Arc<Mutex<SandboxSession>>);

pub(super) struct SandboxSession {
    pub(super) db: DirectConnection,
    pub(super) undo: UndoSteps,
    /// Whether an operation began and did not end, so that the connection is in an unknown state.
    pub(super) is_busy: bool,
}

/// The state that each database needs to undo changes.
pub(super) enum UndoSteps {
    Sqlite(Box<sqlite::DatabaseCopies>),
    Postgres(postgres::PostgresOuterTransaction),
    MySql(mysql::MySqlOuterTransaction),
}

impl SharedSession {
    /// Takes the connection for an operation, which must clear `is_busy` at its end.
    /// Fails if an earlier operation did not end.
    pub(super) async fn enter(&self, step: &'static str) -> Result<MutexGuard<'_, SandboxSession>> {
        let mut session = self.0.lock().await;
        if std::mem::replace(&mut session.is_busy, true) {
            return Err(DbError::Broken).step(step);
        }
        Ok(session)
    }

    /// Runs one of the engine's transactions.
    pub(crate) async fn run(
        &self,
        transaction: &BoxedTransaction,
        is_read_only: bool,
    ) -> Result<BoxedOutput> {
        let mut session = self.enter(transaction.step).await?;
        let limit = transaction.within;
        let work = Box::pin(session.run(transaction, is_read_only));
        let ended = tokio::time::timeout(limit, work).await;
        ended.unwrap_or_else(|_| Err(DbError::TooSlow(limit)).step(transaction.step))
    }
}

impl SandboxSession {
    async fn run(
        &mut self,
        transaction: &BoxedTransaction,
        is_read_only: bool,
    ) -> Result<BoxedOutput> {
        let boundaries = match &self.undo {
            UndoSteps::Sqlite(_) => sqlite::BOUNDARIES,
            UndoSteps::Postgres(outer) => outer.boundaries(),
            UndoSteps::MySql(_) => mysql::BOUNDARIES,
        };
        let mut conn = self.db.conn();
        if let Some(begin) = boundaries.begin.filter(|_| !is_read_only) {
            conn.script(begin).await.step(transaction.step)?;
        }

        let mut result = transaction.run(&mut conn).await;
        conn.unguard();
        if result.is_ok()
            && !is_read_only
            && let Err(source) = conn.script(boundaries.commit).await
        {
            let step = transaction.step;
            result = Err(Error::Store { step, source });
        }

        // The connection is in a known state after a success or a rollback. SQLite refuses a
        // rollback only if it has already rolled back, so there a failed rollback is fine too.
        if result.is_ok() || conn.script(boundaries.roll_back).await.is_ok() || conn.is_local() {
            self.is_busy = false;
        }
        result
    }
}
