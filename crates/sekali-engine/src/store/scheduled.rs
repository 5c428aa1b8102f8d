//! Scheduled events and messages. These are queued by their own row's due time instead of in a chunk.
//!
//! An event is scheduled when it has to wait, is retried or is redriven, or when the lease on its chunk expires.
//! `next_attempt_at` holds its due time, or the lease's expiry time while it is leased. A dead letter is never due.
//! Index names call these rows `parked`.

use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, ValueRows};
use sekali_db::{Conn, Value};
use sekali_model::reason::Status;

use super::chunks::{FreeChunk, Lease};
use super::claim::{FairShare, QueueHead};

mod table;

pub(super) use table::{OF_EVENTS, OF_MESSAGES, ScheduledTable};

/// A scheduled event or message that is due.
pub(super) struct ScheduledRow {
    pub(super) seq: i64,
    pub(super) bytes: i64,
    pub(super) due_at: i64,
    /// Whether another worker's lease on it expired.
    pub(super) is_expired: bool,
}

impl ScheduledTable {
    /// Locks the earliest due events of each source. Returns each event with its source's index in `shares`.
    pub(super) async fn lock_due(
        &'static self,
        conn: &mut Conn<'_>,
        shares: &[FairShare],
        now_ms: i64,
    ) -> Result<Vec<(usize, ScheduledRow)>> {
        let mut rows = ValueRows::with_capacity(4, shares.len());
        for share in shares {
            let (source, from) = (Value::Text(&share.source), share.from.due_at);
            rows.push([source, now_ms.into(), share.limit().into(), from.into()]);
        }
        let due = conn.select_all(&self.due, &rows, |index, row| {
            let scheduled = ScheduledRow {
                seq: row.get("seq")?,
                is_expired: row.get::<Option<Status>>("processing_status")?
                    == Some(Status::Processing),
                bytes: row.get::<Option<i64>>("bytes")?.unwrap_or(0),
                due_at: row.get("next_attempt_at")?,
            };
            Ok((index, scheduled))
        });
        due.await.step("look for events that are due")
    }

    /// Returns the earliest due time among each source's due events, searching from its queue head.
    pub(super) async fn first_due(
        &'static self,
        conn: &mut Conn<'_>,
        from: &[(Arc<str>, QueueHead)],
        now_ms: i64,
    ) -> Result<Vec<Option<i64>>> {
        let mut rows = ValueRows::with_capacity(4, from.len());
        for (source, from) in from {
            let source = Value::Text(source);
            rows.push([source, now_ms.into(), from.due_at.into(), 1.into()]);
        }
        let mut first = vec![None; from.len()];
        let found = conn.select_all(&self.first, &rows, |index, row| {
            Ok((index, row.get("next_attempt_at")?))
        });
        for (index, due_at) in found.await.step("find the start of the queue")? {
            first[index] = Some(due_at);
        }
        Ok(first)
    }

    /// Leases events that this transaction has locked, and counts an attempt for each.
    pub(super) fn take<'l>(
        &'static self,
        events: impl Iterator<Item = (i64, Lease<'l>)>,
    ) -> BulkWrite<'l> {
        let mut rows = ValueRows::with_capacity(3, events.size_hint().0);
        for (seq, lease) in events {
            rows.push([seq.into(), lease.until.into(), Value::Text(lease.token)]);
        }
        BulkWrite::update(&self.take, rows)
    }

    /// Schedules the events of chunks whose lease expired. Each uses up an attempt and is then claimed alone.
    pub(super) fn schedule(
        &'static self,
        chunks: &[&FreeChunk],
        now_ms: i64,
    ) -> BulkWrite<'static> {
        let lease = Lease {
            until: now_ms,
            token: "expired",
        };
        let seqs = chunks.iter().flat_map(|chunk| &chunk.seqs);
        self.lease(&seqs.copied().collect::<Vec<_>>(), &lease)
    }

    /// Leases events from leased chunks individually, and counts an attempt for each.
    pub(super) fn lease<'l>(&'static self, seqs: &[i64], lease: &Lease<'l>) -> BulkWrite<'l> {
        BulkWrite::update(&self.schedule, leased(seqs, lease))
    }

    /// Releases events that were not processed, each with its due time. Their attempt does not count.
    pub(super) fn release<'l>(&'static self, due: &[(i64, i64)], token: &'l str) -> BulkWrite<'l> {
        let mut rows = ValueRows::with_capacity(3, due.len());
        for &(seq, due_at) in due {
            rows.push([seq.into(), due_at.into(), Value::Text(token)]);
        }
        BulkWrite::update(&self.release, rows)
    }

    /// Extends the leases on these events.
    pub(super) fn renew<'l>(&'static self, seqs: &[i64], lease: &Lease<'l>) -> BulkWrite<'l> {
        BulkWrite::update(&self.renew, leased(seqs, lease))
    }

    /// Expires all leases.
    pub(super) async fn expire(&'static self, conn: &mut Conn<'_>, now_ms: i64) -> Result<u64> {
        conn.execute(self.expire, &[now_ms.into(), now_ms.into()])
            .await
            .step("expire leases")
    }
}

fn leased<'l>(seqs: &[i64], lease: &Lease<'l>) -> ValueRows<'l> {
    let mut rows = ValueRows::with_capacity(3, seqs.len());
    for seq in seqs {
        rows.push([(*seq).into(), lease.until.into(), Value::Text(lease.token)]);
    }
    rows
}
