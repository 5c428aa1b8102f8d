//! Queue chunks. A chunk is one small row that lists the events of one source from one admission
//! batch.
//!
//! One row per batch makes queueing, claiming and finishing almost free per event, and leaves few
//! dead rows. The chunk is written in the same transaction as its events. A worker that sees the
//! chunk can therefore see the events, and a transaction that commits late is never skipped.
//!
//! An event that has to wait, fails or loses its worker leaves its chunk and is scheduled
//! (`store::scheduled`). The tables call chunks `parcels`.

use std::sync::Arc;

use sekali_db::error::{DbError, Error, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, ValueRows};
use sekali_db::{Conn, Value, from_row};

use super::share::QueueHead;

mod table;

pub(super) use table::{ChunkTable, OF_EVENTS, OF_MESSAGES};

/// A chunk whose lease is absent or expired.
#[derive(Clone, Debug)]
pub(super) struct FreeChunk {
    pub(super) id: i64,
    pub(super) source: Arc<str>,
    /// The sequence numbers of the chunk's events.
    pub(super) seqs: Vec<i64>,
    /// The total size of the events' bodies.
    pub(super) bytes: i64,
    /// When the first event arrived, in milliseconds UTC.
    pub(super) received_at: i64,
    /// Whether another worker leased the chunk and let the lease expire.
    pub(super) is_expired: bool,
}

/// The unfinished events of a leased chunk.
#[derive(Clone, Debug)]
pub(crate) struct ChunkRemainder {
    id: i64,
    /// The token of the chunk's lease.
    token: String,
    /// The text for the column `seqs`.
    seqs: String,
    /// The number of unfinished events. At 0, the chunk is deleted.
    events: i64,
}

impl ChunkRemainder {
    /// Returns the chunk's id and the token of its lease, if none of its events is left.
    pub(super) fn finished_lease(&self) -> Option<(i64, &str)> {
        (self.events == 0).then_some((self.id, &self.token))
    }

    pub(super) fn new(id: i64, token: &str, seqs: &[i64]) -> Self {
        Self {
            id,
            token: token.to_owned(),
            seqs: format_seqs(seqs),
            events: event_count(seqs),
        }
    }
}

/// A chunk to insert.
pub(super) struct NewChunk<'p> {
    /// The source of the events, or the destination of the messages.
    pub(super) source: &'p str,
    pub(super) seqs: Vec<i64>,
    /// The total size of the bodies.
    pub(super) bytes: i64,
    /// When the first event arrived, or the messages were written, in milliseconds UTC.
    pub(super) received_at_ms: i64,
}

/// A lease's expiry time and token.
#[derive(Clone, Copy)]
pub(super) struct Lease<'l> {
    /// When the lease expires, in milliseconds UTC on the database's clock.
    pub(super) until_ms: i64,
    pub(super) token: &'l str,
}

/// A new chunk with the text for its `seqs` column.
pub(crate) struct EncodedChunk<'p>(pub(super) NewChunk<'p>, String);

impl<'p> EncodedChunk<'p> {
    /// Returns the chunk's source or destination, and its sequence numbers.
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

/// Returns the values with which a chunk is inserted.
fn row<'r>(
    EncodedChunk(chunk, seqs): &'r EncodedChunk<'_>,
    lease: Option<&Lease<'r>>,
) -> [Value<'r>; 7] {
    [
        Value::Text(chunk.source),
        Value::Text(seqs),
        event_count(&chunk.seqs).into(),
        chunk.bytes.into(),
        chunk.received_at_ms.into(),
        lease.map(|lease| lease.until_ms).into(),
        lease.map(|lease| lease.token).into(),
    ]
}

impl ChunkTable {
    /// Builds the insert for chunks that any worker may claim.
    pub(super) fn queue<'p>(&'static self, chunks: &'p [EncodedChunk<'_>]) -> BulkWrite<'p> {
        let mut rows = ValueRows::with_capacity(7, chunks.len());
        for chunk in chunks {
            rows.push(row(chunk, None));
        }
        BulkWrite::insert(&self.insert, rows)
    }

    /// Runs the writes in `before`, and inserts a chunk that is already leased, in one round trip.
    ///
    /// Returns the row count of each write, and the id of the chunk.
    pub(super) async fn queue_leased(
        &'static self,
        conn: &mut Conn<'_>,
        before: &[BulkWrite<'_>],
        chunk: &EncodedChunk<'_>,
        lease: &Lease<'_>,
    ) -> Result<(Vec<u64>, Option<i64>), DbError> {
        let mut rows = ValueRows::with_capacity(7, 1);
        rows.push(row(chunk, Some(lease)));
        conn.insert_after(before, &self.insert, rows).await
    }

    /// Locks the oldest free chunks of each `(source, lowest id, limit)`.
    /// Returns each chunk with its source's index.
    ///
    /// Chunks that another claim has locked are skipped, so claims do not wait for each other.
    pub(super) async fn lock_free<'s>(
        &'static self,
        conn: &mut Conn<'_>,
        sources: impl ExactSizeIterator<Item = (&'s Arc<str>, i64, i64)>,
        now_ms: i64,
    ) -> Result<Vec<(usize, FreeChunk)>> {
        let mut rows = ValueRows::with_capacity(4, sources.len());
        let mut names = Vec::with_capacity(sources.len());
        for (source, lowest_id, limit) in sources {
            names.push(source);
            rows.push([
                Value::Text(source),
                lowest_id.into(),
                now_ms.into(),
                limit.into(),
            ]);
        }

        let found = conn.select_all(&self.lock_free, &rows, |index, row| {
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

    /// Builds the update that leases chunks. This transaction must have locked them.
    pub(super) fn lease<'l>(
        &'static self,
        chunks: &[&FreeChunk],
        lease: &Lease<'l>,
    ) -> BulkWrite<'l> {
        let mut rows = ValueRows::with_capacity(3, chunks.len());
        for chunk in chunks {
            let token = Value::Text(lease.token);
            rows.push([chunk.id.into(), lease.until_ms.into(), token]);
        }
        BulkWrite::update(&self.lease, rows)
    }

    /// Moves the first `count` events of a locked chunk into a new leased chunk.
    /// Returns the new chunk's id and events.
    ///
    /// The other events stay in the old chunk, which is still free and keeps its place in the
    /// queue.
    ///
    /// Example: a chunk has the events 1 to 100, and a claim may take 30. The claim leases a new
    /// chunk with 1 to 30, and the next claim finds 31 to 100 in the old one.
    pub(super) async fn split(
        &'static self,
        conn: &mut Conn<'_>,
        chunk: &FreeChunk,
        count: usize,
        lease: &Lease<'_>,
    ) -> Result<(i64, Vec<i64>)> {
        const STEP: &str = "split a queue chunk";
        let (taken, rest) = chunk.seqs.split_at(count);
        // An estimate. Individual sizes are unknown here, and the value only limits the size of the
        // next claim.
        let taken_bytes = chunk.bytes / event_count(&chunk.seqs).max(1) * event_count(taken);

        let rest_text = format_seqs(rest);
        let mut rest_row = ValueRows::with_capacity(4, 1);
        rest_row.push([
            chunk.id.into(),
            Value::Text(&rest_text),
            event_count(rest).into(),
            (chunk.bytes - taken_bytes).into(),
        ]);
        let shrink_old_chunk = [BulkWrite::update(&self.shrink_free, rest_row)];

        let new_chunk = EncodedChunk::from(NewChunk {
            source: &chunk.source,
            seqs: taken.to_vec(),
            bytes: taken_bytes,
            received_at_ms: chunk.received_at,
        });
        let (_, id) = self
            .queue_leased(conn, &shrink_old_chunk, &new_chunk, lease)
            .await
            .step(STEP)?;
        let id = id.ok_or(Error::LostLease { seq: taken[0] })?;
        Ok((id, taken.to_vec()))
    }

    /// Builds two writes: an update that shrinks leased chunks to their unfinished events, and a
    /// delete for the empty chunks.
    ///
    /// The leases are extended to `until_ms`, or released if it is `None`. Both writes check the
    /// lease's token. So if their row counts add up to less than `remainders.len()`, another worker
    /// has taken over a chunk.
    pub(super) fn shrink_or_delete<'l>(
        &'static self,
        remainders: &'l [ChunkRemainder],
        until_ms: Option<i64>,
    ) -> [BulkWrite<'l>; 2] {
        let mut to_shrink = ValueRows::with_capacity(6, 0);
        let mut to_delete = ValueRows::with_capacity(2, 0);
        for remainder in remainders {
            let id = remainder.id.into();
            let token = Value::Text(&remainder.token);
            if remainder.events == 0 {
                to_delete.push([id, token]);
                continue;
            }

            let is_released = until_ms.is_none();
            let new_token = if is_released {
                None
            } else {
                Some(&*remainder.token)
            };
            to_shrink.push([
                id,
                token,
                Value::Text(&remainder.seqs),
                remainder.events.into(),
                until_ms.into(),
                new_token.into(),
            ]);
        }

        [
            BulkWrite::update(&self.shrink_leased, to_shrink),
            BulkWrite::delete(&self.delete_leased, to_delete),
        ]
    }

    /// Builds the update that extends the leases on the chunks with these ids.
    pub(super) fn renew<'l>(
        &'static self,
        chunk_ids: impl Iterator<Item = i64>,
        lease: &Lease<'l>,
    ) -> BulkWrite<'l> {
        let mut rows = ValueRows::with_capacity(3, 0);
        for id in chunk_ids {
            rows.push([id.into(), Value::Text(lease.token), lease.until_ms.into()]);
        }
        BulkWrite::update(&self.renew, rows)
    }

    /// Builds the delete for chunks that this transaction has locked.
    pub(super) fn delete(&'static self, chunks: &[&FreeChunk]) -> BulkWrite<'static> {
        let ids = chunks.iter().map(|chunk| chunk.id);
        BulkWrite::delete(&self.delete_locked, ids.collect())
    }

    /// Ends all leases on chunks now. Returns how many there were.
    pub(super) async fn expire(&'static self, conn: &mut Conn<'_>, now_ms: i64) -> Result<u64> {
        conn.execute(self.expire, &[now_ms.into(), now_ms.into()])
            .await
            .step("expire leases")
    }

    /// Returns each source's lowest and highest chunk id, searching from its queue head.
    pub(super) async fn bounds(
        &'static self,
        conn: &mut Conn<'_>,
        heads: &[(Arc<str>, QueueHead)],
    ) -> Result<Vec<Option<(i64, i64)>>> {
        let mut rows = ValueRows::with_capacity(2, heads.len());
        for (source, head) in heads {
            rows.push([Value::Text(source), head.chunk_id.into()]);
        }
        conn.select_all(&self.bounds, &rows, |_, row| {
            Ok(row.get::<Option<i64>>("first_id")?.zip(row.get("last_id")?))
        })
        .await
        .step("find the start of the queue")
    }
}

const NEWEST: &str = "select seqs from webhook_parcels where source = ? order by id desc limit ?";
// Sources are visited one by one, because not every database can scan the chunks of all sources in
// id order.
const NEXT_SOURCE: &str = "select min(source) from webhook_parcels where source > ?";

/// Lists the events in the newest chunks of one source, or of all sources.
///
/// Returns at least `min_len` events, if that many are queued.
pub(super) async fn newest(
    conn: &mut Conn<'_>,
    source: Option<&str>,
    min_len: usize,
) -> Result<Vec<i64>> {
    const STEP: &str = "read queue chunks";
    let limit = i64::try_from(min_len).unwrap_or(i64::MAX);
    let mut next_source = match source {
        Some(source) => Some(source.to_owned()),
        None => source_after(conn, "").await.step(STEP)?,
    };

    let mut found = Vec::new();
    while let Some(name) = next_source
        && found.len() < min_len
    {
        let values = [Value::Text(&name), limit.into()];
        let seqs = conn.query(NEWEST, &values, |row| {
            Ok(parse_seqs(&row.get::<String>("seqs")?))
        });
        found.extend(seqs.await.step(STEP)?.concat());

        next_source = match source {
            Some(_) => None,
            None => source_after(conn, &name).await.step(STEP)?,
        };
    }
    Ok(found)
}

/// Returns the first source that sorts after `name` and has a chunk.
async fn source_after(conn: &mut Conn<'_>, name: &str) -> Result<Option<String>, DbError> {
    let values = [Value::Text(name)];
    let next = conn.query_value::<Option<String>>(NEXT_SOURCE, &values);
    Ok(next.await?.flatten())
}

fn event_count(seqs: &[i64]) -> i64 {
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
