//! Runs a user's query whose result is secret. It cannot write, and has a deadline.
//!
//! A database quotes values in its messages, as in
//! `invalid input syntax for type integer: "whsec_…"`. So the message of an error never leaves this
//! module. A [`QueryFailure`] has only its code.

use std::fmt;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, TryStreamExt as _};
use sekali_model::error::seconds;
use sqlx::mysql::{MySqlDatabaseError, MySqlRow};
use sqlx::{AssertSqlSafe, Executor, Row as _};

use crate::boxed::BoxedTransaction;
use crate::conn::Conn;
use crate::error::{DbError, DbErrorKind, Error, Result, StepContext as _};
use crate::foreign::{postgres_value, sqlite_value};
use crate::priority::Priority;
use crate::session::CommitMode;
use crate::sql::Sql;
use crate::sqlite::GUARD_STEPS;
use crate::store::{Store, unboxed};
use crate::transaction::Transaction;

/// The values of a row, with `None` for NULL. A value is in its text form, unless it is binary.
pub type BytesRow = Vec<Option<Vec<u8>>>;

/// A user's query without parameters.
#[derive(Clone, Debug)]
pub struct ReadOnlyQuery {
    /// The statement.
    pub sql: Sql,
    /// How long it may run.
    pub within: Duration,
    /// How many rows are read. Any further ones are dropped.
    pub max_rows: usize,
}

/// Why a [`ReadOnlyQuery`] has failed. It is displayed as a phrase that follows the query's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryFailure {
    /// The database is down or cannot be reached.
    Outage,
    /// The query ran longer than this.
    TooSlow(Duration),
    /// The database role lacks a privilege.
    Forbidden {
        /// The database's error code.
        code: String,
        /// The tables that the query seems to read.
        tables: Vec<String>,
    },
    /// The database has refused the query for another reason.
    Refused {
        /// The database's error code.
        code: String,
    },
    /// The text is not one query on this kind of database, or the driver cannot read the result.
    Unreadable,
}

impl Store {
    /// Runs a query on a connection that serves only such queries.
    /// It neither waits for a worker nor delays admission.
    pub async fn query_read_only(
        &self,
        query: &ReadOnlyQuery,
    ) -> Result<Vec<BytesRow>, QueryFailure> {
        let boxed = BoxedTransaction::new(RunReadOnlyQuery(query.clone()));
        self.run_boxed(boxed, Priority::ReadOnlyQuery, CommitMode::Autocommit)
            .await
            .map(unboxed)
            .map_err(|error| QueryFailure::of(&error, query))
    }
}

struct RunReadOnlyQuery(ReadOnlyQuery);

impl Transaction for RunReadOnlyQuery {
    type Output = Vec<BytesRow>;
    const STEP: &'static str = "read secrets";

    fn within(&self) -> Duration {
        self.0.within
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<BytesRow>> {
        self.0.rows(conn).await.step(Self::STEP)
    }
}

impl ReadOnlyQuery {
    async fn rows(&self, conn: &mut Conn<'_>) -> Result<Vec<BytesRow>, DbError> {
        // The text may have a second statement in this database's syntax, which could allow writes
        // again.
        if self.sql.problem(conn).is_some() {
            return Err(DbError::OtherStore);
        }

        // Only these queries use the session, so it may stay read-only. Behind a pooler, other
        // clients use it after this transaction. PostgreSQL's notices are turned off, because the
        // driver logs them, and a function may quote a secret in one.
        match conn {
            Conn::Sqlite { db, .. } => self.sqlite_rows(db),
            Conn::Postgres { db, wire, .. } => {
                let read_only = if wire.is_behind_pooler() {
                    "set local transaction_read_only = on; set local client_min_messages = error"
                } else {
                    "set default_transaction_read_only = on; set client_min_messages = error"
                };
                self.server_rows::<sqlx::Postgres>(db, read_only, postgres_value)
                    .await
            }
            Conn::MySql { db, .. } => {
                let value = |row: &MySqlRow, index| row.try_get_unchecked(index);
                self.server_rows::<sqlx::MySql>(db, "set session transaction read only", value)
                    .await
            }
        }
    }

    async fn server_rows<DB: sqlx::Database>(
        &self,
        db: &mut DB::Connection,
        read_only: &'static str,
        value: impl Fn(&DB::Row, usize) -> sqlx::Result<Option<Vec<u8>>>,
    ) -> Result<Vec<BytesRow>, DbError>
    where
        for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
    {
        db.execute(sqlx::raw_sql(read_only)).await?;

        // A statement that is not prepared returns every type as text.
        let query = sqlx::raw_sql(AssertSqlSafe(self.sql.text().to_owned()));
        let mut result = db.fetch(query).take(self.max_rows);
        let mut rows = Vec::new();
        while let Some(row) = result.try_next().await? {
            let values = (0..row.len()).map(|index| value(&row, index));
            rows.push(values.collect::<sqlx::Result<_>>()?);
        }
        Ok(rows)
    }

    /// Runs the query on a reader's connection, which was opened read-only.
    /// Other reads use it too, so the deadline is removed again.
    fn sqlite_rows(&self, db: &mut rusqlite::Connection) -> Result<Vec<BytesRow>, DbError> {
        let read = |db: &rusqlite::Connection| {
            let mut statement = db.prepare(self.sql.text())?;
            let column_count = statement.column_count();
            let rows = statement.query_map([], |row| {
                (0..column_count)
                    .map(|index| row.get_ref(index).map(sqlite_value))
                    .collect()
            })?;
            rows.take(self.max_rows).collect::<rusqlite::Result<_>>()
        };

        let deadline = Instant::now() + self.within;
        db.progress_handler(GUARD_STEPS, Some(move || Instant::now() >= deadline))?;
        let rows = read(db);
        db.progress_handler(0, None::<fn() -> bool>)?;
        Ok(rows?)
    }
}

/// The codes with which PostgreSQL, MySQL and SQLite refuse a write.
/// Elsewhere they show an outage, such as a failover. Here they mean that the query tries to write.
const READ_ONLY_CODES: [&str; 3] = ["25006", "1792", "8"];
/// MySQL's code for a missing privilege on a function.
const MAY_NOT_EXECUTE: &str = "1370";

impl QueryFailure {
    fn of(error: &Error, query: &ReadOnlyQuery) -> Self {
        let Error::Store { source, .. } = error else {
            return Self::Outage;
        };
        match (source.kind(), code_of(source)) {
            (_, Some(code)) if READ_ONLY_CODES.contains(&&*code) => Self::Refused { code },
            (DbErrorKind::Unavailable, _) => Self::Outage,
            (DbErrorKind::Interrupted, _) => Self::TooSlow(query.within),
            (kind, Some(code)) if kind == DbErrorKind::Forbidden || code == MAY_NOT_EXECUTE => {
                let mut tables = query.sql.likely_tables();
                tables.sort();
                tables.dedup();
                Self::Forbidden { code, tables }
            }
            (_, Some(code)) => Self::Refused { code },
            (_, None) => Self::Unreadable,
        }
    }
}

/// Returns PostgreSQL's SQLSTATE, or the error number of MySQL or SQLite.
fn code_of(error: &DbError) -> Option<String> {
    match error {
        DbError::Sqlite(rusqlite::Error::SqlInputError { error, .. })
        | DbError::Sqlite(rusqlite::Error::SqliteFailure(error, _)) => {
            Some(error.extended_code.to_string())
        }
        DbError::Network(sqlx::Error::Database(error)) => {
            match error.try_downcast_ref::<MySqlDatabaseError>() {
                Some(error) => Some(error.number().to_string()),
                None => error.code().map(Into::into),
            }
        }
        _ => None,
    }
}

/// Explains the most common codes, since the database's own message is not shown.
fn meaning(code: &str) -> &'static str {
    match code {
        "42P01" | "1146" => "a table does not exist",
        "42703" | "1054" => "a column does not exist",
        "42883" | "1305" => "a function does not exist",
        "42601" | "1064" => "its syntax is wrong",
        _ if READ_ONLY_CODES.contains(&code) => "it may not write",
        _ => {
            "the message could quote a secret, so run the query in your database's client to see it"
        }
    }
}

impl fmt::Display for QueryFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Outage => f.write_str("could not run, because the database is unavailable"),
            Self::TooSlow(limit) => write!(f, "ran longer than {}", seconds(*limit)),
            Self::Forbidden { code, tables } => {
                let what = if tables.is_empty() {
                    "its tables".to_owned()
                } else {
                    tables.join(", ")
                };
                write!(
                    f,
                    "failed with the error code {code}: the database role lacks a privilege; \
                     grant select on {what} to it, and execute on any function that the query calls"
                )
            }
            Self::Refused { code } => {
                write!(f, "failed with the error code {code}: {}", meaning(code))
            }
            Self::Unreadable => {
                f.write_str("is not a single query on this database, or its result cannot be read")
            }
        }
    }
}
