//! Runs statements for many rows at once, and narrows a failure down to the rows that cause it.

use std::ops::Range;

use sekali_db::Conn;
use sekali_db::error::{DbError, DbErrorKind, Error, Result, StepContext as _};

const STEP: &str = "rebuild rows";

/// Why rows are not written.
pub(super) enum RowFailure {
    /// The database refuses a row, for this reason. The rebuild reports it and goes on.
    Refused(String),
    /// Any other error, which ends the transaction.
    Store(Error),
}

impl From<Error> for RowFailure {
    fn from(error: Error) -> Self {
        Self::Store(error)
    }
}

impl From<DbError> for RowFailure {
    fn from(source: DbError) -> Self {
        if source.kind().refuses_row() {
            Self::Refused(source.to_string())
        } else {
            Self::Store(Error::Store { step: STEP, source })
        }
    }
}

/// The savepoint of a transaction, which undoes a failed statement without ending the transaction.
#[derive(Default)]
pub(super) struct Savepoint {
    was_set: bool,
}

impl Savepoint {
    async fn set(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        let was_set = std::mem::replace(&mut self.was_set, true);
        conn.savepoint(!was_set).await.step(STEP)
    }
}

/// The parts of a list of rows that are still to be tried, from left to right.
/// A part that fails is undone and tried again as two halves.
///
/// Example: of the rows 0 to 3, the database refuses row 2. The parts are `0..4`, which fails,
/// `0..2`, `2..4`, which fails, `2..3`, which is refused, and `3..4`.
pub(super) struct RowParts<'s> {
    savepoint: &'s mut Savepoint,
    /// The next part is the last one.
    untried: Vec<Range<usize>>,
}

impl<'s> RowParts<'s> {
    /// Starts with all `len` rows.
    pub(super) fn new(savepoint: &'s mut Savepoint, len: usize) -> Self {
        let untried = Vec::from_iter((len > 0).then_some(0..len));
        Self { savepoint, untried }
    }

    /// Sets the savepoint, and returns the next part.
    pub(super) async fn next(&mut self, conn: &mut Conn<'_>) -> Result<Option<Range<usize>>> {
        let part = self.untried.pop();
        if part.is_some() {
            self.savepoint.set(conn).await?;
        }
        Ok(part)
    }

    /// Undoes a part that has failed.
    /// If it is a single row, returns why the database refuses that row.
    pub(super) async fn fail(
        &mut self,
        conn: &mut Conn<'_>,
        part: &Range<usize>,
        failure: RowFailure,
    ) -> Result<Option<String>> {
        let is_single = part.len() == 1;
        let problem = match failure {
            RowFailure::Refused(problem) => Some(problem),
            // Two keys may name one row, as in a table that ignores letter case.
            // PostgreSQL refuses to write that row twice in one statement.
            RowFailure::Store(Error::Store { source, .. })
                if !is_single && source.kind() == DbErrorKind::Other =>
            {
                None
            }
            RowFailure::Store(error) => return Err(error),
        };
        conn.roll_back_to_savepoint().await.step(STEP)?;
        if is_single {
            return Ok(problem);
        }

        let middle = part.start + part.len() / 2;
        self.untried.extend([middle..part.end, part.start..middle]);
        Ok(None)
    }
}
