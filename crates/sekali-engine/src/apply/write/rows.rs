//! Runs the buffered writes of one effect: its lookups first, and then its statement.

use std::vec;

use sekali_db::error::DbError;
use sekali_db::{Cell, Conn, ConvertedRow, RowTexts, TableWriter, WriteOutcome};
use sekali_order::IfAbsent;

use super::outcome::{EffectResult, EventEffect, GroupError, RowsChanged};
use super::steps::ConvertedWrite;
use super::unlocked::{RemainingWrite, UnlockedPlan, insert_or_lock};
use crate::apply::load::lookups::{LookupFailure, LookupResults};
use crate::apply::missing_row::MissingRow;

/// Writes rows that have the same statement and guard.
/// A row that is absent and may be skipped is reported in `results`.
///
/// A row may look up another row of the same group. So each pass writes the rows whose lookups
/// succeed, and the rest try again. If a pass can write none of them, the group fails with the
/// first absent row.
///
/// Example: a list has a category and its subcategory, which looks up the category.
/// The first pass writes the category, and the second pass the subcategory.
pub(super) async fn run_rows<'e>(
    conn: &mut Conn<'_>,
    mut pending: Vec<(EventEffect<'e>, ConvertedWrite<'e>)>,
    results: &mut Vec<EffectResult>,
) -> Result<(), GroupError> {
    while let Some((owner, first)) = pending.first() {
        let ConvertedWrite {
            write, is_guarded, ..
        } = *first;
        let time_offset = owner.matched.source.time_offset();
        let mut found = look_up(conn, &pending, time_offset).await?.into_iter();

        // Split the rows into those that can be written now, and those that need another pass.
        let mut ready = ReadyRows::new(write, pending.len());
        let mut unlocked = Vec::new();
        let mut deferred = Vec::new();
        let mut first_absent = None;
        for (owner, mut step) in pending {
            match resolve(conn, &mut step, &mut found, time_offset).await? {
                RowResolution::Ready => {
                    ready.owners.push((owner, step.if_absent));
                    ready.rows.push(step.row);
                    unlocked.extend(step.unlocked);
                }
                RowResolution::NoRow => results.push(EffectResult::absent(owner, step.if_absent)),
                RowResolution::AbsentInOwnTable(problem) => {
                    first_absent.get_or_insert(problem);
                    deferred.push((owner, step));
                }
            }
        }
        if let Some(problem) = first_absent
            && ready.rows.is_empty()
        {
            return Err(problem.into());
        }

        let replayed = ReplayedRows::read(conn, &ready).await?;
        if !unlocked.is_empty() {
            ready = ready.insert_or_lock(conn, &unlocked, results).await?;
        }
        if !ready.rows.is_empty() {
            ready.write(conn, is_guarded, results).await?;
        }
        replayed.compare(conn, results).await?;
        pending = deferred;
    }
    Ok(())
}

/// What a row's lookups mean for its write.
enum RowResolution {
    /// The row can be written.
    Ready,
    /// A lookup in the row's key finds nothing, so the row cannot exist either.
    /// The write is one that is then skipped.
    NoRow,
    /// A lookup finds nothing in the table that is being written.
    /// Another write of the group may create that row.
    AbsentInOwnTable(LookupFailure),
}

/// Runs the lookups of all rows. Returns their results in one list, row by row.
/// `None` is a lookup that found nothing.
async fn look_up(
    conn: &mut Conn<'_>,
    pending: &[(EventEffect<'_>, ConvertedWrite<'_>)],
    time_offset: Option<&str>,
) -> Result<Vec<Option<Cell>>, GroupError> {
    let all: Vec<_> = pending
        .iter()
        .flat_map(|(_, step)| &step.unresolved)
        .collect();
    let found = LookupResults::of(conn, all.clone(), time_offset)
        .await?
        .map_err(LookupFailure::Refused)?;
    Ok(all
        .into_iter()
        .map(|lookup| found.get(lookup).cloned())
        .collect())
}

/// Gives a row the results of its lookups, which are the next ones in `found`.
/// Fails if it needs an absent row of another table.
async fn resolve(
    conn: &mut Conn<'_>,
    step: &mut ConvertedWrite<'_>,
    found: &mut vec::IntoIter<Option<Cell>>,
    time_offset: Option<&str>,
) -> Result<RowResolution, GroupError> {
    // The loop goes on after an absent row, because it has to consume all results of this row.
    let write = step.write;
    let mut first_absent = None;
    for (pending, cell) in step.unresolved.iter().zip(found) {
        match cell {
            Some(cell) => write
                .replace(conn, &mut step.row, (pending.index, cell), time_offset)
                .await?
                .map_err(LookupFailure::Refused)?,
            None => first_absent = first_absent.or(Some(pending)),
        }
    }

    let Some(pending) = first_absent else {
        return Ok(RowResolution::Ready);
    };
    if step.is_skipped_without(pending) {
        Ok(RowResolution::NoRow)
    } else if pending.lookup.table() == write.table() {
        Ok(RowResolution::AbsentInOwnTable(pending.absent()))
    } else {
        Err(pending.absent().into())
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

    /// Inserts or locks guarded rows that were absent when they were decided.
    /// Returns those that still need the usual write.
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
                // Reporting the row as absent makes the event run again, and be decided with the
                // row's real values.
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

    /// Runs the statement. `is_guarded` says whether a row's version column may block it.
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

/// The rows that finished events write again in a replay, as they were before.
///
/// An operator wants to know whether a replay has changed anything. A statement cannot tell, since
/// it also counts a row that already had the values.
struct ReplayedRows<'e> {
    write: &'e TableWriter,
    owners: Vec<EventEffect<'e>>,
    rows: Vec<ConvertedRow<'e>>,
    before: Vec<Option<RowTexts>>,
}

impl<'e> ReplayedRows<'e> {
    async fn read(conn: &mut Conn<'_>, ready: &ReadyRows<'e>) -> Result<Self, DbError> {
        let all = ready.owners.iter().zip(&ready.rows);
        let replayed = all.filter(|((owner, _), _)| owner.matched.event.before_replay.is_some());
        let (owners, rows): (_, Vec<_>) = replayed
            .map(|((owner, _), row)| (*owner, row.clone()))
            .unzip();
        Ok(Self {
            write: ready.write,
            before: ready.write.read_texts(conn, &rows).await?,
            owners,
            rows,
        })
    }

    /// Reads the rows again, and reports for each whether it is as it was.
    async fn compare(
        self,
        conn: &mut Conn<'_>,
        results: &mut Vec<EffectResult>,
    ) -> Result<(), DbError> {
        let after = self.write.read_texts(conn, &self.rows).await?;
        for ((owner, before), after) in self.owners.into_iter().zip(self.before).zip(after) {
            let is_equal = before == after;
            results.push(EffectResult::new(
                owner,
                RowsChanged::OneCompared { is_equal },
            ));
        }
        Ok(())
    }
}

/// Returns the result of a write whose row had to exist and did not.
/// Fails if its event needs that row.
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

/// Describes a row that had to exist, by its table and key.
pub(crate) fn absent_row(write: &TableWriter, row: &ConvertedRow<'_>) -> MissingRow {
    MissingRow::Named(format!(
        "row in {} with {}",
        write.table(),
        row.describe_key()
    ))
}

/// Describes an absent row that could not be created, by the required columns that the write has no
/// value for.
pub(crate) fn incomplete_row(row: &ConvertedRow<'_>) -> MissingRow {
    MissingRow::Incomplete(row.lacking().collect::<Vec<_>>().join(", "))
}

/// Decides whether a failed write has to wait, and otherwise explains its error.
///
/// The database's message is not enough: it does not say where a value came from, and PostgreSQL
/// does not name the column.
fn explain(error: DbError, rows: &[ConvertedRow<'_>], owner: EventEffect<'_>) -> GroupError {
    let message = error.to_string();

    // The event has too few values to create its row. Another event may bring the rest.
    let is_incomplete =
        |row: &&ConvertedRow<'_>| !row.must_exist && row.lacks_column_named_in(&message);
    if error.violates_not_null()
        && let Some(row) = rows.iter().find(is_incomplete)
    {
        return GroupError::Waits(incomplete_row(row).to_string());
    }

    // Another event may yet change the row that has the value.
    //
    // Example: customer 1 gives up an email address, and customer 2 takes it.
    // If the second event arrives first, it waits until the first has freed the address.
    if error.violates_unique() && owner.effect.any_row().is_some() {
        return GroupError::Waits(format!(
            "another row still has a value that must be unique: {message}"
        ));
    }

    // The list's parent may have been deleted, which checking rows first would find out.
    if error.violates_foreign_key() && owner.effect.list().is_some() {
        return LookupFailure::Absent(message).into();
    }

    if !error.is_about_value() {
        return GroupError::Database(error, None);
    }
    // If there are many rows, the faulty one is that whose value the database quotes.
    let faulty = rows
        .iter()
        .find(|row| rows.len() == 1 || row.is_quoted_in(&message));
    let explained = faulty.map(|row| row.explain(&message));
    GroupError::Database(error, explained)
}
