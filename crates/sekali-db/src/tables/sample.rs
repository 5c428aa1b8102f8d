//! Reads a bounded part of a user's table as text, so that `sekali init` can see what its columns
//! hold.

use crate::catalogue::describe::TableColumn;
use crate::conn::Conn;
use crate::convert::ColumnType;
use crate::error::{Result, StepContext as _};
use crate::quoting::quoted;
use crate::transaction::Transaction;
use crate::value::Value;

fn quote_and_text_type(conn: &Conn<'_>) -> (char, &'static str) {
    match conn {
        Conn::Sqlite { .. } | Conn::Postgres { .. } => ('"', "text"),
        Conn::MySql { .. } => ('`', "char"),
    }
}

/// Reads some of the distinct values in a column, as text. It looks at a bounded number of rows.
#[derive(Clone, Debug)]
pub struct SampleValues {
    /// The table.
    pub table: String,
    /// Its column.
    pub column: String,
}

impl Transaction for SampleValues {
    type Output = Vec<String>;
    const STEP: &'static str = "read the values of a column";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<String>> {
        const MAX_ROWS: usize = 100_000;
        const MAX_VALUES: usize = 50;
        let (quote, text) = quote_and_text_type(conn);
        let [table, column] = [&self.table, &self.column].map(|name| quoted(name, quote));
        let sql = format!(
            "select distinct cast(one as {text}) from (select {column} as one from {table} limit {MAX_ROWS}) part \
             where one is not null order by 1 limit {MAX_VALUES}"
        );
        conn.query_column::<String>(&sql, &[])
            .await
            .step(Self::STEP)
    }
}

/// A value that [`SampleRows`] reads from each row.
#[derive(Clone, Debug)]
pub struct SampledColumn {
    /// The column.
    pub name: String,
    /// If set, the column refers to another row, and a value of that row is read instead.
    pub through: Option<ReferredValue>,
}

/// A value in the row that a column refers to.
#[derive(Clone, Debug)]
pub struct ReferredValue {
    /// The other table.
    pub table: String,
    /// Its column that is referred to.
    pub referred: String,
    /// Its column to read.
    pub read: String,
}

/// Reads some rows of a table. Each has one text or null for each of `columns`.
#[derive(Clone, Debug)]
pub struct SampleRows {
    /// The table.
    pub table: String,
    /// What to read from each row.
    pub columns: Vec<SampledColumn>,
    /// If set, only the rows in which this column has one of these values are read.
    pub among: Option<(TableColumn, Vec<String>)>,
    /// The most rows to read.
    pub limit: usize,
}

impl Transaction for SampleRows {
    type Output = Vec<Vec<Option<String>>>;
    const STEP: &'static str = "read the rows of a table";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let (quote, text) = quote_and_text_type(conn);
        let identifier = |name: &String| quoted(name, quote);

        let mut selected = Vec::new();
        for (index, column) in self.columns.iter().enumerate() {
            let mut value = format!("own.{}", identifier(&column.name));
            if let Some(through) = &column.through {
                let [table, referred, read] =
                    [&through.table, &through.referred, &through.read].map(identifier);
                value = format!(
                    "(select other.{read} from {table} other where other.{referred} = {value} limit 1)"
                );
            }
            selected.push(format!("cast({value} as {text}) as c{index}"));
        }

        let mut condition = String::new();
        let mut values: Vec<Value<'_>> = Vec::new();
        if let Some((column, wanted)) = &self.among {
            let placeholder = match (&column.column_type, &*conn) {
                // The column itself is not cast, so that its index is used.
                (ColumnType::Uuid, Conn::Postgres { .. }) => "cast(? as uuid)",
                _ => "?",
            };
            values.extend(wanted.iter().filter_map(|text| as_key(column, text)));
            if values.is_empty() {
                return Ok(Vec::new());
            }
            let placeholders = vec![placeholder; values.len()].join(", ");
            condition = format!("where own.{} in ({placeholders})", identifier(&column.name));
        }

        let sql = format!(
            "select {} from {} own {condition} limit {}",
            selected.join(", "),
            identifier(&self.table),
            self.limit
        );
        let names: Vec<String> = (0..selected.len())
            .map(|index| format!("c{index}"))
            .collect();
        conn.query(&sql, &values, |row| {
            names.iter().map(|name| row.get(name)).collect()
        })
        .await
        .step(Self::STEP)
    }
}

/// Returns the value to compare a column with, or `None` if the column cannot have this text.
fn as_key<'v>(column: &TableColumn, text: &'v str) -> Option<Value<'v>> {
    let is_uuid = text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text
            .chars()
            .all(|letter| letter == '-' || letter.is_ascii_hexdigit());
    match &column.column_type {
        number if number.is_numeric() => text.parse::<i64>().ok().map(Value::from),
        ColumnType::Uuid if !is_uuid => None,
        _ if text.contains('\0') => None,
        _ => Some(text.into()),
    }
}
