//! Copies values from a table into the table that replaces it.
//! The values never leave the database, so every type is preserved.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use super::TableWriter;
use super::postgres::{cast, numbers_of, rows_of};
use super::targets::ConvertedRow;
use crate::catalogue::describe::{TableColumn, read_columns};
use crate::conn::dialect::vendor;
use crate::conn::{Conn, rendered, run_several};
use crate::convert::{Cell, ColumnType, Converter, Vendor};
use crate::error::{DbError, Result, StepContext as _};
use crate::exact::expect_exact;
use crate::quoting::{list, quoted};
use crate::transaction::Transaction;
use crate::value::Value;

/// The old table and the new one.
#[derive(Debug)]
pub struct TableCopy {
    vendor: Vendor,
    quote: char,
    old: CopiedTable,
    new: CopiedTable,
    /// The key columns by which rows of the two tables are matched.
    keys: Vec<String>,
    /// The new table's columns that the old one has too.
    shared: Vec<TableColumn>,
}

/// What a column of a new row is filled with.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Filling {
    Value,
    Default,
    OldValue,
}

impl Filling {
    fn of(cell: &Cell) -> Self {
        match cell {
            Cell::Keep => Self::OldValue,
            Cell::Default => Self::Default,
            _ => Self::Value,
        }
    }
}

#[derive(Debug)]
struct CopiedTable {
    /// The table's name, quoted.
    table: String,
    columns: Vec<TableColumn>,
    /// The type to cast to for each column. Empty unless the database is PostgreSQL.
    types: Arc<HashMap<String, String>>,
}

impl CopiedTable {
    async fn read(conn: &mut Conn<'_>, table: &str, quote: char) -> Result<Self, DbError> {
        Ok(Self {
            table: quoted(table, quote),
            columns: read_columns(conn, table).await?,
            types: match conn {
                Conn::Postgres { db, types, .. } => types.of(db, table).await?,
                _ => Arc::default(),
            },
        })
    }

    fn column_type(&self, name: &str, vendor: Vendor) -> ColumnType {
        self.columns
            .iter()
            .find(|column| column.is_named(name, vendor))
            .map_or(ColumnType::Other, |column| column.column_type.clone())
    }

    fn cast(&self, expression: &str, column: &str) -> String {
        self.types.get(column).map_or_else(
            || expression.to_owned(),
            |kind| cast(&format!("{expression}::text"), kind),
        )
    }
}

impl TableCopy {
    /// Reads the table `old` and the table that `write` fills.
    /// Returns `None` if the old table lacks a column of the write's key.
    pub async fn read(
        conn: &mut Conn<'_>,
        old: &str,
        write: &TableWriter,
    ) -> Result<Option<Self>, DbError> {
        let vendor = vendor(conn);
        let quote = if vendor == Vendor::MySql { '`' } else { '"' };
        let old = CopiedTable::read(conn, old, quote).await?;
        let new = CopiedTable::read(conn, write.table(), quote).await?;

        let is_old = |name: &String| {
            old.columns
                .iter()
                .any(|column| column.is_named(name, vendor))
        };
        let keys = write.columns.keys.clone();
        let shared = new
            .columns
            .iter()
            .filter(|column| !column.is_computed && is_old(&column.name))
            .cloned()
            .collect();

        Ok(keys.iter().all(is_old).then_some(Self {
            vendor,
            quote,
            old,
            new,
            keys,
            shared,
        }))
    }

    /// Returns whether the database numbers the rows.
    /// A new row could then take a number that an old row needs.
    pub fn has_counter(&self) -> bool {
        self.shared.iter().any(|column| self.is_counter(column))
    }

    fn is_counter(&self, column: &TableColumn) -> bool {
        (column.is_generated
            && matches!(
                column.column_type,
                ColumnType::Integer(_) | ColumnType::Flag(_)
            ))
            || column.is_row_number(self.vendor)
    }

    /// Inserts rows, and fills their missing columns from the old rows. Returns for each whether it
    /// was inserted. It is not if the old table lacks it or the new table already has it.
    pub async fn insert(
        &self,
        conn: &mut Conn<'_>,
        write: &TableWriter,
        rows: &[ConvertedRow<'_>],
    ) -> Result<Vec<bool>, DbError> {
        // Rows that give the same columns share a statement.
        let mut groups: BTreeMap<Vec<Filling>, Vec<(usize, Vec<Cell>)>> = BTreeMap::new();
        for (index, row) in rows.iter().enumerate() {
            let Some(old_key) = self.old_key(write, row) else {
                continue;
            };
            if self.vendor == Vendor::Sqlite {
                for (name, cell) in write.columns.names().zip(row.cells()) {
                    expect_exact(conn, write.table(), name, cell.as_value()).await?;
                }
            }

            // The values are in the order of the placeholders: the given columns, the key in the
            // old table, the key in the new table.
            let values = row.cells().filter(|cell| cell.is_value());
            let values = values
                .chain(&old_key)
                .chain(row.cells().take(write.key_len()))
                .map(|cell| cell.bound_on(self.vendor));
            let group = groups.entry(row.cells().map(Filling::of).collect());
            group.or_default().push((index, values.collect()));
        }

        let mut is_inserted = vec![false; rows.len()];
        for (fillings, group) in groups {
            let (indexes, values): (Vec<_>, Vec<_>) = group.into_iter().unzip();
            for inserted in self.insert_alike(conn, write, &fillings, &values).await? {
                is_inserted[indexes[inserted]] = true;
            }
        }
        Ok(is_inserted)
    }

    /// Inserts rows whose columns are filled alike. Returns the indexes of the inserted ones.
    async fn insert_alike(
        &self,
        conn: &mut Conn<'_>,
        write: &TableWriter,
        fillings: &[Filling],
        rows: &[Vec<Cell>],
    ) -> Result<Vec<usize>, DbError> {
        let mut numbers = 0..;
        let mut placeholder = || match (self.vendor, numbers.next()) {
            (Vendor::Postgres, Some(number)) => format!("webhook_rows.c{number}"),
            _ => "?".to_owned(),
        };

        let columns = || write.columns.names().zip(fillings);
        let mut filled: Vec<_> = columns()
            .filter(|(_, filling)| **filling == Filling::Value)
            .map(|(name, _)| (name.clone(), self.new.cast(&placeholder(), name)))
            .collect();
        filled.extend(self.copied(|column| {
            !columns().any(|(name, filling)| {
                *filling != Filling::OldValue && column.is_named(name, self.vendor)
            })
        }));

        let [in_old, in_new] = [&self.old, &self.new].map(|side| {
            self.matching(side, &write.columns.keys, |name| {
                side.cast(&placeholder(), name)
            })
        });
        let new = &self.new.table;
        let condition = format!("{in_old} and not exists (select 1 from {new} where {in_new})");

        let rows = rows.iter().map(|row| row.iter().map(Cell::as_value));
        let rows: Vec<Vec<Value<'_>>> = rows.map(Vec::from_iter).collect();
        let mut changed = Vec::new();
        match conn {
            Conn::Postgres { db, wire, .. } => {
                let sql = self.insert_from_arrays(filled, &condition, rows[0].len());
                return wire.within(numbers_of(db, &sql, &rows)).await;
            }
            Conn::MySql { db, wire } => {
                let sql = self.insert_select(filled, &condition);
                let statements = rows.iter().map(|row| rendered(&sql, row)).collect();
                let results = wire.within(run_several(db, statements)).await?;
                changed.extend(results.iter().map(|result| result.changed));
            }
            Conn::Sqlite { .. } => {
                let sql = self.insert_select(filled, &condition);
                for row in &rows {
                    changed.push(conn.execute(&sql, row).await?);
                }
            }
        }
        Ok((0..rows.len()).filter(|row| changed[*row] > 0).collect())
    }

    /// Builds PostgreSQL's insert for bound rows of `width` values.
    /// It returns the numbers of the inserted rows, which `returning` could not.
    fn insert_from_arrays(
        &self,
        filled: Vec<(String, String)>,
        condition: &str,
        width: usize,
    ) -> String {
        let (names, values): (Vec<_>, Vec<_>) = filled.into_iter().unzip();
        let (names, values) = (list(&names, self.quote), values.join(", "));
        let (old, new, rows) = (&self.old.table, &self.new.table, rows_of(width));
        format!(
            "with webhook_found (webhook_number, {names}) as (select webhook_rows.number, webhook_old.* from {rows} \
             cross join lateral (select {values} from {old} where {condition} offset 0) webhook_old), \
             webhook_inserted as (insert into {new} ({names}) overriding system value select {names} from webhook_found) \
             select webhook_number from webhook_found"
        )
    }

    /// Converts a row's key to the old table's types.
    /// Returns `None` if no old row can have that key.
    fn old_key(&self, write: &TableWriter, row: &ConvertedRow<'_>) -> Option<Vec<Cell>> {
        let converter = Converter {
            vendor: self.vendor,
            time_offset: None,
        };
        let convert = |(name, cell): (&String, &Cell)| {
            let old = self.old.column_type(name, self.vendor);
            if self.vendor == Vendor::MySql && old != self.new.column_type(name, self.vendor) {
                converter.convert_key(cell, &old).applied_to(cell)
            } else {
                Some(cell.clone())
            }
        };
        let keys = write.columns.keys.iter();
        keys.zip(row.cells()).map(convert).collect()
    }

    /// Lists shared columns, each with the expression for its old value.
    /// If a column has become `not null`, its default replaces null.
    fn copied(&self, is_selected: impl Fn(&TableColumn) -> bool) -> Vec<(String, String)> {
        self.shared
            .iter()
            .filter(|column| is_selected(column))
            .map(|column| {
                let value = self.old_value(&column.name);
                let was_nullable = self
                    .old
                    .columns
                    .iter()
                    .any(|old| old.name == column.name && old.is_nullable);
                let default = column
                    .default
                    .as_ref()
                    .filter(|_| was_nullable && !column.is_nullable);
                (
                    column.name.clone(),
                    default
                        .map(|default| format!("coalesce({value}, {default})"))
                        .unwrap_or(value),
                )
            })
            .collect()
    }

    fn old_value(&self, column: &str) -> String {
        let value = format!("{}.{}", self.old.table, quoted(column, self.quote));
        if self.old.types.get(column) == self.new.types.get(column) {
            value
        } else {
            self.new.cast(&value, column)
        }
    }

    /// Returns the expression for an old key, in a form that the new table's column is compared
    /// with exactly. MySQL would compare text with a number as floats, which cannot tell long ids
    /// apart.
    fn old_key_value(&self, column: &str) -> String {
        let value = self.old_value(column);
        let [was_numeric, is_numeric] =
            [&self.old, &self.new].map(|side| side.column_type(column, self.vendor).is_numeric());
        match (self.vendor, was_numeric, is_numeric) {
            // Unlike a cast, this takes the collation of the column that it is compared with.
            (Vendor::MySql, true, false) => format!("concat({value})"),
            (Vendor::MySql, false, true) => format!("cast({value} as decimal(65,30))"),
            _ => value,
        }
    }

    fn matching(
        &self,
        side: &CopiedTable,
        keys: &[String],
        mut value: impl FnMut(&str) -> String,
    ) -> String {
        let pair = |name: &String| {
            format!(
                "{}.{} = {}",
                side.table,
                quoted(name, self.quote),
                value(name)
            )
        };
        keys.iter().map(pair).collect::<Vec<_>>().join(" and ")
    }

    fn insert_select(&self, filled: Vec<(String, String)>, condition: &str) -> String {
        let (names, values): (Vec<_>, Vec<_>) = filled.into_iter().unzip();
        let (names, values) = (list(&names, self.quote), values.join(", "));
        let overriding = if self.vendor == Vendor::Postgres {
            "overriding system value"
        } else {
            ""
        };
        format!(
            "insert into {} ({names}) {overriding} select {values} from {} where {condition}",
            self.new.table, self.old.table
        )
    }

    /// Returns the condition under which an old and a new row are the same row.
    fn same_row(&self) -> String {
        let by_key = self.matching(&self.new, &self.keys, |name| self.old_key_value(name));
        let primary: Vec<String> = self
            .shared
            .iter()
            .filter(|column| column.is_primary)
            .map(|column| column.name.clone())
            .collect();
        if primary.is_empty() || primary == self.keys {
            return by_key;
        }

        // Rows that the user's code inserted may have no provider id.
        let by_primary = self.matching(&self.new, &primary, |name| self.old_key_value(name));
        let [old_key, new_key] = [&self.old, &self.new]
            .map(|side| format!("{}.{}", side.table, quoted(&self.keys[0], self.quote)));
        format!("({by_key}) or ({by_primary} and ({old_key} is null or {new_key} is null))")
    }

    /// Updates the rows of the new table with the current values of the old table.
    async fn refresh(&self, conn: &mut Conn<'_>) -> Result<u64, DbError> {
        let (old, new, same_row) = (&self.old.table, &self.new.table, self.same_row());
        // Columns whose definition has changed are skipped.
        // They may refuse the old values, and events may be about to replace those.
        let is_unchanged = |new: &TableColumn| {
            self.old.columns.iter().any(|old| {
                old.name == new.name
                    && old.declared == new.declared
                    && old.is_nullable == new.is_nullable
            })
        };

        let prefix = if self.vendor == Vendor::MySql {
            format!("{new}.")
        } else {
            String::new()
        };
        let sets = self
            .copied(|column| !column.is_primary && !self.is_counter(column) && is_unchanged(column))
            .iter()
            .map(|(name, value)| format!("{prefix}{} = {value}", quoted(name, self.quote)))
            .collect::<Vec<_>>()
            .join(", ");

        let sql = match self.vendor {
            _ if sets.is_empty() => return Ok(0),
            Vendor::MySql => format!("update {new} join {old} on {same_row} set {sets}"),
            _ => format!("update {new} set {sets} from {old} where {same_row}"),
        };
        conn.execute(&sql, &[]).await
    }

    /// Inserts the rows of the old table that the new table lacks.
    async fn add_absent(&self, conn: &mut Conn<'_>) -> Result<u64, DbError> {
        let new = &self.new.table;
        let absent = format!("not exists (select 1 from {new} where {})", self.same_row());
        let added = conn
            .execute(&self.insert_select(self.copied(|_| true), &absent), &[])
            .await?;

        for column in &self.shared {
            // Only PostgreSQL needs its sequence set.
            // The other databases move a counter past every number that is inserted.
            if self.vendor == Vendor::Postgres && self.is_counter(column) {
                let sql = format!(
                    "select setval(pg_get_serial_sequence(?, ?), greatest(max(\"{}\"), nextval(pg_get_serial_sequence(?, ?)))) from {new}",
                    column.name
                );
                conn.fetch(
                    &sql,
                    &[new, &column.name, &self.old.table, &column.name]
                        .map(|name| Value::Text(name)),
                    |_| Ok(()),
                )
                .await?;
            }
        }
        Ok(added)
    }
}

/// Copies whole rows.
pub enum CopyRows {
    /// Refreshes the rows that an earlier run left in the new table.
    /// The user's code may have changed the originals.
    Again(Arc<TableCopy>),
    /// Adds the rows that the new table lacks.
    Absent(Arc<TableCopy>),
}

impl Transaction for CopyRows {
    /// How many rows were copied.
    type Output = u64;
    const STEP: &'static str = "copy rows of the old table (--events-only leaves them out)";

    fn within(&self) -> Duration {
        Duration::from_hours(1)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<u64> {
        match self {
            Self::Again(copy) => copy.refresh(conn).await,
            Self::Absent(copy) => copy.add_absent(conn).await,
        }
        .step(Self::STEP)
    }
}
