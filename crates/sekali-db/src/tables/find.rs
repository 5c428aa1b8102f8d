//! Finds rows of a user's table by their keys, for lookups and to see whether they exist.

use sqlx::{AssertSqlSafe, MySqlConnection, Row as _};

use super::postgres::PostgresWrite;
use super::{ConvertedRow, TableWriter, WriteKind, WrittenColumns, equal, quoted};
use crate::conn::rendered;
use crate::error::DbError;
use crate::{Cell, Conn, Value};

/// The most keys in one MySQL statement. The server's parser is recursive, so the number must be bounded.
pub(super) const MYSQL_KEYS_PER_STATEMENT: usize = 500;

/// A search for rows by key.
#[derive(Clone, Debug)]
pub struct RowFinder {
    /// Describes the key columns and converts their values. It is never run.
    write: Box<TableWriter>,
    /// The column to read.
    take: Option<String>,
    /// Whether it locks the rows that it finds, as an update would.
    locks: bool,
}

impl RowFinder {
    /// Creates a search. `keys` has each key column with its value source.
    pub fn new(table: String, keys: Vec<(String, String)>, take: Option<String>) -> Self {
        let (keys, value_sources) = keys.into_iter().unzip();
        let columns = WrittenColumns {
            table,
            keys,
            value_sources,
            ..WrittenColumns::default()
        };
        Self {
            write: Box::new(TableWriter::new(WriteKind::Update, columns)),
            take,
            locks: false,
        }
    }

    /// Returns a search that also locks the rows that it finds.
    #[must_use]
    pub fn locking(self) -> Self {
        Self {
            locks: true,
            ..self
        }
    }

    /// Returns a search that locks nothing.
    #[must_use]
    pub fn without_lock(self) -> Self {
        Self {
            locks: false,
            ..self
        }
    }

    /// Lists the distinct values of the last key column in order, `limit` at a time. `fixed` has the values of the other key columns.
    pub async fn values_after(
        &self,
        conn: &mut Conn<'_>,
        fixed: &[Cell],
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, DbError> {
        let write = &*self.write;
        let name = write.columns.keys.last().ok_or(DbError::Gone)?;

        // Turn the last equality of the key's condition into the start of the page.
        let equal = write.key_condition(conn).await?;
        let (start, placeholder) = equal.rsplit_once(" = ").ok_or(DbError::Gone)?;
        let condition = match after {
            Some(_) => format!("{start} > {placeholder}"),
            None => format!("{start} is not null"),
        };

        let [table, column] = [write.table(), name].map(|name| quoted(name, super::quote(conn)));
        let text = super::read::as_text(conn, name);
        let sql = format!(
            "select {text} from {table} t where {condition} group by t.{column} order by t.{column} limit {limit}"
        );

        let values: Vec<_> = fixed
            .iter()
            .map(Cell::as_value)
            .chain(after.map(Value::Text))
            .collect();
        conn.query_column(&sql, &values).await
    }

    /// Returns a write that has only the key's columns.
    pub fn key(&self) -> &TableWriter {
        &self.write
    }

    /// Returns the column to read.
    pub fn take(&self) -> Option<&str> {
        self.take.as_deref()
    }

    /// Returns an entry for each key: `None` if no row has the key, and otherwise the value of the column to read. The inner error
    /// names a value that its column refuses.
    pub async fn find(
        &self,
        conn: &mut Conn<'_>,
        keys: &[&[Cell]],
        time_offset: Option<&str>,
    ) -> Result<Result<Vec<Option<Cell>>, String>, DbError> {
        let mut rows = Vec::with_capacity(keys.len());
        for key in keys {
            match self.write.convert(conn, (*key).into(), time_offset).await? {
                Ok(row) => rows.push(row),
                Err(problem) => return Ok(Err(problem)),
            }
        }

        match (self.find_converted(conn, &rows).await, &rows[..]) {
            (Err(error), [row]) if error.is_about_value() => {
                Ok(Err(row.explain(&error.to_string())))
            }
            (found, _) => found.map(Ok),
        }
    }

    /// Finds rows whose values are already converted. The write that converted them must have the same key columns.
    pub async fn find_converted(
        &self,
        conn: &mut Conn<'_>,
        rows: &[ConvertedRow<'_>],
    ) -> Result<Vec<Option<Cell>>, DbError> {
        let rows: Vec<_> = rows.iter().collect();
        let write = &*self.write;
        let take = self.take();
        match conn {
            _ if rows.is_empty() => Ok(Vec::new()),
            Conn::Sqlite { db, .. } => on_sqlite(write, take, db, &rows),
            Conn::MySql { db, wire } => {
                wire.within(on_mysql(write, take, self.locks, db, &rows))
                    .await
            }
            Conn::Postgres { db, types, wire } => {
                let write = PostgresWrite::new(write, false);
                wire.within(write.find(db, types, take, self.locks, &rows))
                    .await
            }
        }
    }

    pub(super) async fn check(&self, conn: &mut Conn<'_>) -> Result<(), DbError> {
        let quote = super::quote(conn);
        let names = self.write.columns.keys.iter().chain(&self.take);
        let names: Vec<String> = names
            .map(|name| format!("t.{}", quoted(name, quote)))
            .collect();
        let table = quoted(self.write.table(), quote);
        conn.check(&format!("select {} from {table} t", names.join(", ")))
            .await
    }
}

fn on_sqlite(
    write: &TableWriter,
    take: Option<&str>,
    db: &rusqlite::Connection,
    rows: &[&ConvertedRow<'_>],
) -> Result<Vec<Option<Cell>>, DbError> {
    let taken = take.map_or("null".to_owned(), |name| format!("t.{}", quoted(name, '"')));
    let mut statement = db.prepare_cached(&format!(
        "select cast({taken} as text), typeof({taken}) = 'integer' from {} t where {}",
        quoted(write.table(), '"'),
        equal(&write.columns.keys, '"', " and ")
    ))?;
    let mut found = Vec::with_capacity(rows.len());
    for row in rows {
        let mut result = statement.query(rusqlite::params_from_iter(write.key_of(row)))?;
        found.push(match result.next()? {
            Some(result) => Some(cell(result.get(0)?, result.get(1)?)),
            None => None,
        });
    }
    Ok(found)
}

/// Finds rows on MySQL. Each key gets its own `select`, so that the server compares the key by the column's collation.
pub(super) async fn on_mysql(
    write: &TableWriter,
    take: Option<&str>,
    locks: bool,
    db: &mut MySqlConnection,
    rows: &[&ConvertedRow<'_>],
) -> Result<Vec<Option<Cell>>, DbError> {
    let taken = take.map_or("null".to_owned(), |name| quoted(name, '`'));
    let select = format!(
        "select cast(? as signed), cast({taken} as char) from {} where {}",
        quoted(write.table(), '`'),
        equal(&write.columns.keys, '`', " and ")
    );
    let select = if locks {
        format!("({select} for update)")
    } else {
        select
    };
    let queries: Vec<String> = (0..)
        .zip(rows)
        .map(|(index, row)| {
            rendered(
                &select,
                &[vec![Value::Int(index)], write.key_of(row)].concat(),
            )
        })
        .collect();

    let mut found = vec![None; rows.len()];
    for group in queries.chunks(MYSQL_KEYS_PER_STATEMENT) {
        let sql = AssertSqlSafe(group.join(" union all "));
        for result in sqlx::raw_sql(sql).fetch_all(&mut *db).await? {
            let index = usize::try_from(result.try_get::<i64, _>(0)?).map_err(|_| DbError::Gone)?;
            found[index] = Some(cell(result.try_get_unchecked(1)?, false));
        }
    }
    Ok(found)
}

/// Turns a stored value into a cell. An integer from SQLite stays an integer, because SQLite may store text without converting it.
pub(super) fn cell(text: Option<String>, is_integer: bool) -> Cell {
    match text {
        None => Cell::Null,
        Some(text) if is_integer => text.parse().map_or(Cell::Raw(text), Cell::Int),
        Some(text) => Cell::Text(text),
    }
}
