//! The statements that begin and end a transaction on MySQL and MariaDB.
//!
//! The module `network::mysql` explains them.

use std::time::Duration;

use super::{CommitMode, SessionSettings};

/// Returns the statements that begin a transaction.
///
/// MySQL has no timeout for idle transactions, only `wait_timeout` for idle connections. If that
/// were set for the whole session, the server would close the connection in every pause between
/// deliveries. So it is set only for the duration of a transaction.
pub(crate) fn opening(session: &SessionSettings, mode: CommitMode) -> String {
    let idle = whole_seconds(session.idle);
    match mode {
        CommitMode::Plain if session.server.is_mariadb => "start transaction".to_owned(),
        CommitMode::Plain => format!("set wait_timeout = {idle}; start transaction"),
        CommitMode::Atomic | CommitMode::Autocommit => {
            format!(
                "set autocommit = 0, wait_timeout = {idle}; {}",
                savepoint!()
            )
        }
    }
}

/// Returns the statements that end a transaction with `end`, and undo the settings of [`opening`].
pub(crate) fn closing(session: &SessionSettings, mode: CommitMode, end: &str) -> String {
    match mode {
        CommitMode::Plain if session.server.is_mariadb => end.to_owned(),
        CommitMode::Plain => format!("{end}; set wait_timeout = default"),
        CommitMode::Atomic | CommitMode::Autocommit => {
            format!("{end}; set autocommit = 1, wait_timeout = default")
        }
    }
}

/// Rounds up to whole seconds, with a minimum of one.
pub(crate) fn whole_seconds(span: Duration) -> u64 {
    span.as_millis()
        .div_ceil(1000)
        .max(1)
        .try_into()
        .unwrap_or(u64::MAX)
}
