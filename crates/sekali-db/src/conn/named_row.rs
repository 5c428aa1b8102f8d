//! Reads the columns of a result row by name.
//!
//! A plain column keeps its name, without the table's prefix. Every expression needs an alias,
//! because each database names expressions differently. Choose an alias that is not reserved on
//! MySQL. The alias must also differ from the columns in `order by`, `group by` and `having`,
//! because the database would read such a column's name as the alias.

#![expect(clippy::disallowed_methods, reason = "turns names into positions")]

use std::cell::Cell;

use sekali_model::facts::{AllowedEffects, EventOrigin, IdempotencyKeyForm};
use sekali_model::reason::{Detail, Outcome, Reason, Status};
use sqlx::error::UnexpectedNullError;
use sqlx::{Column as _, Row as _};

use super::row::Row;
use crate::error::DbError;

/// One row of a query result, read by column name.
pub struct NamedRow<'r> {
    row: &'r Row<'r>,
    len: usize,
    /// The column after the one that was read last.
    next: Cell<usize>,
}

impl<'r> NamedRow<'r> {
    /// Wraps a row without checking for duplicate column names, which [`ResultNames`] does.
    pub(super) fn new(row: &'r Row<'r>) -> Self {
        Self {
            row,
            len: row.len(),
            next: Cell::new(0),
        }
    }

    /// Returns the value of a column. Names are compared without regard to case.
    ///
    /// The search starts after the column that was read last.
    /// Any order works, and the query's own order costs one comparison per column.
    pub fn get<T: FromColumn>(&self, name: &str) -> Result<T, DbError> {
        let index = self.find(name)?;
        T::from_column(self.row, index)?.ok_or_else(|| unreadable(name, UnexpectedNullError))
    }

    /// Returns the value of a row that has exactly one column.
    pub(super) fn only<T: FromColumn>(&self) -> Result<T, DbError> {
        if self.len != 1 {
            return Err(unreadable(self.name(0), "it is not the only column"));
        }
        T::from_column(self.row, 0)?.ok_or_else(|| unreadable(self.name(0), UnexpectedNullError))
    }

    fn find(&self, name: &str) -> Result<usize, DbError> {
        let next = self.next.get();
        let index = (next..self.len)
            .chain(0..next)
            .find(|index| self.name(*index).eq_ignore_ascii_case(name))
            .ok_or_else(|| sqlx::Error::ColumnNotFound(name.to_owned()))?;
        self.next.set(index + 1);
        Ok(index)
    }

    fn name(&self, index: usize) -> &'r str {
        match *self.row {
            Row::Sqlite(row) => row.as_ref().column_name(index).unwrap_or_default(),
            Row::Postgres(row, start) => row.columns()[start + index].name(),
            Row::MySql(row, start) => row.columns()[start + index].name(),
        }
    }

    fn expect_distinct_names(&self) -> Result<(), DbError> {
        let names: Vec<&str> = (0..self.len).map(|index| self.name(index)).collect();
        for (index, name) in names.iter().enumerate() {
            let mut earlier = names[..index].iter();
            if earlier.any(|other| other.eq_ignore_ascii_case(name)) {
                return Err(unreadable(name, "two columns have this name"));
            }
        }
        Ok(())
    }
}

/// Wraps the rows of one result. All rows have the same column names, so only the first row is
/// checked for duplicate names.
#[derive(Default)]
pub(super) struct ResultNames {
    are_checked: bool,
}

impl ResultNames {
    pub(super) fn of<'r>(&mut self, row: &'r Row<'r>) -> Result<NamedRow<'r>, DbError> {
        let row = NamedRow::new(row);
        if !self.are_checked {
            row.expect_distinct_names()?;
            self.are_checked = true;
        }
        Ok(row)
    }
}

fn unreadable(column: &str, problem: impl Into<sqlx::error::BoxDynError>) -> DbError {
    DbError::Network(sqlx::Error::ColumnDecode {
        index: column.to_owned(),
        source: problem.into(),
    })
}

/// Reads a [`NamedRow`] into a struct.
/// A field without an expression is read from the column that has the field's name.
///
/// ```
/// # use sekali_db::{NamedRow, error::DbError, from_row};
/// struct Counted {
///     source: String,
///     events: i64,
///     is_idle: bool,
/// }
///
/// fn counted(row: &NamedRow<'_>) -> Result<Counted, DbError> {
///     Ok(from_row!(row => Counted { source, events, is_idle: row.get::<i64>("pending")? == 0 }))
/// }
/// ```
#[macro_export]
macro_rules! from_row {
    ($row:ident => $name:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        $name { $($field: $crate::from_row!(@field $row, $field $(, $value)?)),* }
    };
    (@field $row:ident, $field:ident) => { $row.get(stringify!($field))? };
    (@field $row:ident, $field:ident, $value:expr) => { $value };
}

/// A type that a column can be read as. A column that may be null is read as an `Option`.
pub trait FromColumn: Sized {
    /// Decodes a column. Returns `None` if it is null and the type has no value for that.
    fn from_column(row: &Row<'_>, index: usize) -> Result<Option<Self>, DbError>;
}

impl<T: FromColumn> FromColumn for Option<T> {
    fn from_column(row: &Row<'_>, index: usize) -> Result<Option<Self>, DbError> {
        T::from_column(row, index).map(Some)
    }
}

impl FromColumn for i64 {
    fn from_column(row: &Row<'_>, index: usize) -> Result<Option<Self>, DbError> {
        row.opt_int(index)
    }
}

/// Any integer but 0 is true.
impl FromColumn for bool {
    fn from_column(row: &Row<'_>, index: usize) -> Result<Option<Self>, DbError> {
        Ok(row.opt_int(index)?.map(|number| number != 0))
    }
}

impl FromColumn for String {
    fn from_column(row: &Row<'_>, index: usize) -> Result<Option<Self>, DbError> {
        row.opt_text(index)
    }
}

/// On SQLite, a value of another type counts as null.
impl FromColumn for Vec<u8> {
    fn from_column(row: &Row<'_>, index: usize) -> Result<Option<Self>, DbError> {
        row.opt_bytes(index)
    }
}

/// Implements [`FromColumn`] for enums that are stored as codes. A code is always read as an
/// `Option`, because a later release may have written a code that this release does not know.
macro_rules! codes {
    ($($name:ident::$parse:ident),+) => {$(
        impl FromColumn for Option<$name> {
            fn from_column(row: &Row<'_>, index: usize) -> Result<Option<Self>, DbError> {
                Ok(Some(row.opt_text(index)?.as_deref().and_then($name::$parse)))
            }
        }
    )+};
}

codes!(
    Outcome::from_code,
    Status::from_code,
    Reason::from_code,
    Detail::from_code,
    EventOrigin::from_column,
    AllowedEffects::from_column,
    IdempotencyKeyForm::from_column
);
