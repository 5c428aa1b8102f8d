//! Sends several short statements to MariaDB as one block.
//!
//! The server answers each statement of a packet separately, and each answer wakes the client. A
//! block has only one answer. Like a packet, a block stops at the first error and undoes only the
//! statement that failed.

use sqlx::{AssertSqlSafe, MySqlConnection, Row as _};

use crate::conn::state::ConnectionState;
use crate::error::DbError;

/// The largest size of a block. The server keeps a block's whole text and all its parsed statements
/// in memory. For a large batch, that costs more than the few answers that a block saves.
const MAX_BYTES: usize = 32 * 1024;

/// Returns whether statements should run as a block.
/// They never do in a cluster, which may end a transaction between two statements.
pub(crate) fn suits(wire: ConnectionState<'_>, statements: &[String]) -> bool {
    wire.session
        .is_some_and(|session| session.server.is_mariadb && session.server.is_alone)
        && statements.len() > 1
        && statements.iter().map(String::len).sum::<usize>() <= MAX_BYTES
}

/// Joins statements into a block.
pub(crate) fn of(statements: &[String]) -> String {
    format!("begin not atomic {}; end", statements.join(";"))
}

/// Runs statements as a block. Returns the value of the SQL `function` after each statement whose
/// index is in `wanted`.
pub(super) async fn run(
    db: &mut MySqlConnection,
    mut statements: Vec<String>,
    function: &str,
    wanted: &[usize],
) -> Result<Vec<u64>, DbError> {
    // Each wanted value is saved in a variable, and a last statement selects all of those
    // variables.
    let names: Vec<String> = wanted
        .iter()
        .map(|index| format!("sekali_{index}"))
        .collect();
    for (index, name) in wanted.iter().zip(&names) {
        statements[*index].extend(["; set ", name, " = ", function]);
    }
    if !names.is_empty() {
        statements.insert(0, format!("declare {} bigint", names.join(", ")));
        statements.push(format!("select {}", names.join(", ")));
    }

    let rows = sqlx::raw_sql(AssertSqlSafe(of(&statements)))
        .fetch_all(db)
        .await?;
    (0..names.len())
        .map(|index| {
            Ok(rows
                .first()
                .ok_or(DbError::Gone)?
                .try_get_unchecked(index)?)
        })
        .collect()
}
