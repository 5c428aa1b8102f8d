//! Pull destinations: external workers lease messages and report the result of each.
//!
//! These messages use the same queue, order, attempts and dead letters as all others. Leases are stored in the
//! database, so a worker may fetch from one node and answer to another. An unanswered lease expires, and the next fetch
//! gets the message again.

use std::collections::HashMap;
use std::str::FromStr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use sekali_db::error::{Error, Result};
use sekali_model::reason::Status;
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::deliver::chains::{chains, split_first};
use crate::deliver::judge::ms;
use crate::deliver::outgoing::outgoing;
use crate::deliver::{DestinationState, Relay, SendResult};
use crate::queue::claims::{FairScheduler, QueueConsumer, SourceQueue, lock_leases};
use crate::queue::wake::WakeSignal;
use crate::sources::outbox::{Answer, Message};
use crate::store::{
    ExtendLease, LeaseToPuller, LeasedMessage, Leases, MessageToLease, PausedDestinations,
    ReadAttemptStatus, SettleMessages, SettledMessage,
};

/// The parameters of a fetch.
#[derive(Clone, Copy, Debug)]
pub struct PullOptions {
    /// The maximum number of messages.
    pub most: usize,
    /// How long the worker holds the messages before another worker can fetch them.
    pub lease: Duration,
    /// How long to wait if no message is due.
    pub wait: Duration,
}

/// A message that is leased to a worker.
#[derive(Clone, Debug)]
pub struct PulledMessage {
    /// The token that the worker passes to answer, or to extend the lease.
    pub lease: String,
    /// The fencing token. It rises with each lease of this message and of its entity's later messages. A system that
    /// remembers the highest one can refuse a worker that is late.
    pub fence: i64,
    /// When the lease expires, in milliseconds UTC.
    pub until: i64,
    /// The message.
    pub message: Message,
}

/// Leases messages to the workers that fetch them. Clones share it.
#[derive(Clone)]
pub struct Pull {
    relay: Relay,
    queues: Arc<HashMap<Arc<str>, PullQueue>>,
}

/// The queue of one pull destination.
struct PullQueue {
    claims: QueueConsumer,
    /// Lets only one of the waiting requests query the database.
    turn: AsyncMutex<()>,
}

/// A parsed [`PulledMessage::lease`]: the message, the row of its attempt, the start of the lease, and the claim's token.
struct PullLease {
    seq: i64,
    fence: i64,
    since: i64,
    token: String,
}

impl Pull {
    /// Creates the queues of the pull destinations. Each `WakeSignal` wakes the requests that wait for that destination.
    pub(crate) fn new(relay: &Relay, fetched: Vec<(Arc<str>, WakeSignal)>) -> Self {
        let claims = &relay.claims;
        let queue = |(id, wake): (Arc<str>, WakeSignal)| {
            let settings = SourceQueue {
                id: id.clone(),
                concurrency: None,
                weight: 1,
                least: 1,
                forward_cost: Duration::ZERO,
            };
            let claims = QueueConsumer {
                scheduler: FairScheduler::new(vec![settings], claims.limits, claims.limits.lease),
                wake,
                ..claims.clone()
            };
            let turn = AsyncMutex::default();
            (id, PullQueue { claims, turn })
        };
        Self {
            queues: Arc::new(fetched.into_iter().map(queue).collect()),
            relay: relay.clone(),
        }
    }

    /// Returns whether this is a pull destination.
    pub fn serves(&self, destination: &str) -> bool {
        self.queues.contains_key(destination)
    }

    /// Leases messages to a worker. Returns none if nothing comes due within `options.wait`, or if the engine stops.
    pub async fn fetch(
        &self,
        destination: &str,
        options: PullOptions,
    ) -> Result<Vec<PulledMessage>> {
        let queue = self.queue(destination)?;
        let claims = &queue.claims;
        let (end, mut stop) = (Instant::now() + options.wait, claims.stop.clone());
        while !*stop.borrow() {
            let Ok(turn) = timeout_at(end, queue.turn.lock()).await else {
                break;
            };
            if let Some(taken) = self.take(destination, claims, options.most).await? {
                drop(turn);
                let pulled = self
                    .hand_out(destination, claims, taken, options.lease)
                    .await?;
                if !pulled.is_empty() {
                    return Ok(pulled);
                }
                // Every claimed message waits for a predecessor, cannot be sent, or was taken over.
                continue;
            }
            let now = Instant::now();
            if now >= end {
                break;
            }
            tokio::select! {
                () = claims.wake.wait() => {}
                () = sleep_until(end.min(now + claims.limits.poll)) => {}
                _ = stop.changed() => {}
            }
        }
        Ok(Vec::new())
    }

    /// Extends a lease to `by` from now. Returns its new end, in milliseconds UTC.
    pub async fn extend(&self, destination: &str, lease: &str, by: Duration) -> Result<i64> {
        let queue = self.queue(destination)?;
        let PullLease { seq, token, .. } = lease.parse()?;
        let lease_ms = ms(by);
        let extend = ExtendLease {
            seq,
            token,
            lease_ms,
        };
        queue
            .claims
            .store
            .write(extend)
            .await?
            .ok_or_else(lease_lost)
    }

    /// Records a worker's result for a message. Repeating the same result succeeds, in case the response was lost.
    pub async fn answer(&self, destination: &str, lease: &str, answer: Answer) -> Result<()> {
        let claims = &self.queue(destination)?.claims;
        let lease: PullLease = lease.parse()?;
        let read = self.relay.read_messages(Leases {
            token: lease.token,
            scheduled: vec![lease.seq],
            ..Leases::default()
        });
        let mut seen = claims.store.read(read).await?;
        let belongs_here = |message: &LeasedMessage| message.destination == destination;
        let Some(message) = seen.held.pop().filter(belongs_here) else {
            let (seq, fence) = (lease.seq, lease.fence);
            let ended = claims.store.read(ReadAttemptStatus { seq, fence }).await?;
            let is_same = |status| (status == Status::Processed) == answer.failure.is_none();
            return ended
                .filter(|status| is_same(*status))
                .map(drop)
                .ok_or_else(lease_lost);
        };
        let since = self.relay.clock.now_ms().saturating_sub(lease.since);
        let result = SendResult {
            handled: None,
            message,
            answer: Some(answer),
            took: Duration::from_millis(since.try_into().unwrap_or_default()),
        };
        let state = self.state(destination)?;
        let settled = self
            .relay
            .judge(state, &result)
            .map(|settled| SettledMessage {
                fence: Some(lease.fence),
                ..settled
            });
        let settle = SettleMessages {
            settled: settled.into_iter().collect(),
            left: Vec::new(),
            lease_ms: 0,
        };
        if settle.save(&claims.store).await? {
            Ok(())
        } else {
            Err(lease_lost())
        }
    }

    /// Claims what is due, unless an operator paused the destination.
    async fn take(
        &self,
        destination: &str,
        claims: &QueueConsumer,
        most: usize,
    ) -> Result<Option<Leases>> {
        let paused = claims.store.read(PausedDestinations).await?;
        if paused.iter().any(|row| row.id == destination) {
            return Ok(None);
        }
        claims.update_low_water_marks().await;
        loop {
            let (mut shares, _slots) = claims.scheduler.next();
            shares.iter_mut().for_each(|share| share.max_len = most);
            let taken = claims.claim(shares).await?;
            if !taken.is_empty() {
                return Ok(Some(taken));
            }
            if !taken.is_more {
                return Ok(None);
            }
        }
    }

    /// Leases the claimed messages to a worker, except those that must wait or can never be sent.
    async fn hand_out(
        &self,
        destination: &str,
        claims: &QueueConsumer,
        taken: Leases,
        lease: Duration,
    ) -> Result<Vec<PulledMessage>> {
        let state = self.state(destination)?;
        let taken = Mutex::new(taken);
        let read = |taken| self.relay.read_messages(taken);
        let seen = claims.read(&taken, read).await?;
        let (chains, mut done) = chains(seen.held, state.destination.blocks_on_dead);
        let mut ready = Vec::new();
        for chain in chains {
            let (first, others) = split_first(chain);
            done.extend(others);
            let Some(message) = first else { continue };
            match outgoing(&message, &state.destination, &self.relay.sources) {
                Ok(outgoing) => ready.push((message, outgoing)),
                Err(answer) => {
                    let took = Duration::ZERO;
                    let answer = Some(answer);
                    let result = SendResult {
                        handled: None,
                        message,
                        answer,
                        took,
                    };
                    done.extend(self.relay.judge(state, &result));
                }
            }
        }
        // Schedule the waiting messages first, so that the answer for their predecessor can wake them.
        if !done.is_empty() && !self.relay.settle(done.into(), &taken).await {
            ready.clear();
        }
        let pulled = if ready.is_empty() {
            Vec::new()
        } else {
            hand_out(claims, &taken, ready, lease).await?
        };
        let left = taken.into_inner().unwrap_or_else(PoisonError::into_inner);
        claims.release(left).await;
        Ok(pulled)
    }

    fn queue(&self, destination: &str) -> Result<&PullQueue> {
        self.queues.get(destination).ok_or_else(|| Error::NotFound {
            what: "pull destination",
            name: destination.to_owned(),
        })
    }

    fn state(&self, destination: &str) -> Result<&DestinationState> {
        self.relay
            .destinations
            .get(destination)
            .map(|state| &**state)
            .ok_or(Error::Closed)
    }
}

async fn hand_out(
    claims: &QueueConsumer,
    taken: &Mutex<Leases>,
    ready: Vec<(LeasedMessage, Message)>,
    lease: Duration,
) -> Result<Vec<PulledMessage>> {
    let is_pulled = |seq| ready.iter().any(|(message, _)| message.seq == seq);
    let (left, token) = {
        let taken = lock_leases(taken);
        (taken.remainders_after(is_pulled), taken.token.clone())
    };
    let to_lease = |(message, _): &(LeasedMessage, Message)| MessageToLease {
        seq: message.seq,
        attempt: message.attempt,
        is_scheduled: message.token.is_some(),
    };
    let leasing = LeaseToPuller {
        leases: ready.iter().map(to_lease).collect(),
        token: token.clone(),
        left,
        lease_ms: ms(lease),
    };
    let written = match claims.store.write(leasing).await {
        Ok(written) => written,
        // The claim expired, and another fetch took over. The caller holds no lease yet, so this is no error.
        Err(Error::Conflict { .. }) => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    lock_leases(taken).finish(is_pulled);
    let pulled = ready
        .into_iter()
        .zip(written.fences)
        .map(|((message, outgoing), fence)| PulledMessage {
            lease: format!("{}-{fence}-{}-{token}", message.seq, written.now),
            fence,
            until: written.until,
            message: outgoing,
        });
    Ok(pulled.collect())
}

fn lease_lost() -> Error {
    Error::Conflict {
        problem: "the lease is no longer valid; another worker may have the message".into(),
    }
}

impl FromStr for PullLease {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut parts = text.splitn(4, '-');
        let mut number = || parts.next()?.parse::<i64>().ok();
        let (((seq, fence), since), token) = number()
            .zip(number())
            .zip(number())
            .zip(parts.next())
            .ok_or_else(lease_lost)?;
        Ok(Self {
            seq,
            fence,
            since,
            token: token.to_owned(),
        })
    }
}
