//! What slows a busy inbox down on a database server, and is mended there.
//!
//! An inbox changes pages all over its indexes. MySQL and MariaDB have to write each of them out before their redo log comes
//! round to what changed it: with a small log that is several times a minute, and half of the rate after a while. PostgreSQL
//! keeps every version of a row for as long as the oldest transaction may look at it.

use crate::db::{Conn, Transaction};
use crate::model::error::{Result, StepContext as _};

/// Something that slows a busy inbox down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DatabaseWarning {
    /// A setting is smaller than it should be, both in bytes.
    Small {
        /// Its name.
        setting: &'static str,
        /// What it is.
        bytes: u64,
        /// What it should be at least.
        should_be: u64,
    },
    /// Somebody's transaction is open.
    OldTransaction {
        /// For how long, in seconds.
        seconds: u64,
    },
}

/// Looks for what slows a busy inbox down on the server; on SQLite there is nothing.
#[derive(Clone, Copy, Debug)]
pub struct ReadDatabaseWarnings;

/// What the redo log and the pages in memory should have. Measured: a million events about 10,000 entities stay as fast as
/// the first of them.
const ROOMY: u64 = 1 << 30;
/// After how many seconds a transaction is an old one.
const OLD: u64 = 600;

/// The redo log has another name since MySQL 8.0.30, where the older one is still shown.
const SETTINGS: &str = "show global variables where variable_name in \
    ('innodb_buffer_pool_size', 'innodb_log_file_size', 'innodb_redo_log_capacity')";

/// Sessions of other roles are only seen by members of `pg_monitor`.
const OLDEST: &str = "select cast(extract(epoch from clock_timestamp() - min(xact_start)) as bigint) from pg_stat_activity \
    where backend_xmin is not null and pid <> pg_backend_pid()";

impl Transaction for ReadDatabaseWarnings {
    type Output = Vec<DatabaseWarning>;
    const STEP: &'static str = "read the server's settings";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<DatabaseWarning>> {
        match conn {
            Conn::Sqlite { .. } => Ok(Vec::new()),
            Conn::Postgres { .. } => {
                let seconds = conn
                    .fetch_one(OLDEST, &[], |row| row.opt_int(0))
                    .await
                    .step(Self::STEP)?
                    .flatten()
                    .unwrap_or(0);
                let seconds = u64::try_from(seconds).unwrap_or(0);
                let old = (seconds >= OLD).then_some(DatabaseWarning::OldTransaction { seconds });
                Ok(old.into_iter().collect())
            }
            Conn::MySql { .. } => {
                let settings = conn.fetch(SETTINGS, &[], |row| Ok((row.text(0)?, row.text(1)?)));
                Ok(small(&settings.await.step(Self::STEP)?))
            }
        }
    }
}

fn small(settings: &[(String, String)]) -> Vec<DatabaseWarning> {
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
        let bytes = bytes.filter(|bytes| *bytes < ROOMY)?;
        Some(DatabaseWarning::Small {
            setting,
            bytes,
            should_be: ROOMY,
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
        let found = small(&settings.collect::<Vec<_>>());
        let name = |strain| match strain {
            DatabaseWarning::Small { setting, .. } => setting,
            DatabaseWarning::OldTransaction { .. } => unreachable!("it is no setting"),
        };
        found.into_iter().map(name).collect()
    }

    #[test]
    fn the_redo_log_is_judged_by_the_name_that_counts() {
        let pool = ("innodb_buffer_pool_size", "1073741824");
        let old = ("innodb_log_file_size", "100663296");
        assert_eq!(names(&[pool, old]), ["innodb_log_file_size"]);
        let new = ("innodb_redo_log_capacity", "2147483648");
        assert!(names(&[pool, old, new]).is_empty());
        let small = ("innodb_buffer_pool_size", "134217728");
        assert_eq!(names(&[small, new]), ["innodb_buffer_pool_size"]);
    }
}
