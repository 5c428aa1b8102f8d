//! Database access: connections, transactions, and the dialects of the databases.
//!
//! Every unit of work is a [`Transaction`]: a named value that runs against a [`Conn`] and commits or rolls back as a
//! whole. SQLite has one writer on its own thread, so a transaction costs one thread switch. Admission has priority,
//! but one other transaction may run after each of its transactions. Reads use separate connections. PostgreSQL and
//! MySQL use connection pools, and retry a transaction that conflicts with another.
//!
//! Three rules hold throughout:
//!
//! - Only this crate calls the database drivers. The exception is a Rust handler, which may borrow the driver's connection through
//!   [`Conn`].
//! - Every transaction on a server has a [deadline](Transaction::within). A connection is reused only after a clean end.
//! - Every value that is written to a user's column, or compared with one, is converted by that column's type. The exception is a
//!   parameter of a user's own SQL, which has its declared [`ParameterKind`].
//!
//! Queries on Sekali's own tables belong in the crates above this one. Some of those queries have a form for each dialect.
//!
//! This crate is an implementation detail of `sekali` and **outside of semver**: any release may change any item.
//! Programs depend on `sekali`.

use std::fmt;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use sekali_model::clock::Clock;
use sekali_model::supervisor::Supervisor;
use sekali_model::warning::Warning;
use sqlx::ConnectOptions as _;

use crate::boxed::{BoxedOutput, BoxedTransaction};
use crate::error::{Error, Result};

/// The savepoint that starts every MySQL transaction. If it is missing later, the transaction has ended early.
macro_rules! savepoint {
    () => {
        "savepoint sekali"
    };
}

mod boxed;
mod conn;
mod convert;
mod direct;
pub mod error;
mod exact;
mod foreign;
mod guard;
mod locks;
mod migrations;
mod namespace;
mod network;
mod read_only_query;
pub mod rows;
mod sandbox;
mod settings;
mod sizes;
mod sql;
mod sqlite;
mod statement_batch;
mod steps;
mod tables;

pub use conn::{Conn, FromColumn, NamedRow, QueryOutput, Row, TextRows, Value};
pub use convert::{Cell, ColumnType, Likeness, is_same_document_without, shift_decimal};
pub use direct::DirectConnection;
#[doc(hidden)]
pub use foreign::{TextRow, query_foreign};
pub use guard::Interruption;
pub use locks::{ForeignLock, LockScope, ReadTableLocks, UsedTable};
pub use migrations::Migration;
pub use namespace::NamespaceSurvey;
use network::CommitMode;
pub use network::ListenerEvent;
pub use read_only_query::{BytesRow, QueryFailure, ReadOnlyQuery};
pub use rows::Kind;
pub use sandbox::{Sandbox, TableName};
pub use settings::{Compression, OtherTables, Pooler, Safeguard, Schema, StoreSettings};
pub use sizes::{ReadTableSizes, TableSizes};
pub use sql::{ChangeKind, DataLossRisk, ParameterKind, RowChoice, Sql, TableChange};
pub use sqlite::backup::{BackupSummary, back_up, restore};
pub use sqlite::inspect::inspect;
pub use statement_batch::StatementBatch;
#[doc(hidden)]
pub use steps::StepListener;
pub use tables::{
    Check, CheckAll, ListTables, ReadTable, ReferredValue, SampleRows, SampleValues, SampledColumn,
    Setup, Table, TableColumn, UniqueIndex,
};
pub use tables::{
    ChildFinder, ConvertedRow, CopyRows, ExpectedValue, ForeignKey, KeySpeller, ReadRow, RowFinder,
    SchemaCheckTarget, StateColumn, TableCopy, TableWatch, TableWriter, UnitCheck, WriteKind,
    WriteOutcome, WritePolicy, WrittenColumns, WrongUnit, hand_over_sequences, has_values,
    is_same_table, quoted, read_foreign_keys, read_left_behind, read_referrers,
};

/// One unit of work against the database; it commits or rolls back as a whole.
///
/// It may run more than once. After a conflict with another transaction, it is rolled back and retried. That is why [`Self::run`]
/// takes `&self`.
pub trait Transaction: Send + Sync + 'static {
    /// The result of the transaction.
    type Output: Send + 'static;
    /// Names the operation in errors, after the words "could not".
    const STEP: &'static str;

    /// Returns the timeout for the whole transaction on a database server.
    fn within(&self) -> Duration {
        Duration::from_secs(120)
    }

    /// Returns how long one of its statements may run. Behind a transaction pooler the server enforces this limit.
    fn statement_timeout(&self) -> Duration {
        self.within()
    }

    /// Returns whether all statements are Sekali's own, and the transaction stops at the first one that fails.
    ///
    /// On a MySQL server that is not in a cluster, such a transaction cannot end unnoticed. It therefore skips the savepoint that
    /// detects an early end, and takes fewer statements to begin and to commit.
    #[doc(hidden)]
    fn runs_only_own_statements(&self) -> bool {
        false
    }

    /// Returns the user's statement batches that the transaction runs, so that the session can install them first.
    fn statement_batches(&self) -> impl Iterator<Item = &StatementBatch> + Send {
        #[expect(deprecated, reason = "an older program may override it")]
        self.routines()
    }

    /// The former name of [`Self::statement_batches`].
    #[deprecated(note = "use `statement_batches`")]
    fn routines(&self) -> impl Iterator<Item = &StatementBatch> + Send {
        std::iter::empty()
    }

    /// Runs the statements; an error rolls everything back.
    fn run(&self, conn: &mut Conn<'_>) -> impl Future<Output = Result<Self::Output>> + Send;
}

/// A database, as it is named in the configuration.
#[derive(Clone, PartialEq, Eq)]
pub enum Database {
    /// The path of a SQLite file.
    Sqlite(PathBuf),
    /// The URL of a PostgreSQL database.
    Postgres(String),
    /// The URL of a MySQL or MariaDB database.
    MySql(String),
}

impl Database {
    /// Parses a database URL. The error shows the accepted forms.
    pub fn parse(url: &str) -> Result<Self, String> {
        let (scheme, rest) = url.split_once(':').unwrap_or(("", url));
        match scheme {
            // SQLAlchemy names its driver, as in `postgresql+psycopg://`. The application and Sekali can then share one variable.
            _ if let Some((server @ ("postgresql" | "mysql" | "mariadb"), _)) =
                scheme.split_once('+') =>
            {
                Self::parse(&format!("{server}:{rest}"))
            }
            // Rails names its adapter, and may add options to a file's path.
            "mysql2" | "trilogy" => Self::parse(&format!("mysql:{rest}")),
            "postgis" => Self::parse(&format!("postgres:{rest}")),
            "sqlite3" => {
                let path = rest.split_once('?').map_or(rest, |(path, _)| path);
                Self::parse(&format!("sqlite:{path}"))
            }
            "sqlite" => {
                let path = rest.strip_prefix("//").unwrap_or(rest);
                match path {
                    "" => {
                        Err("the file path is missing; write it like sqlite:sekali.db".to_owned())
                    }
                    path => Ok(Self::Sqlite(path.into())),
                }
            }
            "postgres" | "postgresql" => Ok(Self::Postgres(url.to_owned())),
            "mysql" | "mariadb" => Ok(Self::MySql(url.to_owned())),
            _ => Err("write it like sqlite:sekali.db, postgres://user@host/name \
                 or mysql://user@host/name"
                .to_owned()),
        }
    }

    /// Returns whether a process serves this SQLite file. Returns `None` if that is unknown, as it is for a server.
    #[doc(hidden)]
    pub fn is_served(&self) -> Option<bool> {
        sqlite::file::is_served(self.file()?)
    }

    /// Returns the free bytes on the disk of a SQLite file.
    #[doc(hidden)]
    pub fn free_bytes(&self) -> Option<std::io::Result<u64>> {
        self.file().map(sqlite::file::free_bytes)
    }

    /// Returns whether the address is one of Neon's, whose databases sleep while they get no query.
    #[doc(hidden)]
    pub fn is_at_neon(&self) -> bool {
        let Self::Postgres(url) = self else {
            return false;
        };
        url.parse()
            .is_ok_and(|options: sqlx::postgres::PgConnectOptions| {
                let host = options.get_host().to_ascii_lowercase();
                host.trim_end_matches('.').ends_with(".neon.tech")
            })
    }

    /// Lists the URL's parameters with which libpq makes demands on a server. The driver skips them.
    #[doc(hidden)]
    pub fn unenforced_demands(&self) -> Vec<&str> {
        let (Self::Postgres(url) | Self::MySql(url)) = self else {
            return Vec::new();
        };
        let query = url.split_once('?').map_or("", |(_, query)| query);
        let parameters = query.split('&').filter_map(|pair| pair.split_once('='));
        let is_demand = |parameter: &(&str, &str)| match *parameter {
            ("require_auth" | "requirepeer", _) | ("gssencmode", "require") => true,
            ("target_session_attrs", value) => value != "any",
            _ => false,
        };
        parameters.filter(is_demand).map(|(key, _)| key).collect()
    }

    fn file(&self) -> Option<&std::path::Path> {
        match self {
            Self::Sqlite(path) => Some(path),
            Self::Postgres(_) | Self::MySql(_) => None,
        }
    }
}

/// Uses the connection options of an application's existing pool. The store opens its own connections.
impl From<&sqlx::PgPool> for Database {
    fn from(pool: &sqlx::PgPool) -> Self {
        Self::Postgres(pool.connect_options().to_url_lossy().into())
    }
}

/// Uses the connection options of an application's existing pool. The store opens its own connections.
impl From<&sqlx::MySqlPool> for Database {
    fn from(pool: &sqlx::MySqlPool) -> Self {
        Self::MySql(pool.connect_options().to_url_lossy().into())
    }
}

/// Shows where the database is, without a password.
impl fmt::Display for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let url = match self {
            Self::Sqlite(path) => return write!(f, "{}", path.display()),
            Self::Postgres(url) | Self::MySql(url) => url,
        };

        let (url, query) = url.split_once('?').unwrap_or((url, ""));
        if query.contains('@') && !url.contains('@') {
            // The question mark may be part of a password.
            return write!(f, "{}://…", url.split(':').next().unwrap_or_default());
        }
        match (url.split_once("://"), url.rsplit_once('@')) {
            (Some((scheme, _)), Some((_, address))) => write!(f, "{scheme}://{address}"),
            _ => f.write_str(url),
        }
    }
}

// A URL may hold a password.
impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Database({self})")
    }
}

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
    supervisor: Supervisor,
}

enum Backend {
    Sqlite(sqlite::SqliteStore),
    Postgres(network::PostgresStore),
    MySql(network::MySqlStore),
    Sandbox(sandbox::SharedSession),
}

/// Selects a transaction's connection pool, or its queue on SQLite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Priority {
    Admission,
    /// A node's report. It uses admission's pool. On SQLite it uses the normal queue, since admission's would interrupt a slow effect.
    Report,
    Normal,
    /// The normal pool. On SQLite, a read has its own connection and waits in no queue.
    Read,
    /// A user's query for secrets, which has a pool of its own. On SQLite it is a read like any other.
    ReadOnlyQuery,
}

impl Store {
    /// Opens the database. Depending on the settings, also migrates the schema and takes SQLite's serving lock.
    pub async fn open(settings: impl Into<StoreSettings>) -> Result<Self> {
        let options = settings.into();
        if options.pooler == Pooler::Transaction
            && !matches!(options.database, Database::Postgres(_))
        {
            let problem =
                "transaction pooling is only supported for PostgreSQL; remove this setting";
            return Err(Error::config("store.pooler", problem));
        }
        namespace::check_settings(&options)?;

        let backend = match &options.database {
            Database::Sqlite(path) => Backend::Sqlite(sqlite::SqliteStore::open(path, &options)?),
            Database::Postgres(url) => {
                Backend::Postgres(network::PostgresStore::open(url, &options).await?)
            }
            Database::MySql(url) => Backend::MySql(network::MySqlStore::open(url, &options).await?),
        };
        Ok(Self::new(backend, options))
    }

    fn new(backend: Backend, options: StoreSettings) -> Self {
        Self {
            inner: Arc::new(StoreState {
                backend,
                options,
                is_used: AtomicBool::new(false),
                supervisor: Supervisor::default(),
            }),
        }
    }

    /// Returns the clock that the store was opened with.
    #[doc(hidden)]
    pub fn clock(&self) -> &Clock {
        &self.inner.options.clock
    }

    /// Returns how the bodies of new events are stored.
    #[doc(hidden)]
    pub fn compression(&self) -> Compression {
        match &self.inner.backend {
            Backend::Sqlite(_) | Backend::Sandbox(_) => self.inner.options.compression,
            Backend::Postgres(store) => store.compression,
            Backend::MySql(store) => store.compression,
        }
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

    /// Runs a transaction that writes. If it has to wait long for another session's lock, it is rolled back and that lock is returned.
    ///
    /// A long wait is one of about a second for a table, or any wait that ends in a timeout. Locks on Sekali's own tables do not count.
    #[doc(hidden)]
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
    #[doc(hidden)]
    pub async fn write_with_priority<T: Transaction>(&self, transaction: T) -> Result<T::Output> {
        let boxed = BoxedTransaction::new(transaction);
        self.run_boxed(boxed, Priority::Admission, CommitMode::Atomic)
            .await
            .map(unboxed)
    }

    /// Runs a write that commits by itself in one round trip, with admission's priority.
    #[doc(hidden)]
    pub async fn write_autocommit<T: Transaction>(&self, transaction: T) -> Result<T::Output> {
        let boxed = BoxedTransaction::new(transaction);
        self.run_boxed(boxed, Priority::Admission, CommitMode::Autocommit)
            .await
            .map(unboxed)
    }

    /// Runs a node's report. It does not wait for a worker's connection, and interrupts no effect.
    #[doc(hidden)]
    pub async fn report<T: Transaction>(&self, transaction: T) -> Result<T::Output> {
        let boxed = BoxedTransaction::new(transaction);
        self.run_boxed(boxed, Priority::Report, CommitMode::Atomic)
            .await
            .map(unboxed)
    }

    /// Runs a report that is a single statement, in autocommit mode.
    #[doc(hidden)]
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
    /// The future is boxed, because the future of an `async fn` is compiled again in each crate that awaits it.
    fn run_boxed(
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

    /// Returns whether the database supports [`rows::NativeStatement`] statements.
    #[doc(hidden)]
    pub fn has_native_statements(&self) -> bool {
        matches!(self.inner.backend, Backend::Postgres(_))
    }

    /// Returns whether [`Conn::commit_at_once`] can work.
    #[doc(hidden)]
    pub fn can_commit_at_once(&self) -> bool {
        matches!(&self.inner.backend, Backend::MySql(store) if !store.is_cluster)
    }

    /// Returns whether this node can notify other nodes. That also works behind a pooler, and reaches nodes that connect directly.
    #[doc(hidden)]
    pub fn can_notify(&self) -> bool {
        matches!(self.inner.backend, Backend::Postgres(_))
    }

    /// Returns whether notifications can reach this node.
    #[doc(hidden)]
    pub fn can_listen(&self) -> bool {
        matches!(&self.inner.backend, Backend::Postgres(store) if !store.is_pooled())
    }

    /// Notifies the other nodes that events are due.
    #[doc(hidden)]
    pub async fn notify_nodes(&self, sender: u64) -> Result<()> {
        match &self.inner.backend {
            Backend::Postgres(store) => store.notify_nodes(sender).await,
            Backend::Sqlite(_) | Backend::MySql(_) | Backend::Sandbox(_) => Ok(()),
        }
    }

    /// Calls `on_event` for each notification. Returns immediately if the database has no notifications.
    #[doc(hidden)]
    pub async fn listen(&self, on_event: impl FnMut(ListenerEvent) + Send) {
        if let Backend::Postgres(store) = &self.inner.backend {
            store.listen(on_event).await;
        }
    }

    /// Returns the risks that were found in the connection and in the server's settings when the store was opened.
    pub fn warnings(&self) -> &[Warning] {
        match &self.inner.backend {
            Backend::Sqlite(_) | Backend::Sandbox(_) => &[],
            Backend::Postgres(store) => &store.warnings,
            Backend::MySql(store) => &store.warnings,
        }
    }

    /// Returns the migration that opening the store has run, if any.
    #[doc(hidden)]
    pub fn migration(&self) -> Option<Migration> {
        match &self.inner.backend {
            Backend::Sqlite(store) => store.migration,
            Backend::Postgres(store) => store.migration,
            Backend::MySql(store) => store.migration,
            Backend::Sandbox(_) => None,
        }
    }

    /// Returns the largest packet that the server accepts, in bytes. Only MySQL and MariaDB have such a limit.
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
    #[doc(hidden)]
    pub fn mark_used(&self) -> bool {
        !self.inner.is_used.swap(true, Ordering::Relaxed)
    }
}

fn unboxed<T: 'static>(output: BoxedOutput) -> T {
    *output
        .downcast()
        .expect("a backend returns the output of the transaction that it ran")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_host_makes_an_address_one_of_neon() {
        for (url, is_at_neon) in [
            (
                "postgres://me:fake@ep-a.eu-central-1.aws.neon.tech/shop",
                true,
            ),
            (
                "postgresql://EP-A-pooler.azure.NEON.tech:5432/shop?sslmode=require",
                true,
            ),
            ("postgres:///shop?host=ep-a.aws.neon.tech", true),
            ("postgres://me:a.neon.tech@localhost/a.neon.tech", false),
            ("postgres://db.neon.tech.example.com/shop", false),
            ("postgres://db.notneon.tech/shop", false),
            ("sqlite:a.neon.tech", false),
        ] {
            assert_eq!(
                Database::parse(url).unwrap().is_at_neon(),
                is_at_neon,
                "{url}"
            );
        }
    }

    #[test]
    fn databases_are_read_and_shown_without_their_password() {
        for (url, shown) in [
            ("sqlite:a/b.db", "a/b.db"),
            ("sqlite:///tmp/b.db", "/tmp/b.db"),
            (
                "postgres://me:fake@h:1/name?sslmode=require",
                "postgres://h:1/name",
            ),
            ("postgresql://h/name", "postgresql://h/name"),
            ("mysql://me:f@ke@h/name", "mysql://h/name"),
            ("postgres://me:fake?x@h/name", "postgres://…"),
            ("mariadb://h/name", "mariadb://h/name"),
            ("mysql2://me:fake@h/name", "mysql://h/name"),
            ("trilogy://h/name", "mysql://h/name"),
            ("postgis://h/name", "postgres://h/name"),
            ("sqlite3:db/a.sqlite3?timeout=5000", "db/a.sqlite3"),
        ] {
            let database = Database::parse(url).unwrap();
            assert_eq!(database.to_string(), shown);
            assert!(!format!("{database:?}").contains("fake"));
        }
        for url in ["", "sqlite:", "oracle://h", "sekali.db"] {
            assert!(Database::parse(url).is_err(), "{url}");
        }
    }
}
