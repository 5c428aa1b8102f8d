//! Reads the result of any query as text, whatever the types of its columns are.

use rusqlite::types::ValueRef;
use sqlx::{AssertSqlSafe, Column as _, Row};

use super::Conn;
use crate::error::DbError;

/// The result of a query. Each value is in the database's own text form.
/// Bytes that are not UTF-8 become `\x` and hex digits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TextRows {
    /// The names of the columns. A server reports them only if there is a row.
    pub columns: Vec<String>,
    /// The rows, with `None` for NULL.
    pub rows: Vec<Vec<Option<String>>>,
}

impl Conn<'_> {
    /// Runs a query without parameters.
    /// The query is not prepared, because only then does a server send every type as text.
    pub async fn text_rows(&mut self, sql: &str) -> Result<TextRows, DbError> {
        let query = AssertSqlSafe(sql.to_owned());
        match self {
            Self::Sqlite { db, .. } => from_sqlite(db, sql),
            Self::Postgres { db, .. } => {
                let rows = sqlx::raw_sql(query).fetch_all(&mut **db).await?;
                from_server(&rows, |row, index| row.try_get_unchecked(index))
            }
            Self::MySql { db, .. } => {
                let rows = sqlx::raw_sql(query).fetch_all(&mut **db).await?;
                from_server(&rows, |row, index| {
                    let bytes: Option<&[u8]> = row.try_get_unchecked(index)?;
                    Ok(bytes.map(text))
                })
            }
        }
    }
}

fn from_sqlite(db: &rusqlite::Connection, sql: &str) -> Result<TextRows, DbError> {
    let mut statement = db.prepare(sql)?;
    let columns = Vec::from_iter(statement.column_names().map(str::to_owned));
    let rows = statement.query_map([], |row| {
        let value = |index| {
            Ok(match row.get_ref(index)? {
                ValueRef::Null => None,
                ValueRef::Integer(number) => Some(number.to_string()),
                ValueRef::Real(number) => Some(number.to_string()),
                ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Some(text(bytes)),
            })
        };
        (0..columns.len()).map(value).collect()
    })?;
    let rows = rows.collect::<rusqlite::Result<_>>()?;
    Ok(TextRows { columns, rows })
}

fn from_server<R: Row>(
    rows: &[R],
    value: impl Fn(&R, usize) -> sqlx::Result<Option<String>>,
) -> Result<TextRows, DbError> {
    let columns = rows.first().map_or(&[][..], Row::columns);
    let values = |row| (0..columns.len()).map(|index| value(row, index)).collect();
    Ok(TextRows {
        columns: Vec::from_iter(columns.iter().map(|column| column.name().to_owned())),
        rows: rows.iter().map(values).collect::<sqlx::Result<_>>()?,
    })
}

fn text(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| format!("\\x{}", hex::encode(bytes)), str::to_owned)
}
