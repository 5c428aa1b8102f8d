//! Database errors and their classification.

use std::fmt;
use std::time::Duration;

use sekali_model::error::seconds;
use sqlx::postgres::{PgDatabaseError, PgErrorPosition};

/// An error from a database or its driver.
#[derive(Debug)]
pub enum DbError {
    /// An error from SQLite.
    Sqlite(rusqlite::Error),
    /// An error from PostgreSQL or MySQL, or from the connection.
    Network(sqlx::Error),
    /// A statement exceeded this timeout and was abandoned.
    TooSlow(Duration),
    /// A user's table or its column does not exist.
    NoColumn {
        /// The table.
        table: String,
        /// The column.
        column: String,
    },
    /// A number would lose digits in SQLite.
    Rounded {
        /// The number.
        number: String,
        /// What would round it.
        place: String,
    },
    /// The database ended the transaction early. Any work after that point was rolled back too.
    Broken,
    /// A user's statement committed the surrounding transaction.
    Committed,
    /// A query is for a different kind of database than the store.
    OtherStore,
    /// A required row is missing.
    Gone,
    /// A stored order of events cannot be decoded. The text says how to repair it.
    UndecodableOrder(String),
}

/// The class of a database error, which determines whether to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DbErrorKind {
    /// The database refuses the row. A retry cannot help.
    Constraint,
    /// A number does not fit its column. A retry cannot help.
    OutOfRange,
    /// The statement was interrupted because it ran too long.
    Interrupted,
    /// The transaction conflicted with another one and can be retried as it is.
    Contended,
    /// The database cannot work or did not answer. Other statements will fail too.
    Unavailable,
    /// The database role lacks a privilege.
    Forbidden,
    /// Any other error. A retry may help.
    Other,
}

impl DbErrorKind {
    /// Returns whether the row itself is at fault, so that a retry cannot help.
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
            Self::UndecodableOrder(problem) => f.write_str(problem),
            // The driver would append a line number of PostgreSQL's source code, which users
            // mistake for a line of their SQL.
            Self::Network(error) => match from_postgres(error) {
                Some(error) => write!(f, "error returned from database: {}", error.message()),
                None => error.fmt(f),
            },
            Self::TooSlow(limit) => write!(f, "the statement ran longer than {}", seconds(*limit)),
            Self::NoColumn { table, column } => {
                write!(f, "there is no column {column} in table {table}")
            }
            Self::Rounded { number, place } => {
                write!(
                    f,
                    "{place} would round {number}: SQLite keeps 15 digits of a number; \
                     keep it as text"
                )
            }
            Self::Broken => f.write_str("the database aborted the transaction"),
            Self::Committed => f.write_str(
                "a statement committed the transaction; effects and the procedures they call \
                 must not commit, alter tables or lock tables",
            ),
            Self::OtherStore => {
                f.write_str("the query is for a different kind of database than the configured one")
            }
            Self::Gone => f.write_str("the database did not return an expected row"),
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
    /// Returns the line of `sql` that caused the error, if the database names a position.
    /// `sql` is the text that was run.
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

    /// Returns whether a foreign key refused the write: the parent is missing, or children still
    /// refer to the row.
    pub fn violates_foreign_key(&self) -> bool {
        match self {
            // `on delete restrict` fails with a trigger's error code, so only the message
            // identifies every case.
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

    /// Returns whether a unique index refused the write.
    pub fn violates_unique(&self) -> bool {
        use rusqlite::ffi::{SQLITE_CONSTRAINT_PRIMARYKEY, SQLITE_CONSTRAINT_UNIQUE};
        match self {
            Self::Sqlite(rusqlite::Error::SqliteFailure(error, _)) => {
                matches!(
                    error.extended_code.get(),
                    SQLITE_CONSTRAINT_UNIQUE | SQLITE_CONSTRAINT_PRIMARYKEY
                )
            }
            Self::Network(sqlx::Error::Database(error)) => error.is_unique_violation(),
            _ => false,
        }
    }

    /// Returns whether a `not null` column got no value.
    pub fn violates_not_null(&self) -> bool {
        match self {
            Self::Sqlite(rusqlite::Error::SqliteFailure(error, _)) => {
                error.extended_code.get() == rusqlite::ffi::SQLITE_CONSTRAINT_NOTNULL
            }
            Self::Network(sqlx::Error::Database(error)) => {
                error.kind() == sqlx::error::ErrorKind::NotNullViolation
            }
            _ => false,
        }
    }

    /// Returns whether a constraint that is checked at the commit can cause this error.
    /// SQLite defers only foreign keys.
    pub fn may_be_deferred_constraint(&self) -> bool {
        match self {
            Self::Network(error) => from_postgres(error).is_some() && self.kind().refuses_row(),
            _ => self.violates_foreign_key(),
        }
    }

    /// Returns whether a column's type refused a value.
    /// A refusal by a constraint or a trigger does not count.
    pub fn is_about_value(&self) -> bool {
        match self {
            Self::Rounded { .. } => true,
            Self::Sqlite(rusqlite::Error::SqliteFailure(error, _)) => matches!(
                error.extended_code.get(),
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

    /// Returns whether the server ended a statement because it had waited too long for a lock.
    pub(crate) fn is_lock_timeout(&self) -> bool {
        let Self::Network(sqlx::Error::Database(error)) = self else {
            return false;
        };
        match error.try_downcast_ref::<sqlx::mysql::MySqlDatabaseError>() {
            Some(error) => error.number() == 1205,
            None => error.code().is_some_and(|code| code == "55P03"),
        }
    }

    /// Classifies the error.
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
            Self::NoColumn { .. } | Self::OtherStore | Self::UndecodableOrder(_) | Self::Gone => {
                DbErrorKind::Other
            }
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

/// Classifies an error of the connection or the driver.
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

/// Classifies an SQLSTATE. Class 22 is data, 23 is integrity and 40 is transaction rollback.
fn of_postgres(code: &str) -> DbErrorKind {
    match code {
        // Serialization failure, deadlock, lock timeout.
        "40001" | "40P01" | "55P03" => DbErrorKind::Contended,
        "57014" => DbErrorKind::Interrupted,
        "22003" => DbErrorKind::OutOfRange,
        "42501" => DbErrorKind::Forbidden,
        // A standby, or a read-only transaction.
        "25006" => DbErrorKind::Unavailable,
        // A user's trigger or function refused the row.
        "P0001" => DbErrorKind::Constraint,
        _ => match code.get(..2) {
            Some("22" | "23") => DbErrorKind::Constraint,
            // Connection, authentication, resources (including disk), operator intervention, system
            // error, and a transaction ended by a timeout.
            Some("08" | "28" | "53" | "57" | "58" | "25") => DbErrorKind::Unavailable,
            _ => DbErrorKind::Other,
        },
    }
}

fn of_mysql(number: u16, state: &str) -> DbErrorKind {
    match number {
        // Deadlock, lock timeout, failed certification in a cluster.
        1213 | 1205 | 1020 => DbErrorKind::Contended,
        // Interrupted, and the statement timeouts of MySQL and MariaDB.
        1317 | 3024 | 1969 => DbErrorKind::Interrupted,
        // Too many connections, access denied, shutting down, killed, out of disk or memory,
        // read-only, cluster node not ready.
        1040 | 1203 | 1045 | 1053 | 1927 | 1021 | 1026 | 1037 | 1041 | 1114 | 1290 | 1792
        | 1836 | 1047 | 4031 => DbErrorKind::Unavailable,
        // Missing privilege on the database, table or column, or a missing administrative
        // privilege.
        1044 | 1142 | 1143 | 1227 => DbErrorKind::Forbidden,
        // A user's trigger refused the row.
        1644 => DbErrorKind::Constraint,
        1264 | 1690 => DbErrorKind::OutOfRange,
        // Values that do not fit their column, and check constraints. An illegal mix of collations
        // means that the text has a character outside the column's character set.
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
