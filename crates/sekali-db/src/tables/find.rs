//! Finds rows of a user's table by their keys, for lookups and to see whether they exist.

use super::key_search::KeySearch;
use super::stored_cell::cell;
use super::targets::ConvertedRow;
use super::{TableWriter, WriteKind, WrittenColumns};
use crate::conn::Conn;
use crate::conn::dialect::quote;
use crate::convert::Cell;
use crate::error::DbError;
use crate::quoting::{equal, quoted};
use crate::value::Value;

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

    /// Lists the distinct values of the last key column in order, `limit` at a time.
    /// `fixed` has the values of the other key columns.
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

        let [table, column] = [write.table(), name].map(|name| quoted(name, quote(conn)));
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

    /// Returns an entry for each key: `None` if no row has the key, and otherwise the value of the
    /// column to read. The inner error names a value that its column refuses.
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

    /// Finds rows whose values are already converted.
    /// The write that converted them must have the same key columns.
    pub async fn find_converted(
        &self,
        conn: &mut Conn<'_>,
        rows: &[ConvertedRow<'_>],
    ) -> Result<Vec<Option<Cell>>, DbError> {
        if let Conn::Sqlite { db, .. } = conn {
            return on_sqlite(&self.write, self.take(), db, rows);
        }

        #[expect(clippy::disallowed_methods, reason = "the column is the user's")]
        let search = KeySearch {
            columns: self.take.as_slice(),
            locks: self.locks,
            read: |row| Ok(cell(row.opt_text(0)?, false)),
        };
        self.write.search_on_server(conn, &search, rows).await
    }

    pub(super) async fn check(&self, conn: &mut Conn<'_>) -> Result<(), DbError> {
        let quote = quote(conn);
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
    rows: &[ConvertedRow<'_>],
) -> Result<Vec<Option<Cell>>, DbError> {
    if rows.is_empty() {
        return Ok(Vec::new());
    }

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
