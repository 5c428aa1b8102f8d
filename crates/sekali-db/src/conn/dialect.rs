//! Differences between the databases that callers need to know about.

use super::Conn;
use crate::convert::Vendor;
use crate::error::{DbError, DbErrorKind};

impl Conn<'_> {
    /// Returns the type name for a cast to an integer.
    pub fn integer(&self) -> &'static str {
        match self {
            Self::MySql { .. } => "signed",
            Self::Sqlite { .. } | Self::Postgres { .. } => "bigint",
        }
    }

    /// Returns whether an insert reports which of its rows are new.
    pub fn reports_new_rows(&self) -> bool {
        !matches!(self, Self::MySql { .. })
    }

    /// Returns whether the database uses a loose index scan to list the distinct values of an
    /// index.
    pub fn has_loose_index_scan(&self) -> bool {
        matches!(self, Self::MySql { .. })
    }

    /// Returns whether statements run in this process.
    /// They then need no round trip, but block all other writes.
    pub fn is_local(&self) -> bool {
        matches!(self, Self::Sqlite { .. })
    }

    /// Returns whether the role has a privilege (`select`, `insert` or `delete`) on one of Sekali's
    /// tables.
    ///
    /// Callers ask first because on PostgreSQL a refused statement aborts the transaction.
    /// On MySQL, this function tries a statement that matches no row.
    pub async fn may(&mut self, privilege: &str, table: &str) -> Result<bool, DbError> {
        const ON_POSTGRES: &str = "select has_table_privilege(?, ?)";
        let probe = match (&*self, privilege) {
            (Self::Sqlite { .. }, _) => return Ok(true),
            (Self::Postgres { .. }, _) => {
                let may = self
                    .query_value(ON_POSTGRES, &[table.into(), privilege.into()])
                    .await?;
                return Ok(may == Some(true));
            }
            (Self::MySql { .. }, "insert") => {
                format!("insert into {table} select * from {table} where false")
            }
            (Self::MySql { .. }, "delete") => format!("delete from {table} where false"),
            (Self::MySql { .. }, _) => format!("select 1 from {table} where false"),
        };

        match self.script(&probe).await {
            Err(error) if error.kind() == DbErrorKind::Forbidden => Ok(false),
            result => result.map(|()| true),
        }
    }

    /// Runs an insert of zero rows, which fails if the role may not insert.
    /// `table` is one of Sekali's and has a column `source`.
    pub async fn insert_nothing(&mut self, table: &str) -> Result<(), DbError> {
        // MariaDB requires a value for each column without a default, even if there are no rows.
        // PostgreSQL refuses a value for an identity column.
        let sql = match self {
            Self::MySql { .. } => format!("insert into {table} select * from {table} where 1 = 0"),
            Self::Sqlite { .. } | Self::Postgres { .. } => {
                format!("insert into {table} (source) select source from {table} where 1 = 0")
            }
        };
        self.execute(&sql, &[]).await.map(drop)
    }

    /// Returns whether the role may update a column of a table that Sekali both inserts into and
    /// updates.
    ///
    /// Only PostgreSQL is asked. On MySQL, an insert that skips existing rows already needs that
    /// privilege on all columns.
    pub async fn may_update(&mut self, table: &str, column: &str) -> Result<bool, DbError> {
        const GRANTED: &str = "select 1 where has_column_privilege(?, ?, 'update')";
        if !matches!(self, Self::Postgres { .. }) {
            return Ok(true);
        }

        let granted = self
            .fetch_one(GRANTED, &[table.into(), column.into()], |_| Ok(()))
            .await?;
        Ok(granted.is_some())
    }
}

/// Returns the character with which the database quotes names.
pub(crate) fn quote(conn: &Conn<'_>) -> char {
    if vendor(conn) == Vendor::MySql {
        '`'
    } else {
        '"'
    }
}

pub(crate) fn vendor(conn: &Conn<'_>) -> Vendor {
    match conn {
        Conn::Sqlite { .. } => Vendor::Sqlite,
        Conn::Postgres { .. } => Vendor::Postgres,
        Conn::MySql { .. } => Vendor::MySql,
    }
}
