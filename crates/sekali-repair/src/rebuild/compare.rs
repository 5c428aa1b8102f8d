//! Reads a row before and after its write, so that the report says what has really changed.
//!
//! The row before is always that of the original table. A rebuild into another table thus reports what a swap would change.

use sekali_db::{Cell, Conn, Write};
use sekali_engine::apply::side_paths::stored::Loader;

use super::report::Report;
use super::write::{Base, Failed, RowWriter};

/// The columns of a row with their texts, or `None` if it is absent.
type Texts<'w> = Option<Vec<(&'w str, Option<String>)>>;

/// A row before its write.
pub(super) struct Before<'w> {
    key: Vec<Cell>,
    texts: Texts<'w>,
}

impl RowWriter<'_> {
    /// Reads the row in the original table. Returns `None` if its key names a parent that is gone.
    pub(super) async fn read_before<'w>(
        &self,
        conn: &mut Conn<'_>,
        loader: &mut Loader<'_>,
        base: &Base<'w>,
    ) -> Result<Option<Before<'w>>, Failed> {
        let key = match self.key(conn, loader, base).await {
            Err(Failed::Orphan) => return Ok(None),
            key => key?,
        };
        let texts = match &base.writes.original {
            Some(original) => read(conn, original, &key, base).await?,
            None => None,
        };
        Ok(Some(Before { key, texts }))
    }

    /// Reads the row again, and notes how it differs.
    pub(super) async fn compare(
        &self,
        conn: &mut Conn<'_>,
        base: &Base<'_>,
        before: Before<'_>,
        report: &mut Report,
    ) -> Result<(), Failed> {
        let write = &base.writes.compared;
        match (before.texts, read(conn, write, &before.key, base).await?) {
            (Some(before), Some(after)) => {
                let changes = after
                    .into_iter()
                    .skip(write.key_len())
                    .filter_map(|(name, new)| {
                        let old = before.iter().find(|(own, _)| *own == name);
                        let old = old.and_then(|(_, text)| text.clone());
                        (old != new).then(|| (name, self.job.is_private(name), [old, new]))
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
    write: &'w Write,
    key: &[Cell],
    base: &Base<'_>,
) -> Result<Texts<'w>, Failed> {
    let mut cells = key.to_vec();
    cells.resize(write.columns().names().count(), Cell::Keep);
    let offset = base.event.source.time_offset();
    // No row has a key that does not fit its columns.
    let Ok(row) = write.convert(conn, cells.into(), offset).await? else {
        return Ok(None);
    };
    let names = write.columns().names().map(String::as_str);
    let texts = write.read_texts(conn, &row).await?;
    Ok(texts.map(|texts| names.zip(texts).collect()))
}
