//! Commits a change together with its entry in the audit log.

use std::time::Duration;

use sekali_db::error::Result;
use sekali_db::{Conn, Transaction};

use sekali_access::AuditEntry;

/// Runs a change and writes its audit entry in one transaction.
#[derive(Clone, Debug)]
pub(crate) struct Recorded<T> {
    /// The audit entry.
    pub(crate) act: AuditEntry,
    /// The change itself.
    pub(crate) change: T,
}

impl<T: Transaction> Transaction for Recorded<T> {
    type Output = T::Output;
    const STEP: &'static str = T::STEP;

    fn within(&self) -> Duration {
        self.change.within()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<T::Output> {
        let done = self.change.run(conn).await?;
        self.act.run(conn).await?;
        Ok(done)
    }
}
