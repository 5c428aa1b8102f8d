//! Claiming: a worker takes due events under a lease, from every source its share.
//!
//! A claim changes nothing but leases: of a parcel its one row, of a parked event the event's. It is committed before
//! anything is applied: an event that kills the process still uses up an attempt. What a claim took is read afterwards,
//! in a transaction of its own that can be run again ([`super::leases`]).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use super::chunks::{FreeChunk, Lease};
use super::leases::{LeaseDeadline, Leases};
use super::queue::{EVENTS, MESSAGES, Queue};
use super::scheduled::ScheduledRow;
use crate::db::{Conn, Transaction};
use crate::model::error::{Result, StepContext as _};

/// How long a worker's own statements may take before the server, or the way to it, is given up: well below a lease.
pub(super) const WORK_WITHIN: Duration = Duration::from_secs(10);
/// Parcels of one source that a claim looks at.
const MAX_CHUNKS: i64 = 64;

/// What a claim may take of one source.
#[derive(Clone, Debug)]
pub(crate) struct FairShare {
    pub(crate) source: Arc<str>,
    /// Events at most.
    pub(crate) max_len: usize,
    /// Where its queue begins.
    pub(crate) from: QueueHead,
}

/// What is known to be gone of a source's queue: an index may still have entries for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueHead {
    /// Parcels below this id.
    pub(crate) chunk: i64,
    /// Parked events that were due before this time.
    pub(crate) due_at: i64,
}

impl FairShare {
    /// Returns how many events at most, for a statement.
    pub(super) fn most(&self) -> i64 {
        i64::try_from(self.max_len).unwrap_or(i64::MAX)
    }

    fn most_chunks(&self) -> i64 {
        self.most().min(MAX_CHUNKS)
    }
}

/// Takes due events under a lease.
pub(crate) struct Claim {
    pub(crate) queue: &'static Queue,
    /// The sources in the order of their turns.
    pub(crate) shares: Vec<FairShare>,
    pub(crate) max_len: usize,
    pub(crate) max_bytes: i64,
    pub(crate) lease_ms: i64,
    pub(crate) token: String,
}

impl Transaction for Claim {
    type Output = Leases;
    const STEP: &'static str = "claim events";

    fn within(&self) -> Duration {
        WORK_WITHIN
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Leases> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        let mut offers: Vec<Offer> = self.shares.iter().map(|_| Offer::default()).collect();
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
            .map(|share| (&share.source, share.from.chunk, share.most_chunks()));
        for (index, chunk) in self.queue.chunks.lock_free(conn, shares, now).await? {
            offers[index].chunks.push(chunk);
        }
        self.take(conn, &offers, now).await
    }
}

/// What one source has to offer.
#[derive(Default)]
struct Offer {
    scheduled: Vec<ScheduledRow>,
    chunks: Vec<FreeChunk>,
}

impl Offer {
    /// Tells whether it is as much as was asked for, so that there may be more behind it.
    fn fills(&self, share: &FairShare) -> bool {
        let is_full = |len: usize, most: i64| i64::try_from(len).is_ok_and(|len| len >= most);
        is_full(self.chunks.len(), share.most_chunks())
            || is_full(self.scheduled.len(), share.most())
    }
}

/// What was chosen of the offers.
#[derive(Default)]
struct Selection<'o> {
    scheduled: Vec<i64>,
    whole: Vec<&'o FreeChunk>,
    /// Parcels of which only the first events are taken.
    parts: Vec<(&'o FreeChunk, usize)>,
    len: usize,
    bytes: i64,
    is_takeover: bool,
    waiting: Vec<Arc<str>>,
}

impl Claim {
    async fn take(&self, conn: &mut Conn<'_>, offers: &[Offer], now: i64) -> Result<Leases> {
        let all = || offers.iter().flat_map(|offer| &offer.chunks);
        let expired: Vec<&FreeChunk> = all().filter(|chunk| chunk.is_expired).collect();
        let choice = self.choose(offers);
        let lease = Lease {
            until: now.saturating_add(self.lease_ms),
            token: &self.token,
        };
        let Queue {
            chunks, scheduled, ..
        } = self.queue;
        let changes = [
            scheduled.schedule(&expired, now),
            chunks.remove(&expired),
            scheduled.take(choice.scheduled.iter().map(|seq| (*seq, lease))),
            chunks.lease(&choice.whole, &lease),
        ];
        conn.change_all(&changes).await.step(Self::STEP)?;
        let mut taken: Vec<(i64, Vec<i64>)> = choice
            .whole
            .iter()
            .map(|chunk| (chunk.id, chunk.seqs.clone()))
            .collect();
        for (chunk, len) in &choice.parts {
            taken.push(chunks.split(conn, chunk, *len, &lease).await?);
        }
        let offered = offers
            .iter()
            .map(|offer| offer.scheduled.len() + offer.chunks.len());
        let chosen = choice.scheduled.len() + choice.whole.len();
        let scheduled = offers.iter().flat_map(|offer| &offer.scheduled);
        Ok(Leases {
            due_at: scheduled
                .map(|scheduled| (scheduled.seq, scheduled.due_at))
                .collect(),
            claimed_at: now,
            token: self.token.clone(),
            chunks: taken,
            deadline: LeaseDeadline::default(),
            is_takeover: choice.is_takeover,
            is_more: offered.sum::<usize>() > chosen,
            waiting: choice.waiting,
            answers: HashMap::new(),
            answered: Arc::default(),
            scheduled: choice.scheduled,
        })
    }

    /// Gives each source with something to offer its part of what the claim takes, and then whatever is left over.
    ///
    /// An event whose worker died is taken alone: it may be what killed that worker, and must not use up the attempts of
    /// others if it does so again.
    fn choose<'o>(&self, offers: &'o [Offer]) -> Selection<'o> {
        let scheduled = || offers.iter().flat_map(|offer| &offer.scheduled);
        if let Some(expired) = scheduled().find(|scheduled| scheduled.is_expired) {
            return Selection {
                scheduled: vec![expired.seq],
                is_takeover: true,
                ..Selection::default()
            };
        }
        let has_any = |offer: &&Offer| !offer.scheduled.is_empty() || !offer.chunks.is_empty();
        let active = offers.iter().filter(has_any).count().max(1);
        let part = self.max_len.div_ceil(active);
        let mut choice = Selection::default();
        let mut walks: Vec<OfferCursor<'o>> = offers.iter().map(OfferCursor::over).collect();
        for most in [part, self.max_len] {
            for (walk, share) in walks.iter_mut().zip(&self.shares) {
                let most = most.min(share.max_len);
                while walk.taken < most && self.has_room(&choice) && walk.take(&mut choice, most) {}
            }
        }
        let waiting = walks
            .iter()
            .zip(offers)
            .zip(&self.shares)
            .filter(|((walk, offer), share)| walk.has_more() || offer.fills(share));
        choice.waiting = waiting.map(|(_, share)| share.source.clone()).collect();
        choice
    }

    fn has_room(&self, choice: &Selection<'_>) -> bool {
        choice.len == 0 || (choice.len < self.max_len && choice.bytes < self.max_bytes)
    }
}

/// How far a claim came with one source's offer.
struct OfferCursor<'o> {
    scheduled: std::slice::Iter<'o, ScheduledRow>,
    chunks: std::iter::Peekable<std::slice::Iter<'o, FreeChunk>>,
    taken: usize,
}

impl<'o> OfferCursor<'o> {
    fn over(offer: &'o Offer) -> Self {
        Self {
            scheduled: offer.scheduled.iter(),
            chunks: offer.chunks.iter().peekable(),
            taken: 0,
        }
    }

    fn has_more(&self) -> bool {
        self.scheduled.len() + self.chunks.len() > 0
    }

    /// Takes the next event or parcel; of a parcel that is too large for the source only a part.
    fn take(&mut self, choice: &mut Selection<'o>, most: usize) -> bool {
        if let Some(scheduled) = self.scheduled.next() {
            choice.scheduled.push(scheduled.seq);
            choice.bytes += scheduled.bytes;
            choice.len += 1;
            self.taken += 1;
            return true;
        }
        while self.chunks.next_if(|chunk| chunk.is_expired).is_some() {}
        let room = most - self.taken;
        let Some(chunk) = self.chunks.next_if(|chunk| chunk.seqs.len() <= room) else {
            let Some(chunk) = self.chunks.peek().filter(|_| self.taken == 0) else {
                return false;
            };
            choice.parts.push((chunk, room));
            choice.bytes += chunk.bytes;
            choice.len += room;
            self.taken += room;
            return true;
        };
        choice.whole.push(chunk);
        choice.bytes += chunk.bytes;
        choice.len += chunk.seqs.len();
        self.taken += chunk.seqs.len();
        true
    }
}

/// Gives back what was not worked on.
pub(crate) struct ReleaseLeases {
    pub(crate) queue: &'static Queue,
    pub(crate) taken: Leases,
}

impl Transaction for ReleaseLeases {
    type Output = ();
    const STEP: &'static str = "give leases back";

    fn within(&self) -> Duration {
        WORK_WITHIN
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        let (left, taken) = (self.taken.left(), &self.taken);
        let [kept, done] = self.queue.chunks.keep(&left, None);
        let scheduled = self.queue.scheduled;
        let scheduled = scheduled.release(&taken.scheduled, &taken.token, now);
        conn.change_all(&[kept, done, scheduled])
            .await
            .step(Self::STEP)
            .map(drop)
    }
}

/// Renews the leases on what is still worked on; those that were taken over stay as they are.
pub(crate) struct Renew {
    pub(crate) queue: &'static Queue,
    pub(crate) taken: Leases,
    pub(crate) lease_ms: i64,
}

impl Transaction for Renew {
    type Output = ();
    const STEP: &'static str = "renew leases";

    fn within(&self) -> Duration {
        WORK_WITHIN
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
    pub(crate) queue: &'static Queue,
    pub(crate) from: Vec<(Arc<str>, QueueHead)>,
}

/// Where the queues begin and end.
#[derive(Debug, Default)]
pub(crate) struct QueueBounds {
    /// The lowest and the highest parcel of each source.
    pub(crate) chunks: Vec<Option<(i64, i64)>>,
    /// When the first parked event of each source was due, where one is.
    pub(crate) due_at: Vec<Option<i64>>,
    /// The time of the look.
    pub(crate) now: i64,
    /// Where the database tells: every transaction below the first number was over before this look, and every one that began
    /// before its end is below the second.
    pub(crate) open: Option<(i64, i64)>,
}

impl Transaction for ReadQueueBounds {
    type Output = QueueBounds;
    const STEP: &'static str = "look where the queue begins";

    fn within(&self) -> Duration {
        WORK_WITHIN
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<QueueBounds> {
        let oldest = conn.oldest_transaction().await.step(Self::STEP)?;
        let now = conn.now_ms().await.step(Self::STEP)?;
        let chunks = self.queue.chunks.ends(conn, &self.from).await?;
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

/// Lets all leases run out: the process that starts on SQLite knows that no other one holds any.
pub(crate) async fn take_over_all(conn: &mut Conn<'_>) -> Result<u64> {
    let now = conn.now_ms().await.step("take leases over")?;
    let mut expired = 0;
    for queue in [&EVENTS, &MESSAGES] {
        expired += queue.chunks.expire(conn, now).await?;
        expired += queue.scheduled.expire(conn, now).await?;
    }
    Ok(expired)
}

#[cfg(test)]
mod tests {
    use tokio::sync::Notify;

    use super::*;
    use crate::db::{Database, Store, StoreOptions};

    /// A transaction that has its number, and stays until it is told to end.
    #[derive(Clone, Default)]
    struct Stay {
        began: Arc<Notify>,
        may_end: Arc<Notify>,
    }

    impl Transaction for Stay {
        type Output = i64;
        const STEP: &'static str = "stay";

        async fn run(&self, conn: &mut Conn<'_>) -> Result<i64> {
            const OWN: &str = "select pg_current_xact_id()::text::bigint";
            let own = conn.fetch_one(OWN, &[], |row| row.int(0)).await;
            self.began.notify_one();
            self.may_end.notified().await;
            Ok(own.step(Self::STEP)?.unwrap_or_default())
        }
    }

    #[tokio::test]
    async fn a_look_counts_the_newest_transaction_among_those_at_work() {
        let url = sekali_testkit::postgres::server().database();
        let store = Store::open(StoreOptions {
            allow_unsafe_durability: true,
            ..StoreOptions::serving(Database::parse(&url).unwrap())
        })
        .await
        .unwrap();
        let look = async || {
            let ends = store
                .read(ReadQueueBounds {
                    queue: &EVENTS,
                    from: Vec::new(),
                })
                .await;
            ends.unwrap().open.unwrap()
        };
        let stay = Stay::default();
        let looks = async {
            stay.began.notified().await;
            let looks = [look().await, look().await];
            stay.may_end.notify_one();
            looks
        };
        let (number, looks) = tokio::join!(store.write(stay.clone()), looks);
        let number = number.unwrap();
        for (oldest, next) in looks {
            assert!(
                oldest <= number && number < next,
                "{number} is at work: {oldest}, {next}"
            );
        }
        let (oldest, _) = look().await;
        assert!(oldest > number, "{number} is over, {oldest} is the oldest");
    }
}
