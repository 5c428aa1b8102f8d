//! Messages that workers fetch, instead of getting them sent: they take some under leases, and say of each what became of it.
//!
//! Such messages stand in the same queue as all others, with the same order, attempts and dead letter. Each has a lease in the
//! database, so that a worker may fetch it from one process and answer another one. A lease that nobody answers runs out, and
//! the next one who asks gets the message again.

use std::collections::HashMap;
use std::str::FromStr;
use std::sync::{Arc, Mutex as Held, PoisonError};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::chains::{chains, first};
use super::judge::ms;
use super::outgoing::outgoing;
use super::{DestinationState, Relay, SendResult};
use crate::model::error::{Error, Result};
use crate::model::reason::Status;
use crate::queue::claims::{FairScheduler, QueueConsumer, SourceQueue, held};
use crate::queue::wake::Wake;
use crate::sources::outbox::{Answer, Message};
use crate::store::{
    ExtendLease, HeldMessage, Leases, Lend, LendMessages, PausedDestinations, ReadEnd,
    ReadMessages, SettleMessages, SettledMessage,
};

/// What a worker asks for.
#[derive(Clone, Copy, Debug)]
pub struct Ask {
    /// How many messages at most.
    pub most: usize,
    /// How long the worker may take for them before somebody else gets them.
    pub lease: Duration,
    /// How long to wait where there is none.
    pub wait: Duration,
}

/// A message in the hands of a worker.
#[derive(Clone, Debug)]
pub struct Lent {
    /// What the worker shows to answer or to keep it.
    pub lease: String,
    /// Rises with each lease of this message, and of those behind it about the same thing: whatever keeps the highest one that
    /// it has seen can refuse a worker that is late.
    pub fence: i64,
    /// Until when nobody else gets it, in milliseconds UTC.
    pub until: i64,
    /// The message.
    pub message: Message,
}

/// Gives messages to the workers that ask for them; clones share it.
#[derive(Clone)]
pub struct Pull {
    relay: Relay,
    counters: Arc<HashMap<Arc<str>, PullQueue>>,
}

/// Where the messages of one destination are fetched.
struct PullQueue {
    claims: QueueConsumer,
    /// One looks for all who wait.
    turn: Mutex<()>,
}

/// What a worker shows: which message, the row of its attempt, since when, and the token.
struct PullLease {
    seq: i64,
    fence: i64,
    since: i64,
    token: String,
}

impl Pull {
    /// Makes what serves the destinations without an outlet; each comes with what wakes those who wait for its messages.
    pub(crate) fn new(relay: &Relay, fetched: Vec<(Arc<str>, Wake)>) -> Self {
        let claims = &relay.claims;
        let counter = |(id, wake): (Arc<str>, Wake)| {
            let line = SourceQueue {
                id: id.clone(),
                concurrency: None,
                weight: 1,
                least: 1,
                cost: None,
            };
            let claims = QueueConsumer {
                scheduler: FairScheduler::new(vec![line], claims.limits, claims.limits.lease),
                wake,
                ..claims.clone()
            };
            let turn = Mutex::default();
            (id, PullQueue { claims, turn })
        };
        Self {
            counters: Arc::new(fetched.into_iter().map(counter).collect()),
            relay: relay.clone(),
        }
    }

    /// Tells whether workers fetch the messages of a destination.
    pub fn serves(&self, destination: &str) -> bool {
        self.counters.contains_key(destination)
    }

    /// Takes messages for a worker. Where nothing comes within the time that he waits, and where the process stops, there is none.
    pub async fn fetch(&self, destination: &str, ask: Ask) -> Result<Vec<Lent>> {
        let counter = self.counter(destination)?;
        let claims = &counter.claims;
        let (end, mut stop) = (Instant::now() + ask.wait, claims.stop.clone());
        while !*stop.borrow() {
            let Ok(turn) = timeout_at(end, counter.turn.lock()).await else {
                break;
            };
            if let Some(taken) = self.take(destination, claims, ask.most).await? {
                drop(turn);
                let lent = self.lend(destination, claims, taken, ask.lease).await?;
                if !lent.is_empty() {
                    return Ok(lent);
                }
                // All of them have to wait for others.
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

    /// Has a lease go on for some time from now; returns until when, in milliseconds UTC.
    pub async fn extend(&self, destination: &str, lease: &str, by: Duration) -> Result<i64> {
        let counter = self.counter(destination)?;
        let PullLease { seq, token, .. } = lease.parse()?;
        let lease_ms = ms(by);
        let extend = ExtendLease {
            seq,
            token,
            lease_ms,
        };
        counter.claims.store.write(extend).await?.ok_or_else(lost)
    }

    /// Writes what became of a message. Who says the same again, since the answer was lost, is right again.
    pub async fn answer(&self, destination: &str, lease: &str, answer: Answer) -> Result<()> {
        let claims = &self.counter(destination)?.claims;
        let lease: PullLease = lease.parse()?;
        let read = ReadMessages {
            taken: Leases {
                token: lease.token,
                scheduled: vec![lease.seq],
                ..Leases::default()
            },
            blocking: self.relay.blocking.clone(),
        };
        let mut seen = claims.store.read(read).await?;
        let is_of = |message: &HeldMessage| message.destination == destination;
        let Some(message) = seen.held.pop().filter(is_of) else {
            let (seq, fence) = (lease.seq, lease.fence);
            let ended = claims.store.read(ReadEnd { seq, fence }).await?;
            let is_same = |status| (status == Status::Processed) == answer.failure.is_none();
            return ended
                .filter(|status| is_same(*status))
                .map(drop)
                .ok_or_else(lost);
        };
        let since = self.relay.clock.now_ms().saturating_sub(lease.since);
        let tried = SendResult {
            message,
            answer: Some(answer),
            took: Duration::from_millis(since.try_into().unwrap_or_default()),
        };
        let place = self.place(destination)?;
        let settled = self.relay.judge(place, &tried);
        let settled = settled.map(|settled| SettledMessage {
            fence: Some(lease.fence),
            ..settled
        });
        let settle = SettleMessages {
            settled: settled.into_iter().collect(),
            left: Vec::new(),
            lease_ms: 0,
        };
        if claims.store.write(settle).await? {
            Ok(())
        } else {
            Err(lost())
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
            let (mut shares, _holding) = claims.scheduler.next();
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

    /// Leases to a worker what a claim took, but for what has to wait or can never be sent.
    async fn lend(
        &self,
        destination: &str,
        claims: &QueueConsumer,
        taken: Leases,
        lease: Duration,
    ) -> Result<Vec<Lent>> {
        let place = self.place(destination)?;
        let taken = Held::new(taken);
        let read = |taken| ReadMessages {
            taken,
            blocking: self.relay.blocking.clone(),
        };
        let seen = claims.read(&taken, read).await?;
        let (chains, mut done) = chains(seen.held, place.destination.blocks_on_dead);
        let mut ready = Vec::new();
        for chain in chains {
            let (first, others) = first(chain);
            done.extend(others);
            let Some(message) = first else { continue };
            match outgoing(&message, &place.destination) {
                Ok(outgoing) => ready.push((message, outgoing)),
                Err(answer) => {
                    let took = Duration::ZERO;
                    let answer = Some(answer);
                    let tried = SendResult {
                        message,
                        answer,
                        took,
                    };
                    done.extend(self.relay.judge(place, &tried));
                }
            }
        }
        // Before any of them is lent: its end wakes those that wait for it.
        if !done.is_empty() && !self.relay.settle(done.into(), &taken).await {
            ready.clear();
        }
        let lent = if ready.is_empty() {
            Vec::new()
        } else {
            lend(claims, &taken, ready, lease).await?
        };
        let left = taken.into_inner().unwrap_or_else(PoisonError::into_inner);
        claims.release(left).await;
        Ok(lent)
    }

    fn counter(&self, destination: &str) -> Result<&PullQueue> {
        self.counters
            .get(destination)
            .ok_or_else(|| Error::NotFound {
                what: "destination to fetch messages of",
                name: destination.to_owned(),
            })
    }

    fn place(&self, destination: &str) -> Result<&DestinationState> {
        let place = self.relay.places.get(destination);
        place.map(|place| &**place).ok_or(Error::Closed)
    }
}

async fn lend(
    claims: &QueueConsumer,
    taken: &Held<Leases>,
    ready: Vec<(HeldMessage, Message)>,
    lease: Duration,
) -> Result<Vec<Lent>> {
    let is_lent = |seq| ready.iter().any(|(message, _)| message.seq == seq);
    let (left, token) = {
        let taken = held(taken);
        (taken.left_after(is_lent), taken.token.clone())
    };
    let of = |(message, _): &(HeldMessage, Message)| Lend {
        seq: message.seq,
        attempt: message.attempt,
        is_scheduled: message.token.is_some(),
    };
    let lending = LendMessages {
        lend: ready.iter().map(of).collect(),
        token: token.clone(),
        left,
        lease_ms: ms(lease),
    };
    let written = claims.store.write(lending).await?;
    held(taken).finish(is_lent);
    let lent = ready
        .into_iter()
        .zip(written.fences)
        .map(|((message, outgoing), fence)| Lent {
            lease: format!("{}-{fence}-{}-{token}", message.seq, written.now),
            fence,
            until: written.until,
            message: outgoing,
        });
    Ok(lent.collect())
}

fn lost() -> Error {
    Error::Conflict {
        problem: "the lease is over, and somebody else may have the message".into(),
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
            .ok_or_else(lost)?;
        Ok(Self {
            seq,
            fence,
            since,
            token: token.to_owned(),
        })
    }
}
