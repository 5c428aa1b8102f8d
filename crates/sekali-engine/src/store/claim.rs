//! Claiming: a worker leases due events, a fair share per source.
//!
//! A claim writes the lease on the chunk's row, or on the event's row if the event is scheduled. It
//! commits before anything is applied, so an event that crashes the process still uses up an
//! attempt. The claimed events are read afterwards, in a separate transaction that can be retried
//! ([`super::leases`]).
//!
//! Leases and due times use the database's clock, so nodes whose own clocks differ still agree on
//! when a lease ends.
//!
//! The relay claims messages with the same code. For messages, read "destination" for "source".

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};

use super::chunks::{FreeChunk, Lease};
use super::leases::{LeaseDeadline, Leases, QueuePlace};
use super::low_priority::LOW_PRIORITY_MS;
use super::queue::{EVENTS, MESSAGES, QueueTables};
use super::scheduled::ScheduledRow;
use super::share::{FairShare, QueueHead};
use super::timeout::WORKER_TIMEOUT;

/// Leases due events or messages.
pub(crate) struct ClaimDueWork {
    pub(crate) queue: &'static QueueTables,
    /// The sources, in the order in which they are served.
    pub(crate) shares: Vec<FairShare>,
    /// The claim takes nothing more once it has this many events.
    pub(crate) max_len: usize,
    /// The claim takes nothing more once the bodies reach this size.
    pub(crate) max_bytes: i64,
    pub(crate) lease_ms: i64,
    /// The token of all leases of this claim.
    pub(crate) token: String,
}

impl Transaction for ClaimDueWork {
    type Output = Leases;
    const STEP: &'static str = "claim events";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    fn runs_only_own_statements(&self) -> bool {
        true
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Leases> {
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let claimable = self.lock_claimable(conn, now_ms).await?;
        let selection = self.select(&claimable);
        let chunks = self
            .write_leases(conn, &claimable, &selection, now_ms)
            .await?;

        let claimable_count: usize = claimable.iter().map(ClaimableRows::row_count).sum();
        // A chunk that was split is still in the queue, so it does not count as taken.
        let taken_count = selection.scheduled.len() + selection.whole_chunks.len();

        Ok(Leases {
            queue_places: self.queue_places(&claimable),
            claimed_at_ms: now_ms,
            token: self.token.clone(),
            chunks,
            arrivals: selection
                .whole_chunks
                .iter()
                .map(|chunk| (chunk.id, chunk.received_at))
                .collect(),
            deadline: LeaseDeadline::default(),
            is_takeover: selection.is_takeover,
            has_more_work: claimable_count > taken_count,
            backlogged_sources: selection.backlogged_sources,
            waiting_deliveries: HashMap::new(),
            answered: Arc::default(),
            scheduled: selection.scheduled,
        })
    }
}

/// The rows of one source that a claim has locked, and may lease.
#[derive(Default)]
struct ClaimableRows {
    scheduled: Vec<ScheduledRow>,
    chunks: Vec<FreeChunk>,
    /// Whether the source also has rows of low priority, which this claim leaves for a later one.
    has_rows_for_later: bool,
}

impl ClaimableRows {
    /// Adds the rows of low priority if the source has no others.
    ///
    /// They never fill up a claim, because a claim's messages are sent oldest first.
    fn add_low_priority(&mut self, rows: Vec<ScheduledRow>) {
        if self.row_count() == 0 {
            self.scheduled = rows;
        } else {
            self.has_rows_for_later = !rows.is_empty();
        }
    }

    fn row_count(&self) -> usize {
        self.scheduled.len() + self.chunks.len()
    }

    /// Returns whether the source may have more rows than these, as when a query hit its limit.
    fn may_have_more(&self, share: &FairShare) -> bool {
        let is_full = |len: usize, limit: i64| i64::try_from(len).is_ok_and(|len| len >= limit);
        self.has_rows_for_later
            || is_full(self.chunks.len(), share.chunk_limit())
            || is_full(self.scheduled.len(), share.limit())
    }
}

/// The claimable rows that a claim leases.
#[derive(Default)]
struct ClaimSelection<'c> {
    /// The `seq` of each scheduled event.
    scheduled: Vec<i64>,
    whole_chunks: Vec<&'c FreeChunk>,
    /// Chunks to split, each with the number of events to take.
    splits: Vec<(&'c FreeChunk, usize)>,
    /// The number of selected events.
    len: usize,
    /// The size of their bodies. A chunk that is split counts in full.
    bytes: i64,
    /// Whether the selection is one event whose previous lease expired.
    is_takeover: bool,
    /// The sources that have, or may have, more work than was selected.
    backlogged_sources: Vec<Arc<str>>,
}

impl ClaimDueWork {
    /// Locks the due scheduled events and the free chunks.
    /// Returns one entry for each of `self.shares`.
    async fn lock_claimable(&self, conn: &mut Conn<'_>, now_ms: i64) -> Result<Vec<ClaimableRows>> {
        let QueueTables {
            chunks, scheduled, ..
        } = self.queue;
        let mut claimable: Vec<ClaimableRows> = self
            .shares
            .iter()
            .map(|_| ClaimableRows::default())
            .collect();

        let mut low_priority = Vec::from_iter(self.shares.iter().map(|_| Vec::new()));
        let due = scheduled.lock_due(conn, &self.shares, now_ms, self.queue.has_low_priority);
        for (index, row) in due.await? {
            if row.due_at_ms == LOW_PRIORITY_MS {
                low_priority[index].push(row);
            } else {
                claimable[index].scheduled.push(row);
            }
        }

        let sources = self
            .shares
            .iter()
            .map(|share| (&share.source, share.from.chunk_id, share.chunk_limit()));
        for (index, chunk) in chunks.lock_free(conn, sources, now_ms).await? {
            claimable[index].chunks.push(chunk);
        }

        for (rows, low_priority) in claimable.iter_mut().zip(low_priority) {
            rows.add_low_priority(low_priority);
        }
        Ok(claimable)
    }

    /// Chooses the rows to lease. Divides the claim evenly among the sources that have work, then
    /// fills any remaining capacity.
    ///
    /// Example: the claim may take 10 events, and so may each source. `a` has 20 scheduled events
    /// and `b` has 2. The first pass takes 5 of `a` and both of `b`. The second takes 3 more of
    /// `a`, which is then reported as backlogged.
    fn select<'c>(&self, claimable: &'c [ClaimableRows]) -> ClaimSelection<'c> {
        // An event whose worker died is claimed alone. It may have caused the crash, and another
        // crash must not use up the attempts of other events.
        let mut all_scheduled = claimable.iter().flat_map(|rows| &rows.scheduled);
        if let Some(expired) = all_scheduled.find(|row| row.is_expired) {
            return ClaimSelection {
                scheduled: vec![expired.seq],
                is_takeover: true,
                ..ClaimSelection::default()
            };
        }

        let sources_with_work = claimable.iter().filter(|rows| rows.row_count() > 0).count();
        let even_share = self.max_len.div_ceil(sources_with_work.max(1));

        let mut selection = ClaimSelection::default();
        let mut cursors: Vec<ClaimCursor<'c>> = claimable.iter().map(ClaimCursor::new).collect();
        for limit_of_pass in [even_share, self.max_len] {
            for (cursor, share) in cursors.iter_mut().zip(&self.shares) {
                let limit = limit_of_pass.min(share.max_len);
                while cursor.taken < limit && self.has_room(&selection) {
                    let took_any = cursor.take_next(&mut selection, limit);
                    if !took_any {
                        break;
                    }
                }
            }
        }

        for ((cursor, rows), share) in cursors.iter().zip(claimable).zip(&self.shares) {
            if cursor.has_more() || rows.may_have_more(share) {
                selection.backlogged_sources.push(share.source.clone());
            }
        }
        selection
    }

    /// Returns whether the claim may take more. An empty claim always may, whatever the limits are.
    fn has_room(&self, selection: &ClaimSelection<'_>) -> bool {
        selection.len == 0 || (selection.len < self.max_len && selection.bytes < self.max_bytes)
    }

    /// Leases the selected rows, and breaks up the chunks whose lease expired.
    /// Returns the id and events of each leased chunk.
    async fn write_leases(
        &self,
        conn: &mut Conn<'_>,
        claimable: &[ClaimableRows],
        selection: &ClaimSelection<'_>,
        now_ms: i64,
    ) -> Result<Vec<(i64, Vec<i64>)>> {
        let QueueTables {
            chunks, scheduled, ..
        } = self.queue;
        let lease = Lease {
            until_ms: now_ms.saturating_add(self.lease_ms),
            token: &self.token,
        };

        // A chunk whose lease expired is not leased again, because any of its events may have
        // crashed the worker. The chunk is deleted and its events are scheduled, so that later
        // claims take them one at a time.
        //
        // Example: a worker leases a chunk with the events 1, 2 and 3, and event 2 crashes the
        // process. Each of the three loses one attempt. Then 1 and 3 are applied, and only 2 uses
        // up its other attempts.
        let expired_chunks: Vec<&FreeChunk> = claimable
            .iter()
            .flat_map(|rows| &rows.chunks)
            .filter(|chunk| chunk.is_expired)
            .collect();
        let changes = [
            scheduled.schedule_expired(&expired_chunks, now_ms),
            chunks.delete(&expired_chunks),
            scheduled.lease_locked(selection.scheduled.iter().map(|seq| (*seq, lease))),
            chunks.lease(&selection.whole_chunks, &lease),
        ];
        conn.change_all(&changes).await.step(Self::STEP)?;

        let mut leased_chunks: Vec<(i64, Vec<i64>)> = selection
            .whole_chunks
            .iter()
            .map(|chunk| (chunk.id, chunk.seqs.clone()))
            .collect();
        for (chunk, count) in &selection.splits {
            leased_chunks.push(chunks.split(conn, chunk, *count, &lease).await?);
        }
        Ok(leased_chunks)
    }

    /// Returns the source and due time that each scheduled event had before the claim, by `seq`.
    fn queue_places(&self, claimable: &[ClaimableRows]) -> HashMap<i64, QueuePlace> {
        let places = claimable
            .iter()
            .zip(&self.shares)
            .flat_map(|(rows, share)| {
                rows.scheduled.iter().map(|row| {
                    let place = QueuePlace {
                        source: share.source.clone(),
                        due_at_ms: row.due_at_ms,
                    };
                    (row.seq, place)
                })
            });
        places.collect()
    }
}

/// A claim's progress through the claimable rows of one source.
struct ClaimCursor<'c> {
    scheduled: std::slice::Iter<'c, ScheduledRow>,
    chunks: std::iter::Peekable<std::slice::Iter<'c, FreeChunk>>,
    /// The number of events that the claim has selected from this source.
    taken: usize,
    /// Whether the claim has selected the first part of the next chunk.
    has_split: bool,
}

impl<'c> ClaimCursor<'c> {
    fn new(rows: &'c ClaimableRows) -> Self {
        Self {
            scheduled: rows.scheduled.iter(),
            chunks: rows.chunks.iter().peekable(),
            taken: 0,
            has_split: false,
        }
    }

    fn has_more(&self) -> bool {
        self.scheduled.len() + self.chunks.len() > 0
    }

    /// Selects the next scheduled event, or else the next chunk.
    /// Returns `false` if nothing is left that fits within `limit`.
    ///
    /// A chunk that is too large is split only if the source would otherwise get nothing.
    fn take_next(&mut self, selection: &mut ClaimSelection<'c>, limit: usize) -> bool {
        // The second pass has a higher limit, in which the chunk may fit.
        // Taking it whole would lease its first events twice.
        if self.has_split {
            return false;
        }

        if let Some(scheduled) = self.scheduled.next() {
            selection.scheduled.push(scheduled.seq);
            self.count(selection, 1, scheduled.bytes);
            return true;
        }

        // Skip expired chunks, which `write_leases` breaks up.
        while self.chunks.next_if(|chunk| chunk.is_expired).is_some() {}

        let room = limit - self.taken;
        if let Some(chunk) = self.chunks.next_if(|chunk| chunk.seqs.len() <= room) {
            selection.whole_chunks.push(chunk);
            self.count(selection, chunk.seqs.len(), chunk.bytes);
            return true;
        }

        // The cursor stays on a chunk that is split, so `has_more` reports the rest of that chunk.
        if let Some(&chunk) = self.chunks.peek()
            && self.taken == 0
        {
            selection.splits.push((chunk, room));
            self.has_split = true;
            self.count(selection, room, chunk.bytes);
            return true;
        }
        false
    }

    /// Counts selected events against the limits of the claim and of the source.
    fn count(&mut self, selection: &mut ClaimSelection<'c>, events: usize, bytes: i64) {
        selection.bytes += bytes;
        selection.len += events;
        self.taken += events;
    }
}

/// Releases the leases on events or messages that were not processed.
/// They keep their place in the queue.
pub(crate) struct ReleaseLeases {
    pub(crate) queue: &'static QueueTables,
    pub(crate) leases: Leases,
}

impl Transaction for ReleaseLeases {
    type Output = ();
    const STEP: &'static str = "release leases";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let remainders = self.leases.remainders();
        let [shrink_chunks, delete_chunks] = self.queue.chunks.shrink_or_delete(&remainders, None);

        let due_times = self.due_times(conn, now_ms).await?;
        let release_scheduled = self.queue.scheduled.release(&due_times, &self.leases.token);

        conn.change_all(&[shrink_chunks, delete_chunks, release_scheduled])
            .await
            .step(Self::STEP)
            .map(drop)
    }
}

impl ReleaseLeases {
    /// Returns the `seq` of each scheduled row, with its new due time in milliseconds UTC.
    ///
    /// A row cannot simply get its old time back. A node's low-water mark may have passed that time
    /// meanwhile, and the node's claims would then miss the row. But no mark passes a row that is
    /// still due. So the released row gets the time of the source's next due row, which stays
    /// locked until the commit. If there is no such row, the released row is due now.
    ///
    /// Example: event 7 was due at 10:00:00, and event 9 is still due at 10:00:05. Event 7 becomes
    /// due at 10:00:05 too. It still runs first, because rows with the same due time are claimed in
    /// the order of `seq`.
    ///
    /// A row of low priority stays one. No mark applies to those.
    async fn due_times(&self, conn: &mut Conn<'_>, now_ms: i64) -> Result<Vec<(i64, i64)>> {
        let Leases {
            scheduled,
            queue_places,
            ..
        } = &self.leases;

        let mut earliest_by_source = BTreeMap::<&Arc<str>, i64>::new();
        let places = scheduled.iter().filter_map(|seq| queue_places.get(seq));
        for place in places.filter(|place| place.due_at_ms != LOW_PRIORITY_MS) {
            let earliest_ms = earliest_by_source
                .entry(&place.source)
                .or_insert(place.due_at_ms);
            *earliest_ms = place.due_at_ms.min(*earliest_ms);
        }

        // Lock each source's first due row at or after the earliest released one.
        let shares: Vec<FairShare> = earliest_by_source
            .into_iter()
            .map(|(source, earliest_ms)| FairShare {
                source: source.clone(),
                max_len: 1,
                from: QueueHead {
                    chunk_id: 0,
                    due_at_ms: earliest_ms,
                },
            })
            .collect();
        let next_rows = self
            .queue
            .scheduled
            .lock_due(conn, &shares, now_ms, false)
            .await?;
        let next_due_by_source: HashMap<&Arc<str>, i64> = next_rows
            .iter()
            .map(|(index, row)| (&shares[*index].source, row.due_at_ms))
            .collect();

        let new_due_at_ms = |seq: &i64| {
            if self.leases.has_low_priority(*seq) {
                LOW_PRIORITY_MS
            } else if let Some(place) = queue_places.get(seq)
                && let Some(next_due_ms) = next_due_by_source.get(&place.source)
            {
                place.due_at_ms.max(*next_due_ms)
            } else {
                now_ms
            }
        };
        Ok(scheduled
            .iter()
            .map(|seq| (*seq, new_due_at_ms(seq)))
            .collect())
    }
}

/// Renews the leases on work in progress. Skips those that another worker took over.
pub(crate) struct RenewLeases {
    pub(crate) queue: &'static QueueTables,
    pub(crate) leases: Leases,
    pub(crate) lease_ms: i64,
}

impl Transaction for RenewLeases {
    type Output = ();
    const STEP: &'static str = "renew leases";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let lease = Lease {
            until_ms: now_ms.saturating_add(self.lease_ms),
            token: &self.leases.token,
        };
        let chunk_ids = self.leases.chunks.iter().map(|(id, _)| *id);
        let changes = [
            self.queue.chunks.renew(chunk_ids, &lease),
            self.queue.scheduled.renew(&self.leases.scheduled, &lease),
        ];
        conn.change_all(&changes).await.step(Self::STEP).map(drop)
    }
}

/// Finds where the queue of each source begins and ends.
pub(crate) struct ReadQueueBounds {
    pub(crate) queue: &'static QueueTables,
    /// The sources, each with the low-water mark at which the search starts.
    pub(crate) from: Vec<(Arc<str>, QueueHead)>,
}

/// The bounds of the source queues at one moment.
#[derive(Debug, Default)]
pub(crate) struct QueueBounds {
    /// Each source's lowest and highest chunk id.
    pub(crate) chunks: Vec<Option<(i64, i64)>>,
    /// Each source's earliest due time in milliseconds UTC, if a scheduled event is due.
    pub(crate) due_at_ms: Vec<Option<i64>>,
    /// When the bounds were read, in milliseconds UTC on the database's clock.
    pub(crate) now_ms: i64,
    /// The transaction ids `(oldest, next)`, if the database reports them. Transactions below
    /// `oldest` ended before this read. Transactions that began before this read ended are below
    /// `next`.
    pub(crate) open_transactions: Option<(i64, i64)>,
}

impl Transaction for ReadQueueBounds {
    type Output = QueueBounds;
    const STEP: &'static str = "find the start of the queue";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<QueueBounds> {
        // The order matters for `QueueBounds::open_transactions`: `oldest` is read before the
        // bounds, and `next` after them.
        let oldest = conn.oldest_transaction().await.step(Self::STEP)?;
        let now = conn.now_ms().await.step(Self::STEP)?;
        let chunks = self.queue.chunks.bounds(conn, &self.from).await?;
        let due_at = self
            .queue
            .scheduled
            .first_due(conn, &self.from, now)
            .await?;
        let next = conn.next_transaction().await.step(Self::STEP)?;

        Ok(QueueBounds {
            chunks,
            due_at_ms: due_at,
            now_ms: now,
            open_transactions: oldest.zip(next),
        })
    }
}

/// Ends all leases on events and messages now. Returns how many there were.
///
/// This is for a process that starts on SQLite.
/// It is the only process that serves the file, so no lease can still be in use.
pub(crate) async fn expire_all_leases(conn: &mut Conn<'_>) -> Result<u64> {
    let now_ms = conn.now_ms().await.step("expire leases")?;
    let mut expired = 0;
    for queue in [&EVENTS, &MESSAGES] {
        expired += queue.chunks.expire(conn, now_ms).await?;
        expired += queue.scheduled.expire(conn, now_ms).await?;
    }
    Ok(expired)
}

#[cfg(test)]
mod tests {
    use sekali_db::{Database, Store, StoreSettings};
    use tokio::sync::Notify;

    use super::*;

    /// Gives each source one chunk with this many events, and returns the events that a claim of up
    /// to `max_len` selects.
    fn selected_events(chunk_lens: &[i64], max_len: usize) -> Vec<i64> {
        let mut shares = Vec::new();
        let mut claimable = Vec::new();
        for (id, len) in (1..).zip(chunk_lens) {
            let source: Arc<str> = format!("source-{id}").into();
            shares.push(FairShare {
                source: source.clone(),
                max_len,
                from: QueueHead::default(),
            });
            let chunk = FreeChunk {
                id,
                source,
                seqs: (id * 100..id * 100 + len).collect(),
                bytes: 0,
                received_at: 0,
                is_expired: false,
            };
            claimable.push(ClaimableRows {
                chunks: vec![chunk],
                ..ClaimableRows::default()
            });
        }
        let claim = ClaimDueWork {
            queue: &EVENTS,
            shares,
            max_len,
            max_bytes: i64::MAX,
            lease_ms: 0,
            token: String::new(),
        };

        let selection = claim.select(&claimable);
        let whole = selection.whole_chunks.iter().flat_map(|chunk| &chunk.seqs);
        let parts = selection
            .splits
            .iter()
            .flat_map(|(chunk, len)| &chunk.seqs[..*len]);
        let mut events: Vec<i64> = whole.chain(parts).copied().collect();
        events.sort_unstable();
        events
    }

    #[test]
    fn a_chunk_that_is_split_is_not_also_taken_whole() {
        // The first pass takes 4 of the 6 events. The second has room for 8 more.
        assert_eq!(
            selected_events(&[6, 1, 1], 12),
            [100, 101, 102, 103, 200, 300]
        );
    }

    /// A transaction that gets an id and stays open until `may_end` is notified.
    #[derive(Clone, Default)]
    struct OpenTransaction {
        began: Arc<Notify>,
        may_end: Arc<Notify>,
    }

    impl Transaction for OpenTransaction {
        type Output = i64;
        const STEP: &'static str = "stay";

        async fn run(&self, conn: &mut Conn<'_>) -> Result<i64> {
            const CURRENT_ID: &str = "select pg_current_xact_id()::text::bigint";
            let id = conn.query_value::<i64>(CURRENT_ID, &[]).await;
            self.began.notify_one();
            self.may_end.notified().await;
            Ok(id.step(Self::STEP)?.unwrap_or_default())
        }
    }

    #[tokio::test]
    #[ignore = "needs PostgreSQL"]
    async fn bounds_include_the_newest_open_transaction_on_postgres() {
        let url = sekali_testkit::postgres::server().database();
        let mut settings = StoreSettings::serving(Database::parse(&url).unwrap());
        settings.allow_unsafe_durability = true;
        let store = Store::open(settings).await.unwrap();
        let read_bounds = async || {
            let bounds = store
                .read(ReadQueueBounds {
                    queue: &EVENTS,
                    from: Vec::new(),
                })
                .await;
            bounds.unwrap().open_transactions.unwrap()
        };

        let transaction = OpenTransaction::default();
        let readings = async {
            transaction.began.notified().await;
            let readings = [read_bounds().await, read_bounds().await];
            transaction.may_end.notify_one();
            readings
        };
        let (number, readings) = tokio::join!(store.write(transaction.clone()), readings);
        let number = number.unwrap();
        for (oldest, next) in readings {
            assert!(
                oldest <= number && number < next,
                "{number} is open: {oldest}, {next}"
            );
        }

        let (oldest, _) = read_bounds().await;
        assert!(
            oldest > number,
            "{number} has ended, {oldest} is the oldest"
        );
    }
}
