//! Parcels: the events that one admission stored for one source, on their straight way to a worker.
//!
//! A parcel is the queue's unit: one narrow row for a whole batch, so that queueing, claiming and finishing cost an event
//! next to nothing and leave next to nothing behind. It is written in the admission's own transaction: whoever sees the
//! parcel can see its events, and no number of a transaction that commits late is ever passed over. What leaves the
//! straight way, because it waits, fails or was left behind by a worker that died, is parked ([`super::scheduled`]).

use std::sync::Arc;

use super::claim::QueueHead;
use crate::db::rows::{BulkWrite, Rows};
use crate::db::{Conn, Value};
use crate::model::error::{DbError, Error, Result, StepContext as _};

mod table;

pub(super) use table::{ChunkTable, OF_EVENTS, OF_MESSAGES};

/// A parcel that is not leased, or not any more.
#[derive(Clone, Debug)]
pub(super) struct FreeChunk {
    pub(super) id: i64,
    pub(super) source: Arc<str>,
    /// The numbers of its events.
    pub(super) seqs: Vec<i64>,
    pub(super) bytes: i64,
    received_at: i64,
    /// Whether the lease of another worker had run out.
    pub(super) is_expired: bool,
}

/// What is left of a parcel that a worker holds.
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
            seqs: text(seqs),
            events: len(seqs),
        }
    }
}

/// What goes into a new parcel.
pub(super) struct NewChunk<'p> {
    pub(super) source: &'p str,
    pub(super) seqs: Vec<i64>,
    pub(super) bytes: i64,
    pub(super) received_at: i64,
}

/// A lease, which ends by itself.
#[derive(Clone, Copy)]
pub(super) struct Lease<'l> {
    pub(super) until: i64,
    pub(super) token: &'l str,
}

/// A new parcel with the text that stands for its events.
pub(crate) struct EncodedChunk<'p>(pub(super) NewChunk<'p>, String);

impl<'p> From<NewChunk<'p>> for EncodedChunk<'p> {
    fn from(chunk: NewChunk<'p>) -> Self {
        let seqs = text(&chunk.seqs);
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
    /// Makes the rows of new parcels that anybody may claim.
    pub(super) fn queue<'p>(&'static self, chunks: &'p [EncodedChunk<'_>]) -> BulkWrite<'p> {
        let mut rows = Rows::with_capacity(7, chunks.len());
        chunks.iter().for_each(|chunk| rows.push(row(chunk, None)));
        BulkWrite::insert(&self.new, rows)
    }

    /// Makes other changes, then writes a leased parcel and returns its id.
    pub(super) async fn queue_leased(
        &'static self,
        conn: &mut Conn<'_>,
        before: &[BulkWrite<'_>],
        chunk: &EncodedChunk<'_>,
        lease: &Lease<'_>,
    ) -> Result<Option<i64>, DbError> {
        let mut rows = Rows::with_capacity(7, 1);
        rows.push(row(chunk, Some(lease)));
        conn.insert_after(before, &self.new, rows).await
    }

    /// Locks the first parcels of sources that nobody holds; a source comes with its lowest id and how many at most.
    pub(super) async fn lock_free<'s>(
        &'static self,
        conn: &mut Conn<'_>,
        sources: impl ExactSizeIterator<Item = (&'s Arc<str>, i64, i64)>,
        now_ms: i64,
    ) -> Result<Vec<(usize, FreeChunk)>> {
        let mut rows = Rows::with_capacity(4, sources.len());
        let mut names = Vec::with_capacity(sources.len());
        for (source, from, most) in sources {
            names.push(source);
            rows.push([Value::Text(source), from.into(), now_ms.into(), most.into()]);
        }
        let found = conn.select_all(&self.free, &rows, |index, row| {
            let chunk = FreeChunk {
                id: row.int(0)?,
                source: names[index].clone(),
                seqs: numbers(&row.text(1)?),
                bytes: row.int(2)?,
                received_at: row.int(3)?,
                is_expired: row.opt_int(4)?.is_some(),
            };
            Ok((index, chunk))
        });
        found.await.step("look for parcels")
    }

    /// Leases parcels that this transaction has locked.
    pub(super) fn lease<'l>(
        &'static self,
        chunks: &[&FreeChunk],
        lease: &Lease<'l>,
    ) -> BulkWrite<'l> {
        let mut rows = Rows::with_capacity(3, chunks.len());
        for chunk in chunks {
            let token = Value::Text(lease.token);
            rows.push([chunk.id.into(), lease.until.into(), token]);
        }
        BulkWrite::update(&self.lease, rows)
    }

    /// Takes the first events out of a parcel that this transaction has locked, and leases them as one of their own.
    pub(super) async fn split(
        &'static self,
        conn: &mut Conn<'_>,
        chunk: &FreeChunk,
        first: usize,
        lease: &Lease<'_>,
    ) -> Result<(i64, Vec<i64>)> {
        const STEP: &str = "split a parcel";
        let (taken, rest) = chunk.seqs.split_at(first);
        // How many bytes each has is not known here, and only bounds the next claim.
        let bytes = chunk.bytes / len(&chunk.seqs).max(1) * len(taken);
        let rest_text = text(rest);
        let mut rows = Rows::with_capacity(4, 1);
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
                &[BulkWrite::update(&self.keep_free, rows)],
                &new,
                lease,
            )
            .await
            .step(STEP)?
            .ok_or(Error::LostLease { seq: taken[0] })?;
        Ok((id, taken.to_vec()))
    }

    /// Writes what is left of parcels under their leases, and removes those of which nothing is; with a time the leases go on
    /// until then, without one the parcels are given back.
    pub(super) fn keep<'l>(
        &'static self,
        left: &'l [ChunkRemainder],
        until: Option<i64>,
    ) -> [BulkWrite<'l>; 2] {
        let (mut kept, mut done) = (Rows::with_capacity(6, 0), Rows::with_capacity(2, 0));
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

    /// Has leases go on until a time.
    pub(super) fn renew<'l>(
        &'static self,
        chunks: impl Iterator<Item = i64>,
        lease: &Lease<'l>,
    ) -> BulkWrite<'l> {
        let mut rows = Rows::with_capacity(3, 0);
        for id in chunks {
            rows.push([id.into(), Value::Text(lease.token), lease.until.into()]);
        }
        BulkWrite::update(&self.renew, rows)
    }

    /// Removes parcels that this transaction has locked.
    pub(super) fn remove(&'static self, chunks: &[&FreeChunk]) -> BulkWrite<'static> {
        let ids = chunks.iter().map(|chunk| chunk.id);
        BulkWrite::delete(&self.remove, ids.collect())
    }

    /// Lets all leases run out.
    pub(super) async fn expire(&'static self, conn: &mut Conn<'_>, now_ms: i64) -> Result<u64> {
        conn.execute(self.expire, &[now_ms.into(), now_ms.into()])
            .await
            .step("take leases over")
    }

    /// Finds the lowest and the highest id of the parcels that each source has from an id on.
    pub(super) async fn ends(
        &'static self,
        conn: &mut Conn<'_>,
        from: &[(Arc<str>, QueueHead)],
    ) -> Result<Vec<Option<(i64, i64)>>> {
        let mut rows = Rows::with_capacity(2, from.len());
        for (source, from) in from {
            rows.push([Value::Text(source), from.chunk.into()]);
        }
        conn.select_all(&self.ends, &rows, |_, row| {
            Ok(row.opt_int(0)?.zip(row.opt_int(1)?))
        })
        .await
        .step("look where the queue begins")
    }
}

const NEWEST: &str = "select seqs from webhook_parcels where source = ? order by id desc limit ?";
// The numbers of all sources together are in no order that every database can follow.
const NEXT_SOURCE: &str = "select min(source) from webhook_parcels where source > ?";

/// Lists events of the newest parcels, of one source or of all; at least `len`, where there are as many.
pub(super) async fn newest(
    conn: &mut Conn<'_>,
    source: Option<&str>,
    len: usize,
) -> Result<Vec<i64>> {
    const STEP: &str = "look into parcels";
    let limit = i64::try_from(len).unwrap_or(i64::MAX);
    let (mut found, mut next) = (Vec::new(), source.map(str::to_owned));
    if source.is_none() {
        next = source_after(conn, "").await.step(STEP)?;
    }
    while let Some(name) = next.filter(|_| found.len() < len) {
        let values = [Value::Text(&name), limit.into()];
        let seqs = conn.fetch(NEWEST, &values, |row| Ok(numbers(&row.text(0)?)));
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
    let next = conn.fetch_one(NEXT_SOURCE, &values, |row| row.opt_text(0));
    Ok(next.await?.flatten())
}

fn len(seqs: &[i64]) -> i64 {
    i64::try_from(seqs.len()).unwrap_or(i64::MAX)
}

/// Writes numbers with commas between them.
fn text(seqs: &[i64]) -> String {
    let seqs: Vec<String> = seqs.iter().map(i64::to_string).collect();
    seqs.join(",")
}

/// Reads numbers with commas between them.
pub(super) fn numbers(text: &str) -> Vec<i64> {
    text.split(',').filter_map(|seq| seq.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_and_read() {
        for seqs in [vec![], vec![7], vec![1, i64::MAX, 3]] {
            assert_eq!(numbers(&text(&seqs)), seqs);
        }
    }
}
