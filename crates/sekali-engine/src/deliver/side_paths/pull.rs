//! Pull destinations: external workers lease messages and report the result of each.
//!
//! These messages use the same queue, order, attempts and dead letters as all others. Leases are
//! stored in the database, so a worker may fetch from one node and answer to another. An unanswered
//! lease expires, and the next fetch gets the message again.

use std::collections::HashMap;
use std::str::FromStr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use sekali_db::error::{Error, Result};
use sekali_model::reason::Status;
use sekali_sources::outbox::{Answer, Message};
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::deliver::chains::{link_chains, split_first};
use crate::deliver::judge::to_ms;
use crate::deliver::outgoing::build_message;
use crate::deliver::{DestinationState, Relay, SendResult};
use crate::queue::claims::{FairScheduler, QueueConsumer, SourceQueue, lock_leases};
use crate::queue::wake::WakeSignal;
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
    /// The fencing token. It rises with each lease of this message and of its entity's later
    /// messages. A system that remembers the highest one can refuse a worker that is late.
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

/// A parsed [`PulledMessage::lease`], whose text has these fields in this order, separated by `-`.
struct PullLease {
    /// The message's number in the outbox.
    seq: i64,
    /// The fencing token, which is the id of the attempt's row.
    fence: i64,
    /// When the lease began, in milliseconds UTC.
    leased_at_ms: i64,
    /// The claim's token.
    token: String,
}

impl Pull {
    /// Creates the queues of the pull destinations.
    /// Each `WakeSignal` wakes the requests that wait for that destination.
    pub(crate) fn new(relay: &Relay, destinations: Vec<(Arc<str>, WakeSignal)>) -> Self {
        let claims = &relay.claims;
        let queue = |(id, wake): (Arc<str>, WakeSignal)| {
            let settings = SourceQueue {
                id: id.clone(),
                concurrency: None,
                weight: 1,
                min_claim_len: 1,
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
            queues: Arc::new(destinations.into_iter().map(queue).collect()),
            relay: relay.clone(),
        }
    }

    /// Returns whether this is a pull destination.
    pub fn serves(&self, destination: &str) -> bool {
        self.queues.contains_key(destination)
    }

    /// Leases messages to a worker. Returns none if nothing comes due within `options.wait`, or if
    /// the engine stops.
    pub async fn fetch(
        &self,
        destination: &str,
        options: PullOptions,
    ) -> Result<Vec<PulledMessage>> {
        let queue = self.queue(destination)?;
        let claims = &queue.claims;
        let end = Instant::now() + options.wait;
        let mut stop = claims.stop.clone();

        while !*stop.borrow() {
            let Ok(turn) = timeout_at(end, queue.turn.lock()).await else {
                break;
            };
            if let Some(leases) = self.claim_due(destination, claims, options.most).await? {
                drop(turn);
                let pulled = self
                    .hand_out(destination, claims, leases, options.lease)
                    .await?;
                if !pulled.is_empty() {
                    return Ok(pulled);
                }
                // Every claimed message waits for a predecessor, cannot be sent, or was taken over.
                continue;
            }

            // Nothing is due. This request keeps its turn while it waits, so that the others do not
            // poll too.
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
        let lease_ms = to_ms(by);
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

    /// Records a worker's result for a message.
    /// Repeating the same result succeeds, in case the response was lost.
    ///
    /// Example: a worker reports a success twice, and both calls succeed.
    /// If it then reports a failure, that is a conflict.
    pub async fn answer(&self, destination: &str, lease: &str, answer: Answer) -> Result<()> {
        let claims = &self.queue(destination)?.claims;
        let lease: PullLease = lease.parse()?;

        let read = self.relay.read_messages(Leases {
            token: lease.token,
            scheduled: vec![lease.seq],
            ..Leases::default()
        });
        let mut rows = claims.store.read(read).await?;
        let is_for_destination = |message: &LeasedMessage| message.destination == destination;
        let Some(message) = rows.leased.pop().filter(is_for_destination) else {
            // The lease has ended. That is no error if this attempt has been recorded with the same
            // result.
            let read_status = ReadAttemptStatus {
                seq: lease.seq,
                fence: lease.fence,
            };
            let Some(recorded_status) = claims.store.read(read_status).await? else {
                return Err(lease_lost());
            };
            let was_success = recorded_status == Status::Processed;
            let is_success = answer.failure.is_none();
            return if was_success == is_success {
                Ok(())
            } else {
                Err(lease_lost())
            };
        };

        let took_ms = self.relay.clock.now_ms().saturating_sub(lease.leased_at_ms);
        let result = SendResult {
            handled: None,
            message,
            answer: Some(answer),
            took: Duration::from_millis(took_ms.try_into().unwrap_or_default()),
        };
        let state = self.state(destination)?;
        let settled = self
            .relay
            .decide_status(state, &result)
            .map(|settled| SettledMessage {
                fence: Some(lease.fence),
                ..settled
            });

        let settle = SettleMessages {
            settled: settled.into_iter().collect(),
            remainders: Vec::new(),
            lease_ms: 0,
        };
        let was_still_held = settle.save(&claims.store).await?;
        if was_still_held {
            Ok(())
        } else {
            Err(lease_lost())
        }
    }

    /// Claims up to `max_len` due messages.
    /// Returns `None` if there are none, or if an operator paused the destination.
    async fn claim_due(
        &self,
        destination: &str,
        claims: &QueueConsumer,
        max_len: usize,
    ) -> Result<Option<Leases>> {
        let paused = claims.store.read(PausedDestinations).await?;
        if paused.iter().any(|row| row.id == destination) {
            return Ok(None);
        }

        claims.update_low_water_marks().await;
        loop {
            // The worker chooses the size of the claim, and not the scheduler.
            let (mut shares, _slots) = claims.scheduler.next_claim();
            for share in &mut shares {
                share.max_len = max_len;
            }

            let leases = claims.claim(shares).await?;
            if !leases.is_empty() {
                return Ok(Some(leases));
            }
            if !leases.has_more_work {
                return Ok(None);
            }
        }
    }

    /// Leases the claimed messages to a worker, except those that must wait or can never be sent.
    async fn hand_out(
        &self,
        destination: &str,
        claims: &QueueConsumer,
        leases: Leases,
        lease_duration: Duration,
    ) -> Result<Vec<PulledMessage>> {
        let state = self.state(destination)?;
        let leases = Mutex::new(leases);
        let new_query = |leases| self.relay.read_messages(leases);
        let rows = claims.read_leased(&leases, new_query).await?;

        // The worker gets only the first message of each chain.
        // The others, and those that cannot be sent, get a status update.
        let (chains, mut updates) = link_chains(rows.leased, state.destination.blocks_on_dead);
        let mut ready = Vec::new();
        for chain in chains {
            let (first, postponed) = split_first(chain);
            updates.extend(postponed);
            let Some(message) = first else { continue };
            match build_message(&message, &state.destination, &self.relay.sources) {
                Ok(outgoing) => ready.push((message, outgoing)),
                Err(answer) => {
                    let result = SendResult {
                        handled: None,
                        message,
                        answer: Some(answer),
                        took: Duration::ZERO,
                    };
                    updates.extend(self.relay.decide_status(state, &result));
                }
            }
        }

        // Schedule the waiting messages first, so that the answer for their predecessor can wake
        // them. If that fails, the worker gets nothing.
        if !updates.is_empty() {
            let is_recorded = self.relay.settle(updates.into(), &leases).await;
            if !is_recorded {
                ready.clear();
            }
        }

        let pulled = if ready.is_empty() {
            Vec::new()
        } else {
            lease_to_worker(claims, &leases, ready, lease_duration).await?
        };
        let unused = leases.into_inner().unwrap_or_else(PoisonError::into_inner);
        claims.release(unused).await;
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

/// Turns the claim's leases on the `ready` messages into leases that an external worker holds.
async fn lease_to_worker(
    claims: &QueueConsumer,
    leases: &Mutex<Leases>,
    ready: Vec<(LeasedMessage, Message)>,
    lease_duration: Duration,
) -> Result<Vec<PulledMessage>> {
    let is_pulled = |seq| ready.iter().any(|(message, _)| message.seq == seq);
    let (remainders, token) = {
        let leases = lock_leases(leases);
        (leases.remainders_after(is_pulled), leases.token.clone())
    };

    let to_lease = |(message, _): &(LeasedMessage, Message)| MessageToLease {
        seq: message.seq,
        attempt: message.attempt,
        is_scheduled: message.token.is_some(),
    };
    let leasing = LeaseToPuller {
        leases: ready.iter().map(to_lease).collect(),
        token: token.clone(),
        remainders,
        lease_ms: to_ms(lease_duration),
    };
    let written = match claims.store.write(leasing).await {
        Ok(written) => written,
        // The claim expired, and another fetch took over.
        // The caller holds no lease yet, so this is no error.
        Err(Error::Conflict { .. }) => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };

    // The messages belong to the worker now, so they must not be released with the rest of the
    // claim.
    lock_leases(leases).finish(is_pulled);
    let pulled = ready
        .into_iter()
        .zip(written.fences)
        .map(|((message, outgoing), fence)| PulledMessage {
            lease: format!("{}-{fence}-{}-{token}", message.seq, written.now_ms),
            fence,
            until: written.until_ms,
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
        // The token comes last, because it contains a `-` itself.
        let mut parts = text.splitn(4, '-');
        let mut next_number = || parts.next()?.parse::<i64>().ok();
        let seq = next_number().ok_or_else(lease_lost)?;
        let fence = next_number().ok_or_else(lease_lost)?;
        let leased_at_ms = next_number().ok_or_else(lease_lost)?;
        let token = parts.next().ok_or_else(lease_lost)?;
        Ok(Self {
            seq,
            fence,
            leased_at_ms,
            token: token.to_owned(),
        })
    }
}
