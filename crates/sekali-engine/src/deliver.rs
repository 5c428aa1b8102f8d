//! The relay sends messages from the outbox, and retries each until it is accepted or becomes a
//! dead letter.
//!
//! Destinations are served independently, so one that hangs delays no other. An unreachable
//! destination is paused and then probed with single messages, so that an outage uses up the
//! attempts of only a few.
//!
//! If a destination asks for order, a message is sent only after the result of its entity's
//! previous message is committed. A crash can then repeat the latest message, but never an earlier
//! one.
//!
//! Example: an entity has the messages 1 and 2, and the process dies just after it has sent 2.
//! The result of 1 was committed before that, so the destination sees 1, 2, 2 and never 1, 2, 1.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use sekali_model::clock::Clock;
use sekali_sources::Sources;
use sekali_sources::app::AppAnswer;
use sekali_sources::outbox::{Answer, Destination};
use sekali_verify::Environment;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;

use crate::queue::claims::{
    ERROR_BACKOFF, HandedMessages, LeasedJob, QueueConsumer, SlotGuard, SourceQueue, lock_leases,
};
use crate::queue::wake::WakeSignal;
use crate::store::{
    LeasedMessage, Leases, PausedDestinations, ReadMessages, SettledMessage, is_imported,
};

mod chains;
mod health;
mod holds;
mod judge;
mod lanes;
mod outcomes;
mod outgoing;
mod probe;
mod rate;
mod rivals;
mod sends;
mod side_paths;

use chains::{by_destination, link_chains};
use health::DestinationHealth;
use holds::HeldSources;
use judge::retired;
use lanes::Lanes;
use outcomes::PendingResults;
use rate::RateLimiter;
use rivals::postpone_rivals;
use sends::InFlightSends;
pub use side_paths::pull::{Pull, PullOptions, PulledMessage};

/// How many claims of one destination are worked on at once.
const CLAIMS_AT_ONCE: u32 = 4;

/// Sends the messages that this process claims, or that its workers hand over.
/// Clones share their state.
#[derive(Clone)]
pub(crate) struct Relay {
    claims: QueueConsumer,
    /// Receives the messages that workers hand over in memory.
    handed_jobs: Arc<tokio::sync::Mutex<mpsc::Receiver<HandedMessages>>>,
    pending_results: Arc<PendingResults>,
    clock: Clock,
    sources: Arc<Sources>,
    /// The configured destinations. Retired ones are not included.
    destinations: Arc<HashMap<Arc<str>, Arc<DestinationState>>>,
    /// The destinations at which a dead letter blocks its entity's later messages.
    blocking_destinations: Arc<HashSet<Arc<str>>>,
    /// The sources whose events can contradict their signatures.
    contradictable_sources: Arc<HashSet<Arc<str>>>,
    /// The sources that are set to the test environment.
    test_sources: Arc<HashSet<Arc<str>>>,
    held_sources: Arc<HeldSources>,
}

/// A destination with its limits and health.
struct DestinationState {
    destination: Destination,
    /// One permit for each message that may be in flight at once.
    permits: Semaphore,
    lanes: Arc<Lanes>,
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
        // Together, the concurrent claims hold enough messages to use all of the destination's
        // concurrency.
        min_claim_len: concurrency.div_ceil(CLAIMS_AT_ONCE as usize),
        forward_cost: Duration::ZERO,
    };

    let is_removed = |id: &&String| {
        !destinations
            .iter()
            .any(|destination| *destination.id == ***id)
    };
    let retired = retired
        .iter()
        .filter(is_removed)
        .map(|id| queue(id.as_str().into(), 1));

    // A destination without a publisher is a pull destination, whose queue belongs to `Pull`.
    destinations
        .iter()
        .filter(|destination| destination.outlet.is_some())
        .map(|destination| queue(destination.id.clone(), destination.concurrency))
        .chain(retired)
        .collect()
}

/// Leaves out the retries of imported objects if their destination has a backlog, and gives them
/// low priority. Returns the other messages.
///
/// Retries are claimed before new messages. So if a handler fails or waits for a whole import, live
/// events would wait for each round of its retries.
fn give_way_to_backlog(
    mut messages: Vec<LeasedMessage>,
    leases: &mut Leases,
) -> Vec<LeasedMessage> {
    // A message that may have crashed a node has to use up its attempt.
    if leases.is_takeover {
        return messages;
    }
    messages.retain(|message| {
        let mut backlogged = leases.backlogged_sources.iter();
        let has_backlog = backlogged.any(|id| **id == message.destination);
        let gives_way =
            has_backlog && is_imported(&message.headers) && leases.lower_priority(message.seq);
        !gives_way
    });
    messages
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
        let contradictable_sources = sources
            .iter()
            .filter(|source| source.mapping.has_claims())
            .map(|source| source.id.clone())
            .collect();
        let test_sources = sources
            .iter()
            .filter(|source| source.only_environment() == Some(Environment::Test))
            .map(|source| source.id.clone())
            .collect();
        let blocking_destinations = destinations
            .iter()
            .filter(|destination| destination.blocks_on_dead)
            .map(|destination| destination.id.clone())
            .collect();

        let id_and_state = |destination: Destination| {
            let state = DestinationState {
                permits: Semaphore::new(destination.concurrency.max(1)),
                lanes: Arc::new(Lanes::new(destination.concurrency)),
                rate_limiter: RateLimiter::new(destination.per_second),
                health: DestinationHealth::default(),
                destination,
            };
            (state.destination.id.clone(), Arc::new(state))
        };

        Self {
            claims,
            handed_jobs: Arc::new(handed.into()),
            pending_results: Arc::default(),
            clock,
            held_sources: Arc::new(HeldSources::of(&sources)),
            sources: Arc::new(sources),
            destinations: Arc::new(destinations.into_iter().map(id_and_state).collect()),
            blocking_destinations: Arc::new(blocking_destinations),
            contradictable_sources: Arc::new(contradictable_sources),
            test_sources: Arc::new(test_sources),
        }
    }

    /// Runs until the engine stops. Messages in flight are then finished, and the others released.
    ///
    /// The poller signals `pause_wake` if an operator has paused a destination.
    pub(crate) async fn run(self, pause_wake: WakeSignal) {
        let mut tasks = JoinSet::new();
        let mut stop = self.claims.stop.clone();

        // Read the pauses first, so that a paused destination does not get even one message.
        while self.refresh_pauses().await.is_none() && !*stop.borrow() {
            tokio::select! {
                () = tokio::time::sleep(ERROR_BACKOFF) => {}
                _ = stop.changed() => {}
            }
        }

        let held = self.end_holds(self.sources.iter().cloned().collect()).await;
        let relay = self.clone();
        tasks.spawn(async move {
            let supervisor = relay.claims.store.supervisor().clone();
            supervisor
                .keep("holds", || relay.watch_holds(held.clone()))
                .await;
        });
        let relay = self.clone();
        tasks.spawn(async move {
            let supervisor = relay.claims.store.supervisor().clone();
            supervisor
                .keep("pauses", || relay.watch_pauses(&pause_wake))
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
        while let Some(job) = self.claims.next_job().await {
            while tasks.try_join_next().is_some() {}
            self.read_and_start(job, &mut tasks).await;
        }
        while tasks.join_next().await.is_some() {}
    }

    /// Sends the messages that workers hand over, until the engine stops and every reservation has
    /// ended.
    async fn serve_handed(&self) {
        let mut tasks = JoinSet::new();
        let mut stop = self.claims.stop.clone();
        let mut handed = self.handed_jobs.lock().await;
        let mut is_open = true;

        // Closing the channel prevents new reservations.
        // The jobs of existing ones still arrive, and their leases are released.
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
                    return relay.serve(messages, job.leases, job.slots).await;
                }
                let mut tasks = JoinSet::new();
                relay.read_and_start(job, &mut tasks).await;
                while tasks.join_next().await.is_some() {}
            });
        }
        while tasks.join_next().await.is_some() {}
    }

    /// Creates the query that reads leased messages.
    fn read_messages(&self, leases: Leases) -> ReadMessages {
        ReadMessages {
            leases,
            blocking: self.blocking_destinations.clone(),
            with_claims: self.contradictable_sources.clone(),
            at_test: self.test_sources.clone(),
        }
    }

    /// Reads a job's messages, and starts a task for each destination.
    /// Releases the leases that no task takes.
    async fn read_and_start(&self, job: LeasedJob, tasks: &mut JoinSet<()>) {
        let leases = Mutex::new(job.leases);
        let mut slots = job.slots;
        let new_query = |leases| self.read_messages(leases);
        let (messages_by_destination, is_all_read) =
            match self.claims.read_leased(&leases, new_query).await {
                Ok(rows) => {
                    let messages = give_way_to_backlog(rows.leased, &mut lock_leases(&leases));
                    (by_destination(messages), rows.unseen.is_empty())
                }
                Err(error) => {
                    self.claims.store_failed("read messages", &error);
                    (HashMap::new(), false)
                }
            };

        // Each task gets its destination's part of the leases and its slot, so that it can finish
        // independently of the others.
        let mut leases = leases.into_inner().unwrap_or_else(PoisonError::into_inner);
        for (destination, messages) in messages_by_destination {
            let is_for_destination = |seq: i64| messages.iter().any(|message| message.seq == seq);
            let task_leases = leases.split_off(is_for_destination);
            let slot = slots.split_off(&destination);
            let relay = self.clone();
            tasks.spawn(async move {
                relay.serve(messages, task_leases, slot).await;
                // A result may have made a successor due.
                // Or another node has queued more, and its notification is late.
                relay.claims.wake.notify_one();
            });
        }

        // Released messages are due again at once.
        // Without a pause, the relay would claim unreadable ones in a tight loop.
        self.claims.release(leases).await;
        if !is_all_read {
            tokio::time::sleep(ERROR_BACKOFF).await;
        }
    }

    /// Frees a destination's slot, and wakes the relay if it can claim something now.
    fn free_slot(&self, mut slot: SlotGuard) {
        let is_any_claimable = slot.keep_only(|_| false);
        if is_any_claimable {
            self.claims.wake.notify_one();
        }
    }

    /// Keeps the scheduler up to date with the destinations that operators have paused.
    async fn watch_pauses(&self, pause_wake: &WakeSignal) {
        let mut stop = self.claims.stop.clone();

        // The poller reports that a destination is paused, but not that the last one was resumed.
        // So while any may be paused, this task polls for itself.
        let mut may_be_paused = true;
        loop {
            tokio::select! {
                () = tokio::time::sleep(self.claims.limits.poll), if may_be_paused => {}
                () = pause_wake.wait(), if !may_be_paused => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
            may_be_paused = self.refresh_pauses().await != Some(0);
        }
    }

    /// Passes the operators' pauses to the scheduler, and returns how many there are.
    ///
    /// If they cannot be read, this changes nothing and returns `None`.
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
    /// Then releases those that were not sent.
    async fn serve(&self, messages: Vec<LeasedMessage>, leases: Leases, slot: SlotGuard) {
        let leases = Mutex::new(leases);
        let mut slot = Some(slot);
        let send = async {
            let unrecorded = self.send_all(messages, &leases, &mut slot).await;
            if !unrecorded.is_empty() {
                self.settle_together(unrecorded.into(), &leases, slot.take())
                    .await;
            }
        };
        tokio::select! {
            () = send => {}
            () = self.claims.renew(&leases) => {}
        }

        let unfinished = leases.into_inner().unwrap_or_else(PoisonError::into_inner);
        self.claims.release(unfinished).await;
        if let Some(slot) = slot {
            self.free_slot(slot);
        }
    }

    /// Sends one claim's messages to their destination, and records the results.
    /// Chains run concurrently, and each chain in order.
    ///
    /// If nothing waits for the last results, they are returned unrecorded, so that they can share
    /// a transaction with other claims.
    async fn send_all(
        &self,
        messages: Vec<LeasedMessage>,
        leases: &Mutex<Leases>,
        slot: &mut Option<SlotGuard>,
    ) -> Vec<SettledMessage> {
        let messages = self.put_held_aside(messages, leases).await;
        let began = Instant::now();
        let len = messages.len();
        let size_kib = messages.iter().map(lanes::size_kib).sum();
        let Some(destination) = &messages.first().map(|message| message.destination.clone()) else {
            return Vec::new();
        };
        let destination = destination.as_str();
        let blocks_on_dead = self.blocking_destinations.contains(destination);
        let (messages, mut postponed) = postpone_rivals(messages);
        let (chains, behind_predecessors) = link_chains(messages, blocks_on_dead);
        postponed.extend(behind_predecessors);

        // The destination is retired, so the messages that could be sent become dead letters.
        let Some(state) = self.destinations.get(destination) else {
            let dead_letters = chains.iter().flatten().map(retired);
            let updates = postponed.into_iter().chain(dead_letters).collect();
            self.settle(updates, leases).await;
            return Vec::new();
        };

        let mut sends = InFlightSends::new(self, state, leases, blocks_on_dead);
        for chain in chains {
            sends.start_next(chain);
        }
        sends.settle_and_advance(postponed).await;

        let waits_in_a_lane = sends.waits_in_a_lane();
        let unrecorded = tokio::select! {
            unrecorded = sends.finish() => unrecorded,
            never = self.step_aside(state, size_kib, slot), if waits_in_a_lane => match never {},
        };

        self.claims
            .scheduler
            .record_cost(std::iter::repeat_n(destination, len), began.elapsed());
        unrecorded
    }

    /// Gives up the slot of a claim that waits in a lane, as soon as the destination could take
    /// another request. The next claim may have the messages of other customers.
    async fn step_aside(
        &self,
        state: &DestinationState,
        size_kib: usize,
        slot: &mut Option<SlotGuard>,
    ) -> Infallible {
        let _room = state.lanes.reserve_room(size_kib).await;
        drop(state.permits.acquire().await);
        if let Some(slot) = slot.take() {
            self.free_slot(slot);
        }
        std::future::pending().await
    }
}
