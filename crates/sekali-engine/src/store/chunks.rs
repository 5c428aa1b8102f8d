//! Queue chunks. A chunk is one small row that lists the events of one source from one admission batch.
//!
//! One row per batch makes queueing, claiming and finishing almost free per event, and leaves few dead rows. The chunk
//! is written in the same transaction as its events. A worker that sees the chunk can therefore see the events, and a
//! transaction that commits late is never skipped.
//!
//! An event that has to wait, fails or loses its worker leaves its chunk and is scheduled (`store::scheduled`). The
//! tables call chunks `parcels`.

use std::sync::Arc;

use sekali_db::error::{DbError, Error, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, ValueRows};
use sekali_db::{Conn, Value, from_row};

use super::claim::QueueHead;

mod table;

pub(super) use table::{ChunkTable, OF_EVENTS, OF_MESSAGES};

/// A chunk whose lease is absent or expired.
#[derive(Clone, Debug)]
pub(super) struct FreeChunk {
    pub(super) id: i64,
    pub(super) source: Arc<str>,
    /// The sequence numbers of its events.
    pub(super) seqs: Vec<i64>,
    pub(super) bytes: i64,
    pub(super) received_at: i64,
    /// Whether another worker's lease on it expired.
    pub(super) is_expired: bool,
}

/// The unfinished events of a leased chunk.
#[derive(Clone, Debug)]
pub(crate) struct ChunkRemainder {
    id: i64,
    token: String,
    seqs: String,
    events: i64,
}

impl ChunkRemainder {
    pub(super) fn new(id: i64, token: &str, seqs: &[i64]) -> Self {
        Self {
            id,
            token: token.to_owned(),
            seqs: format_seqs(seqs),
            events: len(seqs),
        }
    }
}

/// A chunk to insert.
pub(super) struct NewChunk<'p> {
    pub(super) source: &'p str,
    pub(super) seqs: Vec<i64>,
    pub(super) bytes: i64,
    pub(super) received_at: i64,
}

/// A lease's expiry time and token.
#[derive(Clone, Copy)]
pub(super) struct Lease<'l> {
    pub(super) until: i64,
    pub(super) token: &'l str,
}

/// A new chunk with the text for its `seqs` column.
pub(crate) struct EncodedChunk<'p>(pub(super) NewChunk<'p>, String);

impl<'p> EncodedChunk<'p> {
    /// Returns its source or destination, and the sequence numbers in it.
    pub(crate) fn content(&self) -> (&'p str, &[i64]) {
        (self.0.source, &self.0.seqs)
    }
}

impl<'p> From<NewChunk<'p>> for EncodedChunk<'p> {
    fn from(chunk: NewChunk<'p>) -> Self {
        let seqs = format_seqs(&chunk.seqs);
        Self(chunk, seqs)
    }
}

fn row<'r>(
    EncodedChunk(chunk, seqs): &'r EncodedChunk<'_>,
    lease: Option<&Lease<'r>>,
) -> [Value<'r>; 7] {
    [
        Value::Text(chunk.source),
        Value::Text(seqs),
        len(&chunk.seqs).into(),
        chunk.bytes.into(),
        chunk.received_at.into(),
        lease.map(|lease| lease.until).into(),
        lease.map(|lease| lease.token).into(),
    ]
}

impl ChunkTable {
    /// Builds the insert for chunks that any worker may claim.
    pub(super) fn queue<'p>(&'static self, chunks: &'p [EncodedChunk<'_>]) -> BulkWrite<'p> {
        let mut rows = ValueRows::with_capacity(7, chunks.len());
        chunks.iter().for_each(|chunk| rows.push(row(chunk, None)));
        BulkWrite::insert(&self.new, rows)
    }

    /// Runs the writes in `before`, and inserts a chunk that is already leased. Returns their row counts and its id.
    pub(super) async fn queue_leased(
        &'static self,
        conn: &mut Conn<'_>,
        before: &[BulkWrite<'_>],
        chunk: &EncodedChunk<'_>,
        lease: &Lease<'_>,
    ) -> Result<(Vec<u64>, Option<i64>), DbError> {
        let mut rows = ValueRows::with_capacity(7, 1);
        rows.push(row(chunk, Some(lease)));
        conn.insert_after(before, &self.new, rows).await
    }

    /// Locks the oldest free chunks of each `(source, lowest id, limit)`. Returns each chunk with its source's index.
    pub(super) async fn lock_free<'s>(
        &'static self,
        conn: &mut Conn<'_>,
        sources: impl ExactSizeIterator<Item = (&'s Arc<str>, i64, i64)>,
        now_ms: i64,
    ) -> Result<Vec<(usize, FreeChunk)>> {
        let mut rows = ValueRows::with_capacity(4, sources.len());
        let mut names = Vec::with_capacity(sources.len());
        for (source, from, limit) in sources {
            names.push(source);
            rows.push([
                Value::Text(source),
                from.into(),
                now_ms.into(),
                limit.into(),
            ]);
        }
        let found = conn.select_all(&self.free, &rows, |index, row| {
            let chunk = from_row!(row => FreeChunk {
                id,
                source: names[index].clone(),
                seqs: parse_seqs(&row.get::<String>("seqs")?),
                bytes, received_at,
                is_expired: row.get::<Option<i64>>("lease_until")?.is_some(),
            });
            Ok((index, chunk))
        });
        found.await.step("find queue chunks")
    }

    /// Leases chunks that this transaction has locked.
    pub(super) fn lease<'l>(
        &'static self,
        chunks: &[&FreeChunk],
        lease: &Lease<'l>,
    ) -> BulkWrite<'l> {
        let mut rows = ValueRows::with_capacity(3, chunks.len());
        for chunk in chunks {
            let token = Value::Text(lease.token);
            rows.push([chunk.id.into(), lease.until.into(), token]);
        }
        BulkWrite::update(&self.lease, rows)
    }

    /// Moves the `first` events of a locked chunk into a new leased chunk. Returns its id and events.
    pub(super) async fn split(
        &'static self,
        conn: &mut Conn<'_>,
        chunk: &FreeChunk,
        first: usize,
        lease: &Lease<'_>,
    ) -> Result<(i64, Vec<i64>)> {
        const STEP: &str = "split a queue chunk";
        let (taken, rest) = chunk.seqs.split_at(first);
        // An estimate. Individual sizes are unknown here, and the value only limits the size of the next claim.
        let bytes = chunk.bytes / len(&chunk.seqs).max(1) * len(taken);
        let rest_text = format_seqs(rest);
        let mut rows = ValueRows::with_capacity(4, 1);
        rows.push([
            chunk.id.into(),
            Value::Text(&rest_text),
            len(rest).into(),
            (chunk.bytes - bytes).into(),
        ]);
        let new = EncodedChunk::from(NewChunk {
            source: &chunk.source,
            seqs: taken.to_vec(),
            bytes,
            received_at: chunk.received_at,
        });
        let id = self
            .queue_leased(
                conn,
                &[BulkWrite::update(&self.shrink_free, rows)],
                &new,
                lease,
            )
            .await
            .step(STEP)?
            .1
            .ok_or(Error::LostLease { seq: taken[0] })?;
        Ok((id, taken.to_vec()))
    }

    /// Shrinks leased chunks to their unfinished events and deletes empty ones.
    ///
    /// The leases are extended to `until`, or released if it is `None`.
    pub(super) fn keep<'l>(
        &'static self,
        left: &'l [ChunkRemainder],
        until: Option<i64>,
    ) -> [BulkWrite<'l>; 2] {
        let (mut kept, mut done) = (
            ValueRows::with_capacity(6, 0),
            ValueRows::with_capacity(2, 0),
        );
        for left in left {
            let (id, token) = (left.id.into(), Value::Text(&left.token));
            match left.events {
                0 => done.push([id, token]),
                events => kept.push([
                    id,
                    token,
                    Value::Text(&left.seqs),
                    events.into(),
                    until.into(),
                    until.map(|_| &*left.token).into(),
                ]),
            }
        }
        [
            BulkWrite::update(&self.keep, kept),
            BulkWrite::delete(&self.done, done),
        ]
    }

    /// Extends the leases on these chunks.
    pub(super) fn renew<'l>(
        &'static self,
        chunks: impl Iterator<Item = i64>,
        lease: &Lease<'l>,
    ) -> BulkWrite<'l> {
        let mut rows = ValueRows::with_capacity(3, 0);
        for id in chunks {
            rows.push([id.into(), Value::Text(lease.token), lease.until.into()]);
        }
        BulkWrite::update(&self.renew, rows)
    }

    /// Deletes chunks that this transaction has locked.
    pub(super) fn remove(&'static self, chunks: &[&FreeChunk]) -> BulkWrite<'static> {
        let ids = chunks.iter().map(|chunk| chunk.id);
        BulkWrite::delete(&self.remove, ids.collect())
    }

    /// Expires all leases.
    pub(super) async fn expire(&'static self, conn: &mut Conn<'_>, now_ms: i64) -> Result<u64> {
        conn.execute(self.expire, &[now_ms.into(), now_ms.into()])
            .await
            .step("expire leases")
    }

    /// Returns each source's lowest and highest chunk id, searching from its queue head.
    pub(super) async fn bounds(
        &'static self,
        conn: &mut Conn<'_>,
        from: &[(Arc<str>, QueueHead)],
    ) -> Result<Vec<Option<(i64, i64)>>> {
        let mut rows = ValueRows::with_capacity(2, from.len());
        for (source, from) in from {
            rows.push([Value::Text(source), from.chunk.into()]);
        }
        conn.select_all(&self.bounds, &rows, |_, row| {
            Ok(row.get::<Option<i64>>("first_id")?.zip(row.get("last_id")?))
        })
        .await
        .step("find the start of the queue")
    }
}

const NEWEST: &str = "select seqs from webhook_parcels where source = ? order by id desc limit ?";
// Sources are visited one by one, because not every database can scan the chunks of all sources in id order.
const NEXT_SOURCE: &str = "select min(source) from webhook_parcels where source > ?";

/// Lists the events in the newest chunks of one source or of all. Returns at least `len`, if there are that many.
pub(super) async fn newest(
    conn: &mut Conn<'_>,
    source: Option<&str>,
    len: usize,
) -> Result<Vec<i64>> {
    const STEP: &str = "read queue chunks";
    let limit = i64::try_from(len).unwrap_or(i64::MAX);
    let (mut found, mut next) = (Vec::new(), source.map(str::to_owned));
    if source.is_none() {
        next = source_after(conn, "").await.step(STEP)?;
    }
    while let Some(name) = next.filter(|_| found.len() < len) {
        let values = [Value::Text(&name), limit.into()];
        let seqs = conn.query(NEWEST, &values, |row| {
            Ok(parse_seqs(&row.get::<String>("seqs")?))
        });
        found.extend(seqs.await.step(STEP)?.concat());
        next = match source {
            Some(_) => None,
            None => source_after(conn, &name).await.step(STEP)?,
        };
    }
    Ok(found)
}

async fn source_after(conn: &mut Conn<'_>, name: &str) -> Result<Option<String>, DbError> {
    let values = [Value::Text(name)];
    let next = conn.query_value::<Option<String>>(NEXT_SOURCE, &values);
    Ok(next.await?.flatten())
}

fn len(seqs: &[i64]) -> i64 {
    i64::try_from(seqs.len()).unwrap_or(i64::MAX)
}

/// Formats the `seqs` column as a comma-separated list.
fn format_seqs(seqs: &[i64]) -> String {
    let seqs: Vec<String> = seqs.iter().map(i64::to_string).collect();
    seqs.join(",")
}

/// Parses the `seqs` column.
pub fn parse_seqs(text: &str) -> Vec<i64> {
    text.split(',').filter_map(|seq| seq.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seqs_round_trip() {
        for seqs in [vec![], vec![7], vec![1, i64::MAX, 3]] {
            assert_eq!(parse_seqs(&format_seqs(&seqs)), seqs);
        }
    }
}
