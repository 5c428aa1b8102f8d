//! Writes to the user's tables. Builds the statements of `upsert` and `delete` effects from their configuration.
//!
//! With a version column, the statement has a guard that skips a row whose version is higher than the event's. After
//! the gate, this only happens if another program writes to the table. It is reported as a separate error.
//!
//! SQLite writes row by row. The other databases write all rows at once. PostgreSQL receives values as text and casts
//! them to the column types without length limits, so text that is too long is refused instead of truncated.
//!
//! A row may be partial. Databases check `not null` before they look for a conflict, so such a row is updated first, and inserted
//! only if it is absent.

use sekali_model::warning::{Warning, WarningCode};

use crate::convert::Vendor;
use crate::error::{DbError, Error, Result, StepContext as _};
use crate::{Conn, Sql, Transaction, Value};

mod copy;
mod describe;
mod loose;
mod mysql;
mod postgres;
mod read;
mod risks;
mod setup;
mod single;
mod sqlite;
mod state;
mod targets;

pub use copy::{CopyRows, TableCopy};
pub(crate) use describe::read_columns;
pub use describe::{ListTables, ReadTable, Table, TableColumn, UniqueIndex};
pub use read::ReadRow;
pub use setup::{CheckAll, Setup};
pub use state::StateColumn;
pub use targets::{ConvertedRow, ExpectedValue};

/// The operation of a [`Write`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    /// Updates the row, or inserts it if it is absent.
    Upsert,
    /// Deletes the row.
    Delete,
}

impl WriteKind {
    /// Returns whether it creates a row that is absent.
    pub fn inserts(self) -> bool {
        match self {
            Self::Upsert => true,
            Self::Delete => false,
        }
    }

    /// Returns whether it removes the row, instead of setting its columns.
    pub fn deletes(self) -> bool {
        match self {
            Self::Delete => true,
            Self::Upsert => false,
        }
    }
}

/// Whether a write touched its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The rows were written, or there was nothing to delete.
    Done,
    /// A row had a higher version than its event.
    BlockedByGuard,
}

/// A write to a user's table.
#[derive(Clone, Debug)]
pub struct Write {
    kind: WriteKind,
    columns: Columns,
    sqlite: sqlite::SqliteWrites,
    mysql: mysql::MySqlRowWriter,
    targets: targets::TargetCache,
}

/// The columns of a user's table that an effect writes.
#[derive(Clone, Debug)]
pub struct Columns {
    /// The table's name, with its schema if the user wrote one.
    pub table: String,
    /// The columns that identify a row.
    pub keys: Vec<String>,
    /// The non-key columns. The version column, if any, comes last.
    pub others: Vec<String>,
    /// The column that holds the entity's version.
    pub version: Option<String>,
    /// The value source of each column, keys first.
    pub value_sources: Vec<String>,
    /// The columns that an event need not have a value for.
    pub optional: Vec<String>,
}

impl Columns {
    /// Names the columns in the order of a row's values.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.keys.iter().chain(&self.others)
    }

    /// Returns the index of the version among a row's values.
    fn version_index(&self) -> Option<usize> {
        self.version
            .as_ref()
            .map(|_| self.keys.len() + self.others.len() - 1)
    }
}

impl Write {
    /// Builds the statements. Names are quoted and values are bound.
    pub fn new(kind: WriteKind, columns: Columns) -> Self {
        Self {
            sqlite: sqlite::SqliteWrites::new(kind, &columns),
            mysql: mysql::MySqlRowWriter::default(),
            targets: targets::TargetCache::default(),
            kind,
            columns,
        }
    }

    /// Writes rows with distinct keys, and returns whether the version guard blocked one.
    ///
    /// The values of a row are those of the keys, then of the other columns (upsert) or of the version (delete).
    pub async fn run(
        &self,
        conn: &mut Conn<'_>,
        rows: &[ConvertedRow<'_>],
        guarded: bool,
    ) -> Result<WriteOutcome, DbError> {
        let outcome = self
            .execute(conn, rows, guarded && self.columns.version.is_some())
            .await;
        if outcome
            .as_ref()
            .is_err_and(|error| error.is_about_value() || !error.kind().refuses_row())
        {
            // The table may have been altered since its types were read.
            self.targets.forget();
        }
        outcome
    }

    async fn execute(
        &self,
        conn: &mut Conn<'_>,
        rows: &[ConvertedRow<'_>],
        uses_guard: bool,
    ) -> Result<WriteOutcome, DbError> {
        if let Conn::Postgres { db, types, wire } = conn {
            return wire
                .within(postgres::PostgresWrite::new(self, uses_guard).run(db, types, rows))
                .await;
        }
        if let Conn::MySql { db, wire } = conn {
            return wire
                .within(self.mysql.run(self, db, rows, uses_guard))
                .await;
        }
        for row in rows {
            if self.sqlite.run(self, conn, row, uses_guard).await? == WriteOutcome::BlockedByGuard {
                return Ok(WriteOutcome::BlockedByGuard);
            }
        }
        Ok(WriteOutcome::Done)
    }

    /// Returns the same write for another table with the same columns.
    pub fn to(&self, table: &str) -> Self {
        let table = table.to_owned();
        Self::new(
            self.kind,
            Columns {
                table,
                ..self.columns.clone()
            },
        )
    }

    /// Returns the operation.
    pub fn kind(&self) -> WriteKind {
        self.kind
    }

    /// Returns the table's name.
    pub fn table(&self) -> &str {
        &self.columns.table
    }

    /// Returns the columns that it writes.
    pub fn columns(&self) -> &Columns {
        &self.columns
    }

    /// Returns how many of a row's values are its key.
    pub fn key_len(&self) -> usize {
        self.columns.keys.len()
    }

    /// Returns the values of a row's key.
    fn key_of<'r>(&self, row: &'r ConvertedRow<'_>) -> Vec<Value<'r>> {
        row.values().take(self.key_len()).collect()
    }

    async fn check(&self, conn: &mut Conn<'_>) -> Result<(), DbError> {
        match conn {
            Conn::Sqlite { .. } => {
                for sql in self.sqlite.all() {
                    conn.check(sql).await?;
                }
            }
            Conn::MySql { .. } => {
                for sql in mysql::to_check(self) {
                    conn.check(&sql).await?;
                }
            }
            Conn::Postgres { db, types, .. } => {
                for uses_guard in [true, false] {
                    let write = postgres::PostgresWrite::new(self, uses_guard);
                    write.check(db, types).await?;
                }
            }
        }
        Ok(())
    }
}

fn vendor(conn: &Conn<'_>) -> Vendor {
    match conn {
        Conn::Sqlite { .. } => Vendor::Sqlite,
        Conn::Postgres { .. } => Vendor::Postgres,
        Conn::MySql { .. } => Vendor::MySql,
    }
}

/// Quotes a name that was checked to hold only letters, digits, `_` and one dot.
pub fn quoted(name: &str, quote: char) -> String {
    let parts: Vec<String> = name
        .split('.')
        .map(|part| format!("{quote}{part}{quote}"))
        .collect();
    parts.join(".")
}

/// Returns the names, quoted and separated by commas.
fn list(names: &[String], quote: char) -> String {
    let names: Vec<String> = names.iter().map(|name| quoted(name, quote)).collect();
    names.join(", ")
}

/// Writes `name = ?` for each name, joined.
fn equal(names: &[String], quote: char, separator: &str) -> String {
    let pairs: Vec<String> = names
        .iter()
        .map(|name| format!("{} = ?", quoted(name, quote)))
        .collect();
    pairs.join(separator)
}

/// A part of an effect that can be checked against the schema.
#[derive(Clone, Debug)]
pub enum Checked {
    /// A write to a table, with the samples for each of its columns.
    Write(Box<Write>, Vec<Vec<ExpectedValue>>),
    /// A user-written statement.
    Sql(Sql),
    /// A column that holds a state.
    State(StateColumn),
}

/// Checks the statements of an effect against the schema, without running them.
pub struct Check {
    field: String,
    checked: Checked,
}

impl Check {
    /// Creates a check. `field` is the configuration key to name in errors.
    #[doc(hidden)]
    pub fn new(field: String, checked: Checked) -> Self {
        Self { field, checked }
    }

    /// Fails if the database refuses the statement, and returns the risks if it does not.
    async fn warnings(&self, conn: &mut Conn<'_>) -> Result<Vec<Warning>> {
        // First, because a refusal aborts the transaction on PostgreSQL.
        let warnings = self.risks(conn).await.step(Self::STEP)?;
        let checked = match &self.checked {
            Checked::Write(write, _) => write.check(conn).await,
            Checked::Sql(sql) => sql.check(conn).await,
            Checked::State(column) => column.check(conn).await,
        };
        match checked {
            Ok(()) => Ok(warnings),
            Err(error) => {
                let hints = warnings
                    .iter()
                    .map(|warning| format!("\nwarning: {warning}"))
                    .collect::<String>();
                Err(Error::config(
                    &self.field,
                    format!("the database refuses the statement: {error}{hints}"),
                ))
            }
        }
    }

    async fn risks(&self, conn: &mut Conn<'_>) -> Result<Vec<Warning>, DbError> {
        let (table, keys) = match &self.checked {
            Checked::Write(write, _) => (write.table(), &write.columns.keys[..]),
            Checked::State(column) => (column.table(), column.keys()),
            Checked::Sql(sql) => return sql.risks(conn).await,
        };
        let loose = loose::find(conn, table, keys).await?;
        let mut warnings: Vec<_> = loose
            .iter()
            .map(|key| Warning::new(WarningCode::LooseKey, key.message(conn, table)))
            .collect();
        warnings.extend(risks::row_security(conn, table).await?);
        if let Checked::Write(write, samples) = &self.checked {
            if write.kind.inserts() {
                warnings.extend(risks::of_upsert(conn, &write.columns).await?);
            }
            warnings.extend(write.type_mismatches(conn, samples).await?);
        }
        Ok(warnings)
    }
}

impl Transaction for Check {
    /// The warnings, as text.
    type Output = Vec<String>;
    const STEP: &'static str = "check an effect";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<String>> {
        Ok(texts(&self.warnings(conn).await?))
    }
}

fn texts(warnings: &[Warning]) -> Vec<String> {
    warnings.iter().map(ToString::to_string).collect()
}
