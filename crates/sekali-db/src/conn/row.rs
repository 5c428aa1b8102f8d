//! Reads result rows by position, as integers, text or bytes.
//!
//! This is for users' programs, and for queries whose columns are only known at run time.
//! Everything else reads a [`NamedRow`](super::NamedRow).

#![expect(clippy::disallowed_methods, reason = "defines these methods")]

use rusqlite::types::ValueRef;
use sqlx::mysql::MySqlRow;
use sqlx::postgres::PgRow;
use sqlx::{Row as _, TypeInfo as _, ValueRef as _};

use crate::error::DbError;

/// One row of a query result. In a server's row, the `usize` is the number of leading columns to
/// skip.
pub enum Row<'r> {
    /// A row of SQLite.
    Sqlite(&'r rusqlite::Row<'r>),
    /// A row of PostgreSQL.
    Postgres(&'r PgRow, usize),
    /// A row of MySQL.
    MySql(&'r MySqlRow, usize),
}

impl Row<'_> {
    /// Returns how many columns there are.
    pub fn len(&self) -> usize {
        match self {
            Self::Sqlite(row) => row.as_ref().column_count(),
            Self::Postgres(row, start) => row.len().saturating_sub(*start),
            Self::MySql(row, start) => row.len().saturating_sub(*start),
        }
    }

    /// Returns whether the row has no columns.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns an integer. A boolean becomes 0 or 1.
    pub fn int(&self, index: usize) -> Result<i64, DbError> {
        self.opt_int(index)?.ok_or_else(|| unexpected_null(index))
    }

    /// Returns an integer or null.
    pub fn opt_int(&self, index: usize) -> Result<Option<i64>, DbError> {
        Ok(match self {
            Self::Sqlite(row) => row.get(index)?,
            Self::Postgres(row, start) => {
                let index = index + start;
                match row.try_get_raw(index)?.type_info().name() {
                    "BOOL" => row.try_get::<Option<bool>, _>(index)?.map(i64::from),
                    "INT4" => row.try_get::<Option<i32>, _>(index)?.map(i64::from),
                    "INT2" => row.try_get::<Option<i16>, _>(index)?.map(i64::from),
                    _ => row.try_get(index)?,
                }
            }
            Self::MySql(row, start) => row.try_get(index + start)?,
        })
    }

    /// Returns text.
    pub fn text(&self, index: usize) -> Result<String, DbError> {
        self.opt_text(index)?.ok_or_else(|| unexpected_null(index))
    }

    /// Returns text or null.
    pub fn opt_text(&self, index: usize) -> Result<Option<String>, DbError> {
        Ok(match self {
            Self::Sqlite(row) => row.get(index)?,
            Self::Postgres(row, start) => row.try_get(index + start)?,
            // Keys are binary on MySQL, so that no collation treats two different keys as equal.
            Self::MySql(row, start) => {
                let bytes: Option<Vec<u8>> = row.try_get_unchecked(index + start)?;
                bytes
                    .map(String::from_utf8)
                    .transpose()
                    .map_err(|error| sqlx::Error::Decode(Box::new(error)))?
            }
        })
    }

    /// Returns bytes or null. On SQLite, a value of another type counts as null.
    pub fn opt_bytes(&self, index: usize) -> Result<Option<Vec<u8>>, DbError> {
        Ok(match self {
            Self::Sqlite(row) => match row.get_ref(index)? {
                ValueRef::Blob(bytes) => Some(bytes.to_vec()),
                _ => None,
            },
            Self::Postgres(row, start) => row.try_get(index + start)?,
            Self::MySql(row, start) => row.try_get_unchecked(index + start)?,
        })
    }
}

fn unexpected_null(index: usize) -> DbError {
    let unexpected = sqlx::error::UnexpectedNullError;
    DbError::Network(sqlx::Error::ColumnDecode {
        index: index.to_string(),
        source: Box::new(unexpected),
    })
}
