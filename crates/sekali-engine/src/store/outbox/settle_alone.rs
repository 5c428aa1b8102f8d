//! Records one accepted message with a single statement, on PostgreSQL.
//!
//! That is what nearly every result is at a calm load. A transaction would take four statements
//! and three round trips for it.

use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{NativeStatement, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};
use sekali_model::clock::millis;
use sekali_model::reason::Reason;

use super::settled_message::SettledMessage;
use crate::store::chunks::ChunkRemainder;
use crate::store::timeout::WORKER_TIMEOUT;

/// Saves the message's state, adds its attempt, and deletes its chunk.
///
/// It writes nothing unless the message is still leased through a chunk. So it never stores a text
/// about an event that was erased meanwhile.
static SETTLE: NativeStatement = NativeStatement::new(
    &[
        ("seq", Kind::Int),
        ("reason", Kind::Key),
        ("message", Kind::Text),
        ("http_status", Kind::Int),
        ("attempt", Kind::Int),
        ("attempts", Kind::Int),
        ("duration_us", Kind::Int),
        ("waited_ms", Kind::Int),
        ("test_time_ms", Kind::Int),
        ("chunk", Kind::Int),
        ("token", Kind::Key),
    ],
    "saved as (
        update webhook_outbox o set processing_status = 'processed', status_reason = v.reason, error_message = v.message,
            http_status = v.http_status, attempts = v.attempts, lease_until = null, lease_holder = null,
            processed_at = coalesce(v.test_time_ms, (extract(epoch from clock_timestamp()) * 1000)::bigint - v.waited_ms)
        from v where o.seq = v.seq and o.processing_status = 'received' and o.next_attempt_at is null
        returning o.processed_at),
    attempts as (
        insert into webhook_outbox_attempts (message_seq, attempt, started_at, duration_us, status, reason, http_status, message)
        select seq, attempt, processed_at - duration_us / 1000, duration_us, 'processed', reason, http_status, message from v, saved),
    chunks as (
        delete from webhook_outbox_parcels p using v, saved where p.id = v.chunk and p.lease_holder = v.token
        returning 1)
    select (select count(*) from chunks) as deleted_chunks from saved",
);

/// Records a message that was accepted, and that is the last of its chunk.
pub(super) struct SettleAlone {
    message: SettledMessage,
    chunk: i64,
    /// The token of the chunk's lease.
    token: String,
}

impl SettleAlone {
    /// Returns `None` if the results need a transaction.
    pub(super) fn of(settled: &[SettledMessage], remainders: &[ChunkRemainder]) -> Option<Self> {
        let ([message], [remainder]) = (settled, remainders) else {
            return None;
        };
        let (chunk, token) = remainder.finished_lease()?;
        let is_sent_from_chunk =
            message.token.is_none() && message.fence.is_none() && message.attempt.is_some();
        (is_sent_from_chunk && message.affects_no_other()).then(|| Self {
            message: message.clone(),
            chunk,
            token: token.to_owned(),
        })
    }
}

impl Transaction for SettleAlone {
    /// Whether the chunk's lease was still held, or `None` if nothing was written.
    type Output = Option<bool>;
    const STEP: &'static str = "settle messages";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<bool>> {
        let settled = &self.message;
        let mut row = ValueRows::with_capacity(11, 1);
        row.push([
            settled.seq.into(),
            settled.reason.map(Reason::code).into(),
            settled.message.as_deref().into(),
            settled.http_status.map(i64::from).into(),
            settled.attempt.into(),
            settled.attempts.into(),
            settled.duration_us.into(),
            millis(settled.decided_at.elapsed()).into(),
            conn.manual_time().into(),
            self.chunk.into(),
            Value::Text(&self.token),
        ]);
        let written = conn.run_native(&SETTLE, &row, |row| row.get("deleted_chunks"));
        Ok(written.await.step(Self::STEP)?.pop())
    }
}
