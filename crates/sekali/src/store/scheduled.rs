//! Parked events: those that stand in the inbox by themselves until their time, and not in a parcel.
//!
//! An event is parked where it waits, where it failed and is tried again, where an operator armed it anew, and where the
//! worker that held its parcel never came back. `next_attempt_at` is when it is due; under a lease, when that ends. In the
//! dead letter it stands for ever.

use std::sync::Arc;

use super::chunks::{FreeChunk, Lease};
use super::claim::{FairShare, QueueHead};
use crate::db::rows::{BulkWrite, Rows};
use crate::db::{Conn, Value};
use crate::model::error::{Result, StepContext as _};
use crate::model::reason::Status;

mod table;

pub(super) use table::{OF_EVENTS, OF_MESSAGES, ScheduledTable};

/// A parked event that is due.
pub(super) struct ScheduledRow {
    pub(super) seq: i64,
    pub(super) bytes: i64,
    pub(super) due_at: i64,
    /// Whether its worker never came back.
    pub(super) is_expired: bool,
}

impl ScheduledTable {
    /// Locks the first events of each source that are due; they come with the place of their source.
    pub(super) async fn lock_due(
        &'static self,
        conn: &mut Conn<'_>,
        shares: &[FairShare],
        now_ms: i64,
    ) -> Result<Vec<(usize, ScheduledRow)>> {
        let mut rows = Rows::with_capacity(4, shares.len());
        for share in shares {
            let (source, from) = (Value::Text(&share.source), share.from.due_at);
            rows.push([source, now_ms.into(), share.most().into(), from.into()]);
        }
        let due = conn.select_all(&self.due, &rows, |index, row| {
            let scheduled = ScheduledRow {
                seq: row.int(0)?,
                is_expired: row.text(1)? == Status::Processing.code(),
                bytes: row.opt_int(2)?.unwrap_or(0),
                due_at: row.int(3)?,
            };
            Ok((index, scheduled))
        });
        due.await.step("look for events that are due")
    }

    /// Finds when the first event of each source was due, from a time on.
    pub(super) async fn first_due(
        &'static self,
        conn: &mut Conn<'_>,
        from: &[(Arc<str>, QueueHead)],
        now_ms: i64,
    ) -> Result<Vec<Option<i64>>> {
        let mut rows = Rows::with_capacity(4, from.len());
        for (source, from) in from {
            let source = Value::Text(source);
            rows.push([source, now_ms.into(), from.due_at.into(), 1.into()]);
        }
        let mut first = vec![None; from.len()];
        let found = conn.select_all(&self.first, &rows, |index, row| Ok((index, row.int(0)?)));
        for (index, due_at) in found.await.step("look where the queue begins")? {
            first[index] = Some(due_at);
        }
        Ok(first)
    }

    /// Leases events that this transaction has locked; the attempt counts from now on.
    pub(super) fn take<'l>(
        &'static self,
        events: impl Iterator<Item = (i64, Lease<'l>)>,
    ) -> BulkWrite<'l> {
        let mut rows = Rows::with_capacity(3, events.size_hint().0);
        for (seq, lease) in events {
            rows.push([seq.into(), lease.until.into(), Value::Text(lease.token)]);
        }
        BulkWrite::update(&self.take, rows)
    }

    /// Parks the events of parcels whose worker never came back: each had its attempt, and is taken over alone.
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

    /// Leases events that stand in leased parcels, each by itself; the attempt counts from now on.
    pub(super) fn lease<'l>(&'static self, seqs: &[i64], lease: &Lease<'l>) -> BulkWrite<'l> {
        BulkWrite::update(&self.schedule, leased(seqs, lease))
    }

    /// Gives events back that were not worked on.
    pub(super) fn release<'l>(
        &'static self,
        seqs: &[i64],
        token: &'l str,
        now_ms: i64,
    ) -> BulkWrite<'l> {
        let until = now_ms;
        BulkWrite::update(&self.release, leased(seqs, &Lease { until, token }))
    }

    /// Has leases go on until a time.
    pub(super) fn renew<'l>(&'static self, seqs: &[i64], lease: &Lease<'l>) -> BulkWrite<'l> {
        BulkWrite::update(&self.renew, leased(seqs, lease))
    }

    /// Lets all leases run out.
    pub(super) async fn expire(&'static self, conn: &mut Conn<'_>, now_ms: i64) -> Result<u64> {
        conn.execute(self.expire, &[now_ms.into(), now_ms.into()])
            .await
            .step("take leases over")
    }
}

fn leased<'l>(seqs: &[i64], lease: &Lease<'l>) -> Rows<'l> {
    let mut rows = Rows::with_capacity(3, seqs.len());
    for seq in seqs {
        rows.push([(*seq).into(), lease.until.into(), Value::Text(lease.token)]);
    }
    rows
}
