//! What the two drivers have to answer; everything else about them is the same.

use std::time::Duration;

use sqlx::Connection;

use super::CommitMode;
use super::durability::{Durability, ServerSettings};
use crate::db::StatementBatch;
use crate::db::conn::{Conn, ConnectionState};
use crate::db::statement_batch::SessionFunctions;
use crate::model::error::{DbError, Result};

/// The options with which a driver connects.
pub(in crate::db) type Options<DB> = <<DB as sqlx::Database>::Connection as Connection>::Options;

/// What a connection is told before it is used.
#[derive(Clone, Debug)]
pub(in crate::db) struct Session {
    /// How long a statement waits for a lock.
    pub(in crate::db) lock_wait: Duration,
    /// How long a transaction may idle before the database ends it: a node that was stopped in one keeps its locks.
    pub(in crate::db) idle: Duration,
    /// Whether it is one of admission's.
    pub(in crate::db) is_first: bool,
    /// Whether a transaction pooler shares the server's session with other clients.
    pub(in crate::db) is_pooled: bool,
    /// What is demanded of the server.
    pub(in crate::db) durability: Durability,
}

/// A database of the network.
pub(in crate::db) trait Driver: sqlx::Database {
    /// What the connections of a store share.
    type Parts: Default + Send + Sync + 'static;

    /// Reads the URL.
    fn read_url(url: &str) -> sqlx::Result<Options<Self>>;

    /// Returns the options for a second try, if the database's own client would make one after this error.
    fn tls_fallback(_options: Options<Self>, _error: &sqlx::Error) -> Option<Options<Self>> {
        None
    }

    /// Returns whether a connection leads through a transaction pooler. Leaves nothing in the session.
    fn is_pooled(
        _db: &mut Self::Connection,
        _options: &Options<Self>,
    ) -> impl Future<Output = Result<bool, DbError>> + Send {
        std::future::ready(Ok(false))
    }

    /// Prepares a connection and reads its server's settings.
    fn begin_session(
        db: &mut Self::Connection,
        session: &Session,
    ) -> impl Future<Output = sqlx::Result<ServerSettings>> + Send;

    /// Asks what the server calls the session.
    fn backend(db: &mut Self::Connection) -> impl Future<Output = sqlx::Result<i64>> + Send;

    /// Has a session keep a routine, where the database has them.
    fn keep(
        _db: &mut Self::Connection,
        _routine: &StatementBatch,
        _kept: &mut SessionFunctions,
    ) -> impl Future<Output = sqlx::Result<()>> + Send {
        std::future::ready(Ok(()))
    }

    /// Begins a transaction in one round trip. For [`CommitMode::Whole`], returns the server's time in milliseconds UTC.
    fn begin(
        db: &mut Self::Connection,
        session: &Session,
        frame: CommitMode,
        statement_timeout: Duration,
    ) -> impl Future<Output = sqlx::Result<Option<i64>>> + Send;

    /// Commits the transaction that was begun, and none that took its place.
    fn commit(
        db: &mut Self::Connection,
        session: &Session,
    ) -> impl Future<Output = std::result::Result<(), DbError>> + Send;

    /// Rolls back what is open.
    fn roll_back(
        db: &mut Self::Connection,
        session: &Session,
    ) -> impl Future<Output = sqlx::Result<()>> + Send;

    /// Ends another session.
    fn end_session(
        db: &mut Self::Connection,
        backend: i64,
    ) -> impl Future<Output = sqlx::Result<()>> + Send;

    /// Makes a connection of the store out of the driver's.
    fn conn<'c>(
        db: &'c mut Self::Connection,
        wire: ConnectionState<'c>,
        parts: &'c Self::Parts,
    ) -> Conn<'c>;

    /// Reads the version of the schema, if there is one. Leaves nothing in the session.
    fn schema_version(
        db: &mut Self::Connection,
    ) -> impl Future<Output = Result<Option<i64>, DbError>> + Send;

    /// Brings the schema up to date.
    fn migrate(db: &mut Self::Connection) -> impl Future<Output = Result<()>> + Send;

    /// Tells whether a server that said this at connecting may take connections later.
    fn may_be_starting(code: &str, number: Option<u16>) -> bool;
}

/// Rounds up to whole seconds, of which there is one at least.
pub(in crate::db) fn whole_seconds(span: Duration) -> u64 {
    span.as_millis()
        .div_ceil(1000)
        .max(1)
        .try_into()
        .unwrap_or(u64::MAX)
}
