//! The relay sends messages from the outbox, and retries each until it is accepted or becomes a dead letter.
//!
//! Destinations are served independently, so one that hangs delays no other. If a destination asks for order, a message
//! is sent only after the result of its entity's previous message is committed. A crash can then repeat the latest
//! message, but never an earlier one. An unreachable destination is paused and then probed with single messages, so
//! that an outage uses up the attempts of only a few.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use sekali_model::clock::Clock;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::queue::claims::{ERROR_BACKOFF, Job, QueueConsumer, SourceQueue, held};
use crate::queue::wake::Wake;
use crate::sources::app::AppAnswer;
use crate::sources::outbox::{Answer, Destination};
use crate::sources::source::Sources;
use crate::store::{
    LeasedMessage, Leases, PausedDestinations, ReadMessages, SettleMessages, SettledMessage,
};

mod chains;
mod health;
mod judge;
mod outgoing;
mod probe;
mod pull;
mod rate;
mod sends;

use chains::{by_destination, chains};
use health::Health;
use judge::retired;
pub use pull::{Pull, PullOptions, PulledMessage};
use rate::RateLimiter;
use sends::InFlightSends;

/// How often the relay tries to record results. Messages without a recorded result are sent again.
const SETTLE_TRIES: usize = 5;
/// How many claims of one destination are worked on at once.
const CLAIMS_AT_ONCE: u32 = 4;

/// Sends the messages of a process.
#[derive(Clone)]
pub(crate) struct Relay {
    claims: QueueConsumer,
    clock: Clock,
    sources: Arc<Sources>,
    destinations: Arc<HashMap<Arc<str>, Arc<DestinationState>>>,
    /// The destinations at which a dead letter blocks its entity's later messages.
    blocking: Arc<HashSet<Arc<str>>>,
}

/// A destination with its limits and health.
struct DestinationState {
    destination: Destination,
    permits: Semaphore,
    rate_limiter: RateLimiter,
    health: Health,
}

/// Returns a queue for each destination that the relay sends to, and for each retired one.
pub(crate) fn destination_queues(
    destinations: &[Destination],
    retired: &[String],
) -> Vec<SourceQueue> {
    let queue = |id: Arc<str>, concurrency: usize| SourceQueue {
        id,
        concurrency: Some(CLAIMS_AT_ONCE),
        weight: 1,
        least: concurrency.div_ceil(CLAIMS_AT_ONCE as usize),
        cost: None,
    };
    let is_removed = |id: &&String| !destinations.iter().any(|other| *other.id == ***id);
    let retired = retired
        .iter()
        .filter(is_removed)
        .map(|id| queue(id.as_str().into(), 1));
    destinations
        .iter()
        .filter(|destination| destination.outlet.is_some())
        .map(|destination| queue(destination.id.clone(), destination.concurrency))
        .chain(retired)
        .collect()
}

/// The result of trying to send one message.
struct SendResult {
    message: LeasedMessage,
    /// `None` if the message was not sent.
    answer: Option<Answer>,
    /// What an application's handlers did, if they accepted it.
    handled: Option<AppAnswer>,
    took: Duration,
}

impl Relay {
    pub(crate) fn new(
        claims: QueueConsumer,
        clock: Clock,
        sources: Sources,
        destinations: Vec<Destination>,
    ) -> Self {
        let blocking = destinations
            .iter()
            .filter(|destination| destination.blocks_on_dead)
            .map(|destination| destination.id.clone())
            .collect();
        let state = |destination: Destination| {
            let state = DestinationState {
                permits: Semaphore::new(destination.concurrency.max(1)),
                rate_limiter: RateLimiter::new(destination.per_second),
                health: Health::default(),
                destination,
            };
            (state.destination.id.clone(), Arc::new(state))
        };
        Self {
            claims,
            clock,
            sources: Arc::new(sources),
            destinations: Arc::new(destinations.into_iter().map(state).collect()),
            blocking: Arc::new(blocking),
        }
    }

    /// Runs until the engine stops. Messages in flight are then finished, and the others released.
    pub(crate) async fn run(self, paused: Wake) {
        let (mut tasks, mut stop) = (JoinSet::new(), self.claims.stop.clone());
        // Read the pauses first, so that a paused destination does not get even one message.
        while self.refresh_pauses().await.is_none() && !*stop.borrow() {
            tokio::select! {
                () = tokio::time::sleep(ERROR_BACKOFF) => {}
                _ = stop.changed() => {}
            }
        }
        let relay = self.clone();
        tasks.spawn(async move {
            let supervisor = relay.claims.store.supervisor().clone();
            supervisor
                .keep("pauses", || relay.watch_pauses(&paused))
                .await;
        });
        let relay = self.clone();
        tasks.spawn(async move {
            let supervisor = relay.claims.store.supervisor().clone();
            supervisor.keep("redrives", || relay.watch_redrives()).await;
        });
        self.claims.scheduler.mark_all_pending();
        while let Some(Job {
            taken, mut holding, ..
        }) = self.claims.next().await
        {
            while tasks.try_join_next().is_some() {}
            let (taken, blocking) = (Mutex::new(taken), &self.blocking);
            let read = |taken| ReadMessages {
                taken,
                blocking: blocking.clone(),
            };
            let (messages, is_whole) = match self.claims.read(&taken, read).await {
                Ok(seen) => (by_destination(seen.held), seen.unseen.is_empty()),
                Err(error) => {
                    self.claims.store_failed("read messages", &error);
                    (HashMap::new(), false)
                }
            };
            let mut taken = taken.into_inner().unwrap_or_else(PoisonError::into_inner);
            for (destination, messages) in messages {
                let belongs_here = |seq: i64| messages.iter().any(|message| message.seq == seq);
                let (leases, holding) = (taken.part(belongs_here), holding.split_off(&destination));
                let relay = self.clone();
                tasks.spawn(async move {
                    relay.serve(&destination, messages, leases).await;
                    drop(holding);
                    // The destination has a free slot now, and may have more messages.
                    relay.claims.wake.notify_one();
                });
            }
            self.claims.release(taken).await;
            if !is_whole {
                tokio::time::sleep(ERROR_BACKOFF).await;
            }
        }
        while tasks.join_next().await.is_some() {}
    }

    /// Keeps the scheduler up to date with the destinations that operators have paused.
    async fn watch_pauses(&self, paused: &Wake) {
        let mut stop = self.claims.stop.clone();
        // The poller reports that a destination is paused, but not that the last one was resumed.
        let mut may_be_paused = true;
        loop {
            tokio::select! {
                () = tokio::time::sleep(self.claims.limits.poll), if may_be_paused => {}
                () = paused.wait(), if !may_be_paused => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
            may_be_paused = self.refresh_pauses().await != Some(0);
        }
    }

    /// Applies the operators' pauses and counts them. If they cannot be read, nothing changes.
    async fn refresh_pauses(&self) -> Option<usize> {
        let paused = match self.claims.store.read(PausedDestinations).await {
            Ok(paused) => paused,
            Err(error) => {
                self.claims
                    .store_failed("read which destinations are paused", &error);
                return None;
            }
        };
        let is_paused = |id: &str| paused.iter().any(|row| row.id == id);
        self.claims.scheduler.set_paused(is_paused);
        Some(paused.len())
    }

    /// Sends messages to one destination while their leases are renewed.
    async fn serve(&self, destination: &str, messages: Vec<LeasedMessage>, taken: Leases) {
        let taken = Mutex::new(taken);
        tokio::select! {
            () = self.send_all(destination, messages, &taken) => {}
            () = self.claims.renew(&taken) => {}
        }
        let left = taken.into_inner().unwrap_or_else(PoisonError::into_inner);
        self.claims.release(left).await;
    }

    /// Sends one claim's messages. Chains run concurrently, and each chain in order.
    async fn send_all(
        &self,
        destination: &str,
        messages: Vec<LeasedMessage>,
        taken: &Mutex<Leases>,
    ) {
        let (began, len) = (Instant::now(), messages.len());
        let blocks_on_dead = self.blocking.contains(destination);
        let (chains, postponed) = chains(messages, blocks_on_dead);
        let Some(state) = self.destinations.get(destination) else {
            let dead = chains.iter().flatten().map(retired);
            let settled = postponed.into_iter().chain(dead).collect();
            self.settle(settled, taken).await;
            return;
        };
        let mut sends = InFlightSends::new(self, state, taken, blocks_on_dead);
        for chain in chains {
            sends.start_next(chain);
        }
        sends.settle_and_advance(postponed).await;
        while let Some(results) = sends.wait_for_results().await {
            sends.settle_and_advance(results).await;
        }
        self.claims
            .scheduler
            .record_cost(std::iter::repeat_n(destination, len), began.elapsed());
    }

    /// Records the results of messages. Returns whether that succeeded with all of their leases still held.
    async fn settle(&self, settled: Arc<[SettledMessage]>, taken: &Mutex<Leases>) -> bool {
        let done: HashSet<i64> = settled.iter().map(|settled| settled.seq).collect();
        for _ in 0..SETTLE_TRIES {
            let settle = SettleMessages {
                left: held(taken).remainders_after(|seq| done.contains(&seq)),
                settled: settled.clone(),
                lease_ms: self.claims.lease_ms(),
            };
            match self.claims.store.write(settle).await {
                Ok(were_all_held) => {
                    held(taken).finish(|seq| done.contains(&seq));
                    if settled.iter().any(|settled| settled.status.is_pending()) {
                        self.claims.wake.announce_scheduled();
                    }
                    return were_all_held;
                }
                Err(error) => self.claims.store_failed("settle messages", &error),
            }
            tokio::time::sleep(ERROR_BACKOFF).await;
        }
        // They are sent again once their leases expire.
        done.iter().for_each(|seq| held(taken).forget(*seq));
        false
    }
}
