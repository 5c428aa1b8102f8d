//! Reads which values a column of a user's table has.

use crate::catalogue::describe::read_table;
use crate::conn::Conn;
use crate::conn::dialect::{quote, vendor};
use crate::error::DbError;
use crate::quoting::quoted;

/// How many rows are read. Every start does this, and the column rarely has an index.
const MAX_ROWS: usize = 50_000;
const MAX_VALUES: usize = 50;

/// Returns the different values among a table's first rows, without the column's default. Returns
/// nothing if the column does not exist.
pub async fn read_distinct(
    conn: &mut Conn<'_>,
    table: &str,
    column: &str,
) -> Result<Vec<String>, DbError> {
    let columns = read_table(conn, table).await?.unwrap_or_default().columns;
    let Some(described) = columns
        .iter()
        .find(|own| own.is_named(column, vendor(conn)))
    else {
        return Ok(Vec::new());
    };

    let text_type = if matches!(conn, Conn::MySql { .. }) {
        "char"
    } else {
        "text"
    };
    let (table, column) = (quoted(table, quote(conn)), quoted(column, quote(conn)));
    let sql = format!(
        "select distinct cast({column} as {text_type}) \
         from (select {column} from {table} limit {MAX_ROWS}) first_rows \
         where {column} is not null order by 1 limit {MAX_VALUES}"
    );
    let mut values: Vec<String> = conn.query_column(&sql, &[]).await?;

    // The default is SQL, such as `'unpaid'::text`. MySQL shows it without quotes.
    let default = described.default.as_deref().unwrap_or_default();
    let default = default.split(['\'', '"']).nth(1).unwrap_or(default);
    values.retain(|value| value != default);
    Ok(values)
}
