//! What a database said, and what that means for whoever ran the statement.

use std::fmt;
use std::time::Duration;

use sqlx::postgres::{PgDatabaseError, PgErrorPosition};

/// What the database said.
#[derive(Debug)]
pub enum DbError {
    /// Comes from SQLite.
    Sqlite(rusqlite::Error),
    /// Comes from PostgreSQL or MySQL, or from the way there.
    Network(sqlx::Error),
    /// Says that a statement ran longer than it may and was given up.
    TooSlow(Duration),
    /// Says that a user's table has no such column, or is not there.
    NoColumn {
        /// The table.
        table: String,
        /// The column.
        column: String,
    },
    /// Says that a number would lose digits on its way into SQLite.
    Rounded {
        /// The number.
        number: String,
        /// What would round it.
        place: String,
    },
    /// Says that a transaction was not the one any more that was begun: what was done after that was undone as well.
    Broken,
    /// Says that a user's own statement ended the transaction that it is a part of.
    Committed,
    /// Says that a query is for another kind of database than the store's.
    OtherStore,
    /// Says that a row that has to be there is not.
    Gone,
}

/// What a database error means for whoever ran the statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DbErrorKind {
    /// The row itself is refused; trying again cannot help.
    Constraint,
    /// A number does not fit where it is to be written; trying again cannot help.
    OutOfRange,
    /// The statement was interrupted because it ran too long.
    Interrupted,
    /// Another transaction was in the way; the same again will do.
    Contended,
    /// The database cannot work now, or its answer never came: nothing else will go better than this.
    Unavailable,
    /// The role may not do that: another one has to, or it has to be given the right.
    Forbidden,
    /// Anything else: trying again may help.
    Other,
}

impl DbErrorKind {
    /// Tells whether it is about the row, which nothing makes better.
    pub fn refuses_row(self) -> bool {
        matches!(self, Self::Constraint | Self::OutOfRange)
    }
}

impl From<rusqlite::Error> for DbError {
    fn from(error: rusqlite::Error) -> Self {
        Self::Sqlite(error)
    }
}

impl From<sqlx::Error> for DbError {
    fn from(error: sqlx::Error) -> Self {
        Self::Network(error)
    }
}

fn from_postgres(error: &sqlx::Error) -> Option<&PgDatabaseError> {
    error.as_database_error()?.try_downcast_ref()
}

impl fmt::Display for DbError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sqlite(error) => error.fmt(f),
            // The driver appends a line of PostgreSQL's own source code, which readers take for a line of their SQL.
            Self::Network(error) => match from_postgres(error) {
                Some(error) => write!(f, "error returned from database: {}", error.message()),
                None => error.fmt(f),
            },
            Self::TooSlow(limit) => write!(f, "the statement ran longer than {}", super::seconds(*limit)),
            Self::NoColumn { table, column } => write!(f, "there is no column {column} in a table {table}"),
            Self::Rounded { number, place } => {
                write!(f, "{place} would round {number}: SQLite keeps 15 digits of a number; keep it as text")
            }
            Self::Broken => f.write_str("the database gave the transaction up before its end"),
            Self::Committed => f.write_str(
                "a statement committed: it may not, and neither may what it calls, nor may it change or lock tables",
            ),
            Self::OtherStore => f.write_str("the query is for another database than the store's"),
            Self::Gone => f.write_str("the database gave no answer where it has to"),
        }
    }
}

impl std::error::Error for DbError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Sqlite(error) => error.source(),
            // A server's own error would only repeat the message.
            Self::Network(error) if error.as_database_error().is_none() => error.source(),
            _ => None,
        }
    }
}

impl DbError {
    /// Returns the line of `sql` that caused the error, if the database names a position. `sql` is the text that was run.
    pub fn line_in(&self, sql: &str) -> Option<usize> {
        let Self::Network(error) = self else {
            return None;
        };
        let PgErrorPosition::Original(position) = from_postgres(error)?.position()? else {
            return None;
        };
        Some(
            1 + sql
                .chars()
                .take(position)
                .filter(|character| *character == '\n')
                .count(),
        )
    }

    /// Returns whether a foreign key refused the write: the parent is missing, or children still refer to the row.
    pub(crate) fn violates_foreign_key(&self) -> bool {
        match self {
            // `on delete restrict` has the code of a trigger, but the same message.
            Self::Sqlite(rusqlite::Error::SqliteFailure(_, Some(message))) => {
                message == "FOREIGN KEY constraint failed"
            }
            // PostgreSQL 18 has a code of its own for `restrict`.
            Self::Network(sqlx::Error::Database(error)) => {
                error.is_foreign_key_violation() || error.code().is_some_and(|code| code == "23001")
            }
            _ => false,
        }
    }

    /// Returns whether a `not null` column got no value.
    pub(crate) fn violates_not_null(&self) -> bool {
        match self {
            Self::Sqlite(rusqlite::Error::SqliteFailure(error, _)) => {
                error.extended_code == rusqlite::ffi::SQLITE_CONSTRAINT_NOTNULL
            }
            Self::Network(sqlx::Error::Database(error)) => {
                error.kind() == sqlx::error::ErrorKind::NotNullViolation
            }
            _ => false,
        }
    }

    /// Returns whether a constraint that is checked at the commit can cause this error. SQLite defers only foreign keys.
    pub(crate) fn may_be_deferred_constraint(&self) -> bool {
        match self {
            Self::Network(error) => from_postgres(error).is_some() && self.kind().refuses_row(),
            _ => self.violates_foreign_key(),
        }
    }

    /// Returns whether a column's type refused a value, and not a constraint or a trigger.
    pub(crate) fn is_about_value(&self) -> bool {
        match self {
            Self::Rounded { .. } => true,
            Self::Sqlite(rusqlite::Error::SqliteFailure(error, _)) => matches!(
                error.extended_code,
                rusqlite::ffi::SQLITE_MISMATCH | rusqlite::ffi::SQLITE_CONSTRAINT_DATATYPE
            ),
            Self::Network(sqlx::Error::Database(error)) => {
                error.code().is_some_and(|code| code.starts_with("22"))
                    || error
                        .try_downcast_ref::<sqlx::mysql::MySqlDatabaseError>()
                        .is_some_and(|error| matches!(error.number(), 1265 | 1366))
            }
            _ => false,
        }
    }

    /// Tells what the error means.
    pub fn kind(&self) -> DbErrorKind {
        match self {
            Self::Sqlite(error) => of_sqlite(error),
            Self::Network(sqlx::Error::Database(error)) => {
                match error.try_downcast_ref::<sqlx::mysql::MySqlDatabaseError>() {
                    Some(error) => of_mysql(error.number(), error.code().unwrap_or_default()),
                    None => of_postgres(&error.code().unwrap_or_default()),
                }
            }
            Self::Network(error) => of_driver(error),
            Self::Rounded { .. } => DbErrorKind::OutOfRange,
            Self::TooSlow(_) => DbErrorKind::Interrupted,
            Self::Broken => DbErrorKind::Contended,
            Self::Committed => DbErrorKind::Constraint,
            Self::NoColumn { .. } | Self::OtherStore | Self::Gone => DbErrorKind::Other,
        }
    }
}

fn of_sqlite(error: &rusqlite::Error) -> DbErrorKind {
    use rusqlite::ErrorCode as Code;
    match error.sqlite_error_code() {
        Some(Code::ConstraintViolation | Code::TypeMismatch | Code::TooBig) => {
            DbErrorKind::Constraint
        }
        Some(Code::OperationInterrupted) => DbErrorKind::Interrupted,
        Some(
            Code::DatabaseBusy
            | Code::DiskFull
            | Code::ReadOnly
            | Code::CannotOpen
            | Code::SystemIoFailure
            | Code::DatabaseCorrupt
            | Code::NotADatabase,
        ) => DbErrorKind::Unavailable,
        _ => DbErrorKind::Other,
    }
}

/// Reads what is not the word of a server: the way there, or the driver.
fn of_driver(error: &sqlx::Error) -> DbErrorKind {
    use sqlx::Error as E;
    match error {
        E::Io(_)
        | E::Tls(_)
        | E::Protocol(_)
        | E::PoolTimedOut
        | E::PoolClosed
        | E::WorkerCrashed
        | E::Configuration(_)
        | E::BeginFailed => DbErrorKind::Unavailable,
        _ => DbErrorKind::Other,
    }
}

/// Reads an SQLSTATE: classes 22 and 23 are data and integrity, 40 a transaction that was rolled back.
fn of_postgres(code: &str) -> DbErrorKind {
    match code {
        // Serialization, a deadlock, a lock that was waited for too long.
        "40001" | "40P01" | "55P03" => DbErrorKind::Contended,
        "57014" => DbErrorKind::Interrupted,
        "22003" => DbErrorKind::OutOfRange,
        "42501" => DbErrorKind::Forbidden,
        // A standby, or a transaction that may only read.
        "25006" => DbErrorKind::Unavailable,
        // Raised by a trigger or a function of the user's, which refuses the row.
        "P0001" => DbErrorKind::Constraint,
        _ => match code.get(..2) {
            Some("22" | "23") => DbErrorKind::Constraint,
            // The connection, authentication, resources (also the disk), an operator, the system, the transaction that a
            // time-out has ended.
            Some("08" | "28" | "53" | "57" | "58" | "25") => DbErrorKind::Unavailable,
            _ => DbErrorKind::Other,
        },
    }
}

fn of_mysql(number: u16, state: &str) -> DbErrorKind {
    match number {
        // A deadlock, a lock that was waited for too long, a certification that failed on another node.
        1213 | 1205 | 1020 => DbErrorKind::Contended,
        // Interrupted, and the two names of the time limit.
        1317 | 3024 | 1969 => DbErrorKind::Interrupted,
        // No connection left, no right to come in, shutting down, killed, no disk or no memory left, read-only, a node of a
        // cluster that is not ready.
        1040 | 1203 | 1045 | 1053 | 1927 | 1021 | 1026 | 1037 | 1041 | 1114 | 1290 | 1792
        | 1836 | 1047 | 4031 => DbErrorKind::Unavailable,
        // No right to the database, the table, its column, or an administrator's right.
        1044 | 1142 | 1143 | 1227 => DbErrorKind::Forbidden,
        // Raised by a trigger of the user's, which refuses the row.
        1644 => DbErrorKind::Constraint,
        1264 | 1690 => DbErrorKind::OutOfRange,
        // Values that do not fit their column, and checks.
        // Collations that cannot be compared: the text has a character that the column's character set does not know.
        1267 | 1270 | 1271 | 1048 | 1265 | 1292 | 1364 | 1366 | 1406 | 3819 | 4025 => {
            DbErrorKind::Constraint
        }
        _ if state.starts_with("22") || state.starts_with("23") => DbErrorKind::Constraint,
        _ => DbErrorKind::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_have_a_meaning() {
        assert_eq!(of_postgres("40P01"), DbErrorKind::Contended);
        assert_eq!(of_postgres("55P03"), DbErrorKind::Contended);
        assert_eq!(of_postgres("23505"), DbErrorKind::Constraint);
        assert_eq!(of_postgres("22P02"), DbErrorKind::Constraint);
        assert_eq!(of_postgres("22003"), DbErrorKind::OutOfRange);
        assert_eq!(of_postgres("57014"), DbErrorKind::Interrupted);
        assert_eq!(of_postgres("53300"), DbErrorKind::Unavailable);
        assert_eq!(of_postgres("42501"), DbErrorKind::Forbidden);
        assert_eq!(of_postgres("42P01"), DbErrorKind::Other);
        assert_eq!(of_mysql(1213, "40001"), DbErrorKind::Contended);
        assert_eq!(of_mysql(1264, "22003"), DbErrorKind::OutOfRange);
        assert_eq!(of_mysql(1062, "23000"), DbErrorKind::Constraint);
        assert_eq!(of_mysql(1366, "HY000"), DbErrorKind::Constraint);
        assert_eq!(of_mysql(1267, "HY000"), DbErrorKind::Constraint);
        assert_eq!(of_mysql(1290, "HY000"), DbErrorKind::Unavailable);
        assert_eq!(of_mysql(1142, "42000"), DbErrorKind::Forbidden);
        assert_eq!(of_mysql(1146, "42S02"), DbErrorKind::Other);
    }
}
