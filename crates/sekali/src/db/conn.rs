//! One connection over the databases: with its parts, the only file that names a driver.
//!
//! Statements are written with `?` and run through [`Conn`], so that each stands in the code once; those about many rows
//! are described in [`super::rows`]. The functions are `async` because a networked database waits; SQLite's part never
//! does, and runs on the store's own thread.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{Stream, TryStreamExt as _};
use sqlx::mysql::{MySqlArguments, MySqlRow};
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use sqlx::{Either, Executor as _, MySql, MySqlConnection, PgConnection, Postgres};

use super::guard::{Interruption, StatementGuard};
use crate::model::clock::Clock;
use crate::model::error::DbError;

mod dialect;
mod many;
mod mysql;
mod postgres;
mod row;
mod state;
mod value;

pub(super) use mysql::{lacks_savepoint, script};
pub use row::Row;
pub(super) use state::ConnectionState;
pub use value::Value;

/// A connection inside a transaction.
pub enum Conn<'c> {
    /// SQLite, on the thread that owns the connection.
    Sqlite {
        /// The connection.
        db: &'c mut rusqlite::Connection,
        /// The clock that stands for the database's.
        clock: &'c Clock,
        /// What interrupts a statement that runs too long.
        guard: &'c Arc<StatementGuard>,
    },
    /// PostgreSQL.
    Postgres {
        /// The connection.
        db: &'c mut PgConnection,
        /// What is known about it.
        wire: ConnectionState<'c>,
        /// What the columns of the user's tables are.
        types: &'c postgres::ColumnTypes,
    },
    /// MySQL or MariaDB.
    MySql {
        /// The connection.
        db: &'c mut MySqlConnection,
        /// What is known about it.
        wire: ConnectionState<'c>,
    },
}

pub(super) use mysql::{PACKET, literal_rows, push_literal, rendered, run_several};
pub(super) use postgres::ColumnTypes;

/// What came of a query.
#[derive(Debug)]
pub struct QueryOutput<R> {
    /// How many rows it changed; MySQL tells how many it met.
    pub changed: u64,
    /// The rows that it gave.
    pub rows: Vec<R>,
}

impl<R> Default for QueryOutput<R> {
    fn default() -> Self {
        Self {
            changed: 0,
            rows: Vec::new(),
        }
    }
}

impl Conn<'_> {
    /// Runs a query of sqlx, where the store is PostgreSQL.
    ///
    /// The connection itself is not given away: sqlx would begin and commit on it what is ended here.
    pub async fn postgres(
        &mut self,
        query: Query<'_, Postgres, PgArguments>,
    ) -> Result<QueryOutput<PgRow>, DbError> {
        let Self::Postgres { db, wire, .. } = self else {
            return Err(DbError::OtherStore);
        };
        wire.within(done(db.fetch_many(query), |end| end.rows_affected()))
            .await
    }

    /// Runs a query of sqlx, where the store is MySQL or MariaDB; see [`Self::postgres`].
    pub async fn mysql(
        &mut self,
        query: Query<'_, MySql, MySqlArguments>,
    ) -> Result<QueryOutput<MySqlRow>, DbError> {
        let Self::MySql { db, wire } = self else {
            return Err(DbError::OtherStore);
        };
        wire.within(done(db.fetch_many(query), |end| end.rows_affected()))
            .await
    }

    /// Returns the connection, where the store is SQLite.
    pub fn sqlite(&mut self) -> Option<&mut rusqlite::Connection> {
        match self {
            Self::Sqlite { db, .. } => Some(db),
            Self::Postgres { .. } | Self::MySql { .. } => None,
        }
    }

    /// Returns the database's time in milliseconds UTC, which stands still in a transaction; SQLite has no clock but the
    /// process's.
    pub async fn now_ms(&mut self) -> Result<i64, DbError> {
        let (wire, sql) = match self {
            Self::Sqlite { clock, .. } => return Ok(clock.now_ms()),
            Self::Postgres { wire, .. } => (wire, postgres::NOW),
            Self::MySql { wire, .. } => (wire, mysql::NOW),
        };
        match (wire.clock, wire.now) {
            (Clock::Manual(_), _) => Ok(wire.clock.now_ms()),
            (Clock::System, Some(now)) => Ok(now),
            (Clock::System, None) => self
                .fetch_one(sql, &[], |row| row.int(0))
                .await?
                .ok_or(DbError::Gone),
        }
    }

    /// Returns the query for the time, if the time is the server's.
    pub(crate) fn clock_query(&self) -> Option<&'static str> {
        match self {
            _ if self.set_time().is_some() => None,
            Self::Sqlite { .. } => None,
            Self::Postgres { .. } => Some(postgres::NOW),
            Self::MySql { .. } => Some(mysql::NOW),
        }
    }

    /// Returns the time where a test sets it.
    pub(crate) fn set_time(&self) -> Option<i64> {
        let clock = match self {
            Self::Sqlite { clock, .. } => clock,
            Self::Postgres { wire, .. } | Self::MySql { wire, .. } => wire.clock,
        };
        matches!(clock, Clock::Manual(_)).then(|| clock.now_ms())
    }

    /// Returns the number of the oldest transaction that writes; `None` where the database does not tell.
    pub(crate) async fn oldest_transaction(&mut self) -> Result<Option<i64>, DbError> {
        self.ask_postgres(postgres::OLDEST).await
    }

    /// Returns a number that is above those of all transactions so far; `None` where the database does not tell.
    pub(crate) async fn next_transaction(&mut self) -> Result<Option<i64>, DbError> {
        self.ask_postgres(postgres::NEXT).await
    }

    async fn ask_postgres(&mut self, sql: &str) -> Result<Option<i64>, DbError> {
        match self {
            Self::Postgres { .. } => self.fetch_one(sql, &[], |row| row.int(0)).await,
            Self::Sqlite { .. } | Self::MySql { .. } => Ok(None),
        }
    }

    /// Runs a statement and returns how many rows it changed.
    pub async fn execute(&mut self, sql: &str, values: &[Value<'_>]) -> Result<u64, DbError> {
        match self {
            Self::Sqlite { db, .. } => {
                let changed = db
                    .prepare_cached(sql)?
                    .execute(rusqlite::params_from_iter(values))?;
                Ok(changed as u64)
            }
            Self::Postgres { db, wire, .. } => {
                wire.within(postgres::execute(db, sql, values)).await
            }
            Self::MySql { db, wire } => wire.within(mysql::execute(db, sql, values)).await,
        }
    }

    /// Runs a query and maps its rows.
    pub async fn fetch<T: Send>(
        &mut self,
        sql: &str,
        values: &[Value<'_>],
        mut map: impl FnMut(&Row<'_>) -> Result<T, DbError> + Send,
    ) -> Result<Vec<T>, DbError> {
        match self {
            Self::Sqlite { db, .. } => {
                let mut statement = db.prepare_cached(sql)?;
                let mut rows = statement.query(rusqlite::params_from_iter(values))?;
                let mut found = Vec::new();
                while let Some(row) = rows.next()? {
                    found.push(map(&Row::Sqlite(row))?);
                }
                Ok(found)
            }
            Self::Postgres { db, wire, .. } => {
                let rows = wire.within(postgres::fetch(db, sql, values)).await?;
                rows.iter().map(|row| map(&Row::Postgres(row, 0))).collect()
            }
            Self::MySql { db, wire } => {
                let rows = wire.within(mysql::fetch(db, sql, values)).await?;
                rows.iter().map(|row| map(&Row::MySql(row, 0))).collect()
            }
        }
    }

    /// Runs a query and maps its first row.
    pub async fn fetch_one<T: Send>(
        &mut self,
        sql: &str,
        values: &[Value<'_>],
        map: impl FnMut(&Row<'_>) -> Result<T, DbError> + Send,
    ) -> Result<Option<T>, DbError> {
        Ok(self.fetch(sql, values, map).await?.into_iter().next())
    }

    /// Runs statements that are not bound and give no rows.
    pub async fn script(&mut self, sql: &str) -> Result<(), DbError> {
        match self {
            Self::Sqlite { db, .. } => Ok(db.execute_batch(sql)?),
            Self::Postgres { db, .. } => postgres::script(db, sql).await,
            Self::MySql { db, .. } => mysql::script(db, sql).await,
        }
    }

    /// Runs statements that make, change or lock tables. On MySQL each of them commits, with all that was done before.
    pub async fn change_tables(&mut self, sql: &str) -> Result<(), DbError> {
        self.script(sql).await?;
        match self {
            Self::MySql { db, .. } => mysql::script(db, savepoint!()).await,
            _ => Ok(()),
        }
    }

    /// Begins a part of the transaction that can be undone alone, and keeps the one before it.
    pub(crate) async fn savepoint(&mut self, is_first: bool) -> Result<(), DbError> {
        const BEGIN: &str = "savepoint sekali_part";
        self.script(match (is_first, &self) {
            // MySQL has one of a name at a time, and lets go of later ones with it.
            (true, _) | (_, Self::MySql { .. }) => BEGIN,
            (false, _) => "release savepoint sekali_part; savepoint sekali_part",
        })
        .await
    }

    /// Undoes the last part; fails where what was done before it is gone, too.
    pub(crate) async fn roll_back_to_savepoint(&mut self) -> Result<(), DbError> {
        self.script("rollback to savepoint sekali_part").await?;
        self.expect_open().await
    }

    /// Tells after a user's own statements whether they left the transaction open. MySQL lets them end it.
    pub(super) async fn expect_open(&mut self) -> Result<(), DbError> {
        const AGAIN: &str = concat!("release ", savepoint!(), "; ", savepoint!());
        let Self::MySql { db, .. } = self else {
            return Ok(());
        };
        match mysql::script(db, AGAIN).await {
            Err(error) if lacks_savepoint(&error) => Err(DbError::Committed),
            done => done,
        }
    }

    /// Checks a statement against the schema without running it.
    pub async fn check(&mut self, sql: &str) -> Result<(), DbError> {
        match self {
            Self::Sqlite { db, .. } => {
                db.prepare(sql)?;
                Ok(())
            }
            Self::Postgres { db, .. } => postgres::check(db, sql).await,
            Self::MySql { db, .. } => mysql::check(db, sql).await,
        }
    }

    /// Has the statements that follow interrupted after `timeout`; on SQLite, where there is one writer, also after
    /// `give_way_after` while deliveries wait.
    pub fn guard(&mut self, timeout: Duration, give_way_after: Duration) {
        let now = Instant::now();
        match self {
            Self::Sqlite { guard, .. } => guard.arm(now + timeout, now + give_way_after),
            Self::Postgres { wire, .. } | Self::MySql { wire, .. } => {
                wire.deadline = Some(now + timeout);
            }
        }
    }

    /// Lifts the guard, and tells what it interrupted.
    pub fn unguard(&mut self) -> Option<Interruption> {
        match self {
            Self::Sqlite { guard, .. } => guard.disarm(),
            Self::Postgres { wire, .. } | Self::MySql { wire, .. } => {
                wire.deadline = None;
                None
            }
        }
    }
}

/// Collects what a query gives and changes.
async fn done<E, R>(
    answers: impl Stream<Item = sqlx::Result<Either<E, R>>> + Send,
    changed: fn(&E) -> u64,
) -> Result<QueryOutput<R>, DbError> {
    let (mut done, mut answers) = (QueryOutput::default(), pin!(answers));
    while let Some(answer) = answers.try_next().await? {
        match answer {
            Either::Left(end) => done.changed += changed(&end),
            Either::Right(row) => done.rows.push(row),
        }
    }
    Ok(done)
}
