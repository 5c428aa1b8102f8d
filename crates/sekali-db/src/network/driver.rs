//! The operations that differ between PostgreSQL and MySQL.

use std::time::Duration;

use sqlx::Connection;

use crate::conn::{Conn, ConnectionState};
use crate::error::{DbError, Result};
use crate::namespace::location::Location;
use crate::session::durability::ServerSettings;
use crate::session::{CommitMode, SessionFunctions, SessionSettings};
use crate::settings::StoreSettings;
use crate::statement_batch::StatementBatch;

/// The options with which a driver connects.
pub(crate) type DriverOptions<DB> = <<DB as sqlx::Database>::Connection as Connection>::Options;

/// What a server reports when a transaction begins.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BeginReply {
    /// The server's time, in milliseconds UTC. It is not read for [`CommitMode::Autocommit`].
    pub(crate) now_ms: Option<i64>,
    /// The server's id for the session.
    /// It is needed because a pooler may choose another session for each transaction.
    pub(crate) backend: Option<i64>,
}

/// A networked database.
pub(crate) trait Driver: sqlx::Database + sqlx::database::HasStatementCache {
    /// The state that all connections of a store share.
    type Shared: Default + Send + Sync + 'static;

    /// Parses a database URL.
    fn read_url(url: &str) -> sqlx::Result<DriverOptions<Self>>;

    /// Returns the options for a second try with or without TLS, if the database's standard client
    /// would retry after this error.
    fn tls_fallback(
        _options: DriverOptions<Self>,
        _error: &sqlx::Error,
    ) -> Option<DriverOptions<Self>> {
        None
    }

    /// Returns whether a connection leads through a transaction pooler.
    /// Leaves nothing in the session.
    fn is_pooled(
        _db: &mut Self::Connection,
        _options: &DriverOptions<Self>,
    ) -> impl Future<Output = Result<bool, DbError>> + Send {
        std::future::ready(Ok(false))
    }

    /// Prepares a connection and reads its server's settings.
    fn begin_session(
        db: &mut Self::Connection,
        session: &SessionSettings,
    ) -> impl Future<Output = sqlx::Result<ServerSettings>> + Send;

    /// Returns the server's id for the session.
    fn backend(db: &mut Self::Connection) -> impl Future<Output = sqlx::Result<i64>> + Send;

    /// Installs a statement batch as a session function, if the database supports that.
    fn install_batch(
        _db: &mut Self::Connection,
        _statement_batch: &StatementBatch,
        _functions: &mut SessionFunctions,
    ) -> impl Future<Output = sqlx::Result<()>> + Send {
        std::future::ready(Ok(()))
    }

    /// Begins a transaction in one round trip.
    fn begin(
        db: &mut Self::Connection,
        session: &SessionSettings,
        mode: CommitMode,
        statement_timeout: Duration,
    ) -> impl Future<Output = sqlx::Result<BeginReply>> + Send;

    /// Commits the transaction that [`Self::begin`] started.
    /// Fails if the server has silently ended it and begun another.
    fn commit(
        db: &mut Self::Connection,
        session: &SessionSettings,
        mode: CommitMode,
    ) -> impl Future<Output = std::result::Result<(), DbError>> + Send;

    /// Rolls back the open transaction.
    fn roll_back(
        db: &mut Self::Connection,
        session: &SessionSettings,
        mode: CommitMode,
    ) -> impl Future<Output = sqlx::Result<()>> + Send;

    /// Ends another session.
    fn end_session(
        db: &mut Self::Connection,
        backend: i64,
    ) -> impl Future<Output = sqlx::Result<()>> + Send;

    /// Wraps the driver's connection in a [`Conn`].
    fn conn<'c>(
        db: &'c mut Self::Connection,
        wire: ConnectionState<'c>,
        shared: &'c Self::Shared,
    ) -> Conn<'c>;

    /// Finds Sekali's tables, or fails if the settings do not lead to them.
    /// Leaves nothing in the session.
    fn locate_tables(
        _db: &mut Self::Connection,
        _session: &SessionSettings,
        _settings: &StoreSettings,
    ) -> impl Future<Output = Result<Location>> + Send {
        std::future::ready(Ok(Location::default()))
    }

    /// Reads the version of the schema, if there is one. Leaves nothing in the session.
    fn schema_version(
        db: &mut Self::Connection,
        namespace: Option<&str>,
    ) -> impl Future<Output = Result<Option<i64>, DbError>> + Send;

    /// Runs a statement whose result does not matter. Leaves nothing in the session.
    fn run_plain(
        db: &mut Self::Connection,
        sql: String,
    ) -> impl Future<Output = sqlx::Result<()>> + Send;

    /// Returns the namespace of a configuration that names none, unless the session's own leads to
    /// Sekali's tables. Leaves nothing in the session.
    fn default_namespace(
        _db: &mut Self::Connection,
        _settings: &StoreSettings,
    ) -> impl Future<Output = Result<Option<&'static str>>> + Send {
        std::future::ready(Ok(None))
    }

    /// Brings the schema up to date.
    fn migrate(
        db: &mut Self::Connection,
        settings: &StoreSettings,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Returns whether a connection error with this SQLSTATE or MySQL error number may be
    /// temporary.
    fn may_be_starting(code: &str, number: Option<u16>) -> bool;
}
