//! Applies each event in a savepoint after a batch has failed, so that only the faulty event is
//! rolled back.

use std::time::Instant;

use sekali_db::Conn;
use sekali_db::error::{Error, Result, StepContext as _};

use super::{Batch, EventDecision};

use super::outcome::RolledBack;

impl<'e> Batch<'e> {
    /// Applies an event in a savepoint. If one of its effects fails, it rolls the event back, adds
    /// it to `rolled_back`, and returns `None`. The batch then goes on.
    ///
    /// It returns an error, which ends the whole transaction, if:
    ///
    /// - the effect timed out or was preempted, or the error does not blame a single event
    /// - the event made the loader lock something, because a rollback would release locks that the
    ///   snapshot relies on
    /// - the rollback fails, because the database has aborted the whole transaction
    pub(super) async fn apply_in_savepoint(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
    ) -> Result<Option<EventDecision<'e>>> {
        let began = Instant::now();
        let is_first = self.done.is_empty() && self.rolled_back.is_empty();
        conn.savepoint(is_first).await.step("apply events")?;

        // A rollback does not undo what is in memory, so remember how far to cut that back.
        let messages_len = self.messages.len();
        let answers_len = self.handler_answers.len();
        let lock_count_before = self.loader.lock_count;

        let failure = match self.apply(conn, index).await {
            Ok(decision) => return Ok(Some(decision)),
            Err(Error::Effect { failure, .. }) if !failure.reason.is_interruption() => failure,
            Err(error) => return Err(error),
        };

        let has_taken_locks = self.loader.lock_count != lock_count_before;
        if has_taken_locks || conn.roll_back_to_savepoint().await.is_err() {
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
