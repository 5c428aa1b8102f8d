//! Settling: where events go at the end of an attempt.
//!
//! Every change asks for the lease under which the event was worked on, its own or that of its parcel, so that a worker
//! whose lease was taken over changes nothing and its transaction rolls back.

use std::collections::BTreeMap;
use std::time::Duration;

use super::answers::{self, DeliveryAnswer};
use super::attempts::{self, Attempt};
use super::chunks::{ChunkRemainder, EncodedChunk};
use super::claim::WORK_WITHIN;
use super::entities::{self, EntityState};
use super::outbox;
use super::positions::{self, PositionRow, wake_followers};
use super::queue::EVENTS;
use crate::db::rows::{BulkWrite, Rows, Update};
use crate::db::{Conn, Kind, Transaction, Value};
use crate::model::error::{Error, Result, StepContext as _};
use crate::model::event::EntityKey;
use crate::model::limits::NEVER_MS;
use crate::model::reason::{Reason, Status};

/// Where an event goes at the end of an attempt.
#[derive(Clone, Debug)]
pub(crate) struct Settlement {
    pub(crate) seq: i64,
    /// The token of its own lease; `None` where its parcel is leased.
    pub(crate) token: Option<String>,
    pub(crate) status: Status,
    pub(crate) reason: Option<Reason>,
    pub(crate) message: Option<String>,
    /// When it is looked at again; for a status that is pending.
    pub(crate) next_attempt_at: Option<i64>,
    /// How many attempts count: without this one where the event only waited.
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

/// The same with the answer that is kept.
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

/// An answer that is kept with its event: the event's number, the answer as it is stored, and its status code.
pub(crate) type EncodedAnswer = (i64, Vec<u8>, u16);

/// Makes the rows that say where events go, and what they were answered with.
fn settling<'s>(
    settlements: impl Iterator<Item = &'s Settlement>,
    kept: &'s [EncodedAnswer],
    now_ms: i64,
) -> BulkWrite<'s> {
    let mut rows = Rows::with_capacity(if kept.is_empty() { 8 } else { 10 }, 0);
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

/// Writes where events go before the transaction is over.
pub(crate) async fn settle<'s>(
    conn: &mut Conn<'_>,
    settlements: impl Iterator<Item = &'s Settlement>,
    kept: &[EncodedAnswer],
    now_ms: i64,
) -> Result<()> {
    let settlements: Vec<&Settlement> = settlements.collect();
    let settling = settling(settlements.iter().copied(), kept, now_ms);
    let settled = conn.change_all(&[settling]).await;
    match settlements.first() {
        Some(first) if settled.step("settle events")?[0] != settlements.len() as u64 => {
            Err(Error::LostLease { seq: first.seq })
        }
        _ => Ok(()),
    }
}

/// What an attempt at some events leaves behind.
pub(crate) struct AttemptResults<'e> {
    pub(crate) settlements: Vec<&'e Settlement>,
    pub(crate) attempts: &'e [Attempt],
    /// Entities that have moved; none where nothing was applied.
    pub(crate) entities: Option<&'e BTreeMap<EntityKey, EntityState>>,
    /// The events that were not noted yet.
    pub(crate) positions: Vec<PositionRow<'e>>,
    /// What is left of the parcels that the events are in, and until when those are leased.
    pub(crate) left: &'e [ChunkRemainder],
    pub(crate) until: i64,
    /// The answers that are kept with the events.
    pub(crate) kept: &'e [EncodedAnswer],
    /// What the deliveries are answered that wait for their events.
    pub(crate) answers: &'e [DeliveryAnswer],
    /// The messages that were written with them.
    pub(crate) messages: &'e [EncodedChunk<'e>],
}

impl AttemptResults<'_> {
    /// Writes all of it, in one round trip; fails where a lease was taken over, so that the whole transaction rolls back.
    pub(crate) async fn write(self, conn: &mut Conn<'_>, now_ms: i64) -> Result<()> {
        let [kept, done] = EVENTS.chunks.keep(self.left, Some(self.until));
        let mut changes = vec![
            settling(self.settlements.iter().copied(), self.kept, now_ms),
            kept,
            done,
            attempts::record(self.attempts),
            positions::note(self.positions.into_iter()),
            answers::complete(self.answers),
            outbox::queue(self.messages),
        ];
        changes.extend(self.entities.map(|states| entities::save(states, now_ms)));
        let changed = conn.change_all(&changes).await.step("settle events")?;
        let is_held = [
            (changed[0], self.settlements.len()),
            (changed[1] + changed[2], self.left.len()),
        ];
        let is_lost = is_held.iter().any(|(found, held)| *found != *held as u64);
        match self.attempts.first() {
            Some(first) if is_lost => Err(Error::LostLease { seq: first.seq }),
            _ if is_lost => Err(Error::LostLease { seq: 0 }),
            _ => Ok(()),
        }
    }
}

/// Records that an attempt failed; nothing is changed where the lease was taken over.
pub(crate) struct RecordFailure {
    pub(crate) settlement: Settlement,
    /// After how long it is tried again, by the database's clock.
    pub(crate) next_attempt_in_ms: Option<i64>,
    /// `None` if the event only goes on waiting.
    pub(crate) attempt: Option<Attempt>,
    pub(crate) entity: Option<EntityKey>,
    pub(crate) version: Option<i64>,
    /// Whether later versions may wait for this one.
    pub(crate) has_followers: bool,
    /// What it leaves of its parcel.
    pub(crate) left: Vec<ChunkRemainder>,
    pub(crate) lease_ms: i64,
    /// What the delivery is answered that waits for it.
    pub(crate) answer: Option<DeliveryAnswer>,
}

impl Transaction for RecordFailure {
    type Output = ();
    const STEP: &'static str = "record a failed attempt";

    fn within(&self) -> Duration {
        WORK_WITHIN
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        let settlement = Settlement {
            next_attempt_at: self
                .next_attempt_in_ms
                .map(|delay| now.saturating_add(delay)),
            ..self.settlement.clone()
        };
        // An event that is given up before it comes to the gate is noted here.
        let entity = self.entity.as_ref();
        let position = entity.map(|entity| (entity, self.version, self.settlement.seq));
        let ended = AttemptResults {
            settlements: vec![&settlement],
            attempts: self.attempt.as_slice(),
            entities: None,
            positions: position.into_iter().collect(),
            left: &self.left,
            until: now.saturating_add(self.lease_ms),
            kept: &[],
            answers: self.answer.as_slice(),
            messages: &[],
        };
        ended.write(conn, now).await?;
        match entity {
            Some(entity) if self.has_followers && !self.settlement.status.is_pending() => {
                wake_followers(conn, entity, self.version, now)
                    .await
                    .map(drop)
            }
            _ => Ok(()),
        }
    }
}
