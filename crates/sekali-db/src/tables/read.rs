//! Reads rows of a user's table as text, and compares one with the values that events wrote.
//! It locks nothing.

use std::borrow::Cow;

use super::TableWriter;
use super::key_search::KeySearch;
use super::targets::ConvertedRow;
use crate::conn::dialect::{quote, vendor};
use crate::conn::{Conn, Row};
use crate::convert::{Cell, Likeness};
use crate::error::{DbError, Error, Result, StepContext as _};
use crate::quoting::quoted;
use crate::transaction::Transaction;

/// Longer values are truncated.
const MAX_CHARS: usize = 2_000;

/// The values of a row, as text or null.
pub type RowTexts = Vec<Option<String>>;

/// Reads the columns of `write` from the row that has the key of `expected`.
pub struct ReadRow {
    /// Names the table and its columns.
    pub write: TableWriter,
    /// A cell for each column, keys first. It is [`Cell::Keep`] if the value is unknown.
    pub expected: Vec<Cell>,
    /// The UTC offset to assume for times that have none.
    pub time_offset: Option<String>,
}

/// A value in a user's table.
pub struct StoredValue {
    pub text: Option<String>,
    /// Whether the value certainly differs from the expected one.
    pub differs: bool,
}

impl Transaction for ReadRow {
    type Output = Option<Vec<StoredValue>>;
    const STEP: &'static str = "read an entity's row";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let (write, offset) = (&self.write, self.time_offset.as_deref());
        let mut expected = write
            .convert(conn, Cow::Borrowed(&self.expected[..]), offset)
            .await
            .step(Self::STEP)?;
        if expected.is_err() {
            // A column or its mapping has changed since the event.
            // The key is enough to find the row.
            let mut key = self.expected.clone();
            key[write.key_len()..].fill(Cell::Keep);
            expected = write
                .convert(conn, Cow::Owned(key), offset)
                .await
                .step(Self::STEP)?;
        }
        let expected = expected.map_err(|problem| Error::Conflict { problem })?;

        let sql = write.select_sql(conn, Some(MAX_CHARS)).await;
        let texts = write
            .select_texts(conn, &sql.step(Self::STEP)?, &expected)
            .await
            .step(Self::STEP)?;

        let value = |(index, text): (usize, Option<String>)| match text {
            Some(text) if text.chars().count() >= MAX_CHARS => StoredValue {
                text: Some(text + "…"),
                differs: false,
            },
            text => StoredValue {
                differs: expected.likeness(index, text.as_deref()) == Likeness::Different,
                text,
            },
        };
        Ok(texts.map(|texts| texts.into_iter().enumerate().map(value).collect()))
    }
}

impl TableWriter {
    /// Reads the written columns as text, from the row that has the key of each of `rows`.
    pub async fn read_texts(
        &self,
        conn: &mut Conn<'_>,
        rows: &[ConvertedRow<'_>],
    ) -> Result<Vec<Option<RowTexts>>, DbError> {
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        if !conn.is_local() {
            let search = KeySearch {
                columns: &Vec::from_iter(self.columns.names().cloned()),
                locks: false,
                read: |row| Ok(texts(row)),
            };
            return self.search_on_server(conn, &search, rows).await;
        }

        let sql = self.select_sql(conn, None).await?;
        let mut found = Vec::with_capacity(rows.len());
        for row in rows {
            found.push(self.select_texts(conn, &sql, row).await?);
        }
        Ok(found)
    }

    async fn select_texts(
        &self,
        conn: &mut Conn<'_>,
        sql: &str,
        row: &ConvertedRow<'_>,
    ) -> Result<Option<RowTexts>, DbError> {
        let key = self.bound_key(conn, row);
        let key: Vec<_> = key.iter().map(Cell::as_value).collect();
        conn.fetch_one(sql, &key, |found| Ok(texts(found))).await
    }

    async fn select_sql(
        &self,
        conn: &mut Conn<'_>,
        max_chars: Option<usize>,
    ) -> Result<String, DbError> {
        let values: Vec<String> = self
            .columns
            .names()
            .map(|name| as_text(conn, name))
            .map(|value| match max_chars {
                Some(max) => format!("substr({value}, 1, {max})"),
                None => value,
            })
            .collect();
        Ok(format!(
            "select {} from {} t where {} limit 1",
            values.join(", "),
            quoted(self.table(), quote(conn)),
            self.key_condition(conn).await?
        ))
    }

    /// Builds the condition that the row `t` has a key.
    /// Its parameters are those of [`Self::bound_key`].
    pub(super) async fn key_condition(&self, conn: &mut Conn<'_>) -> Result<String, DbError> {
        let quote = quote(conn);
        let types = match conn {
            Conn::Sqlite { .. } | Conn::MySql { .. } => None,
            Conn::Postgres { db, types, .. } => Some(types.of(db, self.table()).await?),
        };
        let equal = |name: &String| match types.as_ref().and_then(|types| types.get(name)) {
            Some(kind) => format!(
                "t.{} = cast(cast(? as text) as {kind})",
                quoted(name, quote)
            ),
            None => format!("t.{} = ?", quoted(name, quote)),
        };
        Ok(Vec::from_iter(self.columns.keys.iter().map(equal)).join(" and "))
    }

    pub(super) fn bound_key(&self, conn: &Conn<'_>, row: &ConvertedRow<'_>) -> Vec<Cell> {
        row.cells()
            .take(self.key_len())
            .map(|cell| cell.bound_on(vendor(conn)))
            .collect()
    }
}

/// Returns whether a column has a value in any of a table's first rows.
pub async fn has_values(conn: &mut Conn<'_>, table: &str, column: &str) -> Result<bool, DbError> {
    const ROWS: usize = 100;
    let [table, column] = [table, column].map(|name| quoted(name, quote(conn)));
    let sql = format!(
        "select 1 from (select t.{column} as v from {table} t limit {ROWS}) s where v is not null limit 1"
    );
    Ok(conn.fetch_one(&sql, &[], |_| Ok(())).await?.is_some())
}

/// Builds the expression that reads a column of the row `t` as text.
pub(super) fn as_text(conn: &Conn<'_>, column: &str) -> String {
    let text = match conn {
        Conn::Sqlite { .. } | Conn::Postgres { .. } => "text",
        Conn::MySql { .. } => "char",
    };
    // Without `t.`, SQLite would read the name of a missing column as a string.
    format!("cast(t.{} as {text})", quoted(column, quote(conn)))
}

/// Returns a row's values. The application may have stored bytes that are not valid text.
/// Such a value is read as `\u{fffd}`.
#[expect(clippy::disallowed_methods, reason = "the columns are the user's")]
pub(super) fn texts(row: &Row<'_>) -> RowTexts {
    let text = |index| {
        row.opt_text(index)
            .unwrap_or_else(|_| Some(char::REPLACEMENT_CHARACTER.into()))
    };
    (0..row.len()).map(text).collect()
}
