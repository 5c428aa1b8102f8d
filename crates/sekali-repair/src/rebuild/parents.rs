//! Resolves the columns by which a rebuilt row refers to other rows.
//!
//! Those rows may have changed since the event was applied, and the database may have changed this
//! row with them:
//!
//! | the parent                          | a row that exists   | a row that is absent                         |
//! | ----------------------------------- | ------------------- | -------------------------------------------- |
//! | is deleted                          | gets null if it can | stays absent, unless a lookup can give null and no foreign key cascades |
//! | was deleted later, and is back      | keeps its value     | stays absent if a foreign key cascades       |
//! | is looked up by a value that moves  | keeps its value     | gets the row that has the value today        |

use std::sync::Arc;

use sekali_db::error::DbError;
use sekali_db::{Cell, Conn, ForeignKey, RowFinder};
use sekali_order::{KeyShape, RowId, table_identity};
use sekali_sources::ColumnLookup;

use super::parts::RowFailure;
use super::plan::{BaseWrite, RowPlanner};
use super::reads::{NoPlan, RowReads};

/// A row's values after their lookups.
#[derive(Default)]
pub(super) struct ResolvedValues {
    pub(super) cells: Vec<Cell>,
    /// The indexes of the columns that a row keeps if it exists.
    pub(super) kept: Vec<usize>,
    /// Whether the row was deleted together with a parent, and so must not be created.
    pub(super) is_orphan: bool,
}

impl<'r> RowPlanner<'r> {
    /// Returns the values of the row's columns, with their lookups resolved.
    /// The module's table has the rules.
    pub(super) async fn resolve(
        &self,
        conn: &mut Conn<'_>,
        reads: &mut RowReads<'r>,
        base: &BaseWrite<'r>,
    ) -> Result<ResolvedValues, NoPlan> {
        let write = &base.writes.upsert;
        let offset = base.event.source.time_offset();
        let speller = write.speller(conn, None).await?;
        let mut row = ResolvedValues::default();

        for (index, name) in write.columns().names().enumerate() {
            let (from, cell) = self.value(base, index, name);
            let lookup = match from.effect.lookup(name) {
                Some(lookup) if is_given(&cell) => lookup,
                _ => {
                    row.cells.push(cell);
                    continue;
                }
            };
            if let Some(stored) = self.former_result(conn, reads, base, name, lookup).await? {
                row.cells.push(stored);
                continue;
            }

            let cell = match self.look_up(conn, reads, base, lookup, &cell).await {
                Ok(found) => {
                    let parent = lookup.identify(conn, &cell, offset).await?;
                    if self.was_parent_deleted_later(reads, name, parent)? {
                        row.is_orphan |= self.job.cascades(name);
                        row.kept.push(index);
                    }
                    found
                }
                Err(NoPlan::Orphan) if speller.is_nullable(index) => {
                    row.is_orphan |= self.job.cascades(name);
                    Cell::Null
                }
                Err(NoPlan::Orphan) if index >= write.key_len() => {
                    row.is_orphan = true;
                    Cell::Keep
                }
                Err(failed) => return Err(failed),
            };
            row.cells.push(cell);
        }

        self.follow_foreign_keys(conn, reads, base, &mut row)
            .await?;
        row.kept.retain(|index| *index >= write.key_len());
        Ok(row)
    }

    /// Returns what a lookup found when its event was applied, if it searches a column that events
    /// change.
    ///
    /// Example: an invoice finds Ann by her email address. She changes it, and Bob takes the old
    /// one. A new lookup would give the invoice to Bob, so the column keeps the value that the
    /// table has.
    async fn former_result(
        &self,
        conn: &mut Conn<'_>,
        reads: &mut RowReads<'r>,
        base: &BaseWrite<'r>,
        name: &str,
        lookup: &'r ColumnLookup,
    ) -> Result<Option<Cell>, NoPlan> {
        let parents = self
            .job
            .sources
            .tables()
            .get(&table_identity(lookup.table()));
        let may_move = parents.is_some_and(|table| {
            table
                .columns
                .iter()
                .any(|column| column.eq_ignore_ascii_case(lookup.by()))
        });
        let has_run = self
            .folded
            .of_column(name)
            .is_some_and(|write| self.history.has_run(write.origin.seq));

        if may_move && has_run && self.job.until_ns.is_none() && self.job.has_original(name) {
            Ok(self
                .read_original(conn, reads, base, Some(name))
                .await?
                .filter(is_given))
        } else {
            Ok(None)
        }
    }

    /// Returns the cells of the row's key.
    /// Fails with [`NoPlan::Orphan`] if the key names a parent that is absent.
    pub(super) async fn key(
        &self,
        conn: &mut Conn<'_>,
        reads: &mut RowReads<'r>,
        base: &BaseWrite<'r>,
    ) -> Result<Vec<Cell>, NoPlan> {
        let effect = &base.write.effect;
        let mut cells = effect.key(&base.write.cells).to_vec();
        for (cell, lookup) in cells.iter_mut().zip(&effect.lookups) {
            if let Some(lookup) = lookup
                && is_given(cell)
            {
                *cell = match self.look_up(conn, reads, base, lookup, cell).await {
                    Err(NoPlan::Failed(RowFailure::Refused(_))) => Err(NoPlan::Orphan),
                    found => found,
                }?;
            }
        }
        Ok(cells)
    }

    /// Finds the row in the original table, and reads one of its columns.
    /// A row that is about to be written is locked.
    pub(super) async fn read_original(
        &self,
        conn: &mut Conn<'_>,
        reads: &mut RowReads<'r>,
        base: &BaseWrite<'r>,
        column: Option<&str>,
    ) -> Result<Option<Cell>, NoPlan> {
        let key = match self.key(conn, reads, base).await {
            Err(NoPlan::Orphan) => return Ok(None),
            key => key?,
        };

        let finder = base.writes.original_finder(column, self.job.locks_rows());
        let found = reads.find(
            finder.ok_or(DbError::Gone)?,
            &key,
            base.event.source.time_offset(),
        )?;
        Ok(found.ok().flatten())
    }

    /// Runs a lookup. If it finds nothing, the row is an orphan if events wrote the parent, which
    /// was then deleted. Otherwise the row is refused.
    async fn look_up(
        &self,
        conn: &mut Conn<'_>,
        reads: &mut RowReads<'r>,
        base: &BaseWrite<'r>,
        lookup: &'r ColumnLookup,
        cell: &Cell,
    ) -> Result<Cell, NoPlan> {
        let offset = base.event.source.time_offset();
        let found = reads.find(&lookup.finder, std::slice::from_ref(cell), offset)?;
        if let Some(found) = found.map_err(NoPlan::refused)? {
            return Ok(found);
        }

        let id = lookup.identify(conn, cell, offset).await?;
        let row = lookup.describe(cell);
        Err(match &reads.origins(id)?.presence {
            Some(last) if self.job.includes(last) => NoPlan::Orphan,
            Some(_) => NoPlan::refused(format!(
                "the {row} was deleted after that time (--until), so its key is unknown"
            )),
            None => NoPlan::refused(format!("there is no {row}")),
        })
    }

    /// Returns whether a parent was deleted after the event that wrote a column.
    /// The parent may have been created again since.
    ///
    /// Example: an invoice refers to Ann, who is then deleted and created again. The foreign key
    /// deleted the invoice or emptied the column at that time, and the rebuild does not undo that.
    fn was_parent_deleted_later(
        &self,
        reads: &mut RowReads<'r>,
        column: &str,
        parent: RowId,
    ) -> Result<bool, NoPlan> {
        let Some(write) = self.folded.of_column(column).or(self.folded.presence()) else {
            return Ok(false);
        };
        if !self.job.sources.tables().has_deletes(&parent.shape.table) {
            return Ok(false);
        }

        let parent_origins = reads.origins(parent)?;
        Ok(parent_origins.wiped_by().is_some_and(|delete| {
            self.job.includes(delete) && self.history.ranks.is_newer(delete, &write.origin)
        }))
    }

    /// Marks the columns whose parent has been deleted as kept.
    /// The database has emptied them, or has deleted the whole row.
    async fn follow_foreign_keys(
        &self,
        conn: &mut Conn<'_>,
        reads: &mut RowReads<'r>,
        base: &BaseWrite<'r>,
        row: &mut ResolvedValues,
    ) -> Result<(), NoPlan> {
        let write = &base.writes.upsert;
        let offset = base.event.source.time_offset();

        for (key, finder) in &self.job.parents {
            // A foreign key matters only if the events give each of its columns a value.
            let find = |(child_column, _): &(String, String)| {
                let mut names = write.columns().names().enumerate();
                names.find(|(index, name)| {
                    name.eq_ignore_ascii_case(child_column) && is_given(&row.cells[*index])
                })
            };
            let Some(columns) = key.columns.iter().map(find).collect::<Option<Vec<_>>>() else {
                continue;
            };
            let values: Vec<Cell> = columns
                .iter()
                .map(|(index, _)| row.cells[*index].clone())
                .collect();

            let parent = parent_id(conn, key, finder, &values, offset).await?;
            let is_absent = reads.find(finder, &values, offset)? == Ok(None);
            let was_deleted = if is_absent {
                let last = reads.origins(parent)?.presence.as_ref();
                last.is_some_and(|last| self.job.includes(last))
            } else {
                self.was_parent_deleted_later(reads, columns[0].1, parent)?
            };
            if was_deleted {
                row.is_orphan |= is_absent || key.cascades;
                row.kept.extend(columns.iter().map(|(index, _)| index));
            }
        }
        Ok(())
    }
}

/// Returns whether a cell has a value other than null.
fn is_given(cell: &Cell) -> bool {
    cell.is_value() && *cell != Cell::Null
}

/// Returns the id under which the order of a foreign key's parent row is stored.
/// Its columns are sorted by name.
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
        .map(|(_, parent_column)| parent_column.to_ascii_lowercase());
    let texts = values
        .iter()
        .enumerate()
        .map(|(index, cell)| speller.spell(index, cell));
    let mut pairs: Vec<_> = names.zip(texts).collect();
    pairs.sort();

    let (names, values): (Vec<_>, Vec<_>) = pairs.into_iter().unzip();
    Ok(RowId {
        shape: Arc::new(KeyShape {
            table: table_identity(&key.parent),
            columns: names.join(","),
        }),
        values: values.into(),
    })
}
