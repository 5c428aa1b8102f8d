//! What the plans of many rows need to read, with one statement for each kind of question.
//!
//! A plan asks [`RowReads`], which at first knows nothing. It notes the question, and the plan
//! stops with [`NoPlan::Unread`]. When all rows have asked, their questions are loaded together,
//! and the plans start again.

use std::collections::HashMap;
use std::sync::Arc;

use sekali_db::error::{DbError, Error, Result};
use sekali_db::{Cell, Conn, RowFinder};
use sekali_engine::apply::side_paths::stored::SnapshotLoader;
use sekali_order::{Origin, RowId, RowOrigins};

use super::parts::{RowFailure, RowParts, Savepoint};

/// Why a row has no plan.
pub(super) enum NoPlan {
    /// It has asked for something that is not loaded yet.
    Unread,
    /// Its parent is gone.
    Orphan,
    /// It is refused, or the transaction fails.
    Failed(RowFailure),
}

impl NoPlan {
    pub(super) fn refused(problem: String) -> Self {
        Self::Failed(RowFailure::Refused(problem))
    }
}

impl From<Error> for NoPlan {
    fn from(error: Error) -> Self {
        Self::Failed(error.into())
    }
}

impl From<DbError> for NoPlan {
    fn from(error: DbError) -> Self {
        Self::Failed(error.into())
    }
}

/// The value of the row that a search has found. The error names a value that its column refuses.
type SearchResult = Result<Option<Cell>, String>;

/// The questions of some rows, and their answers. `None` is an answer that is not loaded.
#[derive(Default)]
pub(super) struct RowReads<'r> {
    searches: Vec<TableSearch<'r>>,
    origins: HashMap<RowId, Option<RowOrigins<Arc<Origin>>>>,
}

/// The keys that one finder is asked for.
struct TableSearch<'r> {
    finder: &'r RowFinder,
    time_offset: Option<&'r str>,
    /// The keys that are not loaded, in the order of their rows, in which they may be locked.
    unread: Vec<Vec<Cell>>,
    found: HashMap<Vec<Cell>, Option<SearchResult>>,
}

impl<'r> RowReads<'r> {
    /// Finds a row of a user's table.
    pub(super) fn find(
        &mut self,
        finder: &'r RowFinder,
        key: &[Cell],
        time_offset: Option<&'r str>,
    ) -> Result<SearchResult, NoPlan> {
        let is_same = |search: &TableSearch<'_>| {
            std::ptr::eq(search.finder, finder) && search.time_offset == time_offset
        };
        let search = match self.searches.iter().position(is_same) {
            Some(index) => &mut self.searches[index],
            None => self.searches.push_mut(TableSearch {
                finder,
                time_offset,
                unread: Vec::new(),
                found: HashMap::new(),
            }),
        };

        let found = search.found.entry(key.to_vec()).or_insert_with(|| {
            search.unread.push(key.to_vec());
            None
        });
        found.clone().ok_or(NoPlan::Unread)
    }

    /// Returns the stored origins of any row.
    pub(super) fn origins(&mut self, id: RowId) -> Result<&RowOrigins<Arc<Origin>>, NoPlan> {
        let origins = self.origins.entry(id).or_default();
        origins.as_ref().ok_or(NoPlan::Unread)
    }

    /// Loads the answers to all open questions.
    pub(super) async fn load(
        &mut self,
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
        savepoint: &mut Savepoint,
    ) -> Result<()> {
        for search in &mut self.searches {
            search.load(conn, savepoint).await?;
        }

        let unread = self.origins.iter().filter(|(_, known)| known.is_none());
        let ids = Vec::from_iter(unread.map(|(id, _)| id.clone()));
        let rows = loader.peek_each(conn, &ids).await?;
        for (id, row) in ids.into_iter().zip(rows) {
            self.origins.insert(id, Some(row.origins));
        }
        Ok(())
    }
}

impl TableSearch<'_> {
    async fn load(&mut self, conn: &mut Conn<'_>, savepoint: &mut Savepoint) -> Result<()> {
        let unread = std::mem::take(&mut self.unread);
        let keys = Vec::from_iter(unread.iter().map(Vec::as_slice));

        let mut parts = RowParts::new(savepoint, keys.len());
        while let Some(part) = parts.next(conn).await? {
            let keys = &keys[part.clone()];
            let failure = match self.finder.find(conn, keys, self.time_offset).await {
                Ok(Ok(found)) => {
                    for (key, found) in keys.iter().zip(found) {
                        self.found.insert(key.to_vec(), Some(Ok(found)));
                    }
                    continue;
                }
                Ok(Err(problem)) => RowFailure::Refused(problem),
                Err(error) => error.into(),
            };
            if let Some(problem) = parts.fail(conn, &part, failure).await? {
                self.found.insert(keys[0].to_vec(), Some(Err(problem)));
            }
        }
        Ok(())
    }
}
