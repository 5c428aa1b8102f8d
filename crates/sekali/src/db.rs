//! How a database is spoken to: the one door to it, and everything that differs between the databases.
//!
//! Every unit of work is a [`Transaction`]: a value with a name that runs against a [`Conn`] and commits or rolls back
//! as a whole. SQLite has one writer on its own thread, so that a whole transaction costs one hop; admission goes first,
//! and after each of its transactions one of the others has its turn. Reads have connections of their own. PostgreSQL and
//! MySQL have pools, and a transaction that met another one is run again.
//!
//! What is kept is of no interest here: that is [`crate::store`], the floor above.

use std::fmt;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sqlx::ConnectOptions as _;

pub use crate::compat::db::*;
use crate::model::error::{Error, Result};
use crate::model::supervisor::Supervisor;
use crate::model::warning::Warning;

/// The mark at the beginning of a transaction on MySQL, without which it is not the same one any more.
macro_rules! savepoint {
    () => {
        "savepoint sekali"
    };
}

mod compat;
mod conn;
mod convert;
mod exact;
mod guard;
mod network;
pub(crate) mod rows;
mod settings;
mod sql;
mod sqlite;
mod statement_batch;
mod tables;

pub use compat::{Column, DescribeTable, StoreOptions};
pub use conn::{Conn, QueryOutput, Row, Value};
pub(crate) use convert::Cell;
pub use guard::Interruption;
use network::CommitMode;
pub(crate) use network::ListenerEvent;
pub use rows::Kind;
pub use settings::{Pooler, Safeguard, Schema, StoreSettings};
pub use sql::ParameterKind;
pub(crate) use sql::Sql;
pub(crate) use statement_batch::StatementBatch;
pub use tables::{Check, CheckAll, ListTables, ReadTable, Setup, Table, TableColumn, UniqueIndex};
pub(crate) use tables::{
    Checked, Columns, ConvertedRow, CopyRows, ExpectedValue, StateColumn, TableCopy, Write,
    WriteKind, WriteOutcome, quoted,
};

/// One unit of work against the database; it commits or rolls back as a whole.
///
/// It may be run more than once: where another transaction was in its way, everything it did is rolled back first.
pub trait Transaction: Send + Sync + 'static {
    /// What it returns.
    type Output: Send + 'static;
    /// What is being done; reads after "could not".
    const STEP: &'static str;

    /// How long it may take before a server that does not answer is given up.
    fn within(&self) -> Duration {
        Duration::from_secs(120)
    }

    /// Returns how long one of its statements may run. Behind a transaction pooler the server enforces this limit.
    fn statement_timeout(&self) -> Duration {
        self.within()
    }

    /// Returns the user's statements that it runs, so that the session can be told before.
    fn routines(&self) -> impl Iterator<Item = &StatementBatch> + Send {
        std::iter::empty()
    }

    /// Runs the statements; an error rolls everything back.
    fn run(&self, conn: &mut Conn<'_>) -> impl Future<Output = Result<Self::Output>> + Send;
}

/// A database, as it is named in the configuration.
#[derive(Clone, PartialEq, Eq)]
pub enum Database {
    /// A file of SQLite.
    Sqlite(PathBuf),
    /// The URL of a PostgreSQL database.
    Postgres(String),
    /// The URL of a MySQL or MariaDB database.
    MySql(String),
}

impl Database {
    /// Reads the database out of a URL; the error says what can be written.
    pub fn parse(url: &str) -> Result<Self, String> {
        let (scheme, rest) = url.split_once(':').unwrap_or(("", url));
        match scheme {
            "sqlite" => {
                let path = rest.strip_prefix("//").unwrap_or(rest);
                match path {
                    "" => Err("a file is missing behind sqlite:".to_owned()),
                    path => Ok(Self::Sqlite(path.into())),
                }
            }
            "postgres" | "postgresql" => Ok(Self::Postgres(url.to_owned())),
            "mysql" | "mariadb" => Ok(Self::MySql(url.to_owned())),
            _ => Err(
                "write it like sqlite:sekali.db, postgres://user@host/name or mysql://user@host/name"
                    .to_owned(),
            ),
        }
    }
}

/// The database of a pool that an application has already: the store connects to it in the same way.
impl From<&sqlx::PgPool> for Database {
    fn from(pool: &sqlx::PgPool) -> Self {
        Self::Postgres(pool.connect_options().to_url_lossy().into())
    }
}

/// The database of a pool that an application has already: the store connects to it in the same way.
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
        let url = url.split('?').next().unwrap_or_default();
        match (url.split_once("://"), url.rsplit_once('@')) {
            (Some((scheme, _)), Some((_, place))) => write!(f, "{scheme}://{place}"),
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
    /// Whether an engine works on it already.
    is_used: AtomicBool,
    supervisor: Supervisor,
}

enum Backend {
    Sqlite(sqlite::SqliteStore),
    Postgres(network::PostgresStore),
    MySql(network::MySqlStore),
}

/// Which line a transaction stands in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Priority {
    First,
    Later,
}

impl Store {
    /// Opens the database, creates what is missing and takes the lock of the serving process if asked to.
    pub async fn open(settings: impl Into<StoreSettings>) -> Result<Self> {
        let options = settings.into();
        if options.pooler == Pooler::Transaction
            && !matches!(options.database, Database::Postgres(_))
        {
            let problem =
                "transaction pooling is only supported for PostgreSQL; remove this setting";
            return Err(Error::config("store.pooler", problem));
        }
        let backend = match &options.database {
            Database::Sqlite(path) => Backend::Sqlite(sqlite::SqliteStore::open(path, &options)?),
            Database::Postgres(url) => {
                Backend::Postgres(network::PostgresStore::open(url, &options).await?)
            }
            Database::MySql(url) => Backend::MySql(network::MySqlStore::open(url, &options).await?),
        };
        Ok(Self {
            inner: Arc::new(StoreState {
                backend,
                options,
                is_used: AtomicBool::new(false),
                supervisor: Supervisor::default(),
            }),
        })
    }

    /// Returns the supervisor of the tasks that work on it.
    pub fn supervisor(&self) -> &Supervisor {
        &self.inner.supervisor
    }

    /// Runs a transaction that writes.
    pub async fn write<T: Transaction>(&self, transaction: T) -> Result<T::Output> {
        self.run(transaction, Priority::Later, CommitMode::Whole)
            .await
    }

    /// Runs a transaction that writes, before all others that wait.
    pub(crate) async fn write_first<T: Transaction>(&self, transaction: T) -> Result<T::Output> {
        self.run(transaction, Priority::First, CommitMode::Whole)
            .await
    }

    /// Runs a transaction of a single statement before all others that wait, where the database has statements of its own.
    pub(crate) async fn write_at_once<T: Transaction>(&self, transaction: T) -> Result<T::Output> {
        self.run(transaction, Priority::First, CommitMode::Apart)
            .await
    }

    async fn run<T: Transaction>(
        &self,
        transaction: T,
        turn: Priority,
        frame: CommitMode,
    ) -> Result<T::Output> {
        match &self.inner.backend {
            Backend::Sqlite(store) => store.run(transaction, turn).await,
            Backend::Postgres(store) => store.run(&transaction, turn, frame).await,
            Backend::MySql(store) => store.run(&transaction, turn, frame).await,
        }
    }

    /// Runs a transaction that only reads, beside those that write.
    pub async fn read<T: Transaction>(&self, transaction: T) -> Result<T::Output> {
        match &self.inner.backend {
            Backend::Sqlite(store) => store.read(transaction).await,
            Backend::Postgres(_) | Backend::MySql(_) => {
                self.run(transaction, Priority::Later, CommitMode::Apart)
                    .await
            }
        }
    }

    /// Tells whether [`rows::Native`] statements can be run.
    pub(crate) fn has_native_statements(&self) -> bool {
        matches!(self.inner.backend, Backend::Postgres(_))
    }

    /// Tells whether processes on the database can give each other hints.
    pub(crate) fn has_notifications(&self) -> bool {
        matches!(&self.inner.backend, Backend::Postgres(store) if !store.is_pooled())
    }

    /// Tells the other processes that there are events to work on.
    pub(crate) async fn notify_nodes(&self, sender: &str) -> Result<()> {
        match &self.inner.backend {
            Backend::Postgres(store) => store.notify_nodes(sender).await,
            Backend::Sqlite(_) | Backend::MySql(_) => Ok(()),
        }
    }

    /// Calls back for each hint; ends at once where the database carries none.
    pub(crate) async fn listen(&self, heard: impl FnMut(ListenerEvent<'_>) + Send) {
        if let Backend::Postgres(store) = &self.inner.backend {
            store.listen(heard).await;
        }
    }

    /// Returns the risks that were found in the connection and in the server's settings when the store was opened.
    pub fn warnings(&self) -> &[Warning] {
        match &self.inner.backend {
            Backend::Sqlite(_) => &[],
            Backend::Postgres(store) => &store.warnings,
            Backend::MySql(store) => &store.warnings,
        }
    }

    /// Returns the largest packet that the server accepts, in bytes. Only MySQL and MariaDB have such a limit.
    pub fn max_packet(&self) -> Option<usize> {
        match &self.inner.backend {
            Backend::MySql(store) => store.max_packet,
            Backend::Sqlite(_) | Backend::Postgres(_) => None,
        }
    }

    /// Returns the database.
    pub fn database(&self) -> &Database {
        &self.inner.options.database
    }

    /// Tells whether this process is the only one that works on the database.
    pub fn is_alone(&self) -> bool {
        matches!(self.inner.backend, Backend::Sqlite(_))
    }

    /// Tells the first engine of this process, and no other, that none works on the database yet.
    pub(crate) fn claim_first(&self) -> bool {
        !self.inner.is_used.swap(true, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            ("mariadb://h/name", "mariadb://h/name"),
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
