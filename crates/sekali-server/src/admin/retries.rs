//! The console's bulk retries. Each takes only what the operator saw counted, and returns a receipt for its outcome.

use sekali::Error;
use sekali::store::{
    AuditEntry, FindRedrivable, NextRetryable, ReadClock, Recorded, Redrive, RetryBounds,
    RetryMessages, RetryReceipt, Retryable,
};

use super::actor::Actor;
use super::problem::Problem;
use super::state::Admin;

/// The most events or messages that one transaction queues.
const BATCH_LEN: usize = 200;

impl Admin {
    /// Retries the matching events or messages, oldest first.
    pub(super) async fn retry_matching(
        &self,
        actor: &Actor,
        which: Retryable,
        mut bounds: RetryBounds,
    ) -> Result<RetryReceipt, Problem> {
        let (destination, act) = match &which {
            Retryable::Events(filter) => (
                None,
                actor.audit_entry(
                    "events.redrive",
                    serde_json::to_string(filter).unwrap_or_default(),
                ),
            ),
            Retryable::Messages(id, _) => {
                self.expect_destination(id)?;
                (Some(id.clone()), actor.audit_entry("messages.redrive", id))
            }
            _ => return Err(Problem::invalid("only events and messages can be retried")),
        };
        let retry = async move || {
            let mut receipt = RetryReceipt::new(destination, self.store.read(ReadClock).await?);
            loop {
                let seqs = self
                    .store
                    .read(NextRetryable::new(which.clone(), bounds))
                    .await?;
                let Some(last) = seqs.last() else {
                    return Ok(receipt);
                };
                bounds.after = *last;
                self.requeue(actor, &act, &seqs, &mut receipt).await?;
            }
        };
        self.in_steps(actor, retry).await
    }

    /// Retries these events, unless they have stopped failing since they were listed.
    pub(super) async fn retry_listed(
        &self,
        actor: &Actor,
        seqs: &[i64],
    ) -> Result<RetryReceipt, Problem> {
        let retry = async || {
            let mut receipt = RetryReceipt::new(None, self.store.read(ReadClock).await?);
            let seqs = self.store.read(FindRedrivable::new(seqs, false)).await?;
            if let (Some(first), Some(last)) = (seqs.first(), seqs.last()) {
                let sample = self.story(&format!("#{first}"), None).await?.event;
                let (source, reason) = (sample.source, sample.reason.unwrap_or_default());
                let subject = format!(
                    "a group of {} of {source} ({reason}), from #{first} to #{last}",
                    seqs.len()
                );
                let act = actor.audit_entry("events.redrive", subject);
                self.requeue(actor, &act, &seqs, &mut receipt).await?;
            }
            Ok(receipt)
        };
        self.in_steps(actor, retry).await
    }

    async fn requeue(
        &self,
        actor: &Actor,
        act: &AuditEntry,
        seqs: &[i64],
        receipt: &mut RetryReceipt,
    ) -> Result<(), Problem> {
        for batch in seqs.chunks(BATCH_LEN) {
            let (seqs, act, note) = (batch.to_vec(), act.clone(), actor.note(&receipt.label()));
            let queued = if receipt.destination.is_some() {
                let change = RetryMessages::new(seqs, &note);
                self.store.write(Recorded { act, change }).await
            } else {
                let change = Redrive {
                    seqs,
                    force: false,
                    note: Some(note),
                };
                self.store.write(Recorded { act, change }).await
            };
            match queued {
                Ok(count) => receipt.count += count as u32,
                // A worker or another operator took the whole batch first.
                Err(Error::Conflict { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        receipt.until = self.store.read(ReadClock).await?;
        Ok(())
    }
}
