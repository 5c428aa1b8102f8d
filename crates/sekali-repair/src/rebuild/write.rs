//! Writes one rebuilt row, or finds out what writing it would change.

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Cell, Conn, ConvertedRow, TableWriter, WriteOutcome};
use sekali_engine::apply::side_paths::stored::{ComputedWrite, SnapshotLoader, TableEvent};
use sekali_order::RowChange;

use super::guards::GuardedColumns;
use super::history::EntityHistories;
use super::parents::ResolvedValues;
use super::report::RebuildReport;
use super::values::{EventWrite, RebuiltRow, RebuiltValues};
use super::{EffectWrites, RebuildJob, RebuildMode, RebuildScope};

const STEP: &str = "rebuild rows";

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

/// Why a row is not written.
pub(super) enum RowWriteFailure {
    /// Its parent is gone.
    Orphan,
    /// The database refuses the row, for this reason. The rebuild reports it and goes on.
    Refused(String),
    /// Any other error, which ends the transaction.
    Store(sekali_db::error::Error),
}

impl From<sekali_db::error::Error> for RowWriteFailure {
    fn from(error: sekali_db::error::Error) -> Self {
        Self::Store(error)
    }
}

impl From<DbError> for RowWriteFailure {
    fn from(source: DbError) -> Self {
        if source.kind().refuses_row() {
            Self::Refused(source.to_string())
        } else {
            Self::Store(sekali_db::error::Error::Store { step: STEP, source })
        }
    }
}

/// One row with its folded writes.
pub(super) struct RowWriter<'r> {
    pub(super) job: &'r RebuildJob,
    pub(super) history: &'r EntityHistories<'r>,
    pub(super) folded: &'r RebuiltRow<'r>,
    /// The upsert that creates the row after `--until`, if no earlier event has created it.
    pub(super) later_upsert: Option<(&'r TableEvent, &'r ComputedWrite)>,
    /// Whether a newer list of its parent lacks the row.
    pub(super) has_left: bool,
    /// Whether rows that the old table lacks are inserted.
    pub(super) adds_rows: bool,
    pub(super) guarded: GuardedColumns,
}

/// The write whose key and statements a row uses.
pub(super) struct BaseWrite<'b> {
    pub(super) event: &'b TableEvent,
    pub(super) write: &'b ComputedWrite,
    pub(super) writes: &'b EffectWrites,
}

impl<'r> RowWriter<'r> {
    /// Returns the write that decides whether the row exists, if it can be computed.
    fn decided(&self) -> Option<EventWrite<'r>> {
        self.folded.presence()?.values.computed()
    }

    /// Chooses the write that supplies the row's key.
    /// Returns `None` if no write can be computed, so there is nothing to do.
    pub(super) fn base(&self) -> Option<BaseWrite<'r>> {
        let any = self.folded.computed().last();
        let (event, write) = self.decided().or(self.later_upsert).or(any)?;
        Some(BaseWrite {
            event,
            write,
            writes: self.job.writes_of(&write.effect)?,
        })
    }

    /// Writes the row. If the database refuses it, that is noted in `report`, and is not an error.
    pub(super) async fn write(
        &self,
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
        report: &mut RebuildReport,
    ) -> Result<RowWriteResult> {
        let Some(base) = self.base() else {
            return Ok(RowWriteResult::Done);
        };

        // A savepoint undoes a refused row, and every write of a dry run, without ending the
        // transaction.
        conn.savepoint(std::mem::replace(&mut report.is_before_savepoint, false))
            .await
            .step(STEP)?;
        let change = self.decided().map(|(_, write)| write.effect.change());
        let written = self
            .write_in_scope(conn, loader, &base, change, report)
            .await;
        if written.is_err() || self.job.mode == RebuildMode::DryRun {
            conn.roll_back_to_savepoint().await.step(STEP)?;
        }

        match written {
            Ok(written) => Ok(written),
            Err(RowWriteFailure::Orphan) => Ok(RowWriteResult::Done),
            Err(RowWriteFailure::Store(error)) => Err(error),
            Err(RowWriteFailure::Refused(problem)) => {
                report.refuse(format!(
                    "{}: {}",
                    self.describe(&base),
                    self.redacted(&problem)
                ));
                Ok(RowWriteResult::Refused)
            }
        }
    }

    /// Writes as much as the scope allows.
    /// `change` is that of the event which decides whether the row exists.
    async fn write_in_scope(
        &self,
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
        base: &BaseWrite<'_>,
        change: Option<RowChange>,
        report: &mut RebuildReport,
    ) -> Result<RowWriteResult, RowWriteFailure> {
        let scope = &self.job.scope;
        let is_absent =
            self.has_left || self.later_upsert.is_some() || change == Some(RowChange::Delete);

        // Only a rebuild of whole rows deletes any.
        // In the other scopes, a row that has left its list is only reported.
        if *scope == RebuildScope::Order || (is_absent && *scope != RebuildScope::Rows) {
            if self.has_left
                && self
                    .read_original(conn, loader, base, None)
                    .await?
                    .is_some()
            {
                report.left_over.add(|| self.describe(base));
                return Ok(RowWriteResult::LeftOver);
            }
            return Ok(RowWriteResult::Done);
        }

        if !is_absent && self.guarded.kept.iter().any(|column| scope.has(column)) {
            report.guarded.add(|| self.describe(base));
        }

        let before = self.read_before(conn, loader, base).await?;
        let written = if is_absent {
            self.delete(conn, loader, base, report).await?
        } else {
            let may_create = change.is_some() && *scope == RebuildScope::Rows;
            self.upsert(conn, loader, base, may_create, report).await?
        };
        if let Some(before) = before {
            self.compare(conn, base, before, report).await?;
        }
        Ok(written)
    }

    async fn delete(
        &self,
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
        base: &BaseWrite<'_>,
        report: &mut RebuildReport,
    ) -> Result<RowWriteResult, RowWriteFailure> {
        let write = &base.writes.delete;
        let cells = self.key(conn, loader, base).await?;
        let row = convert(conn, write, cells, base).await?;
        if self.job.mode != RebuildMode::DryRun {
            write.run(conn, &[row], false).await?;
        } else if write.read_texts(conn, &row).await?.is_some() {
            report.deleted.add(|| self.describe(base));
        }
        Ok(RowWriteResult::Done)
    }

    /// Updates the row. With `may_create`, it creates one that is absent.
    async fn upsert(
        &self,
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
        base: &BaseWrite<'_>,
        may_create: bool,
        report: &mut RebuildReport,
    ) -> Result<RowWriteResult, RowWriteFailure> {
        let write = &base.writes.upsert;
        let ResolvedValues {
            cells,
            kept,
            is_orphan,
        } = self.resolve(conn, loader, base).await?;

        // If events may not create the row, only the original table knows whether it exists. The
        // original may have lost the row since an earlier pass copied it, and then the copy must
        // lose it too.
        if self.job.copy.is_some()
            && (is_orphan || !may_create)
            && self
                .read_original(conn, loader, base, None)
                .await?
                .is_none()
        {
            return self.delete(conn, loader, base, report).await;
        }

        // First assume that the row exists, and so keeps its protected and insert-only columns.
        let mut existing = cells.clone();
        for (index, name) in write.columns().names().enumerate() {
            if kept.contains(&index)
                || self.guarded.kept.contains(name)
                || write.columns().policy(name).only_fills_new_row()
            {
                existing[index] = Cell::Keep;
            }
        }

        let mut row = convert(conn, write, existing, base).await?;
        if let Some(copy) = &self.job.copy
            && copy.insert(conn, write, &row).await?
        {
            return Ok(RowWriteResult::Done);
        }

        row.must_exist = true;
        let exists = !self.guarded.is_unlocked && update(conn, write, row).await?;
        if exists || !may_create || !self.adds_rows || is_orphan {
            return Ok(RowWriteResult::Done);
        }

        // The row is absent. Do not create it without a state that a state machine or a statement
        // had given it.
        let is_kept = |column: &String| {
            self.folded.of_column(column).is_some_and(
                |write| matches!(&write.values, RebuiltValues::Kept(kept) if kept.is_certain),
            )
        };
        if self.job.state_columns.iter().any(is_kept) {
            return Ok(RowWriteResult::Incomplete);
        }

        let row = convert(conn, write, cells, base).await?;
        let is_lacking = row.lacking().next().is_some();
        if self.job.mode == RebuildMode::DryRun {
            if !is_lacking {
                report.created.add(|| self.describe(base));
            }
            return Ok(if is_lacking {
                RowWriteResult::Incomplete
            } else {
                RowWriteResult::Done
            });
        }

        // A row that was absent when its guards were read is not locked. If someone has created it
        // since, it may have a guarded value, so it must not be overwritten.
        let mut is_created = Ok(false);
        if self.guarded.is_unlocked {
            is_created = write.insert_absent(conn, &[&row]).await;
            if matches!(is_created, Ok(false))
                && self
                    .read_original(conn, loader, base, None)
                    .await?
                    .is_some()
            {
                return Err(RowWriteFailure::Refused(
                    "it was created during the rebuild; run the rebuild again".into(),
                ));
            }
        }
        if let Ok(false) = is_created {
            is_created = write.run(conn, &[row], false).await.map(|_| true);
        }

        match is_created {
            Ok(_) => Ok(RowWriteResult::Done),
            Err(error) if is_lacking && error.violates_not_null() => {
                conn.roll_back_to_savepoint().await?;
                Ok(RowWriteResult::Incomplete)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the value that the events give a column, before its lookup, and the write that has
    /// it.
    pub(super) fn value<'b>(
        &'b self,
        base: &BaseWrite<'b>,
        index: usize,
        name: &String,
    ) -> (&'b ComputedWrite, Cell) {
        if !self.job.written().columns.contains(name) || index < base.writes.upsert.key_len() {
            return self.unordered_value(base, name);
        }

        // A column that no event gives a value usually keeps the one that it has. There are two
        // exceptions, in which it gets its default. With `--until`, the table's value may be from a
        // later time. And a value that only a losing payment attempt had must not stay beside those
        // of the winning attempt.
        let is_hidden =
            self.folded.hidden_columns.contains(name) && self.folded.of_column(name).is_none();
        let otherwise = if self.job.until_ns.is_some() || is_hidden {
            Cell::Default
        } else {
            Cell::Keep
        };
        match self
            .folded
            .of_column(name)
            .and_then(|write| write.values.computed())
        {
            Some((_, write)) => (write, write.effect.cell(&write.cells, name)),
            None => (base.write, otherwise),
        }
    }

    /// Returns the value of a key, of a column that is written only once, or of a version column.
    /// A version is the newest event's.
    fn unordered_value<'b>(&self, base: &BaseWrite<'b>, name: &str) -> (&'b ComputedWrite, Cell) {
        let is_version = self
            .job
            .written()
            .rows()
            .any(|row| row.write.columns().version.as_deref() == Some(name));
        let from = if is_version {
            self.folded.version().map(|(_, write)| write)
        } else {
            Some(base.write)
        };
        let cell = from.map(|write| write.effect.cell(&write.cells, name));
        (
            base.write,
            cell.filter(Cell::is_value).unwrap_or(Cell::Keep),
        )
    }

    /// Names the row by its key, without private values.
    pub(super) fn describe(&self, base: &BaseWrite<'_>) -> String {
        let effect = &base.write.effect;
        let pairs = effect
            .names()
            .zip(effect.key(&base.write.cells))
            .map(|(name, cell)| format!("{name} = {cell}"));
        self.redacted(&pairs.collect::<Vec<_>>().join(", "))
    }

    /// Removes the events' private values from a message.
    fn redacted(&self, message: &str) -> String {
        self.folded
            .computed()
            .fold(message.to_owned(), |message, (event, _)| {
                event.private.left_out_of(&message)
            })
    }
}

/// Updates a row, and returns whether it exists.
async fn update(
    conn: &mut Conn<'_>,
    write: &TableWriter,
    row: ConvertedRow<'_>,
) -> Result<bool, RowWriteFailure> {
    let rows = [row];
    let outcome =
        write.run(conn, &rows, false).await.map_err(|error| {
            match RowWriteFailure::from(error) {
                RowWriteFailure::Refused(problem) => {
                    RowWriteFailure::Refused(rows[0].explain(&problem))
                }
                other => other,
            }
        })?;
    Ok(matches!(outcome, WriteOutcome::Done { absent } if absent.is_empty()))
}

async fn convert<'c>(
    conn: &mut Conn<'_>,
    write: &TableWriter,
    cells: Vec<Cell>,
    base: &BaseWrite<'_>,
) -> Result<ConvertedRow<'c>, RowWriteFailure> {
    base.event
        .source
        .convert(conn, write, cells.into())
        .await?
        .map_err(RowWriteFailure::Refused)
}
