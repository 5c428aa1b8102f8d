//! Finds the locks of other sessions that block effects, and the sessions that hold them.
//!
//! Nothing here waits long for a lock.
//! SQLite has no table or row locks, because its writer locks the whole file.

use std::time::Duration;

use crate::conn::Conn;
use crate::error::{Result, StepContext as _};
use crate::transaction::Transaction;

mod foreign_lock;
mod mysql;
mod postgres;
mod tables;

pub use foreign_lock::{ForeignLock, LockScope};
pub use tables::UsedTable;

/// Lists those of the given tables that a table lock would block.
/// On MySQL, each locked table takes a second to detect.
pub struct ReadTableLocks(pub Vec<UsedTable>);

impl Transaction for ReadTableLocks {
    type Output = Vec<(UsedTable, ForeignLock)>;
    const STEP: &'static str = "look for locked tables";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        match conn {
            Conn::Sqlite { .. } => Ok(Vec::new()),
            Conn::Postgres { .. } => postgres::locked(conn, &self.0).await,
            Conn::MySql { .. } => mysql::locked(conn, &self.0).await,
        }
        .step(Self::STEP)
    }
}

/// Reads the lock that the session with this id waits for.
/// A wait in a statement on Sekali's own tables is ignored.
pub(crate) struct ReadAwaitedLock(pub(crate) i64);

impl Transaction for ReadAwaitedLock {
    type Output = Option<ForeignLock>;
    const STEP: &'static str = "ask which lock a statement waits for";

    fn within(&self) -> Duration {
        Duration::from_secs(2)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        match conn {
            Conn::Sqlite { .. } => Ok(None),
            Conn::Postgres { .. } => postgres::awaited(conn, self.0).await,
            Conn::MySql { .. } => mysql::awaited(conn, self.0).await,
        }
        .step(Self::STEP)
    }
}
