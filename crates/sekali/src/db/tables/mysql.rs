//! MySQL: all rows in one statement where that does what was asked for, and row by row where it does not.
//!
//! `on duplicate key update` changes whatever row any unique key of the table meets, not only the one that the effect
//! names, and needs a value for every column that has no default. So the statement looks at what it meets: a row with
//! another key, or one that stands higher than its event, is left as it is and told by `last_insert_id(…)`. Then, and
//! where the server refuses the statement, each row gets statements of its own: it is changed where it is there, and
//! inserted where it is not. They say what is the matter. The rows of an entity are written under its lock, so that
//! nobody comes in between; whoever else writes the table may, and is met as a constraint.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use sqlx::MySqlConnection;

use super::single::SingleRow;
use super::{ConvertedRow, Write, WriteKind, WriteOutcome, equal, list, quoted};
use crate::db::Cell;
use crate::db::conn::{PACKET, literal_rows, push_literal, rendered, run_several};
use crate::model::error::{DbError, DbErrorKind};

/// Writes the rows of one effect.
#[derive(Clone, Debug, Default)]
pub(super) struct MySqlRowWriter {
    /// Whether the table did not take its rows together.
    is_apart: Arc<AtomicBool>,
}

impl MySqlRowWriter {
    pub(super) async fn run(
        &self,
        write: &Write,
        db: &mut MySqlConnection,
        rows: &[ConvertedRow<'_>],
        uses_guard: bool,
    ) -> Result<WriteOutcome, DbError> {
        let may_join = write.kind == WriteKind::Upsert
            && !write.columns.others.is_empty()
            && !self.is_apart.load(Ordering::Relaxed);
        let (together, mut apart): (Vec<_>, Vec<_>) =
            rows.iter().partition(|row| may_join && row.can_be_new());
        let is_refused = !together.is_empty()
            && match run_together(write, db, &together, uses_guard).await {
                Ok(is_written) => !is_written,
                Err(error) if error.kind().refuses_row() || error.kind() == DbErrorKind::Other => {
                    true
                }
                Err(error) => return Err(error),
            };
        if is_refused {
            apart = rows.iter().collect();
        }
        let ran = run_apart(single(write, uses_guard), db, &apart).await?;
        if is_refused && ran == WriteOutcome::Done {
            // Nothing is wrong with the rows, so the cause is the table: it numbers its rows itself, for example.
            self.is_apart.store(true, Ordering::Relaxed);
        }
        Ok(ran)
    }
}

fn single(write: &Write, uses_guard: bool) -> SingleRow<'_> {
    SingleRow {
        write,
        quote: '`',
        default: |_| "default".to_owned(),
        uses_guard,
    }
}

/// Returns statements that need every column and right that the write needs.
pub(super) fn to_check(write: &Write) -> Vec<String> {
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
        WriteKind::Upsert if columns.others.is_empty() => vec![insert],
        WriteKind::Upsert => vec![
            format!(
                "update {table} set {} where {compared}",
                equal(&columns.others, '`', ", ")
            ),
            insert,
        ],
    }
}

/// Changes the rows that exist and inserts the others, in at most three round trips.
async fn run_apart(
    single: SingleRow<'_>,
    db: &mut MySqlConnection,
    rows: &[&ConvertedRow<'_>],
) -> Result<WriteOutcome, DbError> {
    let changes: Vec<_> = rows.iter().map(|row| single.change(row)).collect();
    let texts = changes
        .iter()
        .flatten()
        .map(|(sql, values)| rendered(sql, values))
        .collect();
    let mut ends = run_several(db, texts).await?.into_iter();
    // Each untouched row: whether its guard may be the cause, and how to insert it if it is absent.
    let (mut untouched, mut finds) = (Vec::new(), Vec::new());
    for (row, change) in rows.iter().zip(&changes) {
        if change.is_some() && ends.next().is_some_and(|end| end.changed > 0) {
            continue;
        }
        let (is_guarded, insert) = (single.uses_guard && change.is_some(), single.insert(row));
        if is_guarded || insert.is_some() {
            let (sql, key) = single.find(row);
            finds.push(rendered(&sql, &key) + " for update");
            untouched.push((is_guarded, insert));
        }
    }
    let mut inserts = Vec::new();
    for (end, (is_guarded, insert)) in run_several(db, finds).await?.iter().zip(&untouched) {
        if end.found == 0 {
            inserts.extend(insert.iter().map(|(sql, values)| rendered(sql, values)));
        } else if *is_guarded {
            return Ok(WriteOutcome::MetGuard);
        }
    }
    run_several(db, inserts).await?;
    Ok(WriteOutcome::Done)
}

/// Writes all rows, and returns whether each was new or met the row that is meant.
async fn run_together(
    write: &Write,
    db: &mut MySqlConnection,
    rows: &[&ConvertedRow<'_>],
    uses_guard: bool,
) -> Result<bool, DbError> {
    let mut statements = vec!["do last_insert_id(0)".to_owned()];
    let mut rest = rows;
    while !rest.is_empty() {
        let mut len = 0;
        let fits = |row: &&&ConvertedRow<'_>| {
            len += row.values().map(|value| value.size()).sum::<usize>() * 2;
            len < PACKET
        };
        let (some, more) = rest.split_at(rest.iter().take_while(fits).count().max(1));
        statements.push(together(write, some, uses_guard));
        rest = more;
    }
    statements.push("select 1 from dual where last_insert_id() > 0".to_owned());
    let ended = run_several(db, statements).await?;
    Ok(ended.iter().all(|end| end.found == 0))
}

/// Builds the one statement for these rows.
fn together(write: &Write, rows: &[&ConvertedRow<'_>], uses_guard: bool) -> String {
    let columns = &write.columns;
    let table = quoted(&columns.table, '`');
    let old = |name: &String| format!("{table}.`{name}`");
    let new = |name: &String| format!("values(`{name}`)");
    let mut is_meant: Vec<String> = columns
        .keys
        .iter()
        .map(|name| format!("{} <=> {}", old(name), new(name)))
        .collect();
    if let Some(version) = columns.version.as_ref().filter(|_| uses_guard) {
        // It is assigned last, so the other assignments still see its old value.
        is_meant.push(format!("({} > {}) is not true", old(version), new(version)));
    }
    let (is_meant, row) = (is_meant.join(" and "), new(&columns.keys[0]));
    let set = |(index, name): (usize, &String)| {
        let (old, mut new) = (old(name), new(name));
        // The inserted row cannot say which of its values are only defaults, so the rows that keep theirs are named by key.
        let keeping: Vec<_> = rows
            .iter()
            .filter(|row| *row.cell(write.key_len() + index) == Cell::Keep)
            .map(|row| write.key_of(row))
            .collect();
        if !keeping.is_empty() {
            let keys = literal_rows(keeping.iter().map(Vec::as_slice));
            new = format!(
                "if(({}) in ({keys}), {old}, {new})",
                list(&columns.keys, '`')
            );
        }
        let kept = match index {
            // A constant would be evaluated before any row is looked at.
            0 => format!("if(last_insert_id(1 + ifnull(length({row}), 0)) = 0, null, {old})"),
            _ => old,
        };
        format!("`{name}` = if({is_meant}, {new}, {kept})")
    };
    let sets: Vec<String> = columns.others.iter().enumerate().map(set).collect();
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
