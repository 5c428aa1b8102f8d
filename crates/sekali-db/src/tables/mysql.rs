//! Writes rows on MySQL: in one statement if possible, otherwise row by row.
//!
//! `on duplicate key update` reacts to every unique key of the table, not only the effect's key. It also needs a value
//! for every column without a default. So the statement checks the conflicting row. If that row has another key or a
//! higher version, the statement leaves it unchanged and signals this through `last_insert_id(…)`.
//!
//! In that case, or if the server refuses the statement, each row is updated or inserted separately, which reveals the
//! cause. The entity's lock keeps other workers from writing between those statements. Another program still can, which
//! shows as a constraint violation.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use sqlx::MySqlConnection;

use super::find::{self, MYSQL_KEYS_PER_STATEMENT};
use super::single::SingleRow;
use super::{ConvertedRow, TableWriter, WriteKind, WriteOutcome, equal, list, quoted};
use crate::Cell;
use crate::conn::{
    ConnectionState, PACKET_BYTES, block, literal_rows, push_literal, rendered, run_several,
};
use crate::error::{DbError, DbErrorKind};

/// Up to this many rows get a statement each, which is sure to use the index and so locks no other row.
const FEW_ROWS: usize = 8;

/// Writes the rows of one effect.
#[derive(Clone, Debug, Default)]
pub(super) struct MySqlRowWriter {
    /// Whether the multi-row statement has turned out not to work for this table.
    is_row_by_row: Arc<AtomicBool>,
}

impl MySqlRowWriter {
    pub(super) async fn run(
        &self,
        write: &TableWriter,
        db: &mut MySqlConnection,
        wire: ConnectionState<'_>,
        rows: &[ConvertedRow<'_>],
        uses_guard: bool,
    ) -> Result<WriteOutcome, DbError> {
        if write.kind.deletes() && !uses_guard && rows.len() > FEW_ROWS {
            delete_together(write, db, rows).await?;
            return Ok(WriteOutcome::ALL_WRITTEN);
        }
        let may_batch = write.kind.inserts()
            && write.columns.updated().next().is_some()
            && !self.is_row_by_row.load(Ordering::Relaxed);
        let (mut batched, mut separate): (Vec<_>, Vec<_>) = rows
            .iter()
            .partition(|row| may_batch && row.is_insertable());
        if may_batch && separate.len() > FEW_ROWS {
            // The statement cannot be kept from inserting, so it only gets rows that are known to exist.
            let found = find::on_mysql(write, None, false, db, &separate).await?;
            let mut found = found.iter();
            batched.extend(separate.extract_if(.., |row| {
                found.next().is_some_and(Option::is_some)
                    && !row.keeps_version
                    && row.lacking().next().is_none()
            }));
        }
        let is_refused = !batched.is_empty()
            && match run_batched(write, db, wire, &batched, uses_guard).await {
                Ok(is_written) => !is_written,
                Err(error) if error.kind().refuses_row() || error.kind() == DbErrorKind::Other => {
                    true
                }
                Err(error) => return Err(error),
            };
        if is_refused {
            separate = rows.iter().collect();
        }
        let Some(absent) = run_row_by_row(single(write, uses_guard), db, &separate).await? else {
            return Ok(WriteOutcome::BlockedByGuard);
        };
        if is_refused {
            // Nothing is wrong with the rows, so the cause is the table: it numbers its rows itself, for example.
            self.is_row_by_row.store(true, Ordering::Relaxed);
        }
        Ok(WriteOutcome::without(rows, &absent))
    }
}

/// Inserts rows in one round trip. Returns `false` if a unique index refused one, which undoes only its statement.
pub(super) async fn insert(
    write: &TableWriter,
    db: &mut MySqlConnection,
    rows: &[&ConvertedRow<'_>],
) -> Result<bool, DbError> {
    let inserts = rows
        .iter()
        .filter_map(|row| single(write, false).insert(row));
    let statements = inserts
        .map(|(sql, values)| rendered(&sql, &values))
        .collect();
    match run_several(db, statements).await {
        Ok(_) => Ok(true),
        Err(error) if error.violates_unique() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Deletes rows with few statements.
async fn delete_together(
    write: &TableWriter,
    db: &mut MySqlConnection,
    rows: &[ConvertedRow<'_>],
) -> Result<(), DbError> {
    let (table, one) = (
        quoted(write.table(), '`'),
        equal(&write.columns.keys, '`', " and "),
    );
    let statements = rows.chunks(MYSQL_KEYS_PER_STATEMENT).map(|some| {
        let conditions: Vec<String> = some
            .iter()
            .map(|row| rendered(&one, &write.key_of(row)))
            .collect();
        format!("delete from {table} where {}", conditions.join(" or "))
    });
    run_several(db, statements.collect()).await.map(drop)
}

fn single(write: &TableWriter, uses_guard: bool) -> SingleRow<'_> {
    SingleRow {
        write,
        quote: '`',
        default: |_| "default".to_owned(),
        uses_guard,
    }
}

/// Returns statements that need the same columns and privileges as the write.
pub(super) fn to_check(write: &TableWriter) -> Vec<String> {
    let columns = &write.columns;
    let (table, names) = (
        quoted(&columns.table, '`'),
        [&columns.keys[..], &columns.others].concat(),
    );
    let compared = equal(
        &[&columns.keys[..], columns.version.as_slice()].concat(),
        '`',
        " and ",
    );
    let insert = single(write, false).insert_into(&names);
    match write.kind {
        WriteKind::Delete => vec![format!("delete from {table} where {compared}")],
        _ if columns.updated().next().is_none() => vec![insert],
        WriteKind::Upsert | WriteKind::Update => vec![
            format!(
                "update {table} set {} where {compared}",
                equal(
                    &Vec::from_iter(columns.updated().map(|(_, name)| name.clone())),
                    '`',
                    ", "
                )
            ),
            insert,
        ],
    }
}

/// Changes the rows that exist and inserts the others, in at most three round trips. Returns the rows that had to exist and
/// did not, or `None` if the version guard blocked one.
async fn run_row_by_row<'r, 'c>(
    single: SingleRow<'_>,
    db: &mut MySqlConnection,
    rows: &[&'r ConvertedRow<'c>],
) -> Result<Option<Vec<&'r ConvertedRow<'c>>>, DbError> {
    let changes: Vec<_> = rows.iter().map(|row| single.change(row)).collect();
    let texts = changes
        .iter()
        .flatten()
        .map(|(sql, values)| rendered(sql, values))
        .collect();
    let mut results = run_several(db, texts).await?.into_iter();
    // Each untouched row: whether its guard may be the cause, and how to insert it if it is absent.
    let (mut untouched, mut finds) = (Vec::new(), Vec::new());
    for (row, change) in rows.iter().zip(&changes) {
        if change.is_some() && results.next().is_some_and(|result| result.changed > 0) {
            continue;
        }
        let (is_guarded, insert) = (single.uses_guard && change.is_some(), single.insert(row));
        if is_guarded || insert.is_some() || row.must_exist {
            let (sql, key) = single.find(row);
            finds.push(rendered(&sql, &key) + " for update");
            untouched.push((*row, is_guarded, insert));
        }
    }
    let (mut inserts, mut absent) = (Vec::new(), Vec::new());
    for (result, (row, is_guarded, insert)) in run_several(db, finds).await?.iter().zip(&untouched)
    {
        if result.found == 0 {
            inserts.extend(insert.iter().map(|(sql, values)| rendered(sql, values)));
            absent.extend(row.must_exist.then_some(*row));
        } else if *is_guarded {
            return Ok(None);
        }
    }
    run_several(db, inserts).await?;
    Ok(Some(absent))
}

/// Writes all rows. Returns whether each one was inserted or updated the intended row.
async fn run_batched(
    write: &TableWriter,
    db: &mut MySqlConnection,
    wire: ConnectionState<'_>,
    rows: &[&ConvertedRow<'_>],
    uses_guard: bool,
) -> Result<bool, DbError> {
    let mut statements = vec!["do last_insert_id(0)".to_owned()];
    let mut rest = rows;
    while !rest.is_empty() {
        let mut len = 0;
        let fits = |row: &&&ConvertedRow<'_>| {
            len += row.values().map(|value| value.size()).sum::<usize>() * 2;
            len < PACKET_BYTES
        };
        let (some, more) = rest.split_at(rest.iter().take_while(fits).count().max(1));
        statements.push(upsert_sql(write, some, uses_guard));
        rest = more;
    }
    statements.push("select 1 from dual where last_insert_id() > 0".to_owned());
    if block::suits(wire, &statements) {
        statements = vec![block::of(&statements)];
    }
    let results = run_several(db, statements).await?;
    Ok(results.iter().all(|result| result.found == 0))
}

/// Builds the one statement for these rows.
fn upsert_sql(write: &TableWriter, rows: &[&ConvertedRow<'_>], uses_guard: bool) -> String {
    let columns = &write.columns;
    let table = quoted(&columns.table, '`');
    let old = |name: &String| format!("{table}.`{name}`");
    let new = |name: &String| format!("values(`{name}`)");
    let mut may_update: Vec<String> = columns
        .keys
        .iter()
        .map(|name| format!("{} <=> {}", old(name), new(name)))
        .collect();
    if let Some(version) = columns.version.as_ref().filter(|_| uses_guard) {
        // It is assigned last, so the other assignments still see its old value.
        may_update.push(format!("({} > {}) is not true", old(version), new(version)));
    }
    let (may_update, row) = (may_update.join(" and "), new(&columns.keys[0]));
    let set = |(place, (index, name)): (usize, (usize, &String))| {
        let (old, mut new) = (old(name), new(name));
        // The inserted row cannot say which of its values are only defaults, so the rows that keep theirs are named by key.
        let keeping: Vec<_> = rows
            .iter()
            .filter(|row| *row.cell(index) == Cell::Keep)
            .map(|row| write.key_of(row))
            .collect();
        if !keeping.is_empty() {
            let keys = literal_rows(keeping.iter().map(Vec::as_slice));
            new = format!(
                "if(({}) in ({keys}), {old}, {new})",
                list(&columns.keys, '`')
            );
        }
        let kept = match place {
            // A constant would be evaluated before any row is looked at.
            0 => format!("if(last_insert_id(1 + ifnull(length({row}), 0)) = 0, null, {old})"),
            _ => old,
        };
        format!("`{name}` = if({may_update}, {new}, {kept})")
    };
    let sets: Vec<String> = columns.updated().enumerate().map(set).collect();
    let names = list(&[&columns.keys[..], &columns.others].concat(), '`');
    format!(
        "insert into {table} ({names}) values {} on duplicate key update {}",
        tuples(rows),
        sets.join(", ")
    )
}

/// Writes rows as `(…), (…)`.
fn tuples(rows: &[&ConvertedRow<'_>]) -> String {
    let mut text = String::with_capacity(rows.len() * 512);
    for row in rows {
        let mut separator = if text.is_empty() { "(" } else { ", (" };
        for cell in row.cells() {
            text.push_str(std::mem::replace(&mut separator, ", "));
            if cell.is_value() {
                push_literal(&mut text, &cell.as_value());
            } else {
                text.push_str("default");
            }
        }
        text.push(')');
    }
    text
}
