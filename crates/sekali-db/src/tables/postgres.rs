//! Writes rows on PostgreSQL, all in one statement.

use std::borrow::Cow;
use std::collections::HashMap;

use sqlx::postgres::{PgArguments, PgRow};
use sqlx::{AssertSqlSafe, Executor as _, PgConnection, Row as _, SqlSafeStr as _};

use super::key_search::KeySearch;
use super::targets::ConvertedRow;
use super::{TableWriter, WriteKind, WriteOutcome};
use crate::conn::{ColumnTypes, Row};
use crate::error::DbError;
use crate::quoting::{list, quoted};
use crate::value::Value;

mod partial;

type PostgresQuery = sqlx::query::Query<'static, sqlx::Postgres, PgArguments>;

/// A write, with or without its version guard.
pub(super) struct PostgresWrite<'w> {
    write: &'w TableWriter,
    uses_guard: bool,
}

impl<'w> PostgresWrite<'w> {
    pub(super) fn new(write: &'w TableWriter, uses_guard: bool) -> Self {
        Self {
            uses_guard: uses_guard && write.columns.version.is_some(),
            write,
        }
    }

    pub(super) async fn run(
        &self,
        db: &mut PgConnection,
        types: &ColumnTypes,
        rows: &[ConvertedRow<'_>],
    ) -> Result<WriteOutcome, DbError> {
        let names = self.names();
        let column_types = types.of(db, &self.write.columns.table).await?;
        if !rows.iter().all(ConvertedRow::is_whole) {
            return self.run_partial(db, &column_types, rows).await;
        }

        let rows = &rows.iter().collect::<Vec<_>>();
        let changed = bound(&self.text(&names, &column_types)?, names.len(), rows)
            .execute(&mut *db)
            .await?
            .rows_affected();
        let changed_all = usize::try_from(changed).is_ok_and(|changed| changed == rows.len());
        if changed_all || !self.uses_guard {
            return Ok(WriteOutcome::ALL_WRITTEN);
        }

        // An upsert skips a row only because of the guard. A delete may also have found no row.
        let exists =
            self.write.kind.inserts() || self.any_row_exists(db, &column_types, rows).await?;
        Ok(if exists {
            WriteOutcome::BlockedByGuard
        } else {
            WriteOutcome::ALL_WRITTEN
        })
    }

    /// Prepares the statement without running it.
    pub(super) async fn check(
        &self,
        db: &mut PgConnection,
        types: &ColumnTypes,
    ) -> Result<(), DbError> {
        let column_types = types.of(db, &self.write.columns.table).await?;
        let sql = self.text(&self.names(), &column_types)?;
        db.prepare(AssertSqlSafe(sql).into_sql_str()).await?;
        Ok(())
    }

    /// Lists the columns whose values are bound.
    fn names(&self) -> Vec<&'w String> {
        let columns = &self.write.columns;
        let others: Vec<&String> = match self.write.kind {
            WriteKind::Upsert | WriteKind::Update => columns.others.iter().collect(),
            WriteKind::Delete => columns.version.iter().filter(|_| self.uses_guard).collect(),
        };
        columns.keys.iter().chain(others).collect()
    }

    /// Builds the statement that upserts or deletes whole rows.
    fn text(&self, names: &[&String], types: &HashMap<String, String>) -> Result<String, DbError> {
        let columns = &self.write.columns;
        let table = quoted(&columns.table, '"');
        let keys = &names[..columns.keys.len()];
        let rows = rows_of(names.len());
        let version = columns
            .version
            .as_ref()
            .filter(|_| self.uses_guard)
            .map(|name| quoted(name, '"'));

        if self.write.kind.deletes() {
            let guard = match (&version, names.last()) {
                (Some(version), Some(name)) => {
                    let value = self.value(keys.len(), name, types)?;
                    format!(" and ({table}.{version} > {value}) is not true")
                }
                _ => String::new(),
            };
            let matching = self.matching(types)?;
            return Ok(format!(
                "delete from {table} using {rows} where {matching}{guard}"
            ));
        }

        let values: Result<Vec<String>, DbError> = names
            .iter()
            .enumerate()
            .map(|(index, name)| self.value(index, name, types))
            .collect();
        let all: Vec<String> = names.iter().map(|name| (*name).clone()).collect();
        let head = format!(
            "insert into {table} ({}) select {} from {rows} on conflict ({})",
            list(&all, '"'),
            values?.join(", "),
            list(&columns.keys, '"')
        );

        let set = |(_, name): (usize, &String)| format!("{0} = excluded.{0}", quoted(name, '"'));
        let sets: Vec<String> = columns.updated().map(set).collect();
        if sets.is_empty() {
            return Ok(format!("{head} do nothing"));
        }
        let guard = match version {
            Some(version) => format!(" where ({table}.{version} > excluded.{version}) is not true"),
            None => String::new(),
        };
        Ok(format!("{head} do update set {}{guard}", sets.join(", ")))
    }

    /// Finds and reads the row of each key.
    pub(super) async fn find<T>(
        &self,
        db: &mut PgConnection,
        types: &ColumnTypes,
        search: &KeySearch<'_, T>,
        rows: &[&ConvertedRow<'_>],
    ) -> Result<Vec<Option<T>>, DbError> {
        let types = types.of(db, self.write.table()).await?;
        let (table, keys) = (quoted(self.write.table(), '"'), self.write.key_len());
        let taken = search.selected(|name| format!("{table}.{}::text", quoted(name, '"')));
        let lock = if search.locks {
            " for no key update"
        } else {
            ""
        };
        // The limit keeps the planner from joining the whole table to a few keys.
        let sql = format!(
            "select webhook_rows.number, found.* from {} cross join lateral (select {taken} from {table} where {} limit 1{lock}) found",
            rows_of(keys),
            self.matching(&types)?
        );

        let mut found = Vec::from_iter(rows.iter().map(|_| None));
        for result in bound(&sql, keys, rows).fetch_all(db).await? {
            found[index_of(&result)?] = Some((search.read)(&Row::Postgres(&result, 1))?);
        }
        Ok(found)
    }

    async fn any_row_exists(
        &self,
        db: &mut PgConnection,
        types: &HashMap<String, String>,
        rows: &[&ConvertedRow<'_>],
    ) -> Result<bool, DbError> {
        let (table, keys) = (quoted(self.write.table(), '"'), self.write.key_len());
        let sql = format!(
            "select 1 from {table} join {} on {} limit 1",
            rows_of(keys),
            self.matching(types)?
        );
        Ok(bound(&sql, keys, rows).fetch_optional(db).await?.is_some())
    }

    /// Builds the condition that joins the table with the bound rows by key.
    fn matching(&self, types: &HashMap<String, String>) -> Result<String, DbError> {
        let table = quoted(&self.write.columns.table, '"');
        let pair = |(index, name): (usize, &String)| {
            let value = self.value(index, name, types)?;
            Ok(format!("{table}.{} = {value}", quoted(name, '"')))
        };
        let pairs: Result<Vec<String>, DbError> = self
            .write
            .columns
            .keys
            .iter()
            .enumerate()
            .map(pair)
            .collect();
        Ok(pairs?.join(" and "))
    }

    /// Casts a value to the type of its column.
    fn value(
        &self,
        index: usize,
        name: &str,
        types: &HashMap<String, String>,
    ) -> Result<String, DbError> {
        let kind = self.type_of(name, types)?;
        Ok(cast(&format!("webhook_rows.c{index}"), kind))
    }

    fn type_of<'t>(
        &self,
        name: &str,
        types: &'t HashMap<String, String>,
    ) -> Result<&'t String, DbError> {
        types.get(name).ok_or_else(|| DbError::NoColumn {
            table: self.write.columns.table.clone(),
            column: name.to_owned(),
        })
    }
}

/// Casts an expression of type `text`.
pub(super) fn cast(text: &str, kind: &str) -> String {
    match kind {
        // A direct cast would drop a zone that only PostgreSQL reads, such as `PDT`.
        "pg_catalog.\"timestamp\"" => format!("{text}::timestamptz::{kind}"),
        "pg_catalog._timestamp" => format!("{text}::timestamptz[]::{kind}"),
        _ => format!("{text}::{kind}"),
    }
}

/// Builds the table expression `webhook_rows`, which has the bound rows with `width` text columns
/// and their `number`.
pub(super) fn rows_of(width: usize) -> String {
    let arrays: Vec<String> = (1..=width)
        .map(|number| {
            if number == 1 {
                // The `select` hides the array's length from the planner, which would otherwise
                // plan again for each short array.
                "(select $1::text[])".to_owned()
            } else {
                format!("${number}::text[]")
            }
        })
        .collect();
    let names: Vec<String> = (0..width).map(|index| format!("c{index}")).collect();
    format!(
        "unnest({}) with ordinality as webhook_rows({}, number)",
        arrays.join(", "),
        names.join(", ")
    )
}

/// Runs a statement that selects the `number` of some of the bound rows. Returns their indexes.
pub(super) async fn numbers_of(
    db: &mut PgConnection,
    sql: &str,
    rows: &[Vec<Value<'_>>],
) -> Result<Vec<usize>, DbError> {
    let width = rows.first().map_or(0, Vec::len);
    let query = with_columns(sql, width, |index| rows.iter().map(move |row| row[index]));
    let numbers = query.fetch_all(db).await?;
    numbers.iter().map(index_of).collect()
}

/// Returns the index of the bound row whose `number` is a result's first column.
fn index_of(result: &PgRow) -> Result<usize, DbError> {
    usize::try_from(result.try_get::<i64, _>(0)? - 1).map_err(|_| DbError::Gone)
}

/// Creates a query, and binds the first `width` columns of the rows.
fn bound(sql: &str, width: usize, rows: &[&ConvertedRow<'_>]) -> PostgresQuery {
    with_columns(sql, width, |index| {
        rows.iter().map(move |row| row.cell(index).as_value())
    })
}

/// Creates a query, and binds `width` columns as arrays of text.
fn with_columns<'v, C: Iterator<Item = Value<'v>>>(
    sql: &str,
    width: usize,
    column: impl Fn(usize) -> C,
) -> PostgresQuery {
    let text = |value| match value {
        Value::Int(value) => Some(Cow::Owned(value.to_string())),
        Value::Text(value) => Some(Cow::Borrowed(value)),
        Value::Null(_) | Value::Bytes(_) => None,
    };
    let query = sqlx::query(AssertSqlSafe(sql.to_owned()));
    (0..width).fold(query, |query, index| {
        query.bind(column(index).map(text).collect::<Vec<_>>())
    })
}
