//! The bulk retries of the API and the console.
//!
//! The API retries everything that matches, and returns a count. The console retries only the
//! events that were counted on the operator's page, and returns a receipt with which a later page
//! finds the outcome.

use sekali_access::actor::Actor;
use sekali_repair::bulk;
use sekali_repair::bulk::BulkSelection;
use sekali_repair::retry::{FindRetryable, RetryReceipt};
use sekali_status::reports::{ReadClock, RetryBounds, Retryable};
use serde::{Deserialize, Serialize};

use super::input::EventQuery;
use super::problem::Problem;
use super::state::ConsoleState;

/// The result of the API's bulk retry, as it is stored for an idempotency key.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(untagged)]
enum StoredResult {
    /// The number of retried events, if none was skipped.
    Count(usize),
    /// The number of retried events, and the number of overtaken events that were skipped.
    WithOvertaken(usize, usize),
}

impl ConsoleState {
    /// Retries all matching events. Returns how many were retried, and how many were skipped
    /// because a later event overtook them.
    pub(super) async fn redrive_events(
        &self,
        actor: &Actor,
        which: &EventQuery,
    ) -> Result<(usize, usize), Problem> {
        self.redrive(actor, which.to_retry()?, Some(&actor.note("redriven")))
            .await
    }

    /// Retries a destination's dead letters, and returns their number.
    pub(super) async fn redrive_messages(&self, actor: &Actor, id: &str) -> Result<usize, Problem> {
        self.expect_destination(id)?;
        let (count, _) = self
            .redrive(actor, BulkSelection::dead_messages(id), None)
            .await?;
        Ok(count)
    }

    async fn redrive(
        &self,
        actor: &Actor,
        selection: BulkSelection,
        note: Option<&str>,
    ) -> Result<(usize, usize), Problem> {
        let redrive = async move {
            let result = bulk::redrive(&self.store, actor, selection, note).await?;
            let result = result.unless_all_refused()?;
            Ok(match result.overtaken {
                0 => StoredResult::Count(result.count),
                overtaken => StoredResult::WithOvertaken(result.count, overtaken),
            })
        };
        Ok(match self.in_steps(actor, redrive).await? {
            StoredResult::Count(count) => (count, 0),
            StoredResult::WithOvertaken(count, overtaken) => (count, overtaken),
        })
    }

    /// Retries the matching events or messages, oldest first.
    pub(super) async fn retry_matching(
        &self,
        actor: &Actor,
        which: Retryable,
        bounds: RetryBounds,
    ) -> Result<RetryReceipt, Problem> {
        let selection = BulkSelection::Counted(which, bounds);
        if let Some(id) = selection.destination() {
            self.expect_destination(id)?;
        }
        self.in_steps(actor, self.retry(actor, selection)).await
    }

    /// Retries these events, unless they have stopped failing since they were listed.
    pub(super) async fn retry_listed(
        &self,
        actor: &Actor,
        seqs: &[i64],
    ) -> Result<RetryReceipt, Problem> {
        let retry = async move {
            let seqs = self.store.read(FindRetryable(seqs.to_vec())).await?;
            let (Some(first), Some(last)) = (seqs.first(), seqs.last()) else {
                return Ok(RetryReceipt::new(None, self.store.read(ReadClock).await?));
            };

            let sample = self
                .event_history(&actor.person, &format!("#{first}"), None)
                .await?
                .event;
            let source = sample.source;
            let reason = sample.reason.unwrap_or(sample.result.summary);
            let subject = format!(
                "a group of {} of {source} ({reason}), from #{first} to #{last}",
                seqs.len()
            );
            let selection = BulkSelection::Listed {
                destination: None,
                seqs,
                subject,
            };
            self.retry(actor, selection).await
        };
        self.in_steps(actor, retry).await
    }

    /// Retries these messages of a destination, unless they have stopped failing since they were
    /// listed.
    pub(super) async fn retry_listed_messages(
        &self,
        actor: &Actor,
        destination: &str,
        seqs: Vec<i64>,
    ) -> Result<RetryReceipt, Problem> {
        self.expect_destination(destination)?;
        let selection = BulkSelection::Listed {
            destination: Some(destination.to_owned()),
            subject: format!("a group of {} for {destination}", seqs.len()),
            seqs,
        };
        self.in_steps(actor, self.retry(actor, selection)).await
    }

    /// Redrives a selection, and adds the receipt's label as a note, by which the outcome is found
    /// later.
    async fn retry(
        &self,
        actor: &Actor,
        selection: BulkSelection,
    ) -> Result<RetryReceipt, Problem> {
        let destination = selection.destination().map(str::to_owned);
        let mut receipt = RetryReceipt::new(destination, self.store.read(ReadClock).await?);
        let note = actor.note(&receipt.label());
        let result = bulk::redrive(&self.store, actor, selection, Some(&note)).await?;
        receipt.count = result.count as u32;
        receipt.overtaken = result.overtaken;
        receipt.until = self.store.read(ReadClock).await?;
        Ok(receipt)
    }
}
