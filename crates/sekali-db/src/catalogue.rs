//! Reads what the database's catalogue says about a user's table. It changes nothing.

use crate::conn::{Conn, NamedRow};
use crate::error::{DbError, Result};
use crate::quoting::quoted;
use crate::value::Value;

pub(crate) mod describe;
pub(crate) mod hazards;
pub(crate) mod references;

/// Runs this database's query about a table.
/// The table's name is bound in the form that the database's catalogue needs.
pub(crate) async fn query_catalogue<T: Send>(
    conn: &mut Conn<'_>,
    table: &str,
    [sqlite, postgres, mysql]: [&str; 3],
    map: impl FnMut(&NamedRow<'_>) -> Result<T, DbError> + Send,
) -> Result<Vec<T>, DbError> {
    let (schema, name) = table.split_once('.').unwrap_or(("", table));
    // `to_regclass` folds a name without quotes to lower case.
    let exact = quoted(table, '"');
    let (sql, names): (_, &[Value<'_>]) = match conn {
        Conn::Sqlite { .. } => (sqlite, &[Value::Text(name)]),
        Conn::Postgres { .. } => (postgres, &[Value::Text(&exact)]),
        Conn::MySql { .. } => (mysql, &[Value::Text(schema), Value::Text(name)]),
    };
    conn.query(sql, names, map).await
}
