//! A row that is about to be written, and what its write has really changed.
//!
//! The row before is always that of the original table.
//! A rebuild into another table thus reports what a swap would change.

use sekali_db::error::DbError;
use sekali_db::{Cell, Conn, TableWriter};

use super::plan::{BaseWrite, RowPlanner, RowUpsert};
use super::report::RebuildReport;

/// A row that is deleted or upserted.
pub(super) struct PlannedRow<'r> {
    /// The row's index among all rows, including those that need no statement.
    pub(super) index: usize,
    pub(super) row: &'r RowPlanner<'r>,
    pub(super) base: BaseWrite<'r>,
    /// `None` if the key names a parent that is gone.
    pub(super) key: Option<&'r [Cell]>,
    /// `None` for a delete.
    pub(super) upsert: Option<&'r RowUpsert>,
    /// See [`GuardedColumns::is_unlocked`](super::guards::GuardedColumns::is_unlocked).
    pub(super) is_unlocked: bool,
}

/// The columns of a row after its key, with their texts. `None` if the row is absent.
pub(super) type StoredRow<'w> = Option<Vec<(&'w str, Option<String>)>>;

impl PlannedRow<'_> {
    /// Names the row by its key, without private values.
    pub(super) fn describe(&self) -> String {
        self.row.describe(&self.base)
    }

    /// Notes how the row differs after its write.
    pub(super) fn compare(
        &self,
        before: StoredRow<'_>,
        after: StoredRow<'_>,
        report: &mut RebuildReport,
    ) {
        match (before, after) {
            (Some(mut before), Some(after)) => {
                let changes = after.into_iter().filter_map(|(name, new)| {
                    let old = before.iter_mut().find(|(column, _)| *column == name);
                    let old = old.and_then(|(_, text)| text.take());
                    if old == new {
                        return None;
                    }
                    Some((name, self.row.job.is_private(name), [old, new]))
                });
                report.change(|| self.describe(), changes);
            }
            (None, Some(_)) => report.created.add(|| self.describe()),
            (Some(_), None) => report.deleted.add(|| self.describe()),
            (None, None) => {}
        }
    }
}

/// Reads the columns of `write` from each row. Without a write, all rows count as absent.
pub(super) async fn read_rows<'w>(
    conn: &mut Conn<'_>,
    write: Option<&'w TableWriter>,
    rows: &[PlannedRow<'_>],
) -> Result<Vec<StoredRow<'w>>, DbError> {
    let mut found = vec![None; rows.len()];
    let Some(write) = write else {
        return Ok(found);
    };

    // If a key cannot be converted to its columns' types, no row has it.
    let mut indexes = Vec::new();
    let mut keys = Vec::new();
    for (index, row) in rows.iter().enumerate() {
        let Some(key) = row.key else { continue };
        let mut cells = key.to_vec();
        cells.resize(write.columns().names().count(), Cell::Keep);
        let offset = row.base.event.source.time_offset();
        if let Ok(key) = write.convert(conn, cells.into(), offset).await? {
            indexes.push(index);
            keys.push(key);
        }
    }

    for (index, texts) in indexes
        .into_iter()
        .zip(write.read_texts(conn, &keys).await?)
    {
        let names = write.columns().names().map(String::as_str);
        found[index] = texts.map(|texts| names.zip(texts).skip(write.key_len()).collect());
    }
    Ok(found)
}
