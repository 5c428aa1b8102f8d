//! Writes rows on SQLite with one statement per row, since there are no round trips to save.

use super::single::SingleRow;
use super::targets::ConvertedRow;
use super::{TableWriter, WriteKind, WriteOutcome, WrittenColumns};
use crate::conn::Conn;
use crate::error::DbError;
use crate::exact::expect_exact;
use crate::quoting::{equal, list, quoted};
use crate::value::Value;

/// The statements for whole rows.
#[derive(Clone, Debug)]
pub(super) struct SqliteWrites {
    guarded: String,
    unguarded: String,
}

impl SqliteWrites {
    pub(super) fn new(kind: WriteKind, columns: &WrittenColumns) -> Self {
        let build = |version: Option<&str>| match kind {
            WriteKind::Upsert | WriteKind::Update => upsert(columns, version),
            WriteKind::Delete => delete(columns, version),
        };
        Self {
            guarded: build(columns.version.as_deref()),
            unguarded: build(None),
        }
    }

    pub(super) fn all(&self) -> [&str; 2] {
        [&self.guarded, &self.unguarded]
    }

    pub(super) async fn run(
        &self,
        write: &TableWriter,
        conn: &mut Conn<'_>,
        row: &ConvertedRow<'_>,
        uses_guard: bool,
    ) -> Result<WriteOutcome, DbError> {
        let mut values: Vec<Value<'_>> = row.values().collect();
        for (name, value) in write.columns.names().zip(&values) {
            expect_exact(conn, write.table(), name, *value).await?;
        }

        // `changed` is `None` if a partial row has nothing to set, so that no statement runs.
        let single = SingleRow {
            write,
            quote: '"',
            compares_bytes: false,
            default: expression,
            uses_guard,
        };
        let changed = if row.is_whole() {
            if write.kind.deletes() && !uses_guard {
                values.truncate(write.key_len());
            }
            let sql = if uses_guard {
                &self.guarded
            } else {
                &self.unguarded
            };
            Some(conn.execute(sql, &values).await?)
        } else if let Some((sql, values)) = single.change(row) {
            Some(conn.execute(&sql, &values).await?)
        } else {
            None
        };
        if changed > Some(0) {
            return Ok(WriteOutcome::ALL_WRITTEN);
        }

        // No row was changed. If the row exists, either the version guard blocked the write or
        // there was nothing to change.
        let (find, key) = single.find(row);
        if conn.fetch_one(&find, &key, |_| Ok(())).await?.is_some() {
            return Ok(if uses_guard && changed.is_some() {
                WriteOutcome::BlockedByGuard
            } else {
                WriteOutcome::ALL_WRITTEN
            });
        }

        // The row is absent. A partial row has only been tried as an update, so it may still have
        // to be inserted.
        if let Some((sql, values)) = single.insert(row).filter(|_| !row.is_whole()) {
            conn.execute(&sql, &values).await?;
        }
        Ok(WriteOutcome::Done {
            absent: if row.must_exist { vec![0] } else { Vec::new() },
        })
    }
}

/// Turns a column's default into an expression, because SQLite has no `set column = default`.
///
/// In a default, SQLite reads a bare or double-quoted name as text.
/// In an expression it would be a column, so it is quoted here.
fn expression(default: &str) -> String {
    const KEYWORDS: [&str; 6] = [
        "null",
        "true",
        "false",
        "current_time",
        "current_date",
        "current_timestamp",
    ];
    let is_name = default.starts_with(char::is_alphabetic)
        && default
            .chars()
            .all(|character| character.is_alphanumeric() || character == '_')
        && !KEYWORDS.contains(&&*default.to_lowercase());
    match default.strip_circumfix('"', '"') {
        Some(text) => format!("'{}'", text.replace("\"\"", "\"").replace('\'', "''")),
        None if is_name => format!("'{default}'"),
        None => format!("({default})"),
    }
}

fn upsert(columns: &WrittenColumns, version: Option<&str>) -> String {
    let names = [&columns.keys[..], &columns.others].concat();
    let marks = vec!["?"; names.len()].join(", ");
    let table = quoted(&columns.table, '"');
    let head = format!(
        "insert into {table} ({}) values ({marks}) on conflict ({})",
        list(&names, '"'),
        list(&columns.keys, '"')
    );
    let set = |(_, name): (usize, &String)| format!("{0} = excluded.{0}", quoted(name, '"'));
    let sets: Vec<String> = columns.updated().map(set).collect();
    if sets.is_empty() {
        return format!("{head} do nothing");
    }
    let sets = sets.join(", ");
    match version.map(|name| quoted(name, '"')) {
        Some(version) => format!(
            "{head} do update set {sets} where ({table}.{version} > excluded.{version}) is not true"
        ),
        None => format!("{head} do update set {sets}"),
    }
}

fn delete(columns: &WrittenColumns, version: Option<&str>) -> String {
    let (table, keys) = (
        quoted(&columns.table, '"'),
        equal(&columns.keys, '"', " and "),
    );
    match version.map(|name| quoted(name, '"')) {
        Some(version) => {
            format!("delete from {table} where {keys} and ({version} > ?) is not true")
        }
        None => format!("delete from {table} where {keys}"),
    }
}
