//! Writes to the user's tables. Builds the statements of `upsert`, `update` and `delete` effects
//! from their configuration.
//!
//! With a version column, the statement has a guard that skips a row whose version is higher than
//! the event's. The gate has already stopped older events, so this only happens if another program
//! writes to the table. It is reported as a separate error.
//!
//! SQLite writes row by row. The other databases write all rows at once. PostgreSQL receives values
//! as text and casts them to the column types without length limits, so text that is too long is
//! refused instead of truncated.
//!
//! A row may be partial, which means that it lacks values for some columns. Databases check
//! `not null` before they look for a conflict, so a plain upsert could fail. Such a row is
//! therefore updated first, and inserted only if it is absent.
//!
//! This file and `mysql`, `postgres`, `single`, `sqlite` and `targets` use each other. They are the
//! parts of one type: [`TableWriter`] owns their statements and caches, and they read its columns.
//! Without the cycle, each of their functions would take the writer's fields one by one.

use std::collections::BTreeMap;

use crate::catalogue::describe::Table;
use crate::conn::Conn;
use crate::conn::dialect::quote;
use crate::error::{DbError, Result};
use crate::quoting::quoted;
use crate::value::Value;

pub(crate) mod attached;
pub(crate) mod check;
pub(crate) mod children;
pub(crate) mod copy;
pub(crate) mod definitions;
pub(crate) mod distinct;
pub(crate) mod find;
mod key_search;
mod mysql;
pub(crate) mod policy;
mod postgres;
pub(crate) mod read;
mod risks;
pub(crate) mod sample;
pub(crate) mod setup;
mod single;
mod sqlite;
pub(crate) mod state;
mod stored_cell;
mod swaps;
pub(crate) mod targets;
pub(crate) mod units;
pub(crate) mod watch;
pub(crate) mod wrong_unit;

use key_search::KeySearch;
use policy::WritePolicy;
use targets::ConvertedRow;

/// The operation of a [`TableWriter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    /// Updates the row, or inserts it if it is absent.
    Upsert,
    /// Updates the row if it exists.
    Update,
    /// Deletes the row.
    Delete,
}

impl WriteKind {
    /// Returns whether the write creates a row that is absent.
    pub fn inserts(self) -> bool {
        match self {
            Self::Upsert => true,
            Self::Update | Self::Delete => false,
        }
    }

    /// Returns whether the write removes the row, instead of setting its columns.
    pub fn deletes(self) -> bool {
        match self {
            Self::Delete => true,
            Self::Upsert | Self::Update => false,
        }
    }
}

/// Whether a write touched its rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The rows were written, or there was nothing to delete.
    Done {
        /// The indexes of the rows that had to exist and did not.
        absent: Vec<usize>,
    },
    /// A row had a higher version than its event.
    BlockedByGuard,
}

impl WriteOutcome {
    const ALL_WRITTEN: Self = Self::Done { absent: Vec::new() };

    /// Creates the outcome of a write of `all` rows, of which some were absent.
    fn without(all: &[ConvertedRow<'_>], absent: &[&ConvertedRow<'_>]) -> Self {
        let absent = absent.iter().filter_map(|row| all.element_offset(row));
        Self::Done {
            absent: absent.collect(),
        }
    }
}

/// A write to a user's table.
#[derive(Clone, Debug)]
pub struct TableWriter {
    kind: WriteKind,
    columns: WrittenColumns,
    sqlite: sqlite::SqliteWrites,
    mysql: mysql::MySqlRowWriter,
    targets: targets::TargetCache,
}

/// The columns of a user's table that an effect writes.
#[derive(Clone, Debug, Default)]
pub struct WrittenColumns {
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
    /// The columns for which an event may lack a value.
    pub optional: Vec<String>,
    /// The policies that the configuration chooses for columns in `others`.
    /// Read them with [`Self::policy`].
    pub policies: BTreeMap<String, WritePolicy>,
    /// The columns that get a Unix time converted to text on SQLite, if they are declared as dates
    /// or times.
    pub spelled_times: Vec<String>,
}

impl WrittenColumns {
    /// Lists the columns in the order of a row's values.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.keys.iter().chain(&self.others)
    }

    /// Returns the policy that says when a column is written.
    pub fn policy(&self, column: &str) -> WritePolicy {
        if self.keys.iter().any(|key| key == column) {
            WritePolicy::Key
        } else if let Some(policy) = self.policies.get(column) {
            *policy
        } else if self.version.as_deref() == Some(column) {
            WritePolicy::Version
        } else {
            WritePolicy::NewestWins
        }
    }

    /// Lists the columns that [only get a value in a new row](WritePolicy::only_fills_new_row).
    pub fn only_for_new_row(&self) -> impl Iterator<Item = &str> {
        self.policies
            .iter()
            .filter(|(_, policy)| policy.only_fills_new_row())
            .map(|(name, _)| name.as_str())
    }

    /// Lists the columns that an update sets, each with its index among a row's values.
    fn updated(&self) -> impl Iterator<Item = (usize, &String)> {
        let others = (self.keys.len()..).zip(&self.others);
        others.filter(|(_, name)| self.policy(name).changes_existing_row())
    }

    /// Returns the index of the version among a row's values.
    fn version_index(&self) -> Option<usize> {
        self.version
            .as_ref()
            .map(|_| self.keys.len() + self.others.len() - 1)
    }
}

impl TableWriter {
    /// Builds the statements. Names are quoted and values are bound.
    pub fn new(kind: WriteKind, columns: WrittenColumns) -> Self {
        Self {
            sqlite: sqlite::SqliteWrites::new(kind, &columns),
            mysql: mysql::MySqlRowWriter::default(),
            targets: targets::TargetCache::default(),
            kind,
            columns,
        }
    }

    /// Writes rows with distinct keys.
    /// Returns which rows were absent, or that the version guard blocked a row.
    ///
    /// The values of a row are those of the keys, then of the other columns (upsert) or of the
    /// version (delete).
    pub async fn run(
        &self,
        conn: &mut Conn<'_>,
        rows: &[ConvertedRow<'_>],
        guarded: bool,
    ) -> Result<WriteOutcome, DbError> {
        let outcome = self
            .execute(conn, rows, guarded && self.columns.version.is_some())
            .await;
        outcome.inspect_err(|error| self.forget_types_after(error))
    }

    /// Inserts rows that this transaction has found absent.
    /// It never changes a row that another transaction has created since.
    ///
    /// Returns `false` if such a row exists.
    /// Some of the other rows may have been inserted in that case.
    pub async fn insert_absent(
        &self,
        conn: &mut Conn<'_>,
        rows: &[&ConvertedRow<'_>],
    ) -> Result<bool, DbError> {
        let inserted = match conn {
            Conn::Postgres { db, types, wire } => {
                let insert = async {
                    let types = types.of(db, self.table()).await?;
                    let write = postgres::PostgresWrite::new(self, false);
                    Ok(write.insert(db, &types, rows).await? == rows.len() as u64)
                };
                wire.within(insert).await
            }
            Conn::MySql { db, wire } => wire.within(mysql::insert(self, db, rows)).await,
            // SQLite has only one writer, so the rows are still absent.
            Conn::Sqlite { .. } => {
                for row in rows {
                    self.run(conn, std::slice::from_ref(row), false).await?;
                }
                Ok(true)
            }
        };
        inserted.inspect_err(|error| self.forget_types_after(error))
    }

    /// Finds the row of each key with one round trip. It fails on SQLite.
    async fn search_on_server<T: Send>(
        &self,
        conn: &mut Conn<'_>,
        search: &KeySearch<'_, T>,
        rows: &[ConvertedRow<'_>],
    ) -> Result<Vec<Option<T>>, DbError> {
        let rows: Vec<_> = rows.iter().collect();
        match conn {
            _ if rows.is_empty() => Ok(Vec::new()),
            Conn::Sqlite { .. } => Err(DbError::OtherStore),
            Conn::MySql { db, wire } => wire.within(mysql::find(self, search, db, &rows)).await,
            Conn::Postgres { db, types, wire } => {
                let write = postgres::PostgresWrite::new(self, false);
                wire.within(write.find(db, types, search, &rows)).await
            }
        }
    }

    /// Forgets the columns' types if an error may mean that the table was altered since they were
    /// read.
    fn forget_types_after(&self, error: &DbError) {
        if error.is_about_value() || !error.kind().refuses_row() {
            self.targets.forget();
        }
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
                .within(self.mysql.run(self, db, *wire, rows, uses_guard))
                .await;
        }

        let mut absent = Vec::new();
        for (index, row) in rows.iter().enumerate() {
            match self.sqlite.run(self, conn, row, uses_guard).await? {
                WriteOutcome::BlockedByGuard => return Ok(WriteOutcome::BlockedByGuard),
                WriteOutcome::Done { absent: missed } => {
                    absent.extend(missed.first().map(|_| index))
                }
            }
        }
        Ok(WriteOutcome::Done { absent })
    }

    /// Returns the same write for another table with the same columns.
    pub fn to(&self, table: &str) -> Self {
        let table = table.to_owned();
        Self::new(
            self.kind,
            WrittenColumns {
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

    /// Returns the columns that are written.
    pub fn columns(&self) -> &WrittenColumns {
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
        if self.kind == WriteKind::Update {
            let sql = self.update_to_check(quote(conn));
            return conn.check(&sql).await;
        }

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

    /// Returns a statement that needs the same columns and privileges as an update.
    fn update_to_check(&self, quote: char) -> String {
        let table = quoted(self.table(), quote);
        let same = |names: &[String], prefix: &str| -> Vec<String> {
            let names = names.iter().map(|name| quoted(name, quote));
            names
                .map(|name| format!("{prefix}{name} = {table}.{name}"))
                .collect()
        };
        format!(
            "update {table} set {} where {}",
            same(&self.columns.others, "").join(", "),
            same(&self.columns.keys, &format!("{table}.")).join(" and ")
        )
    }
}

impl Table {
    /// Returns whether a list's rows are unique only together with their parent's columns, which
    /// `with_parent` has in its key.
    pub fn needs_parent_in_key(&self, plain: &TableWriter, with_parent: &TableWriter) -> bool {
        !self.is_unique(&plain.columns.keys) && self.is_unique(&with_parent.columns.keys)
    }
}
