//! Runs the buffered writes of one effect: its lookups first, and then its statement.

use sekali_db::error::DbError;
use sekali_db::{Conn, ConvertedRow, Write, WriteOutcome};

use super::outcome::{EffectResult, EventEffect, GroupError};
use crate::apply::lookups::{Found, Unresolvable};
use crate::apply::steps::{IfAbsent, RowWrite};

/// Writes rows that have the same statement and guard, each for its owner.
pub(super) async fn run<'e>(
    conn: &mut Conn<'_>,
    mut pending: Vec<(EventEffect<'e>, RowWrite<'e>)>,
    results: &mut Vec<EffectResult>,
) -> Result<(), GroupError> {
    // A row may look up another row of its own list, so those that can be resolved are written first.
    while let Some((owner, first)) = pending.first() {
        let (write, is_guarded, offset) = (
            first.write,
            first.is_guarded,
            owner.prepared.source.time_offset(),
        );
        let resolved = resolve(conn, &pending, offset).await?;
        let (mut rows, mut owners, mut rest, mut absent) =
            (Vec::new(), Vec::new(), Vec::new(), None);
        for ((owner, step), resolved) in pending.into_iter().zip(resolved) {
            match resolved {
                Resolved::Row(row) => {
                    owners.push((owner, step.if_absent));
                    rows.push(row.unwrap_or(step.row));
                }
                Resolved::NoRow => results.push(EffectResult::absent(owner, step.if_absent)),
                Resolved::Absent {
                    problem,
                    is_in_own_table,
                } => {
                    if !is_in_own_table {
                        return Err(problem.into());
                    }
                    absent.get_or_insert(problem);
                    rest.push((owner, step));
                }
            }
        }
        match absent {
            Some(problem) if rows.is_empty() => return Err(problem.into()),
            _ if rows.is_empty() => {}
            _ => write_rows(conn, write, &rows, is_guarded, &owners, results).await?,
        }
        pending = rest;
    }
    Ok(())
}

enum Resolved<'e> {
    /// The row can be written. It is `None` if it had nothing to look up.
    Row(Option<ConvertedRow<'e>>),
    /// Its key names a parent that is not there, so there is no such row to change either.
    NoRow,
    Absent {
        problem: Unresolvable,
        is_in_own_table: bool,
    },
}

async fn resolve<'e>(
    conn: &mut Conn<'_>,
    pending: &[(EventEffect<'e>, RowWrite<'e>)],
    offset: Option<&str>,
) -> Result<Vec<Resolved<'e>>, GroupError> {
    let all = pending.iter().flat_map(|(_, step)| &step.unresolved);
    let found = Found::of(conn, all.collect(), offset)
        .await?
        .map_err(Unresolvable::Refused)?;
    let mut resolved = Vec::with_capacity(pending.len());
    for (_, step) in pending {
        if step.unresolved.is_empty() {
            resolved.push(Resolved::Row(None));
            continue;
        }
        let may_be_absent = step.write.kind().deletes()
            || (step.row.must_exist
                && matches!(step.if_absent, IfAbsent::Skip | IfAbsent::SkipDeleted));
        resolved.push(match found.fill(step.row.received(), &step.unresolved) {
            Ok(cells) => {
                let mut row = step
                    .write
                    .convert(conn, cells.into(), offset)
                    .await?
                    .map_err(Unresolvable::Refused)?;
                (row.must_exist, row.keeps_version) = (step.row.must_exist, step.row.keeps_version);
                Resolved::Row(Some(row))
            }
            Err(one) if may_be_absent && one.index < step.write.key_len() => Resolved::NoRow,
            Err(one) => Resolved::Absent {
                problem: one.absent(),
                is_in_own_table: one.lookup.table() == step.write.table(),
            },
        });
    }
    Ok(resolved)
}

async fn write_rows(
    conn: &mut Conn<'_>,
    write: &Write,
    rows: &[ConvertedRow<'_>],
    is_guarded: bool,
    owners: &[(EventEffect<'_>, IfAbsent)],
    results: &mut Vec<EffectResult>,
) -> Result<(), GroupError> {
    let absent = match write.run(conn, rows, is_guarded).await {
        Ok(WriteOutcome::Done { absent }) => absent,
        Ok(WriteOutcome::BlockedByGuard) => return Err(GroupError::BlockedByGuard),
        Err(error) => return Err(explain(error, rows, owners[0].0)),
    };
    for index in absent {
        match owners[index] {
            (owner, if_absent @ (IfAbsent::Skip | IfAbsent::SkipDeleted)) => {
                results.push(EffectResult::absent(owner, if_absent))
            }
            (_, IfAbsent::Wait | IfAbsent::Refill) => {
                let problem = format!(
                    "there is no row in {} with {}",
                    write.table(),
                    rows[index].describe_key()
                );
                return Err(Unresolvable::Absent(problem).into());
            }
        }
    }
    Ok(())
}

/// Explains an error. A database does not know where a value came from, and PostgreSQL does not name the column.
fn explain(error: DbError, rows: &[ConvertedRow<'_>], owner: EventEffect<'_>) -> GroupError {
    let message = error.to_string();
    let lacks = |row: &&ConvertedRow<'_>| !row.must_exist && row.lacks_column_named_in(&message);
    if error.violates_not_null()
        && let Some(row) = rows.iter().find(lacks)
    {
        let lacking = row.lacking().collect::<Vec<_>>().join(", ");
        return GroupError::Waits(format!(
            "the row does not exist, and a new one needs a value for {lacking}"
        ));
    } else if error.violates_unique()
        && owner
            .effect
            .any_row()
            .is_some_and(|row| row.waits_for_unique)
    {
        return GroupError::Waits(format!(
            "another row still has a value that must be unique: {message}"
        ));
    } else if error.violates_foreign_key() && owner.effect.list().is_some() {
        // The parent may have been deleted.
        return Unresolvable::Absent(message).into();
    }
    // Of many rows, the one whose value the database quotes is named.
    let is_suspect = |row: &&ConvertedRow<'_>| rows.len() == 1 || row.is_quoted_in(&message);
    let explained = rows
        .iter()
        .find(is_suspect)
        .filter(|_| error.is_about_value())
        .map(|row| row.explain(&message));
    GroupError::Database(error, explained)
}
