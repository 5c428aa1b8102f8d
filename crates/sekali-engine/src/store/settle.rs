//! Settling: saves the new state of events at the end of an attempt.
//!
//! Every write checks the lease on the event or its chunk. If another worker took the lease over, the transaction rolls
//! back and changes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use sekali_db::error::{DbError, Error, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Update, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};
use sekali_model::event::EntityKey;
use sekali_model::limits::NEVER_MS;
use sekali_model::reason::{Detail, Reason, Status};

use super::answers::{self, DeliveryAnswer};
use super::attempts::{self, Attempt};
use super::chunks::{ChunkRemainder, EncodedChunk};
use super::claim::WORKER_TIMEOUT;
use super::details;
use super::inbox::WorkerLease;
use super::origins::{self, ChangedOrigins};
use super::outbox;
use super::positions::{self, PositionRow, wake_followers};
use super::queue::{EVENTS, MESSAGES};
use super::row_keys::{self, RowKeyEntry};
use super::{EntityState, entities};

/// An event's new state after an attempt.
#[derive(Clone, Debug)]
pub(crate) struct StatusUpdate {
    pub(crate) seq: i64,
    /// Its own lease token, or `None` if it is leased through its chunk.
    pub(crate) token: Option<String>,
    pub(crate) status: Status,
    pub(crate) reason: Option<Reason>,
    pub(crate) detail: Option<Detail>,
    /// Whether it was tried before, so that it may have a detail to clear.
    pub(crate) was_tried: bool,
    pub(crate) message: Option<String>,
    /// When to try again, if the status is pending.
    pub(crate) next_attempt_at: Option<i64>,
    /// The number of attempts that count toward the retry limit. Excludes this one if the event only waited.
    pub(crate) attempts: i64,
}

static SETTLE: Update = Update::new(
    "webhook_inbox",
    "processing_status = {2}, status_reason = {3}, error_message = {4}, processed_at = {5}, next_attempt_at = {6}, \
     attempts = {7}, lease_until = null, lease_token = null",
    "seq = {0} and ((lease_token = {1} and processing_status = 'processing') \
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

/// Like [`SETTLE`], but also stores the answer.
static SETTLE_ANSWERED: Update = Update::new(
    "webhook_inbox",
    "processing_status = {2}, status_reason = {3}, error_message = {4}, processed_at = {5}, next_attempt_at = {6}, \
     attempts = {7}, response = coalesce({8}, response), \
     http_status = coalesce({9}, http_status), lease_until = null, lease_token = null",
    "seq = {0} and ((lease_token = {1} and processing_status = 'processing') \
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
fn settlement_update<'s>(
    settlements: impl Iterator<Item = &'s StatusUpdate>,
    kept: &'s [EncodedAnswer],
    now_ms: i64,
) -> BulkWrite<'s> {
    let mut rows = ValueRows::with_capacity(if kept.is_empty() { 8 } else { 10 }, 0);
    for settlement in settlements {
        let done_at = (!settlement.status.is_pending()).then_some(now_ms);
        let due_at = match settlement.status {
            Status::DeadLetter => Some(NEVER_MS),
            _ => settlement.next_attempt_at,
        };
        let row = [
            settlement.seq.into(),
            settlement.token.as_deref().into(),
            Value::Text(settlement.status.code()),
            settlement.reason.map(Reason::code).into(),
            settlement.message.as_deref().into(),
            done_at.into(),
            due_at.into(),
            settlement.attempts.into(),
        ];
        if kept.is_empty() {
            rows.push(row);
            continue;
        }
        let answer = kept.iter().find(|(seq, ..)| *seq == settlement.seq);
        let written = answer.map(|(_, written, _)| written.as_slice());
        let status = answer.map(|(.., status)| i64::from(*status));
        rows.push_both(row, [written.into(), status.into()]);
    }
    if kept.is_empty() {
        BulkWrite::update(&SETTLE, rows)
    } else {
        BulkWrite::update(&SETTLE_ANSWERED, rows)
    }
}

/// Saves the events' new states now instead of at the end of the transaction.
pub(crate) async fn settle<'s>(
    conn: &mut Conn<'_>,
    settlements: impl Iterator<Item = &'s StatusUpdate>,
    kept: &[EncodedAnswer],
    now_ms: i64,
) -> Result<()> {
    let settlements: Vec<&StatusUpdate> = settlements.collect();
    let settlement_update = settlement_update(settlements.iter().copied(), kept, now_ms);
    let settled = conn.change_all(&[settlement_update]).await;
    match settlements.first() {
        Some(first) if settled.step("settle events")?[0] != settlements.len() as u64 => {
            Err(Error::LostLease { seq: first.seq })
        }
        _ => save_details(conn, &settlements).await,
    }
}

async fn save_details(conn: &mut Conn<'_>, settlements: &[&StatusUpdate]) -> Result<()> {
    let changes: Vec<_> = settlements
        .iter()
        .filter(|settlement| settlement.detail.is_some() || settlement.was_tried)
        .map(|settlement| (settlement.seq, settlement.detail))
        .collect();
    details::save(conn, &changes).await
}

/// Everything to write after an attempt to apply a batch of events.
pub(crate) struct AttemptResults<'e> {
    pub(crate) settlements: Vec<&'e StatusUpdate>,
    pub(crate) attempts: &'e [Attempt],
    /// The entities' new states, or `None` if nothing was applied.
    pub(crate) entities: Option<&'e BTreeMap<EntityKey, EntityState>>,
    /// The shared rows and lists that have changed.
    pub(crate) origins: &'e [ChangedOrigins],
    /// Events to add to the position index.
    pub(crate) positions: Vec<PositionRow<'e>>,
    /// The keys of rows that the events name.
    pub(crate) row_keys: &'e [RowKeyEntry],
    /// The remainders of the events' chunks. Their leases are extended to `until`.
    pub(crate) left: &'e [ChunkRemainder],
    pub(crate) until: i64,
    /// Answers to store with the events.
    pub(crate) kept: &'e [EncodedAnswer],
    /// The outcomes of synchronous deliveries.
    pub(crate) answers: &'e [DeliveryAnswer],
    /// The message chunks to queue.
    pub(crate) messages: &'e [EncodedChunk<'e>],
    /// The message chunks that the relay takes at once.
    pub(crate) handed: &'e [(&'e EncodedChunk<'e>, &'e WorkerLease)],
}

impl AttemptResults<'_> {
    /// Writes everything, and returns the id of each handed chunk. That usually takes one round trip.
    ///
    /// Fails if a lease was taken over, which rolls back the transaction.
    pub(crate) async fn write(self, conn: &mut Conn<'_>, now_ms: i64) -> Result<Vec<i64>> {
        const STEP: &str = "settle events";
        let [kept, done] = EVENTS.chunks.keep(self.left, Some(self.until));
        let mut changes = vec![
            settlement_update(self.settlements.iter().copied(), self.kept, now_ms),
            kept,
            done,
            attempts::record(self.attempts),
            positions::record(self.positions.into_iter()),
            answers::complete(self.answers),
            outbox::queue(self.messages),
            origins::save(self.origins, now_ms),
            row_keys::record(self.row_keys),
        ];
        changes.extend(self.entities.map(|states| entities::save(states, now_ms)));
        let (mut changed, mut ids) = (None, Vec::with_capacity(self.handed.len()));
        for (chunk, lease) in self.handed {
            let before = if changed.is_none() { &changes[..] } else { &[] };
            let (counts, id) = MESSAGES
                .chunks
                .queue_leased(conn, before, chunk, &lease.starting(now_ms))
                .await
                .step(STEP)?;
            changed.get_or_insert(counts);
            ids.push(id.ok_or(DbError::Gone).step(STEP)?);
        }
        let changed = match changed {
            Some(changed) => changed,
            None => conn.change_all(&changes).await.step(STEP)?,
        };
        let is_held = [
            (changed[0], self.settlements.len()),
            (changed[1] + changed[2], self.left.len()),
        ];
        let is_lost = is_held.iter().any(|(found, held)| *found != *held as u64);
        if is_lost {
            let seq = self.attempts.first().map_or(0, |first| first.seq);
            return Err(Error::LostLease { seq });
        }
        save_details(conn, &self.settlements).await?;
        Ok(ids)
    }
}

/// A wait of at least this many milliseconds ends on a whole second, so that events which came one by one are retried together.
const ALIGN_WAITS_FROM: i64 = 10_000;

/// A failed attempt, and what becomes of its event.
#[derive(Clone)]
pub(crate) struct FailedAttempt {
    pub(crate) settlement: StatusUpdate,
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
    fn settlement_at(&self, now: i64) -> StatusUpdate {
        let due_at = |delay: i64| {
            let is_aligned =
                delay >= ALIGN_WAITS_FROM && self.settlement.reason == Some(Reason::WaitingForRow);
            let exact = now.saturating_add(delay);
            if is_aligned {
                exact - exact % 1000
            } else {
                exact
            }
        };
        StatusUpdate {
            next_attempt_at: self.next_attempt_in_ms.map(due_at),
            ..self.settlement.clone()
        }
    }
}

/// Records failed attempts. Changes nothing if one of their leases was taken over.
pub(crate) struct RecordFailures {
    pub(crate) failed: Vec<FailedAttempt>,
    /// The remainders of the events' chunks.
    pub(crate) left: Vec<ChunkRemainder>,
    pub(crate) lease_ms: i64,
}

impl Transaction for RecordFailures {
    type Output = ();
    const STEP: &'static str = "record a failed attempt";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        let all = || self.failed.iter();
        let settlements: Vec<_> = all().map(|failed| failed.settlement_at(now)).collect();
        let ended = AttemptResults {
            settlements: settlements.iter().collect(),
            attempts: &Vec::from_iter(all().filter_map(|failed| failed.attempt.clone())),
            entities: None,
            origins: &[],
            // An event that failed before it reached the gate is not in the position index yet.
            positions: all()
                .filter_map(|failed| {
                    Some((
                        failed.entity.as_ref()?,
                        failed.version,
                        failed.settlement.seq,
                    ))
                })
                .collect(),
            row_keys: &Vec::from_iter(all().flat_map(|failed| &failed.row_keys).copied()),
            left: &self.left,
            until: now.saturating_add(self.lease_ms),
            kept: &[],
            answers: &Vec::from_iter(all().filter_map(|failed| failed.answer)),
            messages: &[],
            handed: &[],
        };
        ended.write(conn, now).await?;
        for failed in &self.failed {
            if let Some(entity) = &failed.entity
                && failed.has_followers
                && !failed.settlement.status.is_pending()
            {
                wake_followers(conn, entity, failed.version, now).await?;
            }
        }
        Ok(())
    }
}
