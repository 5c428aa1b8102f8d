//! Sums up the audit trail.

// The charts count rows of `webhook_deliveries`. So they leave out the rejections of a flood that
// got no row, and events that came without a request, such as imported or reconciled ones.

use std::time::{Duration, Instant};

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, Store, Transaction, Value};

use super::{AUDIT_TABLES, AuditTable, Bucket, HOUR_MS, MinuteCount, Series, Traffic};
use crate::reports::{ReadClock, ReadDepth};
use crate::watch::cursor::{WatchBatch, Watcher, follow, read_cursor};

const STEP: &str = "sum up the traffic";
/// The most ids that one statement sums up.
const BATCH_LEN: i64 = 20_000;

/// Keeps the sums of [`Traffic`] up to date.
#[derive(Debug, Default)]
pub struct TrafficRecorder {
    /// The last id of each audit table, and when it was seen.
    seen: [Option<(i64, Instant)>; 2],
}

impl TrafficRecorder {
    /// Ids do not commit in order. This long after an id became visible, all lower ids have
    /// committed or failed.
    pub const SETTLE_TIME: Duration = Duration::from_secs(10);

    /// Sums up the rows that an earlier call saw, once they have settled.
    /// Returns how many are left.
    pub async fn record(&mut self, store: &Store) -> Result<i64> {
        let mut left = 0;
        for (table, seen) in AUDIT_TABLES.iter().zip(&mut self.seen) {
            let settled = seen
                .take_if(|(_, at)| at.elapsed() >= Self::SETTLE_TIME)
                .map_or(0, |(id, _)| id);
            let mut watcher = TableWatcher {
                table,
                settled,
                table_end: 0,
                read_up_to: 0,
            };
            follow(store, &mut watcher).await?;
            seen.get_or_insert((watcher.table_end, Instant::now()));
            left += watcher.table_end - watcher.read_up_to;
        }
        Ok(left)
    }

    /// Records how many messages wait for each destination now.
    pub async fn record_backlog(&self, store: &Store) -> Result<()> {
        self.sample_backlog(store).await.map(drop)
    }

    /// Does the work of [`Self::record_backlog`], and returns whether any message waits.
    pub async fn sample_backlog(&self, store: &Store) -> Result<bool> {
        let mut depths = store.read(ReadDepth).await?.destinations;
        depths.retain(|_, depth| depth.pending > 0);
        if depths.is_empty() {
            return Ok(false);
        }
        let now = store.read(ReadClock).await?;
        let counts = depths
            .into_iter()
            .map(|(id, depth)| (Series::Backlog, id, Bucket::new(depth.pending, now, now)));
        store.write(AddCounts(counts.collect())).await?;
        Ok(true)
    }
}

/// Sums up one audit table, up to the id `settled`.
struct TableWatcher {
    table: &'static AuditTable,
    settled: i64,
    /// The last id of the table, as the latest round saw it.
    table_end: i64,
    /// The last id that this round has read.
    read_up_to: i64,
}

impl Watcher for TableWatcher {
    type Changes = AddCounts;
    const STEP: &'static str = STEP;

    async fn observe(&mut self, store: &Store) -> Result<Option<WatchBatch<Self>>> {
        let batch = ReadTrafficBatch {
            table: self.table,
            settled: self.settled,
        };
        let (round, table_end) = store.read(batch).await?;
        self.table_end = table_end;
        self.read_up_to = round.to;
        Ok(Some(round).filter(|round| round.to != round.from))
    }

    async fn save(conn: &mut Conn<'_>, counts: &AddCounts) -> Result<()> {
        counts.run(conn).await
    }
}

struct ReadTrafficBatch {
    table: &'static AuditTable,
    settled: i64,
}

impl Transaction for ReadTrafficBatch {
    /// The round, and the last id of the table.
    type Output = (WatchBatch<TableWatcher>, i64);
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let table = self.table;
        let old_cursor = read_cursor(conn, table.name).await.step(STEP)?;
        let (after, table_end) = table.unread(conn, old_cursor).await?;
        let new_cursor = self.settled.min(table_end).clamp(after, after + BATCH_LEN);
        let counts = AddCounts(table.count(conn, after, new_cursor).await?);
        let round = WatchBatch {
            cursor: table.name,
            from: old_cursor,
            to: new_cursor,
            has_more: true,
            changes: counts,
        };
        Ok((round, table_end))
    }
}

/// Adds counts and deletes old buckets.
/// Age is measured from the newest bucket of a series, so a silent source keeps its history.
struct AddCounts(Vec<MinuteCount>);

static BUCKETS: Insert = Insert::new(
    "webhook_traffic",
    &[
        ("series", Kind::Key),
        ("subject", Kind::Key),
        ("span_ms", Kind::Int),
        ("start_at", Kind::Int),
        ("count", Kind::Int),
        ("first_at", Kind::Int),
        ("last_at", Kind::Int),
    ],
    OnConflict::Update {
        key: "series, subject, span_ms, start_at",
        columns: &["count", "first_at", "last_at"],
    },
);

impl Transaction for AddCounts {
    type Output = ();
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const DELETE: &str = "delete from webhook_traffic where series = ? and subject = ? and span_ms = ? and start_at < ?";
        let before = Traffic::stored(conn).await?;
        let mut after = before.clone();
        for (series, subject, bucket) in &self.0 {
            after.add(*series, subject, *bucket);
        }

        let now = conn.now_ms().await.step(STEP)?;
        let mut rows = ValueRows::with_capacity(7, self.0.len());
        for (key @ (series, subject, span_ms), buckets) in &after.series {
            let stored = before.series.get(key);
            let name = [
                series.code().into(),
                Value::Text(subject),
                (*span_ms).into(),
            ];

            let kept_ms = if *span_ms == HOUR_MS {
                8 * 24 * HOUR_MS
            } else {
                2 * HOUR_MS
            };
            let oldest = buckets
                .keys()
                .next_back()
                .map_or(now, |newest| now.min(*newest))
                - kept_ms;
            if stored.is_some_and(|stored| stored.range(..oldest).next().is_some()) {
                conn.execute(DELETE, &[&name[..], &[oldest.into()]].concat())
                    .await
                    .step(STEP)?;
            }

            for (start, bucket) in buckets.range(oldest..) {
                if stored.and_then(|stored| stored.get(start)) != Some(bucket) {
                    rows.push_both(
                        name,
                        [*start, bucket.count, bucket.first_at, bucket.last_at].map(Value::from),
                    );
                }
            }
        }

        conn.change(BulkWrite::insert(&BUCKETS, rows))
            .await
            .step(STEP)
            .map(drop)
    }
}
