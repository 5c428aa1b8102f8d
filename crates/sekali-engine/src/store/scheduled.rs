//! Scheduled events and messages.
//! These are queued by their own row's due time instead of in a chunk.
//!
//! An event is scheduled when it has to wait, is retried or is redriven, or when the lease on its
//! chunk expires. `next_attempt_at` holds its due time, or the lease's expiry time while it is
//! leased. So a row whose worker died simply becomes due again. Both times are on the database's
//! clock. A dead letter is never due. Index names call these rows `parked`.

use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, ValueRows};
use sekali_db::{Conn, Value};
use sekali_model::reason::Status;

use super::chunks::{FreeChunk, Lease};
use super::low_priority::LOW_PRIORITY_MS;
use super::share::{FairShare, QueueHead};

mod table;

pub(super) use table::{OF_EVENTS, OF_MESSAGES, ScheduledTable};

/// A scheduled event or message that is due.
pub(super) struct ScheduledRow {
    pub(super) seq: i64,
    /// The size of the body.
    pub(super) bytes: i64,
    pub(super) due_at_ms: i64,
    /// Whether the row is due because another worker's lease on it expired.
    pub(super) is_expired: bool,
}

impl ScheduledTable {
    /// Locks the earliest due events of each source.
    /// Returns each event with its source's index in `shares`.
    ///
    /// `with_low_priority` also locks each source's first rows of low priority, in the same
    /// statement.
    pub(super) async fn lock_due(
        &'static self,
        conn: &mut Conn<'_>,
        shares: &[FairShare],
        now_ms: i64,
        with_low_priority: bool,
    ) -> Result<Vec<(usize, ScheduledRow)>> {
        let mut rows = ValueRows::with_capacity(4, shares.len());
        for share in shares {
            rows.push([
                Value::Text(&share.source),
                now_ms.into(),
                share.limit().into(),
                share.from.due_at_ms.into(),
            ]);
        }
        if with_low_priority {
            let at = Value::from(LOW_PRIORITY_MS);
            for share in shares {
                rows.push([Value::Text(&share.source), at, share.limit().into(), at]);
            }
        }

        let due = conn.select_all(&self.lock_due, &rows, |index, row| {
            let scheduled = ScheduledRow {
                seq: row.get("seq")?,
                is_expired: row.get::<Option<Status>>("processing_status")?
                    == Some(Status::Processing),
                bytes: row.get::<Option<i64>>("bytes")?.unwrap_or(0),
                due_at_ms: row.get("next_attempt_at")?,
            };
            Ok((index % shares.len(), scheduled))
        });
        due.await.step("look for events that are due")
    }

    /// Returns the earliest due time among each source's due events, searching from its queue head.
    pub(super) async fn first_due(
        &'static self,
        conn: &mut Conn<'_>,
        heads: &[(Arc<str>, QueueHead)],
        now_ms: i64,
    ) -> Result<Vec<Option<i64>>> {
        let mut rows = ValueRows::with_capacity(4, heads.len());
        for (source, head) in heads {
            let source = Value::Text(source);
            rows.push([source, now_ms.into(), head.due_at_ms.into(), 1.into()]);
        }

        let mut earliest = vec![None; heads.len()];
        let found = conn.select_all(&self.first_due, &rows, |index, row| {
            Ok((index, row.get("next_attempt_at")?))
        });
        for (index, due_at_ms) in found.await.step("find the start of the queue")? {
            earliest[index] = Some(due_at_ms);
        }
        Ok(earliest)
    }

    /// Builds the update that leases events, and counts an attempt for each.
    /// This transaction must have locked them.
    pub(super) fn lease_locked<'l>(
        &'static self,
        events: impl Iterator<Item = (i64, Lease<'l>)>,
    ) -> BulkWrite<'l> {
        let mut rows = ValueRows::with_capacity(3, events.size_hint().0);
        for (seq, lease) in events {
            rows.push([seq.into(), lease.until_ms.into(), Value::Text(lease.token)]);
        }
        BulkWrite::update(&self.lease_locked, rows)
    }

    /// Builds the update that schedules the events of chunks whose lease expired.
    ///
    /// Each event gets a lease of its own that has already ended.
    /// So it uses up an attempt, and is then claimed alone like any other event whose worker died.
    pub(super) fn schedule_expired(
        &'static self,
        chunks: &[&FreeChunk],
        now_ms: i64,
    ) -> BulkWrite<'static> {
        let lease = Lease {
            until_ms: now_ms,
            token: "expired",
        };
        let seqs: Vec<i64> = chunks
            .iter()
            .flat_map(|chunk| &chunk.seqs)
            .copied()
            .collect();
        self.lease_from_chunk(&seqs, &lease)
    }

    /// Builds the update that gives events in leased chunks a lease of their own, and counts an
    /// attempt for each.
    pub(super) fn lease_from_chunk<'l>(
        &'static self,
        seqs: &[i64],
        lease: &Lease<'l>,
    ) -> BulkWrite<'l> {
        BulkWrite::update(&self.lease_from_chunk, lease_rows(seqs, lease))
    }

    /// Builds the update that releases events which were not processed.
    /// Their attempt does not count.
    ///
    /// `due_times` has the `seq` and the new due time of each event.
    pub(super) fn release<'l>(
        &'static self,
        due_times: &[(i64, i64)],
        token: &'l str,
    ) -> BulkWrite<'l> {
        let mut rows = ValueRows::with_capacity(3, due_times.len());
        for &(seq, due_at_ms) in due_times {
            rows.push([seq.into(), due_at_ms.into(), Value::Text(token)]);
        }
        BulkWrite::update(&self.release, rows)
    }

    /// Builds the update that extends the leases on these events.
    pub(super) fn renew<'l>(&'static self, seqs: &[i64], lease: &Lease<'l>) -> BulkWrite<'l> {
        BulkWrite::update(&self.renew, lease_rows(seqs, lease))
    }

    /// Ends all leases on scheduled rows now. Returns how many there were.
    pub(super) async fn expire(&'static self, conn: &mut Conn<'_>, now_ms: i64) -> Result<u64> {
        conn.execute(self.expire, &[now_ms.into(), now_ms.into()])
            .await
            .step("expire leases")
    }
}

/// Returns one row of parameters for each event: its `seq`, the end of the lease and the token.
fn lease_rows<'l>(seqs: &[i64], lease: &Lease<'l>) -> ValueRows<'l> {
    let mut rows = ValueRows::with_capacity(3, seqs.len());
    for seq in seqs {
        rows.push([
            (*seq).into(),
            lease.until_ms.into(),
            Value::Text(lease.token),
        ]);
    }
    rows
}
