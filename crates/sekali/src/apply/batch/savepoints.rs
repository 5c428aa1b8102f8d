//! Events as parts of one transaction, once they failed it together: one that fails is undone alone, and the others stay.

use std::time::{Duration, Instant};

use super::{Batch, EventDecision};
use crate::apply::prepare::Prepared;
use crate::db::Conn;
use crate::model::error::{Error, Failure, Result, StepContext as _};
use crate::model::event::EntityKey;
use crate::store::EntityState;

/// An event that failed, of which the transaction keeps nothing.
pub(in crate::apply) struct RolledBack {
    /// Its place in the batch.
    pub(in crate::apply) index: usize,
    pub(in crate::apply) failure: Failure,
    pub(in crate::apply) took: Duration,
}

impl<'e> Batch<'e> {
    /// Applies an event as a part of its own; `None` where it failed and was undone.
    pub(super) async fn apply_in_savepoint(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
        prepared: &'e Prepared,
        entity: Option<(&'e EntityKey, &mut EntityState)>,
    ) -> Result<Option<EventDecision<'e>>> {
        let began = Instant::now();
        let is_first = self.done.is_empty() && self.rolled_back.is_empty();
        conn.savepoint(is_first).await.step("apply events")?;
        let (handed, given) = (self.handed.len(), self.given.len());
        let failure = match self.apply(conn, index, prepared, entity).await {
            Err(Error::Effect { failure, .. }) if !failure.reason.is_interruption() => failure,
            judged => return judged.map(Some),
        };
        if conn.roll_back_to_savepoint().await.is_err() {
            // It took the whole transaction with it.
            return Err(Error::Effect { index, failure });
        }
        self.handed.truncate(handed);
        self.given.truncate(given);
        self.rolled_back.push(RolledBack {
            index,
            failure,
            took: began.elapsed(),
        });
        Ok(None)
    }
}
