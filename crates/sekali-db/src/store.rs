//! The handle on an open database.
//! It passes each transaction to its backend, and runs no SQL itself.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use sekali_model::clock::Clock;
use sekali_model::supervisor::Supervisor;
use sekali_model::warning::Warning;

use crate::boxed::{BoxedOutput, BoxedTransaction};
use crate::database::Database;
use crate::error::{DbError, Error, Result, StepContext as _};
use crate::locks::ForeignLock;
use crate::migrations::Migration;
use crate::network::notifications::ListenerEvent;
use crate::priority::Priority;
use crate::session::CommitMode;
use crate::settings::{Compression, Pooler, StoreSettings};
use crate::transaction::Transaction;
use crate::{namespace, network, sqlite};

pub(crate) mod sandbox;

mod upgrade;

use sandbox::session::SharedSession;

/// A handle on the database; clones share it.
#[derive(Clone)]
pub struct Store {
    inner: Arc<StoreState>,
}

struct StoreState {
    backend: Backend,
    options: StoreSettings,
    /// Whether an engine has already started on this store.
    is_used: AtomicBool,
    due_migration: Mutex<Option<Migration>>,
    supervisor: Supervisor,
}

enum Backend {
    Sqlite(sqlite::SqliteStore),
    Postgres(network::PostgresStore),
    MySql(network::MySqlStore),
    Sandbox(SharedSession),
}

impl Backend {
    async fn open(options: &StoreSettings) -> Result<Self> {
        Ok(match &options.database {
            Database::Sqlite(path) => Self::Sqlite(sqlite::SqliteStore::open(path, options)?),
            Database::Postgres(url) => {
                Self::Postgres(network::PostgresStore::open(url, options).await?)
            }
            Database::MySql(url) => Self::MySql(network::MySqlStore::open(url, options).await?),
        })
    }

    fn due_migration(&self) -> Option<Migration> {
        match self {
            Self::Sqlite(store) => store.due_migration,
            Self::Postgres(store) => store.due_migration,
            Self::MySql(store) => store.due_migration,
            Self::Sandbox(_) => None,
        }
    }
}

impl Store {
    /// Opens the database. Depending on the settings, also creates missing tables and takes
    /// SQLite's serving lock. The tables of an earlier version are migrated when an engine starts.
    pub async fn open(options: StoreSettings) -> Result<Self> {
        if options.pooler == Pooler::Transaction
            && !matches!(options.database, Database::Postgres(_))
        {
            let problem =
                "transaction pooling is only supported for PostgreSQL; remove this setting";
            return Err(Error::config("store.pooler", problem));
        }
        namespace::check_settings(&options)?;

        Self::check_lock_holder(&options).await?;
        Ok(Self::new(Backend::open(&options).await?, options))
    }

    fn new(backend: Backend, options: StoreSettings) -> Self {
        Self {
            inner: Arc::new(StoreState {
                due_migration: Mutex::new(backend.due_migration()),
                backend,
                options,
                is_used: AtomicBool::new(false),
                supervisor: Supervisor::default(),
            }),
        }
    }

    /// Returns the clock that the store was opened with.
    pub fn clock(&self) -> &Clock {
        &self.inner.options.clock
    }

    /// Returns how the bodies of new events are stored.
    pub fn compression(&self) -> Compression {
        self.inner.options.compression
    }

    /// Returns the supervisor of the tasks that use this store.
    pub fn supervisor(&self) -> &Supervisor {
        &self.inner.supervisor
    }

    /// Runs a transaction that writes.
    pub async fn write<T: Transaction>(&self, transaction: T) -> Result<T::Output> {
        let boxed = BoxedTransaction::new(transaction);
        self.run_boxed(boxed, Priority::Normal, CommitMode::Atomic)
            .await
            .map(unboxed)
    }

    /// Runs a transaction that writes. If it has to wait long for another session's lock, it is
    /// rolled back and that lock is returned.
    ///
    /// A long wait is one of about a second for a table, or any wait that ends in a timeout.
    /// Locks on Sekali's own tables do not count.
    pub async fn write_unless_locked<T: Transaction>(
        &self,
        transaction: T,
    ) -> Result<Result<T::Output, ForeignLock>> {
        let mut boxed = BoxedTransaction::new(transaction);
        boxed.gives_way_to_locks = true;
        let output = self.run_boxed(boxed, Priority::Normal, CommitMode::Atomic);
        Ok(match output.await?.downcast::<ForeignLock>() {
            Ok(lock) => Err(*lock),
            Err(output) => Ok(unboxed(output)),
        })
    }

    /// Runs a write transaction with admission's priority.
    pub async fn write_with_priority<T: Transaction>(&self, transaction: T) -> Result<T::Output> {
        let boxed = BoxedTransaction::new(transaction);
        self.run_boxed(boxed, Priority::Admission, CommitMode::Atomic)
            .await
            .map(unboxed)
    }

    /// Runs a write that commits by itself in one round trip, with admission's priority.
    pub async fn write_autocommit<T: Transaction>(&self, transaction: T) -> Result<T::Output> {
        let boxed = BoxedTransaction::new(transaction);
        self.run_boxed(boxed, Priority::Admission, CommitMode::Autocommit)
            .await
            .map(unboxed)
    }

    /// Runs a node's report. It does not wait for a worker's connection, and interrupts no effect.
    pub async fn report<T: Transaction>(&self, transaction: T) -> Result<T::Output> {
        let boxed = BoxedTransaction::new(transaction);
        self.run_boxed(boxed, Priority::Report, CommitMode::Atomic)
            .await
            .map(unboxed)
    }

    /// Runs a report that is a single statement, in autocommit mode.
    pub async fn report_autocommit<T: Transaction>(&self, transaction: T) -> Result<T::Output> {
        let boxed = BoxedTransaction::new(transaction);
        self.run_boxed(boxed, Priority::Report, CommitMode::Autocommit)
            .await
            .map(unboxed)
    }

    /// Runs a read-only transaction, concurrently with writes.
    pub async fn read<T: Transaction>(&self, transaction: T) -> Result<T::Output> {
        let boxed = BoxedTransaction::new(transaction);
        self.run_boxed(boxed, Priority::Read, CommitMode::Autocommit)
            .await
            .map(unboxed)
    }

    /// Runs a transaction on the store's backend.
    ///
    /// The future is boxed, because the future of an `async fn` is compiled again in each crate
    /// that awaits it.
    pub(crate) fn run_boxed(
        &self,
        transaction: BoxedTransaction,
        priority: Priority,
        mode: CommitMode,
    ) -> BoxFuture<'_, Result<BoxedOutput>> {
        Box::pin(async move {
            let is_write = !matches!(priority, Priority::Read | Priority::ReadOnlyQuery);
            let listener = self.inner.options.step_listener.as_ref();
            let _running = listener.map(|listener| listener.begin(transaction.step, is_write));

            match &self.inner.backend {
                Backend::Sqlite(store) if !is_write => store.read(transaction).await,
                Backend::Sqlite(store) => store.run(transaction, priority).await,
                Backend::Postgres(store) => store.run(&transaction, priority, mode).await,
                Backend::MySql(store) => store.run(&transaction, priority, mode).await,
                Backend::Sandbox(session) => {
                    session
                        .run(&transaction, mode == CommitMode::Autocommit)
                        .await
                }
            }
        })
    }

    /// Returns whether the database supports [native statements](crate::rows::NativeStatement).
    pub fn has_native_statements(&self) -> bool {
        matches!(self.inner.backend, Backend::Postgres(_))
    }

    /// Returns whether [`Conn::commit_at_once`](crate::Conn::commit_at_once) can work.
    pub fn can_commit_at_once(&self) -> bool {
        matches!(&self.inner.backend, Backend::MySql(store) if !store.is_cluster)
    }

    /// Returns whether this node can notify other nodes.
    /// That also works behind a pooler, and reaches nodes that connect directly.
    pub fn can_notify(&self) -> bool {
        matches!(self.inner.backend, Backend::Postgres(_))
    }

    /// Returns whether notifications can reach this node.
    pub fn can_listen(&self) -> bool {
        matches!(&self.inner.backend, Backend::Postgres(store) if !store.is_pooled())
    }

    /// Notifies the other nodes that events are due.
    pub async fn notify_nodes(&self, sender: u64) -> Result<()> {
        match &self.inner.backend {
            Backend::Postgres(store) => store.notify_nodes(sender).await,
            Backend::Sqlite(_) | Backend::MySql(_) | Backend::Sandbox(_) => Ok(()),
        }
    }

    /// Calls `on_event` for each notification.
    /// Returns immediately if the database has no notifications.
    pub async fn listen(&self, on_event: impl FnMut(ListenerEvent) + Send) {
        if let Backend::Postgres(store) = &self.inner.backend {
            store.listen(on_event).await;
        }
    }

    /// Empties SQLite's write-ahead log, which still has the earlier content of changed pages.
    /// Returns `false` if the database was too busy. A server has no such file to empty.
    pub async fn truncate_log(&self) -> Result<bool> {
        let Database::Sqlite(path) = self.database().clone() else {
            return Ok(true);
        };
        let truncate = move || crate::sqlite::checkpoint::truncate_log(&path);
        let Ok(truncated) = tokio::task::spawn_blocking(truncate).await else {
            return Ok(false);
        };
        truncated
            .map_err(DbError::from)
            .step("empty the write-ahead log")
    }

    /// Returns the risks that were found in the connection and in the server's settings when the
    /// store was opened.
    pub fn warnings(&self) -> &[Warning] {
        match &self.inner.backend {
            Backend::Sqlite(_) | Backend::Sandbox(_) => &[],
            Backend::Postgres(store) => &store.warnings,
            Backend::MySql(store) => &store.warnings,
        }
    }

    /// Returns the largest packet that the server accepts, in bytes.
    /// Only MySQL and MariaDB have such a limit.
    pub fn max_packet(&self) -> Option<usize> {
        match &self.inner.backend {
            Backend::MySql(store) => store.max_packet,
            Backend::Sqlite(_) | Backend::Postgres(_) | Backend::Sandbox(_) => None,
        }
    }

    /// Returns the database.
    pub fn database(&self) -> &Database {
        &self.inner.options.database
    }

    /// Returns whether the database supports only one node, as SQLite does.
    pub fn is_alone(&self) -> bool {
        matches!(self.database(), Database::Sqlite(_))
    }

    /// Marks the store as used by an engine. Returns `true` only for the first call.
    pub fn mark_used(&self) -> bool {
        !self.inner.is_used.swap(true, Ordering::Relaxed)
    }
}

pub(crate) fn unboxed<T: 'static>(output: BoxedOutput) -> T {
    *output
        .downcast()
        .expect("a backend returns the output of the transaction that it ran")
}
