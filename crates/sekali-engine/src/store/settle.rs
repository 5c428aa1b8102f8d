//! Saves the new state of events at the end of an attempt. The code calls this settling.
//!
//! Every write checks the lease on the event or its chunk. If another worker took the lease over,
//! the transaction rolls back and changes nothing. That includes the effects, which ran in the same
//! transaction.
//!
//! Example: a worker stalls until its lease expires, and a second worker takes over the event. When
//! the first worker goes on, its status update matches no row. Its effects are rolled back, so the
//! event is applied once.

use std::collections::BTreeMap;
use std::time::Duration;

use sekali_db::error::{DbError, Error, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Update, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};
use sekali_model::event::EntityKey;
use sekali_model::limits::NEVER_MS;
use sekali_model::reason::{Detail, Reason, Status};
use sekali_order::EntityState;

use super::answers::{self, DeliveryAnswer};
use super::attempts::{self, Attempt};
use super::chunks::{ChunkRemainder, EncodedChunk};
use super::inbox::WorkerLease;
use super::origins::{self, ChangedOrigins};
use super::positions::{self, PositionRow, wake_followers};
use super::queue::{EVENTS, MESSAGES};
use super::replayed::{RunningReplay, end_replays};
use super::row_keys::{self, RowKeyEntry};
use super::timeout::WORKER_TIMEOUT;
use super::{details, entities, outbox};

/// An event's new state after an attempt.
#[derive(Clone, Debug)]
pub(crate) struct StatusUpdate {
    pub(crate) seq: i64,
    /// The event's own lease token, or `None` if it is leased through its chunk.
    pub(crate) token: Option<String>,
    pub(crate) status: Status,
    pub(crate) reason: Option<Reason>,
    pub(crate) detail: Option<Detail>,
    /// Whether the event was tried before, so that it may have a detail to clear.
    pub(crate) was_tried: bool,
    pub(crate) message: Option<String>,
    /// When to try again in milliseconds UTC, if the status is pending.
    pub(crate) next_attempt_at_ms: Option<i64>,
    /// The number of attempts that count toward the retry limit.
    /// Excludes this one if the event only waited.
    pub(crate) attempts: i64,
    /// Set if the event was finished before a replay queued it.
    pub(crate) replay: Option<RunningReplay>,
}

/// Saves an event's new state and ends its lease, but only if the lease still holds.
///
/// `{1}` is the token of an event that is leased individually. An event in a chunk has no token. It
/// must still be `received` without a due time, which is no longer true once another claim has
/// broken up the chunk.
static SAVE_STATE: Update = Update::new(
    "webhook_inbox",
    "processing_status = {2}, status_reason = {3}, error_message = {4}, processed_at = {5}, next_attempt_at = {6}, \
     attempts = {7}, lease_until = null, lease_holder = null",
    "seq = {0} and ((lease_holder = {1} and processing_status = 'processing') \
     or ({1} is null and processing_status = 'received' and next_attempt_at is null))",
    &[
        Kind::Int,
        Kind::Key,
        Kind::Key,
        Kind::Key,
        Kind::Text,
        Kind::Int,
        Kind::Int,
        Kind::Int,
    ],
);

/// Like [`SAVE_STATE`], but also stores an answer and its HTTP status.
/// An event that gets no answer keeps the one that it has.
static SAVE_STATE_AND_ANSWER: Update = Update::new(
    "webhook_inbox",
    "processing_status = {2}, status_reason = {3}, error_message = {4}, processed_at = {5}, next_attempt_at = {6}, \
     attempts = {7}, response = coalesce({8}, response), \
     http_status = coalesce({9}, http_status), lease_until = null, lease_holder = null",
    "seq = {0} and ((lease_holder = {1} and processing_status = 'processing') \
     or ({1} is null and processing_status = 'received' and next_attempt_at is null))",
    &[
        Kind::Int,
        Kind::Key,
        Kind::Key,
        Kind::Key,
        Kind::Text,
        Kind::Int,
        Kind::Int,
        Kind::Int,
        Kind::Bytes,
        Kind::Int,
    ],
);

/// An answer to store with its event: `(event seq, encoded answer, HTTP status)`.
pub(crate) type EncodedAnswer = (i64, Vec<u8>, u16);

/// Builds the update that saves the events' new states and answers.
fn save_states<'s>(
    updates: impl Iterator<Item = &'s StatusUpdate>,
    answers: &'s [EncodedAnswer],
    now_ms: i64,
) -> BulkWrite<'s> {
    let has_answers = !answers.is_empty();
    let column_count = if has_answers { 10 } else { 8 };
    let mut rows = ValueRows::with_capacity(column_count, 0);

    for update in updates {
        let processed_at_ms = if update.status.is_pending() {
            None
        } else {
            Some(now_ms)
        };
        let due_at_ms = match update.status {
            Status::DeadLetter => Some(NEVER_MS),
            _ => update.next_attempt_at_ms,
        };
        let row = [
            update.seq.into(),
            update.token.as_deref().into(),
            Value::Text(update.status.code()),
            update.reason.map(Reason::code).into(),
            update.message.as_deref().into(),
            processed_at_ms.into(),
            due_at_ms.into(),
            update.attempts.into(),
        ];

        if has_answers {
            let answer = answers.iter().find(|(seq, ..)| *seq == update.seq);
            let response = answer.map(|(_, encoded, _)| encoded.as_slice());
            let http_status = answer.map(|(.., http_status)| i64::from(*http_status));
            rows.push_both(row, [response.into(), http_status.into()]);
        } else {
            rows.push(row);
        }
    }

    if has_answers {
        BulkWrite::update(&SAVE_STATE_AND_ANSWER, rows)
    } else {
        BulkWrite::update(&SAVE_STATE, rows)
    }
}

/// Saves the events' new states now instead of at the end of the transaction.
/// Fails if a lease was taken over.
pub(crate) async fn settle<'s>(
    conn: &mut Conn<'_>,
    updates: impl Iterator<Item = &'s StatusUpdate>,
    answers: &[EncodedAnswer],
    now_ms: i64,
) -> Result<()> {
    let updates: Vec<&StatusUpdate> = updates.collect();
    let write = save_states(updates.iter().copied(), answers, now_ms);
    let counts = conn.change_all(&[write]).await;

    if let Some(first) = updates.first() {
        let saved = counts.step("settle events")?[0];
        if saved != updates.len() as u64 {
            return Err(Error::LostLease { seq: first.seq });
        }
    }
    save_rare_states(conn, &updates).await
}

/// Stores the events' detail codes, clears those that earlier attempts may have left, and ends
/// replays. For most events, that takes no statement.
async fn save_rare_states(conn: &mut Conn<'_>, updates: &[&StatusUpdate]) -> Result<()> {
    let changes: Vec<_> = updates
        .iter()
        .filter(|update| update.detail.is_some() || update.was_tried)
        .map(|update| (update.seq, update.detail))
        .collect();
    details::save(conn, &changes).await?;

    let ended: Vec<_> = updates
        .iter()
        .filter(|update| !update.status.is_pending())
        .filter_map(|update| Some((update.seq, update.status, update.replay.as_ref()?)))
        .collect();
    end_replays(conn, &ended).await
}

/// Everything to write after an attempt to apply a batch of events.
pub(crate) struct AttemptResults<'e> {
    /// The events' new states.
    pub(crate) status_updates: Vec<&'e StatusUpdate>,
    pub(crate) attempts: &'e [Attempt],
    /// The entities' new states, or `None` if nothing was applied.
    pub(crate) entities: Option<&'e BTreeMap<EntityKey, EntityState>>,
    /// The shared rows and lists that have changed.
    pub(crate) origins: &'e [ChangedOrigins],
    /// Events to add to the position index.
    pub(crate) positions: Vec<PositionRow<'e>>,
    /// The keys of rows that the events name.
    pub(crate) row_keys: &'e [RowKeyEntry],
    /// The remainders of the events' chunks.
    pub(crate) remainders: &'e [ChunkRemainder],
    /// The new end of the leases on those chunks, in milliseconds UTC.
    pub(crate) until_ms: i64,
    /// Answers to store with the events.
    pub(crate) stored_answers: &'e [EncodedAnswer],
    /// The outcomes of synchronous deliveries.
    pub(crate) answers: &'e [DeliveryAnswer],
    /// The message chunks to queue.
    pub(crate) messages: &'e [EncodedChunk<'e>],
    /// The message chunks that are handed over to the relay in memory.
    /// They are inserted with the relay's lease.
    pub(crate) handed_over: &'e [(&'e EncodedChunk<'e>, &'e WorkerLease)],
}

impl AttemptResults<'_> {
    /// Writes everything, and returns the id of each chunk that is handed over.
    /// That usually takes one round trip.
    ///
    /// Fails if a lease was taken over, which rolls back the transaction.
    pub(crate) async fn write(self, conn: &mut Conn<'_>, now_ms: i64) -> Result<Vec<i64>> {
        const STEP: &str = "settle events";
        let [shrink_chunks, delete_chunks] = EVENTS
            .chunks
            .shrink_or_delete(self.remainders, Some(self.until_ms));
        // The lease check below relies on the order of the first three writes.
        let mut changes = vec![
            save_states(
                self.status_updates.iter().copied(),
                self.stored_answers,
                now_ms,
            ),
            shrink_chunks,
            delete_chunks,
            attempts::record(self.attempts),
            positions::record(self.positions.into_iter()),
            answers::complete(self.answers),
            outbox::queue(self.messages),
            origins::save(self.origins, now_ms),
            row_keys::record(self.row_keys),
        ];
        if let Some(states) = self.entities {
            changes.push(entities::save(states, now_ms));
        }

        // Each chunk that is handed over needs an insert of its own, which returns its id. The
        // other writes share the round trip of the first such insert. If there is none, they run
        // alone.
        let mut counts = None;
        let mut chunk_ids = Vec::with_capacity(self.handed_over.len());
        for (chunk, lease) in self.handed_over {
            let is_first = counts.is_none();
            let before = if is_first { &changes[..] } else { &[] };
            let (counts_of_before, id) = MESSAGES
                .chunks
                .queue_leased(conn, before, chunk, &lease.starting(now_ms))
                .await
                .step(STEP)?;
            if is_first {
                counts = Some(counts_of_before);
            }
            chunk_ids.push(id.ok_or(DbError::Gone).step(STEP)?);
        }
        let counts = match counts {
            Some(counts) => counts,
            None => conn.change_all(&changes).await.step(STEP)?,
        };

        let holds_all_events = counts[0] == self.status_updates.len() as u64;
        let holds_all_chunks = counts[1] + counts[2] == self.remainders.len() as u64;
        if !holds_all_events || !holds_all_chunks {
            let seq = self.attempts.first().map_or(0, |first| first.seq);
            return Err(Error::LostLease { seq });
        }

        save_rare_states(conn, &self.status_updates).await?;
        Ok(chunk_ids)
    }
}

/// A wait for a row that is at least this long is rounded down to end on a whole second.
/// Events that arrived one by one are then retried together, instead of each needing a claim.
///
/// Example: two events would be due at 10:00:30.200 and 10:00:30.700. Both become due at 10:00:30.
const ALIGN_WAITS_FROM_MS: i64 = 10_000;

/// A failed attempt, and what becomes of its event.
#[derive(Clone)]
pub(crate) struct FailedAttempt {
    /// The event's new state. Its due time is computed from `next_attempt_in_ms`.
    pub(crate) update: StatusUpdate,
    /// The retry delay, measured on the database's clock.
    pub(crate) next_attempt_in_ms: Option<i64>,
    /// `None` if the event only continues to wait.
    pub(crate) attempt: Option<Attempt>,
    pub(crate) entity: Option<EntityKey>,
    pub(crate) version: Option<i64>,
    /// Whether later versions may wait for this one.
    pub(crate) has_followers: bool,
    pub(crate) row_keys: Vec<RowKeyEntry>,
    /// The outcome of the synchronous delivery, if there is one.
    pub(crate) answer: Option<DeliveryAnswer>,
}

impl FailedAttempt {
    /// Returns the event's new state, with a due time that is counted from `now_ms`.
    fn status_update(&self, now_ms: i64) -> StatusUpdate {
        let waits_for_row = self.update.reason == Some(Reason::WaitingForRow);
        let due_at_ms = |delay_ms: i64| {
            let exact_ms = now_ms.saturating_add(delay_ms);
            if waits_for_row && delay_ms >= ALIGN_WAITS_FROM_MS {
                exact_ms - exact_ms % 1000
            } else {
                exact_ms
            }
        };
        StatusUpdate {
            next_attempt_at_ms: self.next_attempt_in_ms.map(due_at_ms),
            ..self.update.clone()
        }
    }

    /// Returns the event's entry for the position index, if it has an entity.
    fn position(&self) -> Option<PositionRow<'_>> {
        Some((self.entity.as_ref()?, self.version, self.update.seq))
    }
}

/// Records failed attempts. Changes nothing if one of their leases was taken over.
pub(crate) struct RecordFailures {
    pub(crate) failed: Vec<FailedAttempt>,
    /// The remainders of the events' chunks.
    pub(crate) remainders: Vec<ChunkRemainder>,
    pub(crate) lease_ms: i64,
}

impl Transaction for RecordFailures {
    type Output = ();
    const STEP: &'static str = "record a failed attempt";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let now_ms = conn.now_ms().await.step(Self::STEP)?;

        let all = || self.failed.iter();
        let updates: Vec<_> = all().map(|failed| failed.status_update(now_ms)).collect();
        let attempts: Vec<_> = all().filter_map(|failed| failed.attempt.clone()).collect();
        let row_keys: Vec<_> = all().flat_map(|failed| &failed.row_keys).copied().collect();
        let answers: Vec<_> = all().filter_map(|failed| failed.answer).collect();

        let results = AttemptResults {
            status_updates: updates.iter().collect(),
            attempts: &attempts,
            entities: None,
            origins: &[],
            // An event that failed before it reached the gate is not in the position index yet.
            positions: all().filter_map(FailedAttempt::position).collect(),
            row_keys: &row_keys,
            remainders: &self.remainders,
            until_ms: now_ms.saturating_add(self.lease_ms),
            stored_answers: &[],
            answers: &answers,
            messages: &[],
            handed_over: &[],
        };
        results.write(conn, now_ms).await?;

        // An event that is no longer retried does not block later versions.
        //
        // Example: version 3 waits for version 2, which becomes a dead letter.
        // Version 3 is woken and applied.
        for failed in &self.failed {
            if let Some(entity) = &failed.entity
                && failed.has_followers
                && !failed.update.status.is_pending()
            {
                wake_followers(conn, entity, failed.version, now_ms).await?;
            }
        }
        Ok(())
    }
}
