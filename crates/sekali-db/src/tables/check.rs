//! Checks the statements of an effect against the schema, and collects the warnings about them.

use sekali_model::warning::Warning;
use sqlx::Connection as _;

use super::find::RowFinder;
use super::state::StateColumn;
use super::targets::{ExpectedValue, is_in_minor_units};
use super::{TableWriter, risks, swaps, watch};
use crate::catalogue::describe::read_table;
use crate::catalogue::hazards;
use crate::conn::Conn;
use crate::database::Database;
use crate::error::{DbError, DbErrorKind, Error, Result, StepContext as _};
use crate::locks::UsedTable;
use crate::sql::Sql;
use crate::transaction::Transaction;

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
    /// 1. Two writes. The key of the first lacks the parent's columns, and the key of the second
    ///    has them.
    /// 2. The samples for each column.
    /// 3. The columns that are updated with a value of each element.
    List(Box<[TableWriter; 2]>, Vec<Vec<ExpectedValue>>, Vec<String>),
}

/// Checks the statements of an effect against the schema, without running them.
#[derive(Clone, Debug)]
pub struct Check {
    field: String,
    pub(super) checked: SchemaCheckTarget,
}

impl Check {
    /// Creates a check. `field` is the configuration key to name in errors.
    pub fn new(field: String, checked: SchemaCheckTarget) -> Self {
        Self { field, checked }
    }

    /// Returns the configuration key that errors name.
    pub fn field(&self) -> &str {
        &self.field
    }

    /// Lists the tables whose column types the checked part uses.
    /// A user's statement uses them only on MySQL, which derives the types of parameters from them.
    pub fn tables(&self, database: &Database) -> Vec<String> {
        match (&self.checked, database) {
            (SchemaCheckTarget::Sql(sql), Database::MySql(_)) => sql.likely_tables(),
            _ => self
                .any_write()
                .map(|write| write.table().to_owned())
                .into_iter()
                .collect(),
        }
    }

    /// Lists the tables whose locks the checked part would wait for.
    /// Tables behind triggers or views are not found.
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

    /// Describes what the checked part needs from the schema.
    /// Digests of this text are stored, so after a change of it, every effect counts as new.
    pub fn needs(&self) -> String {
        let columns = self.any_write().map(|write| {
            let (keys, others) = (&write.columns.keys, &write.columns.others);
            let values = write.columns.value_sources.join(",");
            format!(
                "{}({};{})={values}",
                write.table(),
                keys.join(","),
                others.join(",")
            )
        });
        let more = match &self.checked {
            SchemaCheckTarget::Sql(sql) => sql.text(),
            SchemaCheckTarget::Find(finder) => finder.take().unwrap_or_default(),
            SchemaCheckTarget::Write(write, _) if write.kind.inserts() => "insert",
            SchemaCheckTarget::Write(..)
            | SchemaCheckTarget::State(_)
            | SchemaCheckTarget::List(..) => "",
        };
        let units = match &self.checked {
            SchemaCheckTarget::Write(_, samples) | SchemaCheckTarget::List(_, samples, _) => {
                samples.iter().filter(|own| is_in_minor_units(own)).count()
            }
            SchemaCheckTarget::Sql(_)
            | SchemaCheckTarget::State(_)
            | SchemaCheckTarget::Find(_) => 0,
        };
        format!("{}{more};{units}", columns.unwrap_or_default())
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

    /// Returns the write to check, with its samples.
    /// For a list, the table's unique indexes decide which of its two writes is used.
    async fn write(
        &self,
        conn: &mut Conn<'_>,
    ) -> Result<Option<(&TableWriter, &[Vec<ExpectedValue>])>, DbError> {
        Ok(match &self.checked {
            SchemaCheckTarget::Write(write, samples) => Some((write, samples)),
            SchemaCheckTarget::List(writes, samples, _) => {
                let table = read_table(conn, writes[0].table())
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
    pub(super) async fn warnings(&self, conn: &mut Conn<'_>) -> Result<Vec<Warning>> {
        if let SchemaCheckTarget::Sql(sql) = &self.checked
            && let Some(problem) = sql.problem(conn)
        {
            return Err(Error::config(&self.field, problem));
        }

        forget_schema(conn).await.step(Self::STEP)?;
        let mut written = self.used_tables();
        written.retain(|table| table.is_written);
        for table in written {
            let problem = hazards::lacks_transactions(conn, &table.name).await;
            if let Some(problem) = problem.step(Self::STEP)? {
                return Err(Error::config(&self.field, problem));
            }
        }

        // The risks are read first, because a refused statement aborts the transaction on
        // PostgreSQL.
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
            // These errors say nothing about the statement.
            // A migration may hold the table's lock, for example.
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
                    .map(|warning| format!("\n{warning}"))
                    .collect::<String>();
                Err(Error::config(
                    &self.field,
                    format!("the database refuses the statement: {error}{hints}"),
                ))
            }
        }
    }

    /// Returns the warnings about the checked part, such as a missing unique index or a column of
    /// the wrong type.
    async fn risks(&self, conn: &mut Conn<'_>) -> Result<Vec<Warning>, DbError> {
        let write = self.write(conn).await?;
        let table = match (&self.checked, write) {
            (_, Some((write, _))) => write.table(),
            (SchemaCheckTarget::State(column), _) => column.table(),
            (SchemaCheckTarget::Find(finder), _) => {
                return Ok(Vec::from_iter(
                    hazards::row_security(conn, finder.key().table()).await?,
                ));
            }
            (SchemaCheckTarget::Sql(sql), _) => return sql.risks(conn).await,
            (SchemaCheckTarget::Write(..) | SchemaCheckTarget::List(..), None) => {
                return Ok(Vec::new());
            }
        };

        let mut warnings = Vec::from_iter(hazards::row_security(conn, table).await?);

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

/// Drops what a connection remembers about the schema.
/// Otherwise the check would pass any statement that is already prepared.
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

pub(super) fn texts(warnings: &[Warning]) -> Vec<String> {
    warnings.iter().map(ToString::to_string).collect()
}
