//! Claiming: a worker leases due events, a fair share per source.
//!
//! A claim writes the lease on the chunk's row, or on the event's row if the event is scheduled. It commits before
//! anything is applied, so an event that crashes the process still uses up an attempt. The claimed events are read
//! afterwards, in a separate transaction that can be retried ([`super::leases`]).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};

use super::chunks::{FreeChunk, Lease};
use super::leases::{LeaseDeadline, Leases, QueuePlace};
use super::queue::{EVENTS, MESSAGES, QueueTables};
use super::scheduled::ScheduledRow;

/// Timeout for a worker's bookkeeping transactions. Much shorter than a lease.
pub(crate) const WORKER_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of chunks that a claim considers per source.
const MAX_CHUNKS: i64 = 64;

/// The limits of a claim for one source.
#[derive(Clone, Debug)]
pub(crate) struct FairShare {
    pub(crate) source: Arc<str>,
    /// Maximum number of events.
    pub(crate) max_len: usize,
    pub(crate) from: QueueHead,
}

/// The low-water mark of a source queue. Claims start here to skip the index entries of finished rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueHead {
    /// No chunk has a lower id.
    pub(crate) chunk: i64,
    /// No scheduled event is due earlier.
    pub(crate) due_at: i64,
}

impl FairShare {
    /// Returns `max_len` as an SQL parameter.
    pub(super) fn limit(&self) -> i64 {
        i64::try_from(self.max_len).unwrap_or(i64::MAX)
    }

    fn chunk_limit(&self) -> i64 {
        self.limit().min(MAX_CHUNKS)
    }
}

/// Leases due events or messages.
pub(crate) struct ClaimDueWork {
    pub(crate) queue: &'static QueueTables,
    /// The sources, in the order in which they are served.
    pub(crate) shares: Vec<FairShare>,
    pub(crate) max_len: usize,
    pub(crate) max_bytes: i64,
    pub(crate) lease_ms: i64,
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
        let now = conn.now_ms().await.step(Self::STEP)?;
        let mut offers: Vec<ClaimableRows> = self
            .shares
            .iter()
            .map(|_| ClaimableRows::default())
            .collect();
        for (index, scheduled) in self
            .queue
            .scheduled
            .lock_due(conn, &self.shares, now)
            .await?
        {
            offers[index].scheduled.push(scheduled);
        }
        let shares = self
            .shares
            .iter()
            .map(|share| (&share.source, share.from.chunk, share.chunk_limit()));
        for (index, chunk) in self.queue.chunks.lock_free(conn, shares, now).await? {
            offers[index].chunks.push(chunk);
        }
        self.take(conn, &offers, now).await
    }
}

/// The claimable rows of one source.
#[derive(Default)]
struct ClaimableRows {
    scheduled: Vec<ScheduledRow>,
    chunks: Vec<FreeChunk>,
}

impl ClaimableRows {
    /// Returns whether a query hit its limit, so that the source may have more.
    fn fills(&self, share: &FairShare) -> bool {
        let is_full = |len: usize, limit: i64| i64::try_from(len).is_ok_and(|len| len >= limit);
        is_full(self.chunks.len(), share.chunk_limit())
            || is_full(self.scheduled.len(), share.limit())
    }
}

/// The rows that a claim selected from the offers.
#[derive(Default)]
struct ClaimSelection<'o> {
    scheduled: Vec<i64>,
    whole: Vec<&'o FreeChunk>,
    /// Chunks to split, each with the number of events to take.
    splits: Vec<(&'o FreeChunk, usize)>,
    len: usize,
    bytes: i64,
    is_takeover: bool,
    waiting: Vec<Arc<str>>,
}

impl ClaimDueWork {
    async fn take(
        &self,
        conn: &mut Conn<'_>,
        offers: &[ClaimableRows],
        now: i64,
    ) -> Result<Leases> {
        let all = || offers.iter().flat_map(|offer| &offer.chunks);
        let expired: Vec<&FreeChunk> = all().filter(|chunk| chunk.is_expired).collect();
        let selection = self.choose(offers);
        let lease = Lease {
            until: now.saturating_add(self.lease_ms),
            token: &self.token,
        };
        let QueueTables {
            chunks, scheduled, ..
        } = self.queue;
        let changes = [
            scheduled.schedule(&expired, now),
            chunks.remove(&expired),
            scheduled.take(selection.scheduled.iter().map(|seq| (*seq, lease))),
            chunks.lease(&selection.whole, &lease),
        ];
        conn.change_all(&changes).await.step(Self::STEP)?;
        let mut taken: Vec<(i64, Vec<i64>)> = selection
            .whole
            .iter()
            .map(|chunk| (chunk.id, chunk.seqs.clone()))
            .collect();
        for (chunk, len) in &selection.splits {
            taken.push(chunks.split(conn, chunk, *len, &lease).await?);
        }
        let offered = offers
            .iter()
            .map(|offer| offer.scheduled.len() + offer.chunks.len());
        let chosen = selection.scheduled.len() + selection.whole.len();
        let places = offers.iter().zip(&self.shares).flat_map(|(offer, share)| {
            offer.scheduled.iter().map(|row| {
                let (source, due_at) = (share.source.clone(), row.due_at);
                (row.seq, QueuePlace { source, due_at })
            })
        });
        Ok(Leases {
            places: places.collect(),
            claimed_at: now,
            token: self.token.clone(),
            chunks: taken,
            arrivals: selection
                .whole
                .iter()
                .map(|chunk| (chunk.id, chunk.received_at))
                .collect(),
            deadline: LeaseDeadline::default(),
            is_takeover: selection.is_takeover,
            is_more: offered.sum::<usize>() > chosen,
            waiting: selection.waiting,
            answers: HashMap::new(),
            answered: Arc::default(),
            scheduled: selection.scheduled,
        })
    }

    /// Divides the claim evenly among the sources that have work, then fills any remaining capacity.
    ///
    /// An event whose worker died is claimed alone. It may have caused the crash, and another crash must not use up the
    /// attempts of other events.
    fn choose<'o>(&self, offers: &'o [ClaimableRows]) -> ClaimSelection<'o> {
        let scheduled = || offers.iter().flat_map(|offer| &offer.scheduled);
        if let Some(expired) = scheduled().find(|scheduled| scheduled.is_expired) {
            return ClaimSelection {
                scheduled: vec![expired.seq],
                is_takeover: true,
                ..ClaimSelection::default()
            };
        }
        let has_any =
            |offer: &&ClaimableRows| !offer.scheduled.is_empty() || !offer.chunks.is_empty();
        let active = offers.iter().filter(has_any).count().max(1);
        let even_share = self.max_len.div_ceil(active);
        let mut selection = ClaimSelection::default();
        let mut cursors: Vec<OfferCursor<'o>> = offers.iter().map(OfferCursor::over).collect();
        for limit in [even_share, self.max_len] {
            for (cursor, share) in cursors.iter_mut().zip(&self.shares) {
                let limit = limit.min(share.max_len);
                while cursor.taken < limit
                    && self.has_room(&selection)
                    && cursor.take(&mut selection, limit)
                {}
            }
        }
        let waiting = cursors
            .iter()
            .zip(offers)
            .zip(&self.shares)
            .filter(|((cursor, offer), share)| cursor.has_more() || offer.fills(share));
        selection.waiting = waiting.map(|(_, share)| share.source.clone()).collect();
        selection
    }

    fn has_room(&self, selection: &ClaimSelection<'_>) -> bool {
        selection.len == 0 || (selection.len < self.max_len && selection.bytes < self.max_bytes)
    }
}

/// A claim's progress through one source's offer.
struct OfferCursor<'o> {
    scheduled: std::slice::Iter<'o, ScheduledRow>,
    chunks: std::iter::Peekable<std::slice::Iter<'o, FreeChunk>>,
    taken: usize,
}

impl<'o> OfferCursor<'o> {
    fn over(offer: &'o ClaimableRows) -> Self {
        Self {
            scheduled: offer.scheduled.iter(),
            chunks: offer.chunks.iter().peekable(),
            taken: 0,
        }
    }

    fn has_more(&self) -> bool {
        self.scheduled.len() + self.chunks.len() > 0
    }

    /// Selects the next scheduled event or chunk, and returns `false` if none fits.
    ///
    /// A chunk that is too large is split only if the source would otherwise get nothing.
    fn take(&mut self, selection: &mut ClaimSelection<'o>, limit: usize) -> bool {
        if let Some(scheduled) = self.scheduled.next() {
            selection.scheduled.push(scheduled.seq);
            selection.bytes += scheduled.bytes;
            selection.len += 1;
            self.taken += 1;
            return true;
        }
        while self.chunks.next_if(|chunk| chunk.is_expired).is_some() {}
        let room = limit - self.taken;
        let (bytes, len) =
            if let Some(chunk) = self.chunks.next_if(|chunk| chunk.seqs.len() <= room) {
                selection.whole.push(chunk);
                (chunk.bytes, chunk.seqs.len())
            } else if let Some(chunk) = self.chunks.peek().filter(|_| self.taken == 0) {
                selection.splits.push((chunk, room));
                (chunk.bytes, room)
            } else {
                return false;
            };
        selection.bytes += bytes;
        selection.len += len;
        self.taken += len;
        true
    }
}

/// Releases the leases on events or messages that were not processed. They keep their place in the queue.
pub(crate) struct ReleaseLeases {
    pub(crate) queue: &'static QueueTables,
    pub(crate) taken: Leases,
}

impl Transaction for ReleaseLeases {
    type Output = ();
    const STEP: &'static str = "release leases";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        let (left, taken) = (self.taken.left(), &self.taken);
        let [kept, done] = self.queue.chunks.keep(&left, None);
        let due = self.due_times(conn, now).await?;
        let scheduled = self.queue.scheduled.release(&due, &taken.token);
        conn.change_all(&[kept, done, scheduled])
            .await
            .step(Self::STEP)
            .map(drop)
    }
}

impl ReleaseLeases {
    /// Returns each scheduled row with its new due time.
    ///
    /// A row cannot simply get its old time back, because a node's low-water mark may have passed it. No mark passes a row
    /// that is still due. So the row gets the time of the next due row, which stays locked until the commit.
    async fn due_times(&self, conn: &mut Conn<'_>, now: i64) -> Result<Vec<(i64, i64)>> {
        let Leases {
            scheduled, places, ..
        } = &self.taken;
        let mut earliest = BTreeMap::<&Arc<str>, i64>::new();
        for place in scheduled.iter().filter_map(|seq| places.get(seq)) {
            let due_at = earliest.entry(&place.source).or_insert(place.due_at);
            *due_at = place.due_at.min(*due_at);
        }
        let shares: Vec<FairShare> = earliest
            .into_iter()
            .map(|(source, due_at)| FairShare {
                source: source.clone(),
                max_len: 1,
                from: QueueHead { chunk: 0, due_at },
            })
            .collect();
        let found = self.queue.scheduled.lock_due(conn, &shares, now).await?;
        let next: HashMap<&Arc<str>, i64> = found
            .iter()
            .map(|(index, row)| (&shares[*index].source, row.due_at))
            .collect();
        let due_at = |seq: &i64| {
            let place = places.get(seq)?;
            Some(place.due_at.max(*next.get(&place.source)?))
        };
        Ok(scheduled
            .iter()
            .map(|seq| (*seq, due_at(seq).unwrap_or(now)))
            .collect())
    }
}

/// Renews the leases on work in progress. Skips those that another worker took over.
pub(crate) struct RenewLeases {
    pub(crate) queue: &'static QueueTables,
    pub(crate) taken: Leases,
    pub(crate) lease_ms: i64,
}

impl Transaction for RenewLeases {
    type Output = ();
    const STEP: &'static str = "renew leases";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        let lease = Lease {
            until: now.saturating_add(self.lease_ms),
            token: &self.taken.token,
        };
        let chunks = self.taken.chunks.iter().map(|(id, _)| *id);
        let changes = [
            self.queue.chunks.renew(chunks, &lease),
            self.queue.scheduled.renew(&self.taken.scheduled, &lease),
        ];
        conn.change_all(&changes).await.step(Self::STEP).map(drop)
    }
}

/// Finds where the queue of each source begins and ends.
pub(crate) struct ReadQueueBounds {
    pub(crate) queue: &'static QueueTables,
    pub(crate) from: Vec<(Arc<str>, QueueHead)>,
}

/// The bounds of the source queues at one moment.
#[derive(Debug, Default)]
pub(crate) struct QueueBounds {
    /// Each source's lowest and highest chunk id.
    pub(crate) chunks: Vec<Option<(i64, i64)>>,
    /// Each source's earliest due time, if a scheduled event is due.
    pub(crate) due_at: Vec<Option<i64>>,
    /// When the bounds were read.
    pub(crate) now: i64,
    /// The transaction ids `(oldest, next)`, if the database reports them. Transactions below `oldest` ended before
    /// this read. Transactions that began before this read ended are below `next`.
    pub(crate) open: Option<(i64, i64)>,
}

impl Transaction for ReadQueueBounds {
    type Output = QueueBounds;
    const STEP: &'static str = "find the start of the queue";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<QueueBounds> {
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
            due_at,
            now,
            open: oldest.zip(next),
        })
    }
}

/// Expires all leases. A process that starts on SQLite is the only one, so no lease can still be in use.
pub(crate) async fn expire_all_leases(conn: &mut Conn<'_>) -> Result<u64> {
    let now = conn.now_ms().await.step("expire leases")?;
    let mut expired = 0;
    for queue in [&EVENTS, &MESSAGES] {
        expired += queue.chunks.expire(conn, now).await?;
        expired += queue.scheduled.expire(conn, now).await?;
    }
    Ok(expired)
}

#[cfg(test)]
mod tests {
    use sekali_db::{Database, Store, StoreSettings};
    use tokio::sync::Notify;

    use super::*;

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
            const OWN: &str = "select pg_current_xact_id()::text::bigint";
            let own = conn.query_value::<i64>(OWN, &[]).await;
            self.began.notify_one();
            self.may_end.notified().await;
            Ok(own.step(Self::STEP)?.unwrap_or_default())
        }
    }

    #[tokio::test]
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
            bounds.unwrap().open.unwrap()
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
