//! Connection pools and transaction retries for PostgreSQL and MySQL.
//!
//! Nodes coordinate only through the database. Admission has its own pool, so workers and commands
//! cannot make a delivery wait for a connection.
//!
//! # Retries
//!
//! Every transaction runs at READ COMMITTED. The whole transaction runs again if it conflicts with
//! another, at most [`MAX_TRIES`] times in all. A conflict is a deadlock, a serialization failure,
//! a lock timeout, or a failed certification in a cluster. The codes are 40001, 40P01 and 55P03 on
//! PostgreSQL, and 1213, 1205 and 1020 on MySQL. An unavailable server is not retried here, so the
//! transaction, with the whole batch that it carries, fails at once.
//!
//! # Deadlines
//!
//! Every transaction has a deadline. Neither database stops a statement when its client stops
//! waiting, so after a timeout Sekali ends that session from another connection. A frozen process
//! cannot do that. So the database itself ends a transaction that idles for as long as a lease, or
//! for a few seconds in admission, which releases the process's locks.
//!
//! # Reuse of connections
//!
//! A connection is reused only if its transaction ended cleanly. It is closed if the transaction
//! was abandoned, or if the server is unavailable (shutting down, read-only or full). The next
//! transaction opens a new connection, which may reach a healthy server.
//!
//! Behind a transaction [`pooler`], nothing outlives a transaction. Each transaction, even a read,
//! begins by applying the session's settings and ends by closing its prepared statements.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use sekali_model::clock::Clock;
use sekali_model::reason::Reason;
use sekali_model::warning::Warning;
use sqlx::Connection as _;

use crate::boxed::{BoxedOutput, BoxedTransaction};
use crate::conn::ConnectionState;
use crate::error::{DbError, DbErrorKind, Error, Result, StepContext as _};
use crate::migrations::Migration;
use crate::priority::Priority;
use crate::session::{CommitMode, SessionSettings};

pub(crate) mod driver;
mod lookout;
pub(crate) mod migrate;
pub(crate) mod mysql;
pub(crate) mod notifications;
mod open;
pub(crate) mod placement;
mod pool;
mod pooler;
mod postgres;
pub(crate) mod reach;
pub(crate) mod tls;

use driver::{BeginReply, Driver};
use pool::{ConnectionPool, PooledConnection};

/// The maximum number of runs of a transaction that conflicts with others.
const MAX_TRIES: u32 = 10;

/// A database server with its connection pools.
pub(crate) struct NetworkStore<DB: Driver> {
    admission: ConnectionPool<DB>,
    normal: ConnectionPool<DB>,
    /// A connection that asks which locks slow transactions wait for.
    /// It is available even if they use all normal connections.
    lookout: ConnectionPool<DB>,
    /// The connections of users' queries for secrets.
    /// Deliveries wait for those, and their sessions are read-only.
    read_only: ConnectionPool<DB>,
    shared: DB::Shared,
    clock: Clock,
    /// Whether a test [wants](crate::StepListener::wants_comments) comments around each
    /// transaction.
    comments_steps: bool,
    pub(crate) warnings: Vec<Warning>,
    pub(crate) due_migration: Option<Migration>,
    pub(crate) max_packet: Option<usize>,
    /// Whether the server was a member of a MySQL cluster when the store was opened.
    pub(crate) is_cluster: bool,
}

/// PostgreSQL.
pub(crate) type PostgresStore = NetworkStore<sqlx::Postgres>;
/// MySQL or MariaDB.
pub(crate) type MySqlStore = NetworkStore<sqlx::MySql>;

impl<DB: Driver> NetworkStore<DB> {
    /// Returns whether the connections lead through a transaction pooler.
    pub(crate) fn is_pooled(&self) -> bool {
        self.normal.session().is_pooled
    }

    /// Runs a transaction, and retries it after a conflict with another.
    pub(crate) async fn run(
        &self,
        transaction: &BoxedTransaction,
        priority: Priority,
        mode: CommitMode,
    ) -> Result<BoxedOutput> {
        let pool = match priority {
            Priority::Admission | Priority::Report => &self.admission,
            Priority::Normal | Priority::Read => &self.normal,
            Priority::ReadOnlyQuery => &self.read_only,
        };

        let mut tries = TryCounter::default();
        let deadline = Instant::now() + transaction.within;
        loop {
            match self.run_once(pool, transaction, mode).await {
                Err(error) if tries.should_retry(&error) && Instant::now() < deadline => {
                    tries.back_off().await;
                }
                result => return result,
            }
        }
    }

    /// Runs a transaction once, within its deadline, and then releases or closes the connection.
    ///
    /// If the transaction gives way to locks, the output may be the
    /// [`ForeignLock`](crate::ForeignLock) that it waited for.
    async fn run_once(
        &self,
        pool: &ConnectionPool<DB>,
        transaction: &BoxedTransaction,
        mode: CommitMode,
    ) -> Result<BoxedOutput> {
        let limit = transaction.within;
        let deadline = Instant::now() + limit;
        loop {
            let mut pooled = pool.acquire().await.step(transaction.step)?;
            let backend = pooled.backend().map_or_else(OnceLock::new, OnceLock::from);
            let work =
                self.run_on_connection(pool.session(), &mut pooled, transaction, mode, &backend);

            // Run the transaction until it ends, times out, or is seen waiting for a table lock.
            let left = deadline.saturating_duration_since(Instant::now());
            let mut awaited = None;
            let ended = tokio::select! {
                biased;
                ended = tokio::time::timeout(left, work) => ended,
                lock = self.watch_for_table_lock(&backend, &mut awaited), if transaction.gives_way_to_locks => {
                    pool.abandon(pooled);
                    return Ok(Box::new(lock));
                }
            };

            let result = match ended {
                Ok(Ok(result)) => result,
                // The reused connection was dead. Nothing has run yet, so try another.
                Ok(Err(_)) if !pooled.is_new => continue,
                Ok(Err(error)) => Err(error).step(transaction.step),
                Err(_) => Err(DbError::TooSlow(limit)).step(transaction.step),
            };

            // A timeout may be due to another session's lock. If the client timed out, the
            // statement is still waiting, so the server can be asked for that lock. If the server
            // timed out, only the lookout's latest check can name it.
            let lock = match &result {
                Err(error) if is_timeout(error) && transaction.gives_way_to_locks => {
                    self.awaited_lock(&backend).await
                }
                Err(Error::Store { source, .. }) if source.is_lock_timeout() => awaited,
                _ => None,
            };

            match &result {
                // The statement is still running on the server and holds its locks.
                Err(error) if is_timeout(error) => pool.abandon(pooled),
                // Dropping the connection closes it.
                Err(error) if !leaves_usable(error) => {}
                _ => {
                    if self.comments_steps {
                        let ended =
                            DB::run_plain(pooled.connection(), "/* end */".to_owned()).await;
                        pooled.is_dirty |= ended.is_err();
                    }
                    pooled.release();
                }
            }

            return match lock {
                Some(lock) => Ok(Box::new(lock)),
                None => result,
            };
        }
    }

    /// Runs a transaction on one connection.
    /// The outer error means that the transaction could not begin.
    ///
    /// Behind a transaction pooler, it sets `backend` to the id of the server's session that the
    /// pooler has assigned.
    async fn run_on_connection(
        &self,
        session: &SessionSettings,
        pooled: &mut PooledConnection<DB>,
        transaction: &BoxedTransaction,
        mode: CommitMode,
        backend: &OnceLock<i64>,
    ) -> Result<Result<BoxedOutput>, DbError> {
        let session = &SessionSettings {
            server: pooled.server(),
            ..session.clone()
        };
        let is_plain = session.server.is_alone && transaction.runs_only_own_statements;
        let mode = match mode {
            CommitMode::Atomic if is_plain => CommitMode::Plain,
            mode => mode,
        };

        // Behind a transaction pooler, settings and prepared statements only last for a
        // transaction. Reads need one, too.
        let autocommits = mode == CommitMode::Autocommit && !session.is_pooled;
        if autocommits {
            pooled.ping_if_idle().await?;
        }

        // Statement batches are installed before the transaction begins, because a rollback would
        // remove their functions.
        let prepared_in = pooled.prepared_in();
        let (db, functions) = pooled.session();
        if !session.is_pooled {
            for statement_batch in transaction.statement_batches() {
                DB::install_batch(db, statement_batch, functions).await?;
            }
        }

        if self.comments_steps {
            DB::run_plain(db, format!("/* begin {} */", transaction.step)).await?;
        }
        let begun = if autocommits {
            BeginReply::default()
        } else {
            DB::begin(db, session, mode, transaction.statement_timeout).await?
        };
        if let Some(id) = begun.backend {
            backend.get_or_init(|| id);
        }

        let mut conn = DB::conn(
            &mut *db,
            ConnectionState::new(&self.clock, begun.now_ms, functions)
                .pooled(session, &prepared_in),
            &self.shared,
        );
        let result = transaction.run(&mut conn).await;
        if autocommits {
            return Ok(result);
        }

        let result = match result {
            Ok(output) => DB::commit(db, session, mode)
                .await
                .step(transaction.step)
                .map(|()| output),
            Err(error) => Err(error),
        };

        // After an error, clean up the connection. If that fails, the connection is not reused.
        if result.as_ref().is_err_and(leaves_usable)
            && DB::roll_back(db, session, mode).await.is_err()
        {
            pooled.is_dirty = true;
        }
        if result.as_ref().is_err_and(may_be_outdated_statement) {
            let (db, _) = pooled.session();
            pooled.is_dirty |= db.clear_cached_statements().await.is_err();
        }
        Ok(result)
    }
}

/// Counts how often a transaction was run.
#[derive(Default)]
struct TryCounter(u32);

impl TryCounter {
    /// Counts a failed run and returns whether to retry the transaction.
    fn should_retry(&mut self, error: &Error) -> bool {
        let Error::Store { source, .. } = error else {
            return false;
        };
        self.0 += 1;
        source.kind() == DbErrorKind::Contended && self.0 < MAX_TRIES
    }

    async fn back_off(&self) {
        let max_ms = 2_u64 << self.0.min(7);
        tokio::time::sleep(Duration::from_millis(fastrand::u64(1..=max_ms))).await;
    }
}

/// Returns whether a connection can be reused after this error.
fn leaves_usable(error: &Error) -> bool {
    match error {
        Error::Store { source, .. } => {
            !matches!(source, DbError::TooSlow(_)) && source.kind() != DbErrorKind::Unavailable
        }
        _ => !is_timeout(error),
    }
}

/// Returns whether a prepared statement may have failed because its table was altered.
/// It would then fail until it is prepared again.
fn may_be_outdated_statement(error: &Error) -> bool {
    matches!(error, Error::Effect { failure, .. } | Error::Together { failure, .. } if failure.reason == Reason::EffectFailed)
}

/// Returns whether the client timed out, so that a statement may still be running on the server.
fn is_timeout(error: &Error) -> bool {
    let (Error::Effect { failure, .. } | Error::Together { failure, .. }) = error else {
        return matches!(
            error,
            Error::Store {
                source: DbError::TooSlow(_),
                ..
            }
        );
    };
    failure.reason == Reason::EffectTimeout
}
