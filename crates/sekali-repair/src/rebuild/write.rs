//! Writes planned rows together, or finds out what writing them would change.

use std::slice;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Cell, Conn, ConvertedRow, TableWriter, WriteOutcome};

use super::parts::{RowFailure, RowParts, Savepoint};
use super::plan::{BaseWrite, IfAbsent, RowAction, RowPlan, RowPlanner, RowUpsert};
use super::planned::{PlannedRow, StoredRow, read_rows};
use super::report::RebuildReport;
use super::{EffectWrites, RebuildJob, RebuildMode};

/// What became of a row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RowWriteResult {
    /// The row matches its events, or needed no write.
    Done,
    /// It is absent, and its events lack a value that a new row needs.
    Incomplete,
    /// It has left its list, and is still there because the rebuild deletes no row.
    /// Its list has to remember it.
    LeftOver,
    /// The database refuses the row.
    Refused,
}

/// Carries out the plans of rows that use the statements of one effect.
/// If the database refuses a row, that is noted in `report`, and is not an error.
pub(super) async fn write_rows<'r>(
    conn: &mut Conn<'_>,
    savepoint: &mut Savepoint,
    rows: &'r [RowPlanner<'r>],
    plans: &'r [RowPlan],
    report: &mut RebuildReport,
) -> Result<Vec<RowWriteResult>> {
    let mut results = vec![RowWriteResult::Done; rows.len()];
    let mut planned = Vec::new();
    for (index, (row, plan)) in rows.iter().zip(plans).enumerate() {
        let Some(base) = row.base() else { continue };
        if plan.keeps_state {
            report.guarded.add(|| row.describe(&base));
        }

        let (key, upsert) = match &plan.action {
            RowAction::Nothing => continue,
            RowAction::LeaveOver => {
                report.left_over.add(|| row.describe(&base));
                results[index] = RowWriteResult::LeftOver;
                continue;
            }
            RowAction::Refuse(problem) => {
                report.refuse(refusal(row, &base, problem));
                results[index] = RowWriteResult::Refused;
                continue;
            }
            RowAction::Delete(key) => (Some(&key[..]), None),
            RowAction::Upsert(upsert) => (upsert.key.as_deref(), Some(upsert)),
        };
        planned.push(PlannedRow {
            index,
            row,
            base,
            key,
            upsert,
            is_unlocked: plan.guarded.is_unlocked,
        });
    }

    let mut parts = RowParts::new(savepoint, planned.len());
    while let Some(part) = parts.next(conn).await? {
        let mut batch = RowBatch::new(&planned[part.clone()]);
        let first = &batch.rows[0];
        match batch.write(conn).await {
            Ok(()) => {
                report.merge(batch.report);
                for index in batch.incomplete {
                    results[index] = RowWriteResult::Incomplete;
                }
            }
            Err(failure) => {
                if let Some(problem) = parts.fail(conn, &part, failure).await? {
                    report.refuse(refusal(first.row, &first.base, &problem));
                    results[first.index] = RowWriteResult::Refused;
                }
            }
        }
    }
    Ok(results)
}

fn refusal(row: &RowPlanner<'_>, base: &BaseWrite<'_>, problem: &str) -> String {
    format!("{}: {}", row.describe(base), row.redacted(problem))
}

/// Rows that share their statements and a savepoint. Its findings count only if all succeed.
struct RowBatch<'r> {
    job: &'r RebuildJob,
    writes: &'r EffectWrites,
    rows: &'r [PlannedRow<'r>],
    report: RebuildReport,
    /// The [indexes](PlannedRow::index) of the rows that are [`RowWriteResult::Incomplete`].
    incomplete: Vec<usize>,
}

/// A row with the values of its upsert.
type UpsertedRow<'r> = (&'r PlannedRow<'r>, &'r RowUpsert);

impl<'r> RowBatch<'r> {
    fn new(rows: &'r [PlannedRow<'r>]) -> Self {
        Self {
            job: rows[0].row.job,
            writes: rows[0].base.writes,
            rows,
            report: RebuildReport::default(),
            incomplete: Vec::new(),
        }
    }

    fn is_dry_run(&self) -> bool {
        self.job.mode == RebuildMode::DryRun
    }

    /// Writes the rows, and compares them with what the original table had.
    ///
    /// A dry run really updates rows and undoes that, because only the database knows what it makes
    /// of a value. It neither deletes nor inserts any.
    async fn write(&mut self, conn: &mut Conn<'_>) -> Result<(), RowFailure> {
        let before = read_rows(conn, self.writes.original.as_ref(), self.rows).await?;
        self.delete(conn).await?;
        let absent = self.update(conn).await?;
        self.create(conn, absent).await?;
        let after = read_rows(conn, Some(&self.writes.compared), self.rows).await?;

        for ((row, before), after) in self.rows.iter().zip(before).zip(after) {
            self.compare(row, before, after);
        }
        if self.is_dry_run() {
            conn.roll_back_to_savepoint().await.step("undo a dry run")?;
        }
        Ok(())
    }

    fn compare(&mut self, row: &PlannedRow<'_>, before: StoredRow<'_>, after: StoredRow<'_>) {
        let would_delete = self.is_dry_run() && row.upsert.is_none() && after.is_some();
        if would_delete {
            self.report.deleted.add(|| row.describe());
        } else {
            row.compare(before, after, &mut self.report);
        }
    }

    async fn delete(&self, conn: &mut Conn<'_>) -> Result<(), RowFailure> {
        let write = &self.writes.delete;
        let mut keys = Vec::new();
        for row in self.rows {
            if let (Some(key), None) = (row.key, row.upsert) {
                keys.push(convert(conn, write, key.to_vec(), row).await?);
            }
        }
        if !keys.is_empty() && !self.is_dry_run() {
            write.run(conn, &keys, false).await?;
        }
        Ok(())
    }

    /// Updates the rows that exist, or copies them from the original table. Returns the others.
    async fn update(&self, conn: &mut Conn<'_>) -> Result<Vec<UpsertedRow<'r>>, RowFailure> {
        let write = &self.writes.upsert;
        let mut absent = Vec::new();
        let mut rows = Vec::new();
        let mut values = Vec::new();
        for row in self.rows {
            let Some(upsert) = row.upsert else { continue };
            let mut cells = upsert.cells.clone();
            for index in &upsert.kept {
                cells[*index] = Cell::Keep;
            }
            let converted = convert(conn, write, cells, row).await?;

            if row.is_unlocked {
                absent.push((row, upsert));
            } else {
                rows.push((row, upsert));
                values.push(converted);
            }
        }

        if let Some(copy) = &self.job.copy {
            let is_inserted = copy.insert(conn, write, &values).await?;
            let all = rows.into_iter().zip(values).zip(is_inserted);
            let others = all.filter_map(|(row, is_inserted)| (!is_inserted).then_some(row));
            (rows, values) = others.unzip();
        }
        if values.is_empty() {
            return Ok(absent);
        }

        for row in &mut values {
            row.must_exist = true;
        }
        let outcome = write.run(conn, &values, false).await;
        let outcome = outcome.map_err(|error| explained(error, &values[0]))?;
        if let WriteOutcome::Done { absent: indexes } = outcome {
            absent.extend(indexes.into_iter().map(|index| rows[index]));
        }
        Ok(absent)
    }

    /// Inserts those of the absent rows that should exist.
    async fn create(
        &mut self,
        conn: &mut Conn<'_>,
        mut absent: Vec<UpsertedRow<'r>>,
    ) -> Result<(), RowFailure> {
        let write = &self.writes.upsert;
        absent.sort_by_key(|(row, _)| row.index);

        let mut rows = Vec::new();
        for (row, upsert) in absent {
            match upsert.if_absent {
                IfAbsent::StayAbsent => {}
                IfAbsent::StayIncomplete => self.incomplete.push(row.index),
                IfAbsent::Create => {
                    let values = convert(conn, write, upsert.cells.clone(), row).await?;
                    if !self.is_dry_run() {
                        rows.push((row, values));
                    } else if values.lacking().next().is_some() {
                        self.incomplete.push(row.index);
                    } else {
                        self.report.created.add(|| row.describe());
                    }
                }
            }
        }

        let (rows, values): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
        let is_any_unlocked = rows.iter().any(|row| row.is_unlocked);
        match self.insert(conn, &values, is_any_unlocked).await? {
            // A trigger might have filled what the row lacks, so the database had to decide.
            Err(error)
                if self.rows.len() == 1
                    && values[0].lacking().next().is_some()
                    && error.violates_not_null() =>
            {
                conn.roll_back_to_savepoint().await?;
                self.incomplete.push(rows[0].index);
                Ok(())
            }
            inserted => Ok(inserted?),
        }
    }

    /// Inserts rows. The inner error is that of the insert itself.
    async fn insert(
        &self,
        conn: &mut Conn<'_>,
        rows: &[ConvertedRow<'_>],
        is_any_unlocked: bool,
    ) -> Result<Result<(), DbError>, RowFailure> {
        let write = &self.writes.upsert;
        let Some(first) = rows.first() else {
            return Ok(Ok(()));
        };

        // A row that was absent when its guards were read is not locked. If someone has created it
        // since, it may have a guarded value, so it must not be overwritten.
        if is_any_unlocked {
            match write.insert_absent(conn, &Vec::from_iter(rows)).await {
                Ok(false) => {}
                inserted => return Ok(inserted.map(drop)),
            }
            let found = write.read_texts(conn, slice::from_ref(first)).await?;
            if rows.len() > 1 || found[0].is_some() {
                let problem = "it was created during the rebuild; run the rebuild again";
                return Err(RowFailure::Refused(problem.to_owned()));
            }
        }
        Ok(write.run(conn, rows, false).await.map(drop))
    }
}

/// Adds the row's values to the reason for a refusal.
/// Only the refusal of a single row is reported, so the first row is the one.
fn explained(error: DbError, row: &ConvertedRow<'_>) -> RowFailure {
    match RowFailure::from(error) {
        RowFailure::Refused(problem) => RowFailure::Refused(row.explain(&problem)),
        other @ RowFailure::Store(_) => other,
    }
}

async fn convert<'c>(
    conn: &mut Conn<'_>,
    write: &TableWriter,
    cells: Vec<Cell>,
    row: &PlannedRow<'_>,
) -> Result<ConvertedRow<'c>, RowFailure> {
    let source = &row.base.event.source;
    let converted = source.convert(conn, write, cells.into()).await?;
    converted.map_err(RowFailure::Refused)
}
