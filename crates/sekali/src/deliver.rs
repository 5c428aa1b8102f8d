//! The relay: sends what the outbox holds, and keeps at it until each message is taken or given up.
//!
//! Each destination is served by itself: one that hangs holds up no other. Messages about one entity go one after the other
//! where that is asked for, each once the one before it is done in the database, so that a crash repeats the last one and
//! never an earlier one behind it. A destination that cannot be reached is left alone for a while and then tried with single
//! messages, so that an outage uses up the attempts of few.

use std::collections::{HashMap, HashSet};
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet};

use crate::model::clock::Clock;
use crate::queue::claims::{ERROR_BACKOFF, Job, QueueConsumer, SourceQueue, held};
use crate::queue::wake::Wake;
use crate::sources::outbox::{Answer, Destination};
use crate::sources::source::Sources;
use crate::store::{
    HeldMessage, LeaseDeadline, Leases, PausedDestinations, ReadMessages, SettleMessages,
    SettledMessage,
};

mod chains;
mod health;
mod judge;
mod outgoing;
mod pull;
mod rate;

use chains::{Successors, by_destination, chains};
use health::Health;
use judge::retired;
use outgoing::outgoing;
pub use pull::{Ask, Lent, Pull};
use rate::RateLimiter;

/// How often it is tried to write down what was sent: what is not, is sent again.
const SETTLE_TRIES: usize = 5;
/// How long answers are gathered, so that one transaction writes many of them; a crash meanwhile has them sent again.
const GATHER: Duration = Duration::from_millis(100);
/// How many claims of one destination are worked on at once.
const CLAIMS_AT_ONCE: u32 = 4;

/// Sends the messages of a process.
#[derive(Clone)]
pub(crate) struct Relay {
    claims: QueueConsumer,
    clock: Clock,
    sources: Sources,
    places: Arc<HashMap<Arc<str>, Arc<DestinationState>>>,
    /// The destinations at which a dead letter keeps those behind it waiting.
    blocking: Arc<HashSet<Arc<str>>>,
}

/// A destination, and how it does.
struct DestinationState {
    destination: Destination,
    room: Semaphore,
    pace: RateLimiter,
    health: Health,
}

/// Returns the lines of messages that are sent: one for each destination, also for those that are configured no more.
pub(crate) fn lines(destinations: &[Destination], retired: &[String]) -> Vec<SourceQueue> {
    let line = |id: Arc<str>, at_once: usize| SourceQueue {
        id,
        concurrency: Some(CLAIMS_AT_ONCE),
        weight: 1,
        least: at_once.div_ceil(CLAIMS_AT_ONCE as usize),
        cost: None,
    };
    let is_there = |id: &&String| !destinations.iter().any(|other| *other.id == ***id);
    let retired = retired
        .iter()
        .filter(is_there)
        .map(|id| line(id.as_str().into(), 1));
    destinations
        .iter()
        .filter(|of| of.outlet.is_some())
        .map(|of| line(of.id.clone(), of.concurrency))
        .chain(retired)
        .collect()
}

/// What was done about one message.
struct SendResult {
    message: HeldMessage,
    /// `None` where it was not sent after all.
    answer: Option<Answer>,
    took: Duration,
}

impl Relay {
    pub(crate) fn new(
        claims: QueueConsumer,
        clock: Clock,
        (sources, destinations): (Sources, Vec<Destination>),
    ) -> Self {
        let blocking = destinations
            .iter()
            .filter(|of| of.blocks_on_dead)
            .map(|of| of.id.clone())
            .collect();
        let place = |destination: Destination| {
            let place = DestinationState {
                room: Semaphore::new(destination.concurrency.max(1)),
                pace: RateLimiter::new(destination.per_second),
                health: Health::default(),
                destination,
            };
            (place.destination.id.clone(), Arc::new(place))
        };
        Self {
            claims,
            clock,
            sources,
            places: Arc::new(destinations.into_iter().map(place).collect()),
            blocking: Arc::new(blocking),
        }
    }

    /// Works until it is told to stop; what is on its way then is finished, and the rest given back.
    pub(crate) async fn run(self, paused: Wake) {
        let (mut served, mut stop) = (JoinSet::new(), self.claims.stop.clone());
        // What an operator paused is not tried even once.
        while self.look_at_pauses().await.is_none() && !*stop.borrow() {
            tokio::select! {
                () = tokio::time::sleep(ERROR_BACKOFF) => {}
                _ = stop.changed() => {}
            }
        }
        let relay = self.clone();
        served.spawn(async move {
            let supervisor = relay.claims.store.supervisor().clone();
            supervisor
                .keep("pauses", || relay.keep_looking_at_pauses(&paused))
                .await;
        });
        self.claims.scheduler.mark_all_pending();
        while let Some(Job {
            taken, mut holding, ..
        }) = self.claims.next().await
        {
            while served.try_join_next().is_some() {}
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
                let is_of = |seq: i64| messages.iter().any(|message| message.seq == seq);
                let (part, holding) = (taken.part(is_of), holding.part(&destination));
                let relay = self.clone();
                served.spawn(async move {
                    relay.serve(&destination, messages, part).await;
                    drop(holding);
                    // There may be more for it.
                    relay.claims.wake.notify_one();
                });
            }
            self.claims.release(taken).await;
            if !is_whole {
                tokio::time::sleep(ERROR_BACKOFF).await;
            }
        }
        while served.join_next().await.is_some() {}
    }

    /// Leaves destinations alone for as long as an operator wants that.
    async fn keep_looking_at_pauses(&self, paused: &Wake) {
        let mut stop = self.claims.stop.clone();
        // The poller reports that a destination is paused, but not that the last one was resumed.
        let mut may_be_paused = true;
        loop {
            tokio::select! {
                () = tokio::time::sleep(self.claims.limits.poll), if may_be_paused => {}
                () = paused.wait(), if !may_be_paused => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
            may_be_paused = self.look_at_pauses().await != Some(0);
        }
    }

    /// Applies the operators' pauses and counts them. If they cannot be read, nothing changes.
    async fn look_at_pauses(&self) -> Option<usize> {
        let paused = match self.claims.store.read(PausedDestinations).await {
            Ok(paused) => paused,
            Err(error) => {
                self.claims
                    .store_failed("read which destinations are paused", &error);
                return None;
            }
        };
        let is_paused = |id: &str| paused.iter().any(|row| row.id == id);
        self.claims.scheduler.pause(is_paused);
        Some(paused.len())
    }

    /// Sends messages to one destination while their leases are renewed.
    async fn serve(&self, destination: &str, messages: Vec<HeldMessage>, taken: Leases) {
        let taken = Mutex::new(taken);
        tokio::select! {
            () = self.send_all(destination, messages, &taken) => {}
            () = self.claims.renew(&taken) => {}
        }
        let left = taken.into_inner().unwrap_or_else(PoisonError::into_inner);
        self.claims.release(left).await;
    }

    async fn send_all(&self, destination: &str, messages: Vec<HeldMessage>, taken: &Mutex<Leases>) {
        let (began, len) = (Instant::now(), messages.len());
        let blocks = self.blocking.contains(destination);
        let (chains, mut done) = chains(messages, blocks);
        let Some(place) = self.places.get(destination) else {
            done.extend(chains.iter().flatten().map(retired));
            self.settle(done.into(), taken).await;
            return;
        };
        let (mut behind, mut sending) = (Successors::default(), JoinSet::new());
        let deadline = held(taken).deadline.clone();
        for chain in chains {
            if let Some(first) = behind.first(chain) {
                self.send(&mut sending, place, first, &deadline);
            }
        }
        loop {
            if done.is_empty() {
                let is_awaited = |settled: &SettledMessage| behind.has_next(settled.seq);
                done = self.answers(place, &mut sending, is_awaited).await;
            }
            if done.is_empty() {
                break;
            }
            for settled in &mut done {
                // Whoever waits for it is woken by the last one that is here.
                settled.order_key = settled.order_key.filter(|_| !behind.has_next(settled.seq));
            }
            let settled: Arc<[SettledMessage]> = std::mem::take(&mut done).into();
            // What follows on a message goes only once that one is done for good.
            if !self.settle(settled.clone(), taken).await {
                continue;
            }
            for settled in &*settled {
                match behind.after(settled, blocks) {
                    Ok(Some(next)) => self.send(&mut sending, place, next, &deadline),
                    Ok(None) => {}
                    Err(waiting) => done.extend(waiting),
                }
            }
        }
        let names = std::iter::repeat_n(destination, len);
        self.claims.scheduler.took(names, began.elapsed());
    }

    /// Waits for the first answer, and for others that come soon after it, unless a message here waits for one of them. There is
    /// none where nothing is on its way any more.
    async fn answers(
        &self,
        place: &DestinationState,
        sending: &mut JoinSet<SendResult>,
        is_awaited: impl Fn(&SettledMessage) -> bool,
    ) -> Vec<SettledMessage> {
        let mut done = Vec::new();
        let judge = |tried: Result<SendResult, JoinError>| self.judge(place, &tried.ok()?);
        while done.is_empty() {
            match sending.join_next().await {
                Some(tried) => done.extend(judge(tried)),
                None => return done,
            }
        }
        let gather = async {
            while !done.last().is_some_and(&is_awaited) {
                match sending.join_next().await {
                    Some(tried) => done.extend(judge(tried)),
                    None => break,
                }
            }
        };
        // Those that take longer are written by themselves.
        let _ = tokio::time::timeout(GATHER, gather).await;
        done
    }

    /// Sends a message once there is room, unless by then the destination rests, the process stops or the lease is over.
    fn send(
        &self,
        sending: &mut JoinSet<SendResult>,
        place: &Arc<DestinationState>,
        message: HeldMessage,
        deadline: &LeaseDeadline,
    ) {
        let (place, deadline) = (place.clone(), deadline.clone());
        let (shares, mut stop) = (self.claims.scheduler.clone(), self.claims.stop.clone());
        sending.spawn(async move {
            let _room = place.room.acquire().await;
            let is_away = || place.health.rests() || shares.is_paused(&place.destination.id);
            if !*stop.borrow() && !is_away() {
                tokio::select! {
                    () = place.pace.wait() => {}
                    _ = stop.changed() => {}
                }
            }
            let is_off = *stop.borrow() || is_away() || deadline.is_over();
            let began = Instant::now();
            let answer = match outgoing(&message, &place.destination) {
                _ if is_off => None,
                Ok(message) => match &place.destination.outlet {
                    Some(outlet) => {
                        let sent = AssertUnwindSafe(outlet.send(&message));
                        let sent = sent.catch_unwind().await;
                        Some(sent.unwrap_or_else(|_| Answer::not_now("the attempt panicked")))
                    }
                    // Workers fetch it.
                    None => None,
                },
                Err(answer) => Some(answer),
            };
            SendResult {
                message,
                answer,
                took: began.elapsed(),
            }
        });
    }

    /// Writes where messages went; tells whether all of them were still held.
    async fn settle(&self, settled: Arc<[SettledMessage]>, taken: &Mutex<Leases>) -> bool {
        let done: HashSet<i64> = settled.iter().map(|settled| settled.seq).collect();
        for _ in 0..SETTLE_TRIES {
            let settle = SettleMessages {
                left: held(taken).left_after(|seq| done.contains(&seq)),
                settled: settled.clone(),
                lease_ms: self.claims.lease_ms(),
            };
            match self.claims.store.write(settle).await {
                Ok(is_sure) => {
                    held(taken).finish(|seq| done.contains(&seq));
                    if settled.iter().any(|settled| settled.status.is_pending()) {
                        self.claims.wake.announce_scheduled();
                    }
                    return is_sure;
                }
                Err(error) => self.claims.store_failed("settle messages", &error),
            }
            tokio::time::sleep(ERROR_BACKOFF).await;
        }
        // They are sent again once their leases ran out.
        done.iter().for_each(|seq| held(taken).forget(*seq));
        false
    }
}
