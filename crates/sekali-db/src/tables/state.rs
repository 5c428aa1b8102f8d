//! A column of a user's table that is the source of truth for an entity's state.
//!
//! Keys and states are converted to their columns' types, as the values of an upsert are.

use std::collections::HashMap;
use std::sync::Arc;

use sekali_model::machine::Machine;

use super::targets::ConvertedRow;
use super::{TableWriter, WriteKind, WrittenColumns};
use crate::conn::Conn;
use crate::conn::dialect::vendor;
use crate::convert::{Cell, Converter, Vendor};
use crate::error::DbError;
use crate::quoting::quoted;

/// The column, and how its row is found.
#[derive(Clone, Debug)]
pub struct StateColumn {
    /// Describes the key columns and the state column, and converts their values. It is never run.
    write: Box<TableWriter>,
}

impl StateColumn {
    /// Creates the description of a state column.
    /// `value_sources` has the value source of each key column, then that of the state.
    pub fn new(
        table: String,
        keys: Vec<String>,
        column: String,
        value_sources: Vec<String>,
    ) -> Self {
        let columns = WrittenColumns {
            table,
            keys,
            others: vec![column],
            value_sources,
            ..WrittenColumns::default()
        };
        Self {
            write: Box::new(TableWriter::new(WriteKind::Upsert, columns)),
        }
    }

    /// Returns the table's name.
    pub fn table(&self) -> &str {
        &self.write.columns.table
    }

    /// Returns a write that has the key columns and the state column. The write is never run.
    pub fn write(&self) -> &TableWriter {
        &self.write
    }

    pub(super) fn keys(&self) -> &[String] {
        &self.write.columns.keys
    }

    /// Returns the name of the column that holds the state.
    pub fn column(&self) -> &str {
        &self.write.columns.others[0]
    }

    /// Converts a row's key and the state that it is to get.
    /// The inner error names every value that is refused.
    pub async fn row<'s>(
        &'s self,
        conn: &mut Conn<'_>,
        key: &[Cell],
        to: &'s str,
        time_offset: Option<&'s str>,
    ) -> Result<Result<StateChange<'s>, String>, DbError> {
        let cells = [key, &[Cell::Text(to.to_owned())]].concat();
        let converter = Converter {
            vendor: vendor(conn),
            time_offset,
        };
        let converted = self.write.convert(conn, cells.into(), time_offset).await?;
        Ok(converted.map(|values| StateChange {
            column: self,
            to,
            values,
            converter,
        }))
    }

    pub(super) async fn check(&self, conn: &mut Conn<'_>) -> Result<(), DbError> {
        let dialect = StateDialect::of(conn, self).await?;
        conn.check(&dialect.select()?).await?;
        conn.check(&dialect.update(1, true)?).await
    }
}

/// The row that holds an entity's state, and the state that an event asks for.
pub struct StateChange<'s> {
    column: &'s StateColumn,
    to: &'s str,
    /// The key, then the new state.
    values: ConvertedRow<'s>,
    converter: Converter<'s>,
}

impl StateChange<'_> {
    /// Locks the row and returns its state, or `None` if the row is missing.
    /// Null counts as the initial state.
    pub async fn read(
        &self,
        conn: &mut Conn<'_>,
        machine: &Machine,
    ) -> Result<Option<String>, DbError> {
        let sql = StateDialect::of(conn, self.column).await?.select()?;
        let key = self.bound(self.key());
        let key: Vec<_> = key.iter().map(Cell::as_value).collect();
        let row = conn.query_value::<Option<String>>(&sql, &key).await?;
        Ok(row.map(|stored| match stored {
            Some(stored) => self.state_named(stored, machine),
            None => machine.initial().to_owned(),
        }))
    }

    /// Writes the new state if it may follow the stored one, and returns whether it did.
    pub async fn change(&self, conn: &mut Conn<'_>, machine: &Machine) -> Result<bool, DbError> {
        let mut from = Vec::new();
        let mut from_null = false;
        for state in machine.before(self.to) {
            from_null |= state == machine.initial();
            from.extend(self.converted(state));
            if self.converter.vendor == Vendor::Sqlite {
                // SQLite may store the state as it was written, such as the text `false` in a
                // boolean column.
                from.push(Cell::Text(state.to_owned()));
            }
        }

        let sql = StateDialect::of(conn, self.column)
            .await?
            .update(from.len(), from_null)?;
        let to = self.values.cell(self.column.keys().len());
        let cells = self.bound([to].into_iter().chain(self.key()).chain(&from));
        let values: Vec<_> = cells.iter().map(Cell::as_value).collect();
        Ok(conn.execute(&sql, &values).await? > 0)
    }

    fn key(&self) -> impl Iterator<Item = &Cell> {
        self.values.cells().take(self.column.keys().len())
    }

    fn bound<'c>(&self, cells: impl Iterator<Item = &'c Cell>) -> Vec<Cell> {
        cells
            .map(|cell| cell.bound_on(self.converter.vendor))
            .collect()
    }

    /// Returns the value that the column holds in a state, or `None` if it cannot hold that state.
    fn converted(&self, state: &str) -> Option<Cell> {
        let cell = Cell::Text(state.to_owned());
        let column_type = self.values.column_type(self.column.keys().len());
        self.converter
            .convert_key(&cell, column_type)
            .applied_to(&cell)
    }

    /// Returns the machine's name for a stored state.
    /// A boolean column returns `1` for `true`, for example.
    fn state_named(&self, stored: String, machine: &Machine) -> String {
        if machine.knows(&stored) {
            return stored;
        }
        let value = self.converted(&stored).filter(|value| *value != Cell::Null);
        machine
            .states()
            .find(|state| value.is_some() && self.converted(state) == value)
            .map_or(stored, str::to_owned)
    }
}

/// Writes the statements of a state column in one database's syntax.
struct StateDialect<'s> {
    state: &'s StateColumn,
    vendor: Vendor,
    /// The column types, if the database needs casts.
    types: Option<Arc<HashMap<String, String>>>,
}

impl<'s> StateDialect<'s> {
    async fn of(conn: &mut Conn<'_>, state: &'s StateColumn) -> Result<Self, DbError> {
        Ok(Self {
            state,
            vendor: vendor(conn),
            types: match conn {
                Conn::Postgres { db, types, .. } => Some(types.of(db, state.table()).await?),
                Conn::Sqlite { .. } | Conn::MySql { .. } => None,
            },
        })
    }

    fn select(&self) -> Result<String, DbError> {
        let (text, lock) = match self.vendor {
            Vendor::Sqlite => ("text", ""),
            Vendor::Postgres => ("text", " for update"),
            Vendor::MySql => ("char", " for update"),
        };
        Ok(format!(
            "select cast({} as {text}) from {} where {}{lock}",
            self.name(self.state.column()),
            self.name(self.state.table()),
            self.matching()?,
        ))
    }

    /// Returns the update. It has `from` placeholders for the allowed states, and `from_null` also
    /// allows null.
    fn update(&self, from: usize, from_null: bool) -> Result<String, DbError> {
        let column = self.name(self.state.column());
        let value = self.value(self.state.column())?;
        let mut allowed = vec![format!("{column} = {value}"); from];
        allowed.push(if from_null {
            format!("{column} is null")
        } else {
            "false".to_owned()
        });
        Ok(format!(
            "update {} set {column} = {value} where {} and ({})",
            self.name(self.state.table()),
            self.matching()?,
            allowed.join(" or "),
        ))
    }

    fn matching(&self) -> Result<String, DbError> {
        let equal = |name: &String| Ok(format!("{} = {}", self.name(name), self.value(name)?));
        let pairs: Result<Vec<String>, DbError> = self.state.keys().iter().map(equal).collect();
        Ok(pairs?.join(" and "))
    }

    fn name(&self, name: &str) -> String {
        quoted(
            name,
            if self.vendor == Vendor::MySql {
                '`'
            } else {
                '"'
            },
        )
    }

    fn value(&self, column: &str) -> Result<String, DbError> {
        let Some(types) = &self.types else {
            return Ok("?".to_owned());
        };
        match types.get(column) {
            Some(kind) => Ok(format!("cast(cast(? as text) as {kind})")),
            None => Err(DbError::NoColumn {
                table: self.state.table().to_owned(),
                column: column.to_owned(),
            }),
        }
    }
}
