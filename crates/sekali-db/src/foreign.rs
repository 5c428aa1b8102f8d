//! Streams the result of a user's query from a database that Sekali does not own.
//!
//! Unlike a [`Store`](super::Store), this changes no setting, needs no schema, and cannot write.

use std::collections::HashMap;
use std::path::Path;

use futures_util::TryStreamExt as _;
use rusqlite::OpenFlags;
use rusqlite::types::ValueRef;
use sqlx::mysql::MySqlRow;
use sqlx::postgres::PgRow;
use sqlx::{
    AssertSqlSafe, Column as _, Connection as _, Executor, MySql, Postgres, Row as _,
    SqlSafeStr as _, TypeInfo as _,
};
use tokio::sync::mpsc::Sender;

use crate::database::Database;
use crate::error::{DbError, Error, Result, StepContext as _};
use crate::namespace::PLACED;
use crate::network::driver::Driver;
use crate::network::tls;

/// A row, keyed by its column names in lower case.
/// A value is in its text form, unless it is binary.
pub type TextRow = HashMap<String, Option<Vec<u8>>>;

/// Runs a read-only query, and sends its rows until they end or the channel is closed.
pub async fn query_foreign(database: Database, sql: String, rows: Sender<TextRow>) -> Result<()> {
    match &database {
        Database::Sqlite(path) => {
            let path = path.clone();
            tokio::task::spawn_blocking(move || from_sqlite(&path, &sql, &rows))
                .await
                .map_err(|_| Error::Closed)?
        }
        Database::Postgres(url) => {
            // The query may name Sekali's tables, which are seldom on the role's path.
            let begin = format!(
                "begin read only; select set_config('search_path', concat_ws(', ', \
                     nullif(current_setting('search_path'), ''), min(connamespace::regnamespace::text)), true) \
                 from pg_constraint where conname = '{PLACED}' having count(*) = 1"
            );
            from_server::<Postgres>(url, &database, &begin, sql, rows, postgres_value).await
        }
        Database::MySql(url) => {
            from_server::<MySql>(
                url,
                &database,
                "set session transaction read only",
                sql,
                rows,
                |row: &MySqlRow, index| row.try_get_unchecked(index),
            )
            .await
        }
    }
    .step("run the query")
}

fn from_sqlite(path: &Path, sql: &str, rows: &Sender<TextRow>) -> Result<(), DbError> {
    let db = rusqlite::Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    let mut statement = db.prepare(sql)?;
    let names: Vec<String> = statement.column_names().map(str::to_lowercase).collect();

    let mut result = statement.query([])?;
    while let Some(row) = result.next()? {
        let mut values = TextRow::new();
        for (index, name) in names.iter().enumerate() {
            values.insert(name.clone(), sqlite_value(row.get_ref(index)?));
        }
        if rows.blocking_send(values).is_err() {
            break;
        }
    }
    Ok(())
}

async fn from_server<DB: Driver>(
    url: &str,
    database: &Database,
    read_only: &str,
    sql: String,
    rows: Sender<TextRow>,
    value: impl Fn(&DB::Row, usize) -> sqlx::Result<Option<Vec<u8>>>,
) -> Result<(), DbError>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let url = tls::normalize(url, database)
        .map_err(|problem| sqlx::Error::Configuration(problem.into()))?;
    let options = DB::read_url(&url)?;
    let mut db = match DB::Connection::connect_with(&options).await {
        Ok(db) => db,
        Err(error) => {
            DB::Connection::connect_with(&DB::tls_fallback(options, &error).ok_or(error)?).await?
        }
    };

    sqlx::raw_sql(AssertSqlSafe(read_only))
        .execute(&mut db)
        .await?;
    // Preparing fails if the text has several statements.
    // Otherwise the first could allow writes again, and the second could write.
    db.prepare(AssertSqlSafe(sql.clone()).into_sql_str())
        .await?;

    // A statement that is not prepared returns every type as text.
    let mut result = sqlx::raw_sql(AssertSqlSafe(sql)).fetch(&mut db);
    while let Some(row) = result.try_next().await? {
        let values = row
            .columns()
            .iter()
            .map(|column| Ok((column.name().to_lowercase(), value(&row, column.ordinal())?)))
            .collect::<sqlx::Result<_>>()?;
        if rows.send(values).await.is_err() {
            break;
        }
    }
    Ok(())
}

pub(crate) fn sqlite_value(value: ValueRef<'_>) -> Option<Vec<u8>> {
    match value {
        ValueRef::Null => None,
        ValueRef::Integer(number) => Some(number.to_string().into()),
        ValueRef::Real(number) => Some(number.to_string().into()),
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Some(bytes.into()),
    }
}

pub(crate) fn postgres_value(row: &PgRow, index: usize) -> sqlx::Result<Option<Vec<u8>>> {
    let text = || row.try_get_unchecked::<Option<&str>, _>(index);
    match row.column(index).type_info().name() {
        "BYTEA" => row.try_get(index),
        // The padding is not part of the value.
        "CHAR" => Ok(text()?.map(|text| text.trim_end_matches(' ').into())),
        _ => Ok(text()?.map(Into::into)),
    }
}
