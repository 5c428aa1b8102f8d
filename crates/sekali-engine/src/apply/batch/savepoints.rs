//! Applies each event in a savepoint after a batch has failed, so that only the faulty event is rolled back.

use std::time::Instant;

use sekali_db::Conn;
use sekali_db::error::{Error, Result, StepContext as _};

use super::{Batch, EventDecision};

use super::outcome::RolledBack;

impl<'e> Batch<'e> {
    /// Applies an event in a savepoint. Returns `None` if it failed and was rolled back.
    pub(super) async fn apply_in_savepoint(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
    ) -> Result<Option<EventDecision<'e>>> {
        let began = Instant::now();
        let is_first = self.done.is_empty() && self.rolled_back.is_empty();
        conn.savepoint(is_first).await.step("apply events")?;
        let (messages_len, answers_len) = (self.messages.len(), self.handler_answers.len());
        let lockings = self.loader.lockings;
        let failure = match self.apply(conn, index).await {
            Err(Error::Effect { failure, .. }) if !failure.reason.is_interruption() => failure,
            result => return result.map(Some),
        };
        // The rollback would release what the loader has locked since the savepoint. It fails if the whole transaction is aborted.
        if self.loader.lockings != lockings || conn.roll_back_to_savepoint().await.is_err() {
            return Err(Error::Effect { index, failure });
        }
        self.messages.truncate(messages_len);
        self.handler_answers.truncate(answers_len);
        self.rolled_back.push(RolledBack {
            index,
            failure,
            took: began.elapsed(),
        });
        Ok(None)
    }
}
