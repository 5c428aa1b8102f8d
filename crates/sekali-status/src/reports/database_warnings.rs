//! Detects problems on the database server that slow down a busy inbox.
//!
//! An inbox changes pages all over its indexes. MySQL and MariaDB must flush each changed page
//! before the redo log wraps around. With a small log this happens several times a minute and
//! eventually halves throughput. PostgreSQL keeps every row version for as long as the oldest open
//! transaction can see it.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};

/// A database server problem that slows down a busy inbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DatabaseWarning {
    /// A size setting is below the recommended minimum.
    Small {
        /// The setting's name.
        setting: &'static str,
        /// Its current value, in bytes.
        bytes: u64,
        /// The recommended minimum, in bytes.
        should_be: u64,
    },
    /// Another session has a long-running transaction.
    OldTransaction {
        /// The transaction's age, in seconds.
        seconds: u64,
    },
}

/// Checks the database server for problems that slow down a busy inbox. Returns none on SQLite.
#[derive(Clone, Copy, Debug)]
pub struct ReadDatabaseWarnings;

/// Recommended size of the redo log and of the buffer pool.
/// At this size, measured throughput stayed constant over a million events for 10,000 entities.
const RECOMMENDED_BYTES: u64 = 1 << 30;
/// The age at which an open transaction causes a warning.
const OLD_TRANSACTION_SECS: u64 = 600;

/// MySQL 8.0.30 replaced `innodb_log_file_size` with `innodb_redo_log_capacity`, but still shows
/// both.
const SETTINGS: &str = "show global variables where variable_name in \
    ('innodb_buffer_pool_size', 'innodb_log_file_size', 'innodb_redo_log_capacity')";

/// Reads the age of the oldest transaction that blocks vacuum.
/// Sessions of other roles are only seen by members of `pg_monitor`.
///
/// Between two statements at READ COMMITTED, a transaction has no snapshot (`backend_xmin`). If it
/// has written, its own id (`backend_xid`) still blocks vacuum.
const OLDEST: &str = "select cast(extract(epoch from clock_timestamp() - min(xact_start)) as bigint) from pg_stat_activity \
    where (backend_xmin is not null or backend_xid is not null) and pid <> pg_backend_pid()";

impl Transaction for ReadDatabaseWarnings {
    type Output = Vec<DatabaseWarning>;
    const STEP: &'static str = "read the server's settings";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<DatabaseWarning>> {
        match conn {
            Conn::Sqlite { .. } => Ok(Vec::new()),
            Conn::Postgres { .. } => {
                let seconds = conn
                    .query_value::<Option<i64>>(OLDEST, &[])
                    .await
                    .step(Self::STEP)?
                    .flatten()
                    .unwrap_or(0);
                let seconds = u64::try_from(seconds).unwrap_or(0);
                let old = (seconds >= OLD_TRANSACTION_SECS)
                    .then_some(DatabaseWarning::OldTransaction { seconds });
                Ok(old.into_iter().collect())
            }
            Conn::MySql { .. } => {
                let settings = conn.query(SETTINGS, &[], |row| {
                    Ok((row.get("variable_name")?, row.get("value")?))
                });
                Ok(undersized(&settings.await.step(Self::STEP)?))
            }
        }
    }
}

fn undersized(settings: &[(String, String)]) -> Vec<DatabaseWarning> {
    let bytes = |name: &str| {
        settings
            .iter()
            .find(|(setting, _)| setting == name)
            .and_then(|(_, bytes)| bytes.parse::<u64>().ok())
    };
    let log = match bytes("innodb_redo_log_capacity") {
        Some(bytes) => ("innodb_redo_log_capacity", Some(bytes)),
        None => ("innodb_log_file_size", bytes("innodb_log_file_size")),
    };
    let pool = ("innodb_buffer_pool_size", bytes("innodb_buffer_pool_size"));
    let found = [log, pool].into_iter().filter_map(|(setting, bytes)| {
        let bytes = bytes.filter(|bytes| *bytes < RECOMMENDED_BYTES)?;
        Some(DatabaseWarning::Small {
            setting,
            bytes,
            should_be: RECOMMENDED_BYTES,
        })
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(settings: &[(&str, &str)]) -> Vec<&'static str> {
        let settings = settings
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let found = undersized(&settings.collect::<Vec<_>>());
        let name = |warning| match warning {
            DatabaseWarning::Small { setting, .. } => setting,
            DatabaseWarning::OldTransaction { .. } => unreachable!("it is no setting"),
        };
        found.into_iter().map(name).collect()
    }

    #[test]
    fn the_newer_redo_log_setting_takes_precedence() {
        let pool = ("innodb_buffer_pool_size", "1073741824");
        let old = ("innodb_log_file_size", "100663296");
        assert_eq!(names(&[pool, old]), ["innodb_log_file_size"]);
        let new = ("innodb_redo_log_capacity", "2147483648");
        assert!(names(&[pool, old, new]).is_empty());
        let undersized = ("innodb_buffer_pool_size", "134217728");
        assert_eq!(names(&[undersized, new]), ["innodb_buffer_pool_size"]);
    }
}
