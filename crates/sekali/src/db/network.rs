//! PostgreSQL and MySQL: connections, and transactions that are run again where another was in the way.
//!
//! Admission has connections of its own, so that nothing that workers or commands do can keep a delivery waiting for one.
//! Every transaction runs at READ COMMITTED. A deadlock, a serialization failure or a lock that was waited for too long
//! is the database's way to ask for another try: the whole transaction is run again, a bounded number of times.
//!
//! A connection is used again only after a transaction that came to a clean end. One that was given up half-way,
//! or whose server said that it cannot work (it is shutting down, read-only, full), is closed: the next transaction gets
//! a new one, which may lead to a server that can.

use std::time::{Duration, Instant};

use super::conn::ConnectionState;
use super::{Priority, Transaction};
use crate::model::clock::Clock;
use crate::model::error::{DbError, DbErrorKind};
use crate::model::error::{Error, Result, StepContext as _};
use crate::model::warning::Warning;

mod driver;
mod durability;
mod hint;
mod migrate;
mod mysql;
mod open;
mod pool;
mod pooler;
mod postgres;
mod reach;
mod tls;

use driver::{Driver, Session};
pub(crate) use hint::ListenerEvent;
use pool::{ConnectionPool, PooledConnection};

/// How often a transaction is run while others are in its way.
const MAX_TRIES: u32 = 10;

/// How statements belong together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommitMode {
    /// They commit or roll back as a whole.
    Whole,
    /// Each commits by itself: there is only one, or they only read.
    Apart,
}

/// A database behind two kinds of lines.
pub(super) struct NetworkStore<DB: Driver> {
    first: ConnectionPool<DB>,
    later: ConnectionPool<DB>,
    parts: DB::Parts,
    clock: Clock,
    pub(super) warnings: Vec<Warning>,
    pub(super) max_packet: Option<usize>,
}

/// PostgreSQL.
pub(super) type PostgresStore = NetworkStore<sqlx::Postgres>;
/// MySQL or MariaDB.
pub(super) type MySqlStore = NetworkStore<sqlx::MySql>;

impl<DB: Driver> NetworkStore<DB> {
    /// Returns whether the connections lead through a transaction pooler.
    pub(super) fn is_pooled(&self) -> bool {
        self.later.session().is_pooled
    }

    pub(super) async fn run<T: Transaction>(
        &self,
        transaction: &T,
        turn: Priority,
        frame: CommitMode,
    ) -> Result<T::Output> {
        let lines = match turn {
            Priority::First => &self.first,
            Priority::Later => &self.later,
        };
        let mut tries = Tries::default();
        let end = Instant::now() + transaction.within();
        loop {
            match self.once(lines, transaction, frame).await {
                Err(error) if tries.again_after(&error) && Instant::now() < end => {
                    tries.rest().await;
                }
                result => return result,
            }
        }
    }

    async fn once<T: Transaction>(
        &self,
        lines: &ConnectionPool<DB>,
        transaction: &T,
        frame: CommitMode,
    ) -> Result<T::Output> {
        let limit = transaction.within();
        let end = Instant::now() + limit;
        loop {
            let mut held = lines.acquire().await.step(T::STEP)?;
            let work = self.inside(lines.session(), &mut held, transaction, frame);
            let left = end.saturating_duration_since(Instant::now());
            let result = match tokio::time::timeout(left, work).await {
                Ok(Ok(result)) => result,
                // The line led nowhere any more, and nothing was done yet.
                Ok(Err(_)) if !held.is_new => continue,
                Ok(Err(error)) => Err(error).step(T::STEP),
                Err(_) => Err(DbError::TooSlow(limit)).step(T::STEP),
            };
            match &result {
                // It still runs, and holds its locks.
                Err(error) if was_given_up(error) => {
                    if let Some(backend) = held.backend() {
                        lines.end_session(backend);
                    }
                }
                Err(error) if !leaves_usable(error) => {}
                _ => held.release(),
            }
            return result;
        }
    }

    /// Runs a transaction; the outer error is that of a line that did not even let it begin.
    async fn inside<T: Transaction>(
        &self,
        session: &Session,
        held: &mut PooledConnection<DB>,
        transaction: &T,
        frame: CommitMode,
    ) -> Result<Result<T::Output>, DbError> {
        // Behind a transaction pooler, settings and prepared statements only last for a transaction. Reads need one, too.
        let autocommits = frame == CommitMode::Apart && !session.is_pooled;
        if autocommits {
            held.ask().await?;
        }
        let (db, kept) = held.session();
        if !session.is_pooled {
            for statement_batch in transaction.routines() {
                DB::keep(db, statement_batch, kept).await?;
            }
        }
        let now = if autocommits {
            None
        } else {
            DB::begin(db, session, frame, transaction.statement_timeout()).await?
        };
        let mut conn = DB::conn(
            &mut *db,
            ConnectionState::new(&self.clock, now, kept),
            &self.parts,
        );
        let result = transaction.run(&mut conn).await;
        if autocommits {
            return Ok(result);
        }
        let result = match result {
            Ok(output) => DB::commit(db, session).await.step(T::STEP).map(|()| output),
            Err(error) => Err(error),
        };
        if result.as_ref().is_err_and(leaves_usable) && DB::roll_back(db, session).await.is_err() {
            held.is_spoiled = true;
        }
        Ok(result)
    }
}

/// Counts how often a transaction was run.
#[derive(Default)]
struct Tries(u32);

impl Tries {
    /// Tells whether the same transaction may be run once more.
    fn again_after(&mut self, error: &Error) -> bool {
        let Error::Store { source, .. } = error else {
            return false;
        };
        self.0 += 1;
        source.kind() == DbErrorKind::Contended && self.0 < MAX_TRIES
    }

    async fn rest(&self) {
        let most = 2_u64 << self.0.min(7);
        tokio::time::sleep(Duration::from_millis(fastrand::u64(1..=most))).await;
    }
}

/// Tells whether a connection can be used again after an error.
fn leaves_usable(error: &Error) -> bool {
    match error {
        Error::Store { source, .. } => {
            !matches!(source, DbError::TooSlow(_)) && source.kind() != DbErrorKind::Unavailable
        }
        _ => !was_given_up(error),
    }
}

/// Tells whether a statement may still run.
fn was_given_up(error: &Error) -> bool {
    let (Error::Effect { failure, .. } | Error::Together { failure, .. }) = error else {
        return matches!(
            error,
            Error::Store {
                source: DbError::TooSlow(_),
                ..
            }
        );
    };
    failure.reason == crate::model::reason::Reason::EffectTimeout
}
