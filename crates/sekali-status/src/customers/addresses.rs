//! An index from an email address to the events whose bodies have it, in any field.
//!
//! It holds hashes, which may collide, so a search checks the bodies that it finds. An entry goes
//! with its body, when that is pruned or erased. A search reads the bodies after the cursor itself.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Delete, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, Store, Transaction};
use sekali_engine::store::row_keys::hash;
use sekali_model::text::matching::addresses_in;

use super::bodies::read_each_body;
use crate::watch::cursor::{WatchBatch, Watcher, follow, read_cursor};

const STEP: &str = "index email addresses";
const CURSOR: &str = "webhook_addresses";
/// The most events of one round.
const BATCH_LEN: i64 = 2_000;
/// How long [`index_addresses`] may take, so that the other watchers have their turn.
const MAX_TIME: Duration = Duration::from_secs(15);
/// Sequence numbers do not commit in order. After this long, a missing one will not come.
const GAP_MS: i64 = 60_000;

static ENTRIES: Insert = Insert::new(
    "webhook_addresses",
    &[("address_hash", Kind::Int), ("seq", Kind::Int)],
    OnConflict::Ignore,
);

/// Deletes the entries of an event.
pub static FORGET_ADDRESSES: Delete = Delete::new("webhook_addresses", "seq = {0}", &[Kind::Int]);

/// Indexes new events for a limited time. Returns how many are left at most.
pub async fn index_addresses(store: &Store) -> Result<i64> {
    let mut watcher = AddressWatcher {
        deadline: Instant::now() + MAX_TIME,
        left: 0,
    };
    follow(store, &mut watcher).await?;
    Ok(watcher.left)
}

struct AddressWatcher {
    deadline: Instant,
    left: i64,
}

/// The hash of an address, and the sequence number of an event that has it.
type AddressEntry = (i64, i64);

impl Watcher for AddressWatcher {
    type Changes = Vec<AddressEntry>;
    const STEP: &'static str = STEP;

    async fn observe(&mut self, store: &Store) -> Result<Option<WatchBatch<Self>>> {
        let (from, seqs, last) = store.read(NextSettled).await?;
        self.left = last - seqs.last().unwrap_or(&from);
        let Some(&to) = seqs.last() else {
            return Ok(None);
        };

        let entries = read_each_body(store, &seqs, |event| {
            let addresses = addresses_in(event.body.as_deref()?);
            let entries = addresses.iter().map(|address| (hash(address), event.seq));
            Some(Vec::from_iter(entries))
        });
        Ok(Some(WatchBatch {
            cursor: CURSOR,
            from,
            to,
            has_more: Instant::now() < self.deadline,
            changes: entries.await?.concat(),
        }))
    }

    async fn save(conn: &mut Conn<'_>, entries: &Self::Changes) -> Result<()> {
        const KEPT: &str = "select seq from webhook_payloads where seq >= ? and seq <= ?";
        let (Some((_, first)), Some((_, last))) = (entries.first(), entries.last()) else {
            return Ok(());
        };

        // A body may have been erased since it was read. Only an erasure that commits during this
        // very transaction, on a database server, leaves a hash behind.
        let range = [(*first).into(), (*last).into()];
        let kept: Vec<i64> = conn.query_column(KEPT, &range).await.step(STEP)?;
        let kept = BTreeSet::from_iter(kept);

        let mut rows = ValueRows::with_capacity(2, entries.len());
        for (hash, seq) in entries.iter().filter(|(_, seq)| kept.contains(seq)) {
            rows.push([(*hash).into(), (*seq).into()]);
        }
        let written = conn.change(BulkWrite::insert(&ENTRIES, rows)).await;
        written.step(STEP).map(drop)
    }
}

/// Lists the events after the cursor, up to the first number that may still commit.
struct NextSettled;

impl Transaction for NextSettled {
    /// The cursor, the events, and the inbox's last sequence number.
    type Output = (i64, Vec<i64>, i64);
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const NEXT: &str =
            "select seq, received_at from webhook_inbox where seq > ? order by seq limit ?";
        const LAST: &str = "select seq from webhook_inbox order by seq desc limit 1";
        let cursor = read_cursor(conn, CURSOR).await.step(STEP)?;
        let last = conn.query_value(LAST, &[]).await.step(STEP)?;
        let settled_ms = conn.now_ms().await.step(STEP)? - GAP_MS;
        let values = [cursor.into(), BATCH_LEN.into()];
        let next = conn.query(NEXT, &values, |row| {
            Ok((row.get::<i64>("seq")?, row.get::<i64>("received_at")?))
        });

        let mut seqs = Vec::new();
        for (seq, received_at) in next.await.step(STEP)? {
            let follows_gap = seq > seqs.last().unwrap_or(&cursor) + 1;
            if follows_gap && received_at > settled_ms && !conn.is_local() {
                break;
            }
            seqs.push(seq);
        }
        Ok((cursor, seqs, last.unwrap_or(0).max(cursor)))
    }
}

/// Lists the newest events that may have an address, which is in lower case.
pub(super) struct WithAddress {
    pub(super) address: String,
    pub(super) limit: i64,
}

impl Transaction for WithAddress {
    /// The events, and the sequence number up to which the index is complete.
    type Output = (Vec<i64>, i64);
    const STEP: &'static str = "look up an email address";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const EVENTS: &str = "select seq from webhook_addresses where address_hash = ? and seq <= ? order by seq desc limit ?";
        let cursor = read_cursor(conn, CURSOR).await.step(STEP)?;
        let values = [hash(&self.address).into(), cursor.into(), self.limit.into()];
        let seqs = conn.query_column(EVENTS, &values).await.step(Self::STEP)?;
        Ok((seqs, cursor))
    }
}
