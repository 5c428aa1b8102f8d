//! Reads a row before and after its write, so that the report says what has really changed.
//!
//! The row before is always that of the original table.
//! A rebuild into another table thus reports what a swap would change.

use sekali_db::{Cell, Conn, TableWriter};
use sekali_engine::apply::side_paths::stored::SnapshotLoader;

use super::report::RebuildReport;
use super::write::{BaseWrite, RowWriteFailure, RowWriter};

/// The columns of a row with their texts, or `None` if it is absent.
type RowTexts<'w> = Option<Vec<(&'w str, Option<String>)>>;

/// A row before its write.
pub(super) struct RowBeforeWrite<'w> {
    key: Vec<Cell>,
    texts: RowTexts<'w>,
}

impl RowWriter<'_> {
    /// Reads the row in the original table. Returns `None` if its key names a parent that is gone.
    pub(super) async fn read_before<'w>(
        &self,
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
        base: &BaseWrite<'w>,
    ) -> Result<Option<RowBeforeWrite<'w>>, RowWriteFailure> {
        let key = match self.key(conn, loader, base).await {
            Err(RowWriteFailure::Orphan) => return Ok(None),
            key => key?,
        };
        let texts = match &base.writes.original {
            Some(original) => read(conn, original, &key, base).await?,
            None => None,
        };
        Ok(Some(RowBeforeWrite { key, texts }))
    }

    /// Reads the row again, and notes how it differs.
    pub(super) async fn compare(
        &self,
        conn: &mut Conn<'_>,
        base: &BaseWrite<'_>,
        before: RowBeforeWrite<'_>,
        report: &mut RebuildReport,
    ) -> Result<(), RowWriteFailure> {
        let write = &base.writes.compared;
        match (before.texts, read(conn, write, &before.key, base).await?) {
            (Some(before), Some(after)) => {
                let changes = after
                    .into_iter()
                    .skip(write.key_len())
                    .filter_map(|(name, new)| {
                        let old = before.iter().find(|(column, _)| *column == name);
                        let old = old.and_then(|(_, text)| text.clone());
                        if old == new {
                            return None;
                        }
                        Some((name, self.job.is_private(name), [old, new]))
                    });
                report.change(|| self.describe(base), changes);
            }
            (None, Some(_)) => report.created.add(|| self.describe(base)),
            (Some(_), None) => report.deleted.add(|| self.describe(base)),
            (None, None) => {}
        }
        Ok(())
    }
}

async fn read<'w>(
    conn: &mut Conn<'_>,
    write: &'w TableWriter,
    key: &[Cell],
    base: &BaseWrite<'_>,
) -> Result<RowTexts<'w>, RowWriteFailure> {
    let mut cells = key.to_vec();
    cells.resize(write.columns().names().count(), Cell::Keep);
    let offset = base.event.source.time_offset();

    // If the key cannot be converted to its columns' types, no row has it.
    let Ok(row) = write.convert(conn, cells.into(), offset).await? else {
        return Ok(None);
    };
    let names = write.columns().names().map(String::as_str);
    let texts = write.read_texts(conn, &row).await?;
    Ok(texts.map(|texts| names.zip(texts).collect()))
}
