//! Claiming: a worker takes due events under a lease, from every source its share.
//!
//! A claim changes nothing but leases: of a parcel its one row, of a parked event the event's. It is committed before
//! anything is applied: an event that kills the process still uses up an attempt. What a claim took is read afterwards,
//! in a transaction of its own that can be run again ([`super::taken`]).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use super::parcels::{Found, Lease};
use super::parked::Parked;
use super::queue::{EVENTS, MESSAGES, Queue};
use super::taken::{Surely, Taken};
use crate::db::{Conn, Transaction};
use crate::error::{Result, Step as _};

/// How long a worker's own statements may take before the server, or the way to it, is given up: well below a lease.
pub(super) const WORK_WITHIN: Duration = Duration::from_secs(10);
/// Parcels of one source that a claim looks at.
const MAX_PARCELS: i64 = 64;

/// What a claim may take of one source.
#[derive(Clone, Debug)]
pub(crate) struct Share {
    pub(crate) source: Arc<str>,
    /// Events at most.
    pub(crate) max_len: usize,
    /// Where its queue begins.
    pub(crate) from: Head,
}

/// What is known to be gone of a source's queue: an index may still have entries for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Head {
    /// Parcels below this id.
    pub(crate) parcel: i64,
    /// Parked events that were due before this time.
    pub(crate) due_at: i64,
}

impl Share {
    /// Returns how many events at most, for a statement.
    pub(super) fn most(&self) -> i64 {
        i64::try_from(self.max_len).unwrap_or(i64::MAX)
    }

    fn most_parcels(&self) -> i64 {
        self.most().min(MAX_PARCELS)
    }
}

/// Takes due events under a lease.
pub(crate) struct Claim {
    pub(crate) queue: &'static Queue,
    /// The sources in the order of their turns.
    pub(crate) shares: Vec<Share>,
    pub(crate) max_len: usize,
    pub(crate) max_bytes: i64,
    pub(crate) lease_ms: i64,
    pub(crate) token: String,
}

impl Transaction for Claim {
    type Output = Taken;
    const STEP: &'static str = "claim events";

    fn within(&self) -> Duration {
        WORK_WITHIN
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Taken> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        let mut offers: Vec<Offer> = self.shares.iter().map(|_| Offer::default()).collect();
        for (index, parked) in self.queue.parked.lock_due(conn, &self.shares, now).await? {
            offers[index].parked.push(parked);
        }
        let shares = self
            .shares
            .iter()
            .map(|share| (&share.source, share.from.parcel, share.most_parcels()));
        for (index, parcel) in self.queue.parcels.lock_free(conn, shares, now).await? {
            offers[index].parcels.push(parcel);
        }
        self.take(conn, &offers, now).await
    }
}

/// What one source has to offer.
#[derive(Default)]
struct Offer {
    parked: Vec<Parked>,
    parcels: Vec<Found>,
}

impl Offer {
    /// Tells whether it is as much as was asked for, so that there may be more behind it.
    fn fills(&self, share: &Share) -> bool {
        let is_full = |len: usize, most: i64| i64::try_from(len).is_ok_and(|len| len >= most);
        is_full(self.parcels.len(), share.most_parcels())
            || is_full(self.parked.len(), share.most())
    }
}

/// What was chosen of the offers.
#[derive(Default)]
struct Choice<'o> {
    parked: Vec<i64>,
    whole: Vec<&'o Found>,
    /// Parcels of which only the first events are taken.
    parts: Vec<(&'o Found, usize)>,
    len: usize,
    bytes: i64,
    is_takeover: bool,
    waiting: Vec<Arc<str>>,
}

impl Claim {
    async fn take(&self, conn: &mut Conn<'_>, offers: &[Offer], now: i64) -> Result<Taken> {
        let all = || offers.iter().flat_map(|offer| &offer.parcels);
        let expired: Vec<&Found> = all().filter(|parcel| parcel.is_expired).collect();
        let choice = self.choose(offers);
        let lease = Lease {
            until: now.saturating_add(self.lease_ms),
            token: &self.token,
        };
        let Queue {
            parcels, parked, ..
        } = self.queue;
        let changes = [
            parked.park(&expired, now),
            parcels.remove(&expired),
            parked.take(choice.parked.iter().map(|seq| (*seq, lease))),
            parcels.lease(&choice.whole, &lease),
        ];
        conn.change_all(&changes).await.step(Self::STEP)?;
        let mut taken: Vec<(i64, Vec<i64>)> = choice
            .whole
            .iter()
            .map(|parcel| (parcel.id, parcel.seqs.clone()))
            .collect();
        for (parcel, len) in &choice.parts {
            taken.push(parcels.split(conn, parcel, *len, &lease).await?);
        }
        let offered = offers
            .iter()
            .map(|offer| offer.parked.len() + offer.parcels.len());
        let chosen = choice.parked.len() + choice.whole.len();
        let parked = offers.iter().flat_map(|offer| &offer.parked);
        Ok(Taken {
            due_at: parked.map(|parked| (parked.seq, parked.due_at)).collect(),
            claimed_at: now,
            token: self.token.clone(),
            parcels: taken,
            surely: Surely::default(),
            is_takeover: choice.is_takeover,
            is_more: offered.sum::<usize>() > chosen,
            waiting: choice.waiting,
            answers: HashMap::new(),
            answered: Arc::default(),
            parked: choice.parked,
        })
    }

    /// Gives each source with something to offer its part of what the claim takes, and then whatever is left over.
    ///
    /// An event whose worker died is taken alone: it may be what killed that worker, and must not use up the attempts of
    /// others if it does so again.
    fn choose<'o>(&self, offers: &'o [Offer]) -> Choice<'o> {
        let parked = || offers.iter().flat_map(|offer| &offer.parked);
        if let Some(expired) = parked().find(|parked| parked.is_expired) {
            return Choice {
                parked: vec![expired.seq],
                is_takeover: true,
                ..Choice::default()
            };
        }
        let has_any = |offer: &&Offer| !offer.parked.is_empty() || !offer.parcels.is_empty();
        let active = offers.iter().filter(has_any).count().max(1);
        let part = self.max_len.div_ceil(active);
        let mut choice = Choice::default();
        let mut walks: Vec<Walk<'o>> = offers.iter().map(Walk::over).collect();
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

    fn has_room(&self, choice: &Choice<'_>) -> bool {
        choice.len == 0 || (choice.len < self.max_len && choice.bytes < self.max_bytes)
    }
}

/// How far a claim came with one source's offer.
struct Walk<'o> {
    parked: std::slice::Iter<'o, Parked>,
    parcels: std::iter::Peekable<std::slice::Iter<'o, Found>>,
    taken: usize,
}

impl<'o> Walk<'o> {
    fn over(offer: &'o Offer) -> Self {
        Self {
            parked: offer.parked.iter(),
            parcels: offer.parcels.iter().peekable(),
            taken: 0,
        }
    }

    fn has_more(&self) -> bool {
        self.parked.len() + self.parcels.len() > 0
    }

    /// Takes the next event or parcel; of a parcel that is too large for the source only a part.
    fn take(&mut self, choice: &mut Choice<'o>, most: usize) -> bool {
        if let Some(parked) = self.parked.next() {
            choice.parked.push(parked.seq);
            choice.bytes += parked.bytes;
            choice.len += 1;
            self.taken += 1;
            return true;
        }
        while self.parcels.next_if(|parcel| parcel.is_expired).is_some() {}
        let room = most - self.taken;
        let Some(parcel) = self.parcels.next_if(|parcel| parcel.seqs.len() <= room) else {
            let Some(parcel) = self.parcels.peek().filter(|_| self.taken == 0) else {
                return false;
            };
            choice.parts.push((parcel, room));
            choice.bytes += parcel.bytes;
            choice.len += room;
            self.taken += room;
            return true;
        };
        choice.whole.push(parcel);
        choice.bytes += parcel.bytes;
        choice.len += parcel.seqs.len();
        self.taken += parcel.seqs.len();
        true
    }
}

/// Gives back what was not worked on.
pub(crate) struct GiveBack {
    pub(crate) queue: &'static Queue,
    pub(crate) taken: Taken,
}

impl Transaction for GiveBack {
    type Output = ();
    const STEP: &'static str = "give leases back";

    fn within(&self) -> Duration {
        WORK_WITHIN
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        let (left, taken) = (self.taken.left(), &self.taken);
        let [kept, done] = self.queue.parcels.keep(&left, None);
        let parked = self.queue.parked;
        let parked = parked.give_back(&taken.parked, &taken.token, now);
        conn.change_all(&[kept, done, parked])
            .await
            .step(Self::STEP)
            .map(drop)
    }
}

/// Renews the leases on what is still worked on; those that were taken over stay as they are.
pub(crate) struct Renew {
    pub(crate) queue: &'static Queue,
    pub(crate) taken: Taken,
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
        let parcels = self.taken.parcels.iter().map(|(id, _)| *id);
        let changes = [
            self.queue.parcels.renew(parcels, &lease),
            self.queue.parked.renew(&self.taken.parked, &lease),
        ];
        conn.change_all(&changes).await.step(Self::STEP).map(drop)
    }
}

/// Finds where the queue of each source begins and ends.
pub(crate) struct LookAtEnds {
    pub(crate) queue: &'static Queue,
    pub(crate) from: Vec<(Arc<str>, Head)>,
}

/// Where the queues begin and end.
#[derive(Debug, Default)]
pub(crate) struct Ends {
    /// The lowest and the highest parcel of each source.
    pub(crate) parcels: Vec<Option<(i64, i64)>>,
    /// When the first parked event of each source was due, where one is.
    pub(crate) due_at: Vec<Option<i64>>,
    /// The time of the look.
    pub(crate) now: i64,
    /// Where the database tells: every transaction below the first number was over before this look, and every one that began
    /// before its end is below the second.
    pub(crate) open: Option<(i64, i64)>,
}

impl Transaction for LookAtEnds {
    type Output = Ends;
    const STEP: &'static str = "look where the queue begins";

    fn within(&self) -> Duration {
        WORK_WITHIN
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Ends> {
        let oldest = conn.oldest_transaction().await.step(Self::STEP)?;
        let now = conn.now_ms().await.step(Self::STEP)?;
        let parcels = self.queue.parcels.ends(conn, &self.from).await?;
        let due_at = self.queue.parked.first_due(conn, &self.from, now).await?;
        let next = conn.next_transaction().await.step(Self::STEP)?;
        Ok(Ends {
            parcels,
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
        expired += queue.parcels.expire(conn, now).await?;
        expired += queue.parked.expire(conn, now).await?;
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
                .read(LookAtEnds {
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
