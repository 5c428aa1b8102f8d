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
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;

use crate::queue::claims::{
    ERROR_BACKOFF, HandedMessages, LeasedJob, QueueConsumer, SlotGuard, SourceQueue,
};
use crate::queue::wake::WakeSignal;
use crate::sources::app::AppAnswer;
use crate::sources::outbox::{Answer, Destination};
use crate::sources::source::Sources;
use crate::store::{LeasedMessage, Leases, PausedDestinations, ReadMessages, SettledMessage};

mod chains;
mod health;
mod judge;
mod outcomes;
mod outgoing;
mod probe;
mod rate;
mod sends;
mod side_paths;

use chains::{by_destination, chains};
use health::DestinationHealth;
use judge::retired;
use outcomes::PendingResults;
use rate::RateLimiter;
use sends::InFlightSends;
pub use side_paths::pull::{Pull, PullOptions, PulledMessage};

/// How many claims of one destination are worked on at once.
const CLAIMS_AT_ONCE: u32 = 4;

/// Sends the messages of a process.
#[derive(Clone)]
pub(crate) struct Relay {
    claims: QueueConsumer,
    handed: Arc<tokio::sync::Mutex<mpsc::Receiver<HandedMessages>>>,
    outcomes: Arc<PendingResults>,
    clock: Clock,
    sources: Arc<Sources>,
    destinations: Arc<HashMap<Arc<str>, Arc<DestinationState>>>,
    /// The destinations at which a dead letter blocks its entity's later messages.
    blocking: Arc<HashSet<Arc<str>>>,
    /// The sources whose events can contradict their signatures.
    with_claims: Arc<HashSet<Arc<str>>>,
}

/// A destination with its limits and health.
struct DestinationState {
    destination: Destination,
    permits: Semaphore,
    rate_limiter: RateLimiter,
    health: DestinationHealth,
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
        forward_cost: Duration::ZERO,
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
        handed: mpsc::Receiver<HandedMessages>,
        clock: Clock,
        sources: Sources,
        destinations: Vec<Destination>,
    ) -> Self {
        let with_claims = sources
            .iter()
            .filter(|source| source.mapping.has_claims())
            .map(|source| source.id.clone())
            .collect();
        let blocking = destinations
            .iter()
            .filter(|destination| destination.blocks_on_dead)
            .map(|destination| destination.id.clone())
            .collect();
        let state = |destination: Destination| {
            let state = DestinationState {
                permits: Semaphore::new(destination.concurrency.max(1)),
                rate_limiter: RateLimiter::new(destination.per_second),
                health: DestinationHealth::default(),
                destination,
            };
            (state.destination.id.clone(), Arc::new(state))
        };
        Self {
            claims,
            handed: Arc::new(handed.into()),
            outcomes: Arc::default(),
            clock,
            sources: Arc::new(sources),
            destinations: Arc::new(destinations.into_iter().map(state).collect()),
            blocking: Arc::new(blocking),
            with_claims: Arc::new(with_claims),
        }
    }

    /// Runs until the engine stops. Messages in flight are then finished, and the others released.
    pub(crate) async fn run(self, paused: WakeSignal) {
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
        tokio::join!(self.serve_claims(), self.serve_handed());
        while tasks.join_next().await.is_some() {}
    }

    /// Claims messages until the engine stops.
    async fn serve_claims(&self) {
        let mut tasks = JoinSet::new();
        while let Some(job) = self.claims.next().await {
            while tasks.try_join_next().is_some() {}
            self.read_and_start(job, &mut tasks).await;
        }
        while tasks.join_next().await.is_some() {}
    }

    /// Takes the messages that workers hand over, until the engine stops and every reservation has ended.
    async fn serve_handed(&self) {
        let (mut tasks, mut stop) = (JoinSet::new(), self.claims.stop.clone());
        let (mut handed, mut is_open) = (self.handed.lock().await, true);
        loop {
            let next = tokio::select! {
                next = handed.recv() => next,
                _ = stop.wait_for(|stop| *stop), if is_open => {
                    handed.close();
                    is_open = false;
                    continue;
                }
            };
            let Some(HandedMessages { job, messages }) = next else {
                break;
            };
            while tasks.try_join_next().is_some() {}
            let relay = self.clone();
            tasks.spawn(async move {
                if let Some(messages) = messages {
                    return relay.serve(messages, job.taken, job.holding).await;
                }
                let mut tasks = JoinSet::new();
                relay.read_and_start(job, &mut tasks).await;
                while tasks.join_next().await.is_some() {}
            });
        }
        while tasks.join_next().await.is_some() {}
    }

    fn read_messages(&self, taken: Leases) -> ReadMessages {
        ReadMessages {
            taken,
            blocking: self.blocking.clone(),
            with_claims: self.with_claims.clone(),
        }
    }

    /// Reads a job's messages, and starts a task for each destination.
    async fn read_and_start(&self, job: LeasedJob, tasks: &mut JoinSet<()>) {
        let (taken, mut holding) = (Mutex::new(job.taken), job.holding);
        let read = |taken| self.read_messages(taken);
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
                relay.serve(messages, leases, holding).await;
                // A result may have woken a successor. Or another node has queued more, and its notification is late.
                relay.claims.wake.notify_one();
            });
        }
        self.claims.release(taken).await;
        if !is_whole {
            tokio::time::sleep(ERROR_BACKOFF).await;
        }
    }

    /// Frees a slot, and wakes the relay if it has waited for one.
    fn free(&self, mut slot: SlotGuard) {
        if slot.keep(|_| false) {
            self.claims.wake.notify_one();
        }
    }

    /// Keeps the scheduler up to date with the destinations that operators have paused.
    async fn watch_pauses(&self, paused: &WakeSignal) {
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
    async fn serve(&self, messages: Vec<LeasedMessage>, taken: Leases, slot: SlotGuard) {
        let (taken, mut slot) = (Mutex::new(taken), Some(slot));
        let send = async {
            let last = self.send_all(messages, &taken).await;
            if let Some(slot) = slot.take_if(|_| !last.is_empty()) {
                self.settle_together(last.into(), &taken, slot).await;
            }
        };
        tokio::select! {
            () = send => {}
            () = self.claims.renew(&taken) => {}
        }
        let left = taken.into_inner().unwrap_or_else(PoisonError::into_inner);
        self.claims.release(left).await;
        slot.into_iter().for_each(|slot| self.free(slot));
    }

    /// Sends one claim's messages. Chains run concurrently, and each chain in order.
    ///
    /// Returns the last results without recording them, if nothing waits for that.
    async fn send_all(
        &self,
        messages: Vec<LeasedMessage>,
        taken: &Mutex<Leases>,
    ) -> Vec<SettledMessage> {
        let (began, len) = (Instant::now(), messages.len());
        let Some(destination) = &messages.first().map(|message| message.destination.clone()) else {
            return Vec::new();
        };
        let destination = destination.as_str();
        let blocks_on_dead = self.blocking.contains(destination);
        let (chains, postponed) = chains(messages, blocks_on_dead);
        let Some(state) = self.destinations.get(destination) else {
            let dead = chains.iter().flatten().map(retired);
            let settled = postponed.into_iter().chain(dead).collect();
            self.settle(settled, taken).await;
            return Vec::new();
        };
        let mut sends = InFlightSends::new(self, state, taken, blocks_on_dead);
        for chain in chains {
            sends.start_next(chain);
        }
        sends.settle_and_advance(postponed).await;
        let mut last = Vec::new();
        while let Some(results) = sends.wait_for_results().await {
            if sends.is_done() && results.iter().all(outcomes::can_wait) {
                last = results;
            } else {
                sends.settle_and_advance(results).await;
            }
        }
        self.claims
            .scheduler
            .record_cost(std::iter::repeat_n(destination, len), began.elapsed());
        last
    }
}
