//! One connection type for all databases.
//!
//! Statements use `?` placeholders and run through [`Conn`], so each is written only once. Bulk
//! statements are described in [`super::rows`]. The methods are `async` for the networked
//! databases. On SQLite they never yield, and run on the store's own thread.
//!
//! On MySQL, a transaction can end without an error: a user's statement can commit it, and a
//! cluster can roll it back. A savepoint at the start of the transaction detects both. The module
//! `network::mysql` has the details.
//!
//! The drivers' futures are boxed. They are deeply nested, and the compiler would otherwise search
//! them again for every transaction, to prove that the transaction's future is `Send`.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{FutureExt as _, Stream, TryStreamExt as _};
use sekali_model::clock::Clock;
use sqlx::mysql::{MySqlArguments, MySqlRow};
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use sqlx::{Either, Executor as _, MySql, MySqlConnection, PgConnection, Postgres};

use crate::error::DbError;
use crate::guard::{Interruption, StatementGuard};
use crate::value::Value;

pub(crate) mod dialect;
mod inserted;
mod many;
mod mysql;
mod named_row;
mod postgres;
mod row;
mod state;
pub(crate) mod text_rows;

pub(crate) use mysql::{lacks_savepoint, script};
use named_row::ResultNames;
pub use named_row::{FromColumn, NamedRow};
pub use row::Row;
pub(crate) use state::ConnectionState;

/// A connection inside a transaction.
pub enum Conn<'c> {
    /// SQLite, on the thread that owns the connection.
    Sqlite {
        /// The connection.
        db: &'c mut rusqlite::Connection,
        /// The clock that serves as the database's clock.
        clock: &'c Clock,
        /// Interrupts statements that run too long.
        guard: &'c Arc<StatementGuard>,
    },
    /// PostgreSQL.
    Postgres {
        /// The connection.
        db: &'c mut PgConnection,
        /// The connection's clock, deadline and session functions.
        wire: ConnectionState<'c>,
        /// The cached column types of the user's tables.
        types: &'c postgres::ColumnTypes,
    },
    /// MySQL or MariaDB.
    MySql {
        /// The connection.
        db: &'c mut MySqlConnection,
        /// The connection's clock and deadline.
        wire: ConnectionState<'c>,
    },
}

pub(crate) use mysql::{PACKET_BYTES, block, literal_rows, push_literal, rendered, run_several};
pub(crate) use postgres::ColumnTypes;

/// The result of a query.
#[derive(Debug)]
pub struct QueryOutput<R> {
    /// The number of changed rows. MySQL counts matched rows.
    pub changed: u64,
    /// The returned rows.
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
    /// Runs a sqlx query. Fails unless the store is PostgreSQL.
    ///
    /// The connection itself is not exposed, because a sqlx transaction on it would commit the
    /// store's transaction.
    pub async fn postgres(
        &mut self,
        query: Query<'_, Postgres, PgArguments>,
    ) -> Result<QueryOutput<PgRow>, DbError> {
        let Self::Postgres { db, wire, .. } = self else {
            return Err(DbError::OtherStore);
        };
        wire.within(collect_output(db.fetch_many(query), |end| {
            end.rows_affected()
        }))
        .await
    }

    /// Runs a sqlx query. Fails unless the store is MySQL or MariaDB. See [`Self::postgres`].
    pub async fn mysql(
        &mut self,
        query: Query<'_, MySql, MySqlArguments>,
    ) -> Result<QueryOutput<MySqlRow>, DbError> {
        let Self::MySql { db, wire } = self else {
            return Err(DbError::OtherStore);
        };
        wire.within(collect_output(db.fetch_many(query), |end| {
            end.rows_affected()
        }))
        .await
    }

    /// Returns the connection if the store is SQLite.
    pub fn sqlite(&mut self) -> Option<&mut rusqlite::Connection> {
        match self {
            Self::Sqlite { db, .. } => Some(db),
            Self::Postgres { .. } | Self::MySql { .. } => None,
        }
    }

    /// Returns the database's time in milliseconds UTC. In a write transaction on a server, this is
    /// the time at which the transaction began. SQLite uses the process's clock.
    pub async fn now_ms(&mut self) -> Result<i64, DbError> {
        let (wire, sql) = match self {
            Self::Sqlite { clock, .. } => return Ok(clock.now_ms()),
            Self::Postgres { wire, .. } => (wire, postgres::NOW),
            Self::MySql { wire, .. } => (wire, mysql::NOW),
        };

        match (wire.clock, wire.now) {
            (Clock::Manual(_), _) => Ok(wire.clock.now_ms()),
            (Clock::System, Some(now)) => Ok(now),
            (Clock::System, None) => self.query_value(sql, &[]).await?.ok_or(DbError::Gone),
        }
    }

    /// Returns the query for the server's time, or `None` for SQLite and for a manual clock.
    pub fn clock_query(&self) -> Option<&'static str> {
        match self {
            _ if self.manual_time().is_some() => None,
            Self::Sqlite { .. } => None,
            Self::Postgres { .. } => Some(postgres::NOW),
            Self::MySql { .. } => Some(mysql::NOW),
        }
    }

    /// Returns the time of the manual clock, if a test uses one.
    pub fn manual_time(&self) -> Option<i64> {
        let clock = match self {
            Self::Sqlite { clock, .. } => clock,
            Self::Postgres { wire, .. } | Self::MySql { wire, .. } => wire.clock,
        };
        matches!(clock, Clock::Manual(_)).then(|| clock.now_ms())
    }

    /// Returns the id of the oldest open write transaction. Only PostgreSQL reports it.
    pub async fn oldest_transaction(&mut self) -> Result<Option<i64>, DbError> {
        self.fetch_transaction_id(postgres::OLDEST_TRANSACTION_ID)
            .await
    }

    /// Returns a transaction id higher than all earlier ones. Only PostgreSQL reports it.
    pub async fn next_transaction(&mut self) -> Result<Option<i64>, DbError> {
        self.fetch_transaction_id(postgres::NEXT_TRANSACTION_ID)
            .await
    }

    async fn fetch_transaction_id(&mut self, sql: &str) -> Result<Option<i64>, DbError> {
        match self {
            Self::Postgres { .. } => self.query_value(sql, &[]).await,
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
        let mut found = Vec::new();
        let mut keep = |row: &Row<'_>| {
            found.push(map(row)?);
            Ok(())
        };
        self.visit_rows(sql, values, &mut keep).await?;
        Ok(found)
    }

    /// Runs a query and calls `visit` with each row.
    /// This function is not generic, so all queries share its code.
    async fn visit_rows(
        &mut self,
        sql: &str,
        values: &[Value<'_>],
        visit: &mut (dyn FnMut(&Row<'_>) -> Result<(), DbError> + Send),
    ) -> Result<(), DbError> {
        match self {
            Self::Sqlite { db, .. } => {
                let mut statement = db.prepare_cached(sql)?;
                let mut rows = statement.query(rusqlite::params_from_iter(values))?;
                while let Some(row) = rows.next()? {
                    visit(&Row::Sqlite(row))?;
                }
                Ok(())
            }
            Self::Postgres { db, wire, .. } => {
                let rows = wire.within(postgres::fetch(db, sql, values)).await?;
                rows.iter()
                    .try_for_each(|row| visit(&Row::Postgres(row, 0)))
            }
            Self::MySql { db, wire } => {
                let rows = wire.within(mysql::fetch(db, sql, values)).await?;
                rows.iter().try_for_each(|row| visit(&Row::MySql(row, 0)))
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

    /// Runs a query and maps its rows, which are read by name.
    pub async fn query<T: Send>(
        &mut self,
        sql: &str,
        values: &[Value<'_>],
        mut map: impl FnMut(&NamedRow<'_>) -> Result<T, DbError> + Send,
    ) -> Result<Vec<T>, DbError> {
        let mut names = ResultNames::default();
        self.fetch(sql, values, |row| map(&names.of(row)?)).await
    }

    /// Runs a query and maps its first row, which is read by name.
    pub async fn query_one<T: Send>(
        &mut self,
        sql: &str,
        values: &[Value<'_>],
        map: impl FnMut(&NamedRow<'_>) -> Result<T, DbError> + Send,
    ) -> Result<Option<T>, DbError> {
        Ok(self.query(sql, values, map).await?.into_iter().next())
    }

    /// Runs a query that has one column, and returns its value in each row.
    /// The column needs no name.
    pub async fn query_column<T: FromColumn + Send>(
        &mut self,
        sql: &str,
        values: &[Value<'_>],
    ) -> Result<Vec<T>, DbError> {
        self.fetch(sql, values, |row| NamedRow::new(row).only())
            .await
    }

    /// Runs a query that has one column, and returns its value in the first row.
    pub async fn query_value<T: FromColumn + Send>(
        &mut self,
        sql: &str,
        values: &[Value<'_>],
    ) -> Result<Option<T>, DbError> {
        Ok(self.query_column(sql, values).await?.into_iter().next())
    }

    /// Runs statements that have no parameters and return no rows.
    pub async fn script(&mut self, sql: &str) -> Result<(), DbError> {
        match self {
            Self::Sqlite { db, .. } => Ok(db.execute_batch(sql)?),
            Self::Postgres { db, .. } => postgres::script(db, sql).boxed().await,
            Self::MySql { db, .. } => mysql::script(db, sql).boxed().await,
        }
    }

    /// Runs statements that create, alter or lock tables.
    /// On MySQL, each of them also commits all earlier work.
    pub async fn change_tables(&mut self, sql: &str) -> Result<(), DbError> {
        if let Self::Postgres { wire, .. } = self
            && let Some(path) = wire.session.and_then(|session| session.search_path.clone())
        {
            // New tables belong in the user's schema, and the statements may set a search path of
            // their own.
            self.script(&path.users_first()).await?;
            self.script(sql).await?;
            return self.script(&path.for_both(&[])).await;
        }

        self.script(sql).await?;
        match self {
            Self::MySql { db, .. } => mysql::script(db, savepoint!()).boxed().await,
            _ => Ok(()),
        }
    }

    /// Sets a savepoint and releases the previous one.
    pub async fn savepoint(&mut self, is_first: bool) -> Result<(), DbError> {
        // MySQL replaces a savepoint of the same name.
        // A release would also drop all later savepoints.
        let sql = if is_first || matches!(self, Self::MySql { .. }) {
            "savepoint sekali_part"
        } else {
            "release savepoint sekali_part; savepoint sekali_part"
        };
        self.script(sql).await
    }

    /// Rolls back to the last savepoint. Fails if the work before the savepoint is lost too.
    pub async fn roll_back_to_savepoint(&mut self) -> Result<(), DbError> {
        self.script("rollback to savepoint sekali_part").await?;
        self.expect_open().await
    }

    /// Fails if the transaction has ended early.
    /// On MySQL, a user's statement can commit it, which removes its savepoint.
    pub(crate) async fn expect_open(&mut self) -> Result<(), DbError> {
        const RENEW_SAVEPOINT: &str = concat!("release ", savepoint!(), "; ", savepoint!());
        let Self::MySql { db, .. } = self else {
            return Ok(());
        };

        match mysql::script(db, RENEW_SAVEPOINT).boxed().await {
            Err(error) if lacks_savepoint(&error) => Err(DbError::Committed),
            result => result,
        }
    }

    /// Checks a statement against the schema without running it.
    pub async fn check(&mut self, sql: &str) -> Result<(), DbError> {
        match self {
            Self::Sqlite { db, .. } => {
                db.prepare(sql)?;
                Ok(())
            }
            Self::Postgres { db, .. } => postgres::check(db, sql).boxed().await,
            Self::MySql { db, .. } => mysql::check(db, sql).boxed().await,
        }
    }

    /// Interrupts the following statements after `timeout`. SQLite has only one writer, so it also
    /// interrupts them after `give_way_after` if deliveries are waiting.
    pub fn guard(&mut self, timeout: Duration, give_way_after: Duration) {
        let now = Instant::now();
        match self {
            Self::Sqlite { guard, .. } => guard.arm(now + timeout, now + give_way_after),
            Self::Postgres { wire, .. } | Self::MySql { wire, .. } => {
                wire.deadline = Some(now + timeout);
            }
        }
    }

    /// Removes the limits of [`Self::guard`]. Returns the reason if SQLite interrupted a statement.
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

/// Collects a query's rows and its count of changed rows.
async fn collect_output<E, R>(
    items: impl Stream<Item = sqlx::Result<Either<E, R>>> + Send,
    changed: fn(&E) -> u64,
) -> Result<QueryOutput<R>, DbError> {
    let mut output = QueryOutput::default();
    let mut items = pin!(items);
    while let Some(item) = items.try_next().await? {
        match item {
            Either::Left(end) => output.changed += changed(&end),
            Either::Right(row) => output.rows.push(row),
        }
    }
    Ok(output)
}
