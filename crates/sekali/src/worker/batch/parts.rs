//! Events as parts of one transaction, once they failed it together: one that fails is undone alone, and the others stay.

use std::time::{Duration, Instant};

use super::{Batch, Judged};
use crate::db::Conn;
use crate::error::{Error, Failure, Result, Step as _};
use crate::event::EntityKey;
use crate::store::EntityState;
use crate::worker::prepare::Prepared;

/// An event that failed, of which the transaction keeps nothing.
pub(in crate::worker) struct Undone {
    /// Its place in the batch.
    pub(in crate::worker) index: usize,
    pub(in crate::worker) failure: Failure,
    pub(in crate::worker) took: Duration,
}

impl<'e> Batch<'e> {
    /// Applies an event as a part of its own; `None` where it failed and was undone.
    pub(super) async fn apply_part(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
        prepared: &'e Prepared,
        entity: Option<(&'e EntityKey, &mut EntityState)>,
    ) -> Result<Option<Judged<'e>>> {
        let began = Instant::now();
        let is_first = self.done.is_empty() && self.undone.is_empty();
        conn.begin_part(is_first).await.step("apply events")?;
        let (handed, given) = (self.handed.len(), self.given.len());
        let failure = match self.apply(conn, index, prepared, entity).await {
            Err(Error::Effect { failure, .. }) if !failure.reason.is_interruption() => failure,
            judged => return judged.map(Some),
        };
        if conn.undo_part().await.is_err() {
            // It took the whole transaction with it.
            return Err(Error::Effect { index, failure });
        }
        self.handed.truncate(handed);
        self.given.truncate(given);
        self.undone.push(Undone {
            index,
            failure,
            took: began.elapsed(),
        });
        Ok(None)
    }
}
