//! Watches a slow transaction from another connection, to detect whether it waits for another
//! session's lock.
//!
//! A transaction that ends within [`INTERVAL`] is never checked, so it costs no extra statement.

use std::sync::OnceLock;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::NetworkStore;
use super::driver::Driver;
use crate::boxed::BoxedTransaction;
use crate::locks::{ForeignLock, LockScope, ReadAwaitedLock};
use crate::session::CommitMode;

/// The time between two checks. Two checks must fit into the default timeout of an effect.
const INTERVAL: Duration = Duration::from_millis(400);

impl<DB: Driver> NetworkStore<DB> {
    /// Returns the lock once two checks in a row find the session waiting for a table.
    /// `last` keeps the result of the latest check.
    ///
    /// A wait for a row is left to the transaction's own timeouts, since workers often wait for
    /// each other's rows.
    pub(super) async fn watch_for_table_lock(
        &self,
        backend: &OnceLock<i64>,
        last: &mut Option<ForeignLock>,
    ) -> ForeignLock {
        let is_on_table = |lock: &ForeignLock| lock.scope == LockScope::Table;
        loop {
            tokio::time::sleep(INTERVAL).await;
            let was_waiting = last.as_ref().is_some_and(is_on_table);
            *last = self.awaited_lock(backend).await;
            if let Some(lock) = last.take_if(|lock| was_waiting && is_on_table(lock)) {
                return lock;
            }
        }
    }

    /// Returns the lock that a session waits for. If the query fails, it returns `None`.
    pub(super) fn awaited_lock<'a>(
        &'a self,
        backend: &'a OnceLock<i64>,
    ) -> BoxFuture<'a, Option<ForeignLock>> {
        Box::pin(async move {
            let read = BoxedTransaction::new(ReadAwaitedLock(*backend.get()?));
            let found = self.run_once(&self.lookout, &read, CommitMode::Autocommit);
            *found.await.ok()?.downcast::<Option<ForeignLock>>().ok()?
        })
    }
}
