//! Writes rows on MySQL: in one statement if possible, otherwise row by row.
//!
//! `on duplicate key update` reacts to every unique key of the table, not only the effect's key. It
//! also needs a value for every column without a default. So the statement checks the conflicting
//! row. If that row has another key or a higher version, the statement leaves it unchanged and
//! signals this through `last_insert_id(…)`.
//!
//! In that case, or if the server refuses the statement, each row is updated or inserted
//! separately, which reveals the cause. The entity's lock keeps other workers from writing between
//! those statements. Another program still can, which shows as a constraint violation.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use sqlx::{AssertSqlSafe, MySqlConnection, Row as _};

use super::key_search::KeySearch;
use super::single::SingleRow;
use super::targets::ConvertedRow;
use super::{TableWriter, WriteKind, WriteOutcome};
use crate::conn::{
    ConnectionState, PACKET_BYTES, Row, block, literal_rows, push_literal, rendered, run_several,
};
use crate::convert::Cell;
use crate::error::{DbError, DbErrorKind};
use crate::quoting::{equal, list, quoted};

/// Up to this many rows get a statement each.
/// Such a statement is sure to use the index, so it locks no other row.
const FEW_ROWS: usize = 8;
/// The most keys in one MySQL statement.
/// The server's parser is recursive, so the number must be bounded.
const MYSQL_KEYS_PER_STATEMENT: usize = 500;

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

        // Choose the rows for the multi-row upsert. The others are written separately.
        let may_batch = write.kind.inserts()
            && write.columns.updated().next().is_some()
            && !self.is_row_by_row.load(Ordering::Relaxed);
        let (mut batched, mut separate): (Vec<_>, Vec<_>) = rows
            .iter()
            .partition(|row| may_batch && row.is_insertable());
        if may_batch && separate.len() > FEW_ROWS {
            // An upsert would insert these rows if they were absent, so it only gets those that are
            // known to exist.
            let found = find(write, &KeySearch::EXISTENCE, db, &separate).await?;
            let mut found = found.iter();
            batched.extend(separate.extract_if(.., |row| {
                found.next().is_some_and(Option::is_some)
                    && !row.keeps_version
                    && row.lacking().next().is_none()
            }));
        }

        // If the upsert is refused or hits a wrong row, all rows are written separately, which
        // reveals the cause.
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
            // The rows could be written separately, so the cause is the table.
            // It may number its rows itself, for example. Later writes skip the multi-row upsert.
            self.is_row_by_row.store(true, Ordering::Relaxed);
        }
        Ok(WriteOutcome::without(rows, &absent))
    }
}

/// Inserts rows in one round trip.
/// Returns `false` if a unique index refused one, which undoes only its statement.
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
    let table = quoted(write.table(), '`');
    let statements = rows.chunks(MYSQL_KEYS_PER_STATEMENT).map(|group| {
        let conditions: Vec<String> = group.iter().map(|row| key_condition(write, row)).collect();
        format!("delete from {table} where {}", conditions.join(" or "))
    });
    run_several(db, statements.collect()).await.map(drop)
}

fn key_condition(write: &TableWriter, row: &ConvertedRow<'_>) -> String {
    let (condition, key) = single(write, false).key_condition(row);
    rendered(&condition, &key)
}

fn single(write: &TableWriter, uses_guard: bool) -> SingleRow<'_> {
    SingleRow {
        write,
        quote: '`',
        compares_bytes: true,
        default: |_| "default".to_owned(),
        uses_guard,
    }
}

/// Returns statements that need the same columns and privileges as the write.
pub(super) fn to_check(write: &TableWriter) -> Vec<String> {
    let columns = &write.columns;
    let table = quoted(&columns.table, '`');
    let names = [&columns.keys[..], &columns.others].concat();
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

/// Changes the rows that exist and inserts the others, in at most three round trips.
/// Returns the rows that had to exist and did not, or `None` if the version guard blocked one.
async fn run_row_by_row<'r, 'c>(
    single: SingleRow<'_>,
    db: &mut MySqlConnection,
    rows: &[&'r ConvertedRow<'c>],
) -> Result<Option<Vec<&'r ConvertedRow<'c>>>, DbError> {
    // First round trip: update or delete the rows.
    let changes: Vec<_> = rows.iter().map(|row| single.change(row)).collect();
    let texts = changes
        .iter()
        .flatten()
        .map(|(sql, values)| rendered(sql, values))
        .collect();
    let mut results = run_several(db, texts).await?.into_iter();

    // Second round trip: find out whether the untouched rows exist. Each entry of `untouched` has
    // the row, whether the version guard may have blocked it, and the statement that inserts it.
    let mut untouched = Vec::new();
    let mut finds = Vec::new();
    for (row, change) in rows.iter().zip(&changes) {
        if change.is_some() && results.next().is_some_and(|result| result.changed > 0) {
            continue;
        }
        let is_guarded = single.uses_guard && change.is_some();
        let insert = single.insert(row);
        if is_guarded || insert.is_some() || row.must_exist {
            let (sql, key) = single.find(row);
            finds.push(rendered(&sql, &key) + " for update");
            untouched.push((*row, is_guarded, insert));
        }
    }
    let mut inserts = Vec::new();
    let mut absent = Vec::new();
    for (result, (row, is_guarded, insert)) in run_several(db, finds).await?.iter().zip(&untouched)
    {
        if result.found == 0 {
            inserts.extend(insert.iter().map(|(sql, values)| rendered(sql, values)));
            absent.extend(row.must_exist.then_some(*row));
        } else if *is_guarded {
            return Ok(None);
        }
    }

    // Third round trip: insert the rows that are absent.
    run_several(db, inserts).await?;
    Ok(Some(absent))
}

/// Writes all rows with multi-row upserts.
/// Returns whether each row was inserted or updated the intended row.
async fn run_batched(
    write: &TableWriter,
    db: &mut MySqlConnection,
    wire: ConnectionState<'_>,
    rows: &[&ConvertedRow<'_>],
    uses_guard: bool,
) -> Result<bool, DbError> {
    let mut statements = vec!["do last_insert_id(0)".to_owned()];

    // Split the rows so that each statement fits into a packet.
    // A value may double in size as a hex literal.
    let mut rest = rows;
    while !rest.is_empty() {
        let mut len = 0;
        let fits = |row: &&&ConvertedRow<'_>| {
            len += row.values().map(|value| value.size()).sum::<usize>() * 2;
            len < PACKET_BYTES
        };
        let (group, remaining) = rest.split_at(rest.iter().take_while(fits).count().max(1));
        statements.push(upsert_sql(write, group, uses_guard));
        rest = remaining;
    }

    // This query returns a row if an upsert has signalled a conflicting row that it must not
    // update.
    statements.push("select 1 from dual where last_insert_id() > 0".to_owned());
    if block::suits(wire, &statements) {
        statements = vec![block::of(&statements)];
    }
    let results = run_several(db, statements).await?;
    Ok(results.iter().all(|result| result.found == 0))
}

/// Builds the multi-row upsert for these rows.
fn upsert_sql(write: &TableWriter, rows: &[&ConvertedRow<'_>], uses_guard: bool) -> String {
    let columns = &write.columns;
    let table = quoted(&columns.table, '`');
    let old = |name: &String| format!("{table}.`{name}`");
    let new = |name: &String| format!("values(`{name}`)");

    // The conflicting row may be updated only if it has the same key, and no higher version.
    let mut may_update: Vec<String> = columns
        .keys
        .iter()
        .map(|name| {
            // This is the rule of `SingleRow::key_condition`.
            let (old, new) = (old(name), new(name));
            format!("{old} <=> {new} and (cast({old} as binary) <=> cast({new} as binary) or locate('@', cast({new} as binary)) > 0)")
        })
        .collect();
    if let Some(version) = columns.version.as_ref().filter(|_| uses_guard) {
        // The version is assigned last, so the other assignments still see its old value.
        may_update.push(format!("({} > {}) is not true", old(version), new(version)));
    }
    let may_update = may_update.join(" and ");

    let first_key = new(&columns.keys[0]);
    let set = |(set_index, (index, name)): (usize, (usize, &String))| {
        let old = old(name);
        let mut new = new(name);

        // A row that lacks a value is sent with `default`, and the update cannot distinguish that
        // from a real value. So the rows that keep their old value are listed by key.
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

        // If the row may not be updated, it keeps its old value. The first assignment then also
        // signals that through `last_insert_id(…)`. Its argument depends on the row, because a
        // constant would be evaluated before any row is read.
        let kept = match set_index {
            0 => format!("if(last_insert_id(1 + ifnull(length({first_key}), 0)) = 0, null, {old})"),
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

/// Finds rows on MySQL. Each key gets its own `select`, so that the server compares the key by the
/// column's collation.
pub(super) async fn find<T>(
    write: &TableWriter,
    search: &KeySearch<'_, T>,
    db: &mut MySqlConnection,
    rows: &[&ConvertedRow<'_>],
) -> Result<Vec<Option<T>>, DbError> {
    let taken = search.selected(|name| format!("cast({} as char)", quoted(name, '`')));
    let table = quoted(write.table(), '`');
    let query = |(index, row): (usize, &&ConvertedRow<'_>)| {
        let select = format!(
            "select cast({index} as signed), {taken} from {table} where {}",
            key_condition(write, row)
        );
        if search.locks {
            format!("({select} for update)")
        } else {
            select
        }
    };
    let queries: Vec<String> = rows.iter().enumerate().map(query).collect();

    let mut found = Vec::from_iter(rows.iter().map(|_| None));
    for group in queries.chunks(MYSQL_KEYS_PER_STATEMENT) {
        let sql = AssertSqlSafe(group.join(" union all "));
        for result in sqlx::raw_sql(sql).fetch_all(&mut *db).await? {
            let index = usize::try_from(result.try_get::<i64, _>(0)?).map_err(|_| DbError::Gone)?;
            found[index] = Some((search.read)(&Row::MySql(&result, 1))?);
        }
    }
    Ok(found)
}
