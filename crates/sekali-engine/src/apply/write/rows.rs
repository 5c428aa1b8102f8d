//! Runs the buffered writes of one effect: its lookups first, and then its statement.

use std::vec;

use sekali_db::error::DbError;
use sekali_db::{Cell, Conn, ConvertedRow, TableWriter, WriteOutcome};
use sekali_order::IfAbsent;

use super::outcome::{EffectResult, EventEffect, GroupError};
use super::steps::ConvertedWrite;
use super::unlocked::{RemainingWrite, UnlockedPlan, insert_or_lock};
use crate::apply::load::lookups::{LookupFailure, LookupResults};
use crate::apply::missing_row::MissingRow;

/// Writes rows that have the same statement and guard, each for its owner.
pub(super) async fn run_rows<'e>(
    conn: &mut Conn<'_>,
    mut pending: Vec<(EventEffect<'e>, ConvertedWrite<'e>)>,
    results: &mut Vec<EffectResult>,
) -> Result<(), GroupError> {
    // A row may look up another row of its own list, so those that can be resolved are written first.
    while let Some((owner, first)) = pending.first() {
        let ConvertedWrite {
            write, is_guarded, ..
        } = *first;
        let offset = owner.prepared.source.time_offset();
        let mut found = look_up(conn, &pending, offset).await?.into_iter();
        let mut ready = ReadyRows::new(write, pending.len());
        let mut unlocked = Vec::new();
        let mut rest = Vec::new();
        let mut absent = None;
        for (owner, mut step) in pending {
            match resolve(conn, &mut step, &mut found, offset).await? {
                RowResolution::Row => {
                    ready.owners.push((owner, step.if_absent));
                    ready.rows.push(step.row);
                    unlocked.extend(step.unlocked);
                }
                RowResolution::NoRow => results.push(EffectResult::absent(owner, step.if_absent)),
                RowResolution::AbsentInOwnTable(problem) => {
                    absent.get_or_insert(problem);
                    rest.push((owner, step));
                }
            }
        }
        if let Some(problem) = absent
            && ready.rows.is_empty()
        {
            return Err(problem.into());
        }
        if !unlocked.is_empty() {
            ready = ready.insert_or_lock(conn, &unlocked, results).await?;
        }
        if !ready.rows.is_empty() {
            ready.write(conn, is_guarded, results).await?;
        }
        pending = rest;
    }
    Ok(())
}

enum RowResolution {
    /// The row can be written.
    Row,
    /// Its key names a parent that is not there, so there is no such row to change either.
    NoRow,
    /// It needs a row that another write of its group may create.
    AbsentInOwnTable(LookupFailure),
}

/// Returns the result of each lookup of each row.
async fn look_up(
    conn: &mut Conn<'_>,
    pending: &[(EventEffect<'_>, ConvertedWrite<'_>)],
    offset: Option<&str>,
) -> Result<Vec<Option<Cell>>, GroupError> {
    let all: Vec<_> = pending
        .iter()
        .flat_map(|(_, step)| &step.unresolved)
        .collect();
    let found = LookupResults::of(conn, all.clone(), offset)
        .await?
        .map_err(LookupFailure::Refused)?;
    Ok(all.into_iter().map(|one| found.get(one).cloned()).collect())
}

/// Gives a row the results of its lookups, which are the next ones in `found`.
async fn resolve(
    conn: &mut Conn<'_>,
    step: &mut ConvertedWrite<'_>,
    found: &mut vec::IntoIter<Option<Cell>>,
    offset: Option<&str>,
) -> Result<RowResolution, GroupError> {
    let (write, mut absent) = (step.write, None);
    for (one, cell) in step.unresolved.iter().zip(found) {
        match cell {
            Some(cell) => write
                .replace(conn, &mut step.row, (one.index, cell), offset)
                .await?
                .map_err(LookupFailure::Refused)?,
            None => absent = absent.or(Some(one)),
        }
    }

    match absent {
        None => Ok(RowResolution::Row),
        Some(one) if step.is_skipped_without(one) => Ok(RowResolution::NoRow),
        Some(one) if one.lookup.table() == write.table() => {
            Ok(RowResolution::AbsentInOwnTable(one.absent()))
        }
        Some(one) => Err(one.absent().into()),
    }
}

/// Rows whose lookups are resolved. `owners[i]` belongs to `rows[i]`.
struct ReadyRows<'e> {
    write: &'e TableWriter,
    rows: Vec<ConvertedRow<'e>>,
    owners: Vec<(EventEffect<'e>, IfAbsent)>,
}

impl<'e> ReadyRows<'e> {
    fn new(write: &'e TableWriter, capacity: usize) -> Self {
        Self {
            write,
            rows: Vec::with_capacity(capacity),
            owners: Vec::with_capacity(capacity),
        }
    }

    /// Handles rows that their guards could not lock. Returns those that are still to be written.
    async fn insert_or_lock(
        self,
        conn: &mut Conn<'_>,
        plans: &[UnlockedPlan<'_>],
        results: &mut Vec<EffectResult>,
    ) -> Result<Self, GroupError> {
        let states = insert_or_lock(conn, self.write, &self.rows, plans)
            .await
            .map_err(|error| explain(error, &self.rows, self.owners[0].0))?;
        let mut rest = Self::new(self.write, 0);
        for ((row, owner), state) in self.rows.into_iter().zip(self.owners).zip(states) {
            match state {
                RemainingWrite::Inserted => {}
                RemainingWrite::Writable => {
                    rest.rows.push(row);
                    rest.owners.push(owner);
                }
                RemainingWrite::Absent => results.push(missed(self.write, &row, owner)?),
                RemainingWrite::Outdated => {
                    let problem = format!(
                        "the row in {} with {} was created while the event was applied",
                        self.write.table(),
                        row.describe_key()
                    );
                    return Err(LookupFailure::Absent(problem).into());
                }
            }
        }
        Ok(rest)
    }

    async fn write(
        &self,
        conn: &mut Conn<'_>,
        is_guarded: bool,
        results: &mut Vec<EffectResult>,
    ) -> Result<(), GroupError> {
        let absent = match self.write.run(conn, &self.rows, is_guarded).await {
            Ok(WriteOutcome::Done { absent }) => absent,
            Ok(WriteOutcome::BlockedByGuard) => return Err(GroupError::BlockedByGuard),
            Err(error) => return Err(explain(error, &self.rows, self.owners[0].0)),
        };
        for index in absent {
            results.push(missed(self.write, &self.rows[index], self.owners[index])?);
        }
        Ok(())
    }
}

/// Returns the result of a write whose row had to exist and did not. Fails if its event needs that row.
fn missed(
    write: &TableWriter,
    row: &ConvertedRow<'_>,
    (owner, if_absent): (EventEffect<'_>, IfAbsent),
) -> Result<EffectResult, LookupFailure> {
    match if_absent {
        IfAbsent::Skip | IfAbsent::SkipDeleted => Ok(EffectResult::absent(owner, if_absent)),
        IfAbsent::Wait | IfAbsent::Refill => {
            Err(LookupFailure::Absent(absent_row(write, row).to_string()))
        }
    }
}

pub(crate) fn absent_row(write: &TableWriter, row: &ConvertedRow<'_>) -> MissingRow {
    MissingRow::Named(format!(
        "row in {} with {}",
        write.table(),
        row.describe_key()
    ))
}

pub(crate) fn incomplete_row(row: &ConvertedRow<'_>) -> MissingRow {
    MissingRow::Incomplete(row.lacking().collect::<Vec<_>>().join(", "))
}

/// Explains an error. A database does not know where a value came from, and PostgreSQL does not name the column.
fn explain(error: DbError, rows: &[ConvertedRow<'_>], owner: EventEffect<'_>) -> GroupError {
    let message = error.to_string();
    let lacks = |row: &&ConvertedRow<'_>| !row.must_exist && row.lacks_column_named_in(&message);
    if error.violates_not_null()
        && let Some(row) = rows.iter().find(lacks)
    {
        return GroupError::Waits(incomplete_row(row).to_string());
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
        return LookupFailure::Absent(message).into();
    }
    // Of many rows, the one whose value the database quotes is named.
    let is_suspect = |row: &&ConvertedRow<'_>| rows.len() == 1 || row.is_quoted_in(&message);
    let suspect = rows
        .iter()
        .find(|row| error.is_about_value() && is_suspect(row));
    let explained = suspect.map(|row| row.explain(&message));
    GroupError::Database(error, explained)
}
