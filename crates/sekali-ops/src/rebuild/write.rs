//! Writes one rebuilt row, or finds out what writing it would change.

use std::sync::Arc;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Cell, Conn, ConvertedRow, ForeignKey, RowFinder, Write, WriteOutcome};
use sekali_engine::apply::stored::{ComputedWrite, Ledger, TableEvent};
use sekali_engine::sources::effect::{KeyShape, RowId, RowLookup, table_identity};
use sekali_model::order::row::RowChange;

use super::fold::{Folded, Values};
use super::report::Report;
use super::{EffectWrites, Job, Mode};

const STEP: &str = "rebuild rows";

/// What became of a row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Written {
    /// It is as its events say.
    Done,
    /// It is absent, and its events lack a value that a new row needs.
    Incomplete,
    /// The database does not take it.
    Refused,
}

/// Why a row is not written.
enum Failed {
    /// Its parent is gone.
    Orphan,
    Refused(String),
    Store(sekali_db::error::Error),
}

impl From<sekali_db::error::Error> for Failed {
    fn from(error: sekali_db::error::Error) -> Self {
        Self::Store(error)
    }
}

impl From<DbError> for Failed {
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
    pub(super) job: &'r Job,

    pub(super) folded: &'r Folded<'r>,
    /// An upsert that does not count yet, if no other has created the row.
    pub(super) unborn: Option<(&'r TableEvent, &'r ComputedWrite)>,
    /// Whether a newer list lacks it.
    pub(super) has_left: bool,
    pub(super) adds_rows: bool,
}

/// The write whose key and statements a row uses.
struct Base<'b> {
    event: &'b TableEvent,
    write: &'b ComputedWrite,
    writes: &'b EffectWrites,
}

impl RowWriter<'_> {
    pub(super) async fn write(
        &self,
        conn: &mut Conn<'_>,
        ledger: &mut Ledger<'_>,
        report: &mut Report,
    ) -> Result<Written> {
        let decided = self
            .folded
            .presence()
            .and_then(|presence| presence.values.computed());
        let any = self
            .folded
            .computed()
            .map(|(_, event, write)| (event, write))
            .last();
        let Some(base) = decided.or(self.unborn).or(any).and_then(|(event, write)| {
            Some(Base {
                event,
                write,
                writes: self.job.writes_of(&write.effect)?,
            })
        }) else {
            return Ok(Written::Done);
        };
        conn.savepoint(std::mem::replace(&mut report.is_before_savepoint, false))
            .await
            .step(STEP)?;
        let written = match decided.map(|(_, write)| write.effect.change()) {
            _ if self.has_left || self.unborn.is_some() => {
                self.delete(conn, ledger, &base, report).await
            }
            Some(RowChange::Delete) => self.delete(conn, ledger, &base, report).await,
            change => {
                self.upsert(conn, ledger, &base, change.is_some(), report)
                    .await
            }
        };
        if written.is_err() || self.job.mode == Mode::DryRun {
            conn.roll_back_to_savepoint().await.step(STEP)?;
        }
        match written {
            Ok(written) => Ok(written),
            Err(Failed::Orphan) => Ok(Written::Done),
            Err(Failed::Store(error)) => Err(error),
            Err(Failed::Refused(problem)) => {
                report.refuse(self.redacted(&format!("{}: {problem}", self.describe(&base))));
                Ok(Written::Refused)
            }
        }
    }

    async fn delete(
        &self,
        conn: &mut Conn<'_>,
        ledger: &mut Ledger<'_>,
        base: &Base<'_>,
        report: &mut Report,
    ) -> Result<Written, Failed> {
        let (effect, write) = (&base.write.effect, &base.writes.delete);
        let mut cells = effect.key(&base.write.cells).to_vec();
        for (cell, lookup) in cells.iter_mut().zip(&effect.lookups) {
            // A row whose key names an absent parent is absent, too.
            *cell = self
                .look_up(conn, ledger, base, lookup.as_ref(), cell.clone())
                .await
                .map_err(|failed| match failed {
                    Failed::Refused(_) => Failed::Orphan,
                    other => other,
                })?;
        }
        let row = convert(conn, write, cells, base).await?;
        if self.job.mode != Mode::DryRun {
            write.run(conn, &[row], false).await?;
        } else if write.read_texts(conn, &row).await?.is_some() {
            report.deleted.add(|| self.redacted(&self.describe(base)));
        }
        Ok(Written::Done)
    }

    /// Updates the row. With `may_create`, it creates one that is absent.
    async fn upsert(
        &self,
        conn: &mut Conn<'_>,
        ledger: &mut Ledger<'_>,
        base: &Base<'_>,
        may_create: bool,
        report: &mut Report,
    ) -> Result<Written, Failed> {
        let write = &base.writes.upsert;
        let (mut cells, is_orphan) = self.cells(conn, ledger, base).await?;
        let orphaned = self.orphaned_columns(conn, ledger, base, &cells).await?;
        let is_orphan = is_orphan || !orphaned.is_empty();
        // The database has removed or emptied them along with their parent.
        orphaned
            .into_iter()
            .filter(|index| *index >= write.key_len())
            .for_each(|index| cells[index] = Cell::Keep);
        let mut existing = cells.clone();
        for (cell, name) in existing.iter_mut().zip(write.columns().names()) {
            if write.columns().insert_only.contains(name) {
                *cell = Cell::Keep;
            }
        }
        let mut row = convert(conn, write, existing, base).await?;
        if let Some(copy) = &self.job.copy
            && copy.insert(conn, write, &row).await?
        {
            return Ok(Written::Done);
        }
        row.must_exist = true;
        if self.update(conn, base, row, report).await?
            || !may_create
            || !self.adds_rows
            || is_orphan
        {
            return Ok(Written::Done);
        }
        // A new row would lack a state, or a value that statements gave it.
        let is_kept = |column: &String| {
            self.folded
                .of_column(column)
                .is_some_and(|write| matches!(&write.values, Values::Kept(kept) if kept.is_certain))
        };
        if self.job.state_columns.iter().any(is_kept) {
            return Ok(Written::Incomplete);
        }
        let row = convert(conn, write, cells, base).await?;
        let is_lacking = row.lacking().next().is_some();
        if self.job.mode == Mode::DryRun {
            if !is_lacking {
                report.created.add(|| self.redacted(&self.describe(base)));
            }
            return Ok(if is_lacking {
                Written::Incomplete
            } else {
                Written::Done
            });
        }
        match write.run(conn, &[row], false).await {
            Err(error) if is_lacking && error.violates_not_null() => conn
                .roll_back_to_savepoint()
                .await
                .map(|()| Written::Incomplete)
                .map_err(Failed::from),
            result => result.map(|_| Written::Done).map_err(Failed::from),
        }
    }

    /// Updates the row, and returns whether it exists. A dry run notes each column whose text has changed.
    async fn update(
        &self,
        conn: &mut Conn<'_>,
        base: &Base<'_>,
        row: ConvertedRow<'_>,
        report: &mut Report,
    ) -> Result<bool, Failed> {
        let (write, rows) = (&base.writes.upsert, [row]);
        let before = if self.job.mode == Mode::DryRun {
            write.read_texts(conn, &rows[0]).await?
        } else {
            None
        };
        let outcome =
            write
                .run(conn, &rows, false)
                .await
                .map_err(|error| match Failed::from(error) {
                    Failed::Refused(problem) => Failed::Refused(rows[0].explain(&problem)),
                    other => other,
                })?;
        if let Some(before) = before
            && let Some(after) = write.read_texts(conn, &rows[0]).await?
        {
            let changed = write
                .columns()
                .names()
                .zip(before.into_iter().zip(after))
                .filter(|(_, (before, after))| before != after);
            let changed = changed.map(|(name, (before, after))| {
                (name.as_str(), self.job.is_private(name), [before, after])
            });
            report.change(&self.redacted(&self.describe(base)), changed);
        }
        Ok(matches!(outcome, WriteOutcome::Done { absent } if absent.is_empty()))
    }

    /// Returns the row's cells after their lookups, and whether a column that cannot be null names a parent that is gone.
    async fn cells(
        &self,
        conn: &mut Conn<'_>,
        ledger: &mut Ledger<'_>,
        base: &Base<'_>,
    ) -> Result<(Vec<Cell>, bool), Failed> {
        let write = &base.writes.upsert;
        let (speller, mut cells, mut is_orphan) =
            (write.speller(conn, None).await?, Vec::new(), false);
        for (index, name) in write.columns().names().enumerate() {
            let (from, cell) =
                if self.job.written().columns.contains(name) && index >= write.key_len() {
                    // As of an earlier time, the old table's value is not this row's.
                    let otherwise = if self.job.until.is_some() {
                        Cell::Default
                    } else {
                        Cell::Keep
                    };
                    self.folded.value(name).unwrap_or((base.write, otherwise))
                } else {
                    self.unordered_value(base, name)
                };
            cells.push(
                match self
                    .look_up(conn, ledger, base, from.effect.lookup(name), cell)
                    .await
                {
                    Err(Failed::Orphan) if speller.is_nullable(index) => Cell::Null,
                    Err(Failed::Orphan) if index >= write.key_len() => {
                        is_orphan = true;
                        Cell::Keep
                    }
                    cell => cell?,
                },
            );
        }
        Ok((cells, is_orphan))
    }

    /// Returns the value of a key, of a column that is written only once, or of a version column. The last is the newest event's.
    fn unordered_value<'b>(&self, base: &Base<'b>, name: &str) -> (&'b ComputedWrite, Cell) {
        let is_version = self
            .job
            .written()
            .rows()
            .any(|row| row.write.columns().version.as_deref() == Some(name));
        let from = if is_version {
            self.folded.version()
        } else {
            Some(base.write)
        };
        let cell = from.map(|write| write.effect.cell(&write.cells, name));
        (
            base.write,
            cell.filter(Cell::is_value).unwrap_or(Cell::Keep),
        )
    }

    async fn look_up(
        &self,
        conn: &mut Conn<'_>,
        ledger: &mut Ledger<'_>,
        base: &Base<'_>,
        lookup: Option<&Arc<RowLookup>>,
        cell: Cell,
    ) -> Result<Cell, Failed> {
        let Some(lookup) = lookup.filter(|_| cell.is_value() && cell != Cell::Null) else {
            return Ok(cell);
        };
        let offset = base.event.source.time_offset();
        let found = lookup
            .finder
            .find(conn, &[std::slice::from_ref(&cell)], offset)
            .await?
            .map_err(Failed::Refused)?;
        match found.into_iter().flatten().next() {
            Some(found) => Ok(found),
            None => {
                let id = lookup.identify(conn, &cell, offset).await?;
                Err(if was_written(conn, ledger, &id).await? {
                    Failed::Orphan
                } else {
                    Failed::Refused(format!("there is no {}", lookup.describe(&cell)))
                })
            }
        }
    }

    /// Lists the columns of the foreign keys whose parent is gone. The original table says which keys there are.
    async fn orphaned_columns(
        &self,
        conn: &mut Conn<'_>,
        ledger: &mut Ledger<'_>,
        base: &Base<'_>,
        cells: &[Cell],
    ) -> Result<Vec<usize>, Failed> {
        let (write, offset) = (&base.writes.upsert, base.event.source.time_offset());
        let mut orphaned = Vec::new();
        for (key, finder) in &self.job.parents {
            let index_of = |(own, _): &(String, String)| {
                write
                    .columns()
                    .names()
                    .position(|name| name.eq_ignore_ascii_case(own))
                    .filter(|index| cells[*index].is_value() && cells[*index] != Cell::Null)
            };
            let Some(indexes) = key.columns.iter().map(index_of).collect::<Option<Vec<_>>>() else {
                continue;
            };
            let values: Vec<Cell> = indexes.iter().map(|index| cells[*index].clone()).collect();
            if matches!(
                finder.find(conn, &[&values], offset).await?.as_deref(),
                Ok([None])
            ) {
                let parent = parent_id(conn, key, finder, &values, offset).await?;
                if was_written(conn, ledger, &parent).await? {
                    orphaned.extend(indexes);
                }
            }
        }
        Ok(orphaned)
    }

    fn describe(&self, base: &Base<'_>) -> String {
        let effect = &base.write.effect;
        let pairs = effect
            .names()
            .zip(effect.key(&base.write.cells))
            .map(|(name, cell)| format!("{name} = {cell}"));
        pairs.collect::<Vec<_>>().join(", ")
    }

    /// Removes the events' private values from a message.
    fn redacted(&self, message: &str) -> String {
        self.folded
            .computed()
            .fold(message.to_owned(), |message, (_, event, _)| {
                event.private.left_out_of(&message)
            })
    }
}

async fn convert<'c>(
    conn: &mut Conn<'_>,
    write: &Write,
    cells: Vec<Cell>,
    base: &Base<'_>,
) -> Result<ConvertedRow<'c>, Failed> {
    write
        .convert(conn, cells.into(), base.event.source.time_offset())
        .await?
        .map_err(Failed::Refused)
}

/// Returns whether Sekali has ever created or deleted a row. If it is absent now, a delete or a cascade has removed it.
async fn was_written(conn: &mut Conn<'_>, ledger: &mut Ledger<'_>, id: &RowId) -> Result<bool> {
    Ok(ledger.peek(conn, id).await?.origins.presence.is_some())
}

async fn parent_id(
    conn: &mut Conn<'_>,
    key: &ForeignKey,
    finder: &RowFinder,
    values: &[Cell],
    offset: Option<&str>,
) -> Result<RowId, DbError> {
    let speller = finder.key().speller(conn, offset).await?;
    let names = key
        .columns
        .iter()
        .map(|(_, theirs)| theirs.to_ascii_lowercase());
    let mut pairs: Vec<_> = names
        .zip(
            values
                .iter()
                .enumerate()
                .map(|(index, cell)| speller.spell(index, cell)),
        )
        .collect();
    pairs.sort();
    let (names, values): (Vec<_>, Vec<_>) = pairs.into_iter().unzip();
    Ok(RowId {
        shape: Arc::new(KeyShape {
            table: table_identity(&key.parent),
            columns: names.join(","),
        }),
        values,
    })
}
