//! Writes to the user's tables. Builds the statements of `upsert`, `update` and `delete` effects from their configuration.
//!
//! With a version column, the statement has a guard that skips a row whose version is higher than the event's. The gate has already
//! stopped older events, so this only happens if another program writes to the table. It is reported as a separate error.
//!
//! SQLite writes row by row. The other databases write all rows at once. PostgreSQL receives values as text and casts
//! them to the column types without length limits, so text that is too long is refused instead of truncated.
//!
//! A row may be partial, which means that it lacks values for some columns. Databases check `not null` before they look for a
//! conflict, so a plain upsert could fail. Such a row is therefore updated first, and inserted only if it is absent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use sekali_model::warning::{Warning, WarningCode};
use sqlx::Connection as _;

use crate::convert::Vendor;
use crate::error::{DbError, DbErrorKind, Error, Result, StepContext as _};
use crate::{Conn, Sql, Transaction, UsedTable, Value};

mod attached;
mod children;
mod copy;
mod describe;
mod find;
mod loose;
mod mysql;
mod policy;
mod postgres;
mod read;
mod references;
mod risks;
mod sample;
mod setup;
mod single;
mod sqlite;
mod state;
mod swaps;
mod targets;
mod units;
mod watch;

pub use attached::{hand_over_sequences, read_left_behind};
pub use children::ChildFinder;
pub use copy::{CopyRows, TableCopy};
pub(crate) use describe::read_columns;
pub use describe::{ListTables, ReadTable, Table, TableColumn, UniqueIndex};
pub use find::RowFinder;
pub use policy::WritePolicy;
pub use read::{ReadRow, has_values};
pub use references::{ForeignKey, is_same_table, read_foreign_keys, read_referrers};
pub use sample::{ReferredValue, SampleRows, SampleValues, SampledColumn};
pub use setup::{CheckAll, Setup};
pub use state::StateColumn;
pub use targets::{ConvertedRow, ExpectedValue, KeySpeller};
pub use units::{UnitCheck, WrongUnit};
pub use watch::TableWatch;
pub(crate) use watch::epoch;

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
    /// Whether it has run since a [`UnitCheck`] last asked. Clones share it.
    has_run: Arc<AtomicBool>,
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
    /// The policies that the configuration chooses for columns in `others`. Read them with [`Self::policy`].
    pub policies: BTreeMap<String, WritePolicy>,
    /// The columns that get a Unix time converted to text on SQLite, if they are declared as dates or times.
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
            has_run: Arc::default(),
            kind,
            columns,
        }
    }

    /// Writes rows with distinct keys. Returns which rows were absent, or that the version guard blocked a row.
    ///
    /// The values of a row are those of the keys, then of the other columns (upsert) or of the version (delete).
    pub async fn run(
        &self,
        conn: &mut Conn<'_>,
        rows: &[ConvertedRow<'_>],
        guarded: bool,
    ) -> Result<WriteOutcome, DbError> {
        self.has_run.store(true, Ordering::Relaxed);
        let outcome = self
            .execute(conn, rows, guarded && self.columns.version.is_some())
            .await;
        outcome.inspect_err(|error| self.forget_types_after(error))
    }

    /// Inserts rows that this transaction has found absent. It never changes a row that another transaction has created since.
    ///
    /// Returns `false` if such a row exists. Some of the other rows may have been inserted in that case.
    pub async fn insert_absent(
        &self,
        conn: &mut Conn<'_>,
        rows: &[&ConvertedRow<'_>],
    ) -> Result<bool, DbError> {
        self.has_run.store(true, Ordering::Relaxed);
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

    /// Forgets the columns' types if an error may mean that the table was altered since they were read.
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

/// Returns the character with which the database quotes names.
fn quote(conn: &Conn<'_>) -> char {
    if vendor(conn) == Vendor::MySql {
        '`'
    } else {
        '"'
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

/// Writes `name = ?` for each name, joined by `separator`.
fn equal(names: &[String], quote: char, separator: &str) -> String {
    let pairs: Vec<String> = names
        .iter()
        .map(|name| format!("{} = ?", quoted(name, quote)))
        .collect();
    pairs.join(separator)
}

/// A part of an effect that can be checked against the schema.
#[derive(Clone, Debug)]
pub enum SchemaCheckTarget {
    /// A write to a table, with the samples for each of its columns.
    Write(Box<TableWriter>, Vec<Vec<ExpectedValue>>),
    /// A user-written statement.
    Sql(Box<Sql>),
    /// A column that holds a state.
    State(StateColumn),
    /// A lookup, or the search for the row that a user's statements write.
    Find(RowFinder),
    /// The rows of a list. The fields are:
    ///
    /// 1. Two writes. The key of the first lacks the parent's columns, and the key of the second has them.
    /// 2. The samples for each column.
    /// 3. The columns that are updated with a value of each element.
    List(Box<[TableWriter; 2]>, Vec<Vec<ExpectedValue>>, Vec<String>),
}

/// Checks the statements of an effect against the schema, without running them.
#[derive(Clone, Debug)]
pub struct Check {
    field: String,
    checked: SchemaCheckTarget,
}

impl Check {
    /// Creates a check. `field` is the configuration key to name in errors.
    #[doc(hidden)]
    pub fn new(field: String, checked: SchemaCheckTarget) -> Self {
        Self { field, checked }
    }

    /// Lists the tables whose column types the checked part uses. A user's statement uses them only on MySQL, which derives
    /// the types of parameters from them.
    #[doc(hidden)]
    pub fn tables(&self, database: &crate::Database) -> Vec<String> {
        match (&self.checked, database) {
            (SchemaCheckTarget::Sql(sql), crate::Database::MySql(_)) => sql.likely_tables(),
            _ => self
                .any_write()
                .map(|write| write.table().to_owned())
                .into_iter()
                .collect(),
        }
    }

    /// Lists the tables whose locks the checked part would wait for. Tables behind triggers or views are not found.
    #[doc(hidden)]
    pub fn used_tables(&self) -> Vec<UsedTable> {
        let used = |name: &str, is_written| UsedTable {
            name: name.to_owned(),
            is_written,
        };
        match &self.checked {
            SchemaCheckTarget::Sql(sql) => {
                let changes = sql.changes().unwrap_or_default();
                let is_written = |name: &str| {
                    let table = name.rsplit('.').next().unwrap_or(name);
                    let mut written = changes.iter().map(|change| &change.table);
                    written.any(|written| written.eq_ignore_ascii_case(table))
                };
                let names = sql.likely_tables();
                Vec::from_iter(names.iter().map(|name| used(name, is_written(name))))
            }
            SchemaCheckTarget::Find(finder) => vec![used(finder.key().table(), false)],
            SchemaCheckTarget::Write(..)
            | SchemaCheckTarget::State(_)
            | SchemaCheckTarget::List(..) => {
                Vec::from_iter(self.any_write().map(|write| used(write.table(), true)))
            }
        }
    }

    /// Describes what the checked part needs from the schema. Digests of this text are stored, so it must not change.
    #[doc(hidden)]
    pub fn needs(&self) -> String {
        let columns = self.any_write().map(|write| {
            let (keys, others) = (&write.columns.keys, &write.columns.others);
            format!("{}({};{})", write.table(), keys.join(","), others.join(","))
        });
        let more = match &self.checked {
            SchemaCheckTarget::Sql(sql) => sql.text(),
            SchemaCheckTarget::Find(finder) => finder.take().unwrap_or_default(),
            SchemaCheckTarget::Write(write, _) if write.kind.inserts() => "insert",
            SchemaCheckTarget::Write(..)
            | SchemaCheckTarget::State(_)
            | SchemaCheckTarget::List(..) => "",
        };
        columns.unwrap_or_default() + more
    }

    fn any_write(&self) -> Option<&TableWriter> {
        match &self.checked {
            SchemaCheckTarget::Write(write, _) => Some(write),
            SchemaCheckTarget::List(writes, ..) => Some(&writes[1]),
            SchemaCheckTarget::State(column) => Some(column.write()),
            SchemaCheckTarget::Find(finder) => Some(finder.key()),
            SchemaCheckTarget::Sql(_) => None,
        }
    }

    /// Returns the write to check, with its samples. For a list, the table's unique indexes decide which of its two writes is used.
    async fn write(
        &self,
        conn: &mut Conn<'_>,
    ) -> Result<Option<(&TableWriter, &[Vec<ExpectedValue>])>, DbError> {
        Ok(match &self.checked {
            SchemaCheckTarget::Write(write, samples) => Some((write, samples)),
            SchemaCheckTarget::List(writes, samples, _) => {
                let table = describe::read_table(conn, writes[0].table())
                    .await?
                    .unwrap_or_default();
                Some((
                    &writes[usize::from(table.needs_parent_in_key(&writes[0], &writes[1]))],
                    samples,
                ))
            }
            SchemaCheckTarget::Sql(_)
            | SchemaCheckTarget::State(_)
            | SchemaCheckTarget::Find(_) => None,
        })
    }

    /// Fails if the database refuses the statement, and returns the risks if it does not.
    async fn warnings(&self, conn: &mut Conn<'_>) -> Result<Vec<Warning>> {
        if let SchemaCheckTarget::Sql(sql) = &self.checked
            && let Some(problem) = sql.problem(conn)
        {
            return Err(Error::config(&self.field, problem));
        }

        forget_schema(conn).await.step(Self::STEP)?;
        // The risks are read first, because a refused statement aborts the transaction on PostgreSQL.
        let warnings = self.risks(conn).await.step(Self::STEP)?;
        let write = self.write(conn).await.step(Self::STEP)?;
        if let SchemaCheckTarget::Find(finder) = &self.checked
            && let Some(problem) = risks::unusable_lookup(conn, finder)
                .await
                .step(Self::STEP)?
        {
            return Err(Error::config(&self.field, problem));
        }

        let checked = match (&self.checked, write) {
            (_, Some((write, _))) => write.check(conn).await,
            (SchemaCheckTarget::Sql(sql), _) => sql.check(conn).await,
            (SchemaCheckTarget::State(column), _) => column.check(conn).await,
            (SchemaCheckTarget::Find(finder), _) => finder.check(conn).await,
            (SchemaCheckTarget::Write(..) | SchemaCheckTarget::List(..), None) => Ok(()),
        };

        match checked {
            Ok(()) => Ok(warnings),
            // These errors say nothing about the statement. A migration may hold the table's lock, for example.
            Err(error)
                if matches!(
                    error.kind(),
                    DbErrorKind::Unavailable | DbErrorKind::Contended | DbErrorKind::Interrupted
                ) =>
            {
                Err(error).step(Self::STEP)
            }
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

    /// Returns the warnings about the checked part, such as a missing unique index or a column of the wrong type.
    async fn risks(&self, conn: &mut Conn<'_>) -> Result<Vec<Warning>, DbError> {
        let write = self.write(conn).await?;
        let (table, keys) = match (&self.checked, write) {
            (_, Some((write, _))) => (write.table(), &write.columns.keys[..]),
            (SchemaCheckTarget::State(column), _) => (column.table(), column.keys()),
            (SchemaCheckTarget::Find(finder), _) => {
                return Ok(Vec::from_iter(
                    risks::row_security(conn, finder.key().table()).await?,
                ));
            }
            (SchemaCheckTarget::Sql(sql), _) => return sql.risks(conn).await,
            (SchemaCheckTarget::Write(..) | SchemaCheckTarget::List(..), None) => {
                return Ok(Vec::new());
            }
        };

        let loose = loose::find(conn, table, keys).await?;
        let mut warnings: Vec<_> = loose
            .iter()
            .map(|key| Warning::new(WarningCode::LooseKey, key.message(conn, table)))
            .collect();
        warnings.extend(risks::row_security(conn, table).await?);

        if let Some((write, samples)) = write {
            if write.kind.inserts() {
                warnings.extend(risks::of_upsert(conn, &write.columns).await?);
            }
            if let SchemaCheckTarget::List(.., moving) = &self.checked {
                warnings.extend(swaps::collisions(conn, &write.columns, moving).await?);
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

/// Drops what a connection remembers about the schema. Otherwise the check would pass any statement that is already prepared.
async fn forget_schema(conn: &mut Conn<'_>) -> Result<(), DbError> {
    match conn {
        Conn::Sqlite { .. } => watch::reload_sqlite_schema(conn).await,
        Conn::Postgres { db, types, .. } => {
            types.forget();
            Ok(db.clear_cached_statements().await?)
        }
        Conn::MySql { db, .. } => Ok(db.clear_cached_statements().await?),
    }
}

fn texts(warnings: &[Warning]) -> Vec<String> {
    warnings.iter().map(ToString::to_string).collect()
}
