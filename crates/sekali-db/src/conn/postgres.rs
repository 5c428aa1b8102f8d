//! Runs statements on PostgreSQL: numbers the placeholders, binds rows as arrays and caches the
//! user's column types.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, Executor as _, PgConnection, Postgres, SqlSafeStr as _};

use super::inserted::inserted_ids;
use super::named_row::NamedRow;
use super::row::Row;
use crate::epoch::epoch;
use crate::error::DbError;
use crate::quoting::quoted;
use crate::rows::{Binding, BulkWrite, Insert, Kind, PostgresText, ValueRows, combine_writes};
use crate::value::Value;

/// Selects the server's time in milliseconds UTC.
pub(super) const NOW: &str = "select (extract(epoch from clock_timestamp()) * 1000)::bigint";

/// Selects the id of the oldest open write transaction.
/// Readers have no id, however old their snapshot is.
pub(super) const OLDEST_TRANSACTION_ID: &str =
    "select pg_snapshot_xmin(pg_current_snapshot())::text::bigint";

/// Allocates a transaction id. Only a new id is higher than those of all running transactions. A
/// snapshot's `xmax` is just one past the last completed transaction, and may belong to a running
/// one.
pub(super) const NEXT_TRANSACTION_ID: &str = "select pg_current_xact_id()::text::bigint";

type PostgresQuery<'q> = Query<'q, Postgres, PgArguments>;

/// Replaces `?` with `$1`, `$2`, … outside of string literals.
fn numbered(sql: &str) -> String {
    let mut out = String::with_capacity(sql.len() + 16);
    let mut number = 0;
    let mut is_quoted = false;
    for character in sql.chars() {
        match character {
            '\'' => is_quoted = !is_quoted,
            '?' if !is_quoted => {
                number += 1;
                out.push_str(&format!("${number}"));
                continue;
            }
            _ => {}
        }
        out.push(character);
    }
    out
}

/// Creates a query with each value bound to its placeholder.
fn bound<'q>(sql: &str, values: &[Value<'q>]) -> PostgresQuery<'q> {
    let query = sqlx::query(AssertSqlSafe(numbered(sql)));
    values.iter().fold(query, |query, value| match *value {
        Value::Null(Kind::Int) => query.bind(None::<i64>),
        Value::Null(Kind::Text | Kind::Key) => query.bind(None::<&str>),
        Value::Null(Kind::Bytes) => query.bind(None::<&[u8]>),
        Value::Int(value) => query.bind(value),
        Value::Text(value) => query.bind(value),
        Value::Bytes(value) => query.bind(value),
    })
}

/// Creates a bulk query with its rows bound.
fn bound_all<'q>(
    sql: &PostgresText,
    kinds: impl Iterator<Item = Kind>,
    rows: &ValueRows<'q>,
) -> PostgresQuery<'q> {
    let binding = Binding::for_len(rows.len());
    with_rows(
        sqlx::query(AssertSqlSafe(sql.get(binding).to_owned())),
        kinds,
        rows,
        binding,
    )
}

/// Binds one parameter for each column.
fn with_rows<'q>(
    query: PostgresQuery<'q>,
    kinds: impl Iterator<Item = Kind>,
    rows: &ValueRows<'q>,
    binding: Binding,
) -> PostgresQuery<'q> {
    kinds.enumerate().fold(query, |query, (index, kind)| {
        let mut column = rows.column(index);
        if binding == Binding::Values {
            let value = column.next();
            return match kind {
                Kind::Int => query.bind(value.and_then(as_int)),
                Kind::Text | Kind::Key => query.bind(value.and_then(as_text)),
                Kind::Bytes => query.bind(value.and_then(as_bytes)),
            };
        }
        match kind {
            Kind::Int => query.bind(column.map(as_int).collect::<Vec<_>>()),
            Kind::Text | Kind::Key => query.bind(column.map(as_text).collect::<Vec<_>>()),
            Kind::Bytes => query.bind(column.map(as_bytes).collect::<Vec<_>>()),
        }
    })
}

fn as_int(value: Value<'_>) -> Option<i64> {
    match value {
        Value::Int(value) => Some(value),
        _ => None,
    }
}

fn as_text(value: Value<'_>) -> Option<&str> {
    match value {
        Value::Text(value) => Some(value),
        _ => None,
    }
}

fn as_bytes(value: Value<'_>) -> Option<&[u8]> {
    match value {
        Value::Bytes(value) => Some(value),
        _ => None,
    }
}

pub(super) async fn execute(
    db: &mut PgConnection,
    sql: &str,
    values: &[Value<'_>],
) -> Result<u64, DbError> {
    Ok(bound(sql, values).execute(db).await?.rows_affected())
}

pub(super) async fn fetch(
    db: &mut PgConnection,
    sql: &str,
    values: &[Value<'_>],
) -> Result<Vec<PgRow>, DbError> {
    Ok(bound(sql, values).fetch_all(db).await?)
}

pub(super) async fn execute_all(
    db: &mut PgConnection,
    sql: &PostgresText,
    kinds: impl Iterator<Item = Kind>,
    rows: &ValueRows<'_>,
) -> Result<u64, DbError> {
    let bound = bound_all(sql, kinds, rows);
    Ok(bound.execute(db).await?.rows_affected())
}

pub(super) async fn fetch_all(
    db: &mut PgConnection,
    sql: &PostgresText,
    kinds: impl Iterator<Item = Kind>,
    rows: &ValueRows<'_>,
) -> Result<Vec<PgRow>, DbError> {
    Ok(bound_all(sql, kinds, rows).fetch_all(db).await?)
}

/// Runs bulk writes as one statement and returns how many rows each one changed.
pub(super) async fn change_all(
    db: &mut PgConnection,
    changes: &[&BulkWrite<'_>],
) -> Result<Vec<u64>, DbError> {
    if let [change] = changes {
        let kinds = change.kinds().into_iter();
        let changed = execute_all(db, &change.texts().postgres, kinds, &change.rows);
        return Ok(vec![changed.await?]);
    }
    change_together(db, changes, None).await
}

/// Runs bulk writes like [`change_all`].
/// If `last_id` names a column, the last write returns that column's value instead of a count.
pub(super) async fn change_together(
    db: &mut PgConnection,
    changes: &[&BulkWrite<'_>],
    last_id: Option<&str>,
) -> Result<Vec<u64>, DbError> {
    let binding = Binding::for_len(
        changes
            .iter()
            .map(|change| change.rows.len())
            .max()
            .unwrap_or(0),
    );
    let query = sqlx::query(AssertSqlSafe(combine_writes(changes, binding, last_id)));
    let query = changes.iter().fold(query, |query, change| {
        with_rows(query, change.kinds().into_iter(), &change.rows, binding)
    });

    let counts = query.fetch_one(db).await?;
    #[expect(clippy::disallowed_methods, reason = "there is one column per write")]
    let count = |index| Row::Postgres(&counts, 0).int(index);
    (0..changes.len())
        .map(|index| Ok(u64::try_from(count(index)?).unwrap_or(0)))
        .collect()
}

/// Inserts rows. The statement must return the id and then the key of each new row.
pub(super) async fn insert_new(
    db: &mut PgConnection,
    insert: &Insert,
    key_len: usize,
    rows: &ValueRows<'_>,
) -> Result<Vec<Option<i64>>, DbError> {
    let sql = &insert.texts().postgres;
    let answer = fetch_all(db, sql, insert.kinds(), rows).await?;
    inserted_ids(
        answer.iter().map(|row| Row::Postgres(row, 0)),
        key_len,
        rows,
    )
}

pub(super) async fn script(db: &mut PgConnection, sql: &str) -> Result<(), DbError> {
    sqlx::raw_sql(AssertSqlSafe(sql.to_owned()))
        .execute(db)
        .await?;
    Ok(())
}

pub(super) async fn check(db: &mut PgConnection, sql: &str) -> Result<(), DbError> {
    db.prepare(AssertSqlSafe(numbered(sql)).into_sql_str())
        .await?;
    Ok(())
}

/// A cache of the column types of the user's tables.
/// Values are bound as text and cast to these types.
#[derive(Debug, Default)]
pub struct ColumnTypes {
    cached: Mutex<HashMap<String, CachedTypes>>,
}

/// The [`epoch`] in which a table's types were read, and the type of each column.
type CachedTypes = (u64, Arc<HashMap<String, String>>);

const COLUMNS: &str = "select a.attname::text as column_name, format('%I.%I', n.nspname, t.typname) as type_name \
    from pg_attribute a join pg_type t on t.oid = a.atttypid join pg_namespace n on n.oid = t.typnamespace \
    where a.attrelid = to_regclass(?) and a.attnum > 0 and not a.attisdropped";

impl ColumnTypes {
    /// Returns the types of a table's columns, or an empty map if the table does not exist.
    pub(crate) async fn of(
        &self,
        db: &mut PgConnection,
        table: &str,
    ) -> Result<Arc<HashMap<String, String>>, DbError> {
        let epoch = epoch();
        if let Some((read_in, cached)) = self.lock().get(table)
            && *read_in == epoch
        {
            return Ok(cached.clone());
        }

        let rows = fetch(db, COLUMNS, &[Value::Text(&quoted(table, '"'))]).await?;
        let pair = |row| {
            let row = Row::Postgres(row, 0);
            let row = NamedRow::new(&row);
            Ok((row.get("column_name")?, row.get("type_name")?))
        };
        let columns: Result<HashMap<_, _>, DbError> = rows.iter().map(pair).collect();
        let columns = Arc::new(columns?);

        // A missing table is not cached, because it may be created at any time.
        if !columns.is_empty() {
            self.lock()
                .insert(table.to_owned(), (epoch, columns.clone()));
        }
        Ok(columns)
    }

    /// Clears the cache, because a table may have been altered.
    pub(crate) fn forget(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<String, CachedTypes>> {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_numbered_outside_of_string_literals() {
        assert_eq!(
            numbered("a = ? and b = '?''?' and c = ?"),
            "a = $1 and b = '?''?' and c = $2"
        );
    }
}
