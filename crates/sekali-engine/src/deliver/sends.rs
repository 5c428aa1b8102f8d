//! Sends one claim's messages to a destination, and collects the results.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use sekali_sources::outbox::Answer;
use tokio::task::JoinSet;

use super::chains::{Chain, ChainState, ChainTails};
use super::outgoing::send;
use super::{DestinationState, Relay, SendResult};
use crate::queue::claims::lock_leases;
use crate::store::{LeaseDeadline, LeasedMessage, Leases, SettledMessage};

/// How long results accumulate, so that one transaction records many.
/// After a crash in that time, their messages are sent again.
const GATHER: Duration = Duration::from_millis(100);

/// The messages in flight, at most one per chain, and the messages that wait for them.
pub(super) struct InFlightSends<'a> {
    relay: &'a Relay,
    state: &'a Arc<DestinationState>,
    leases: &'a Mutex<Leases>,
    deadline: LeaseDeadline,
    blocks_on_dead: bool,
    successors: ChainTails,
    tasks: JoinSet<SendResult>,
    waits_in_a_lane: bool,
}

impl<'a> InFlightSends<'a> {
    pub(super) fn new(
        relay: &'a Relay,
        state: &'a Arc<DestinationState>,
        leases: &'a Mutex<Leases>,
        blocks_on_dead: bool,
    ) -> Self {
        Self {
            relay,
            state,
            leases,
            deadline: lock_leases(leases).deadline.clone(),
            blocks_on_dead,
            successors: ChainTails::default(),
            tasks: JoinSet::new(),
            waits_in_a_lane: false,
        }
    }

    /// Starts to send the first message of a chain.
    pub(super) fn start_next(&mut self, chain: Chain) {
        if let Some(message) = self.successors.take_first(chain) {
            self.spawn_send(message);
        }
    }

    /// Returns whether a message has found its customer's lane full.
    pub(super) fn waits_in_a_lane(&self) -> bool {
        self.waits_in_a_lane
    }

    /// Records results until nothing is in flight. If nothing waits for the last ones, it returns
    /// them unrecorded.
    pub(super) async fn finish(&mut self) -> Vec<SettledMessage> {
        while let Some(results) = self.wait_for_results().await {
            if self.tasks.is_empty() && results.iter().all(SettledMessage::affects_no_other) {
                return results;
            }
            self.settle_and_advance(results).await;
        }
        Vec::new()
    }

    /// Waits for one result, and then for up to [`GATHER`] for more. A result that a successor
    /// waits for ends that wait at once. Returns `None` if nothing is in flight.
    async fn wait_for_results(&mut self) -> Option<Vec<SettledMessage>> {
        let first = self.next_result().await?;
        let mut latest_seq = first.seq;
        let mut results = vec![first];
        let gather = async {
            while !self.successors.has_next(latest_seq)
                && let Some(result) = self.next_result().await
            {
                latest_seq = result.seq;
                results.push(result);
            }
        };
        // Slower sends are left for the next call.
        let _ = tokio::time::timeout(GATHER, gather).await;
        Some(results)
    }

    /// Records results. Then starts the successors that they unblock, and postpones those that they
    /// block.
    pub(super) async fn settle_and_advance(&mut self, mut results: Vec<SettledMessage>) {
        while !results.is_empty() {
            for result in &mut results {
                if self.successors.has_next(result.seq) {
                    // Only the last message of a chain has to wake a successor in the database.
                    result.order_key = None;
                }
            }

            // A successor may be sent only after its predecessor's result is committed.
            // If that fails or a lease was lost, these chains end here.
            let settled: Arc<[SettledMessage]> = results.into();
            let is_committed = self.relay.settle(settled.clone(), self.leases).await;
            if !is_committed {
                return;
            }

            // The updates that postpone blocked successors are recorded in the next round.
            results = self.advance_chains(&settled);
        }
    }

    /// Continues the chains that are ready, and returns the status updates of the blocked messages.
    fn advance_chains(&mut self, settled: &[SettledMessage]) -> Vec<SettledMessage> {
        let mut blocked = Vec::new();
        for message in settled {
            match self.successors.after(message, self.blocks_on_dead) {
                ChainState::Finished => {}
                ChainState::Ready(chain) => self.start_next(chain),
                ChainState::Blocked(messages) => blocked.extend(messages),
            }
        }
        blocked
    }

    /// Waits for the next attempt to end.
    /// Skips unsent messages, whose leases the relay releases afterwards.
    async fn next_result(&mut self) -> Option<SettledMessage> {
        loop {
            if let Ok(result) = self.tasks.join_next().await?
                && let Some(settled) = self.relay.decide_status(self.state, &result)
            {
                return Some(settled);
            }
        }
    }

    /// Starts a task that sends a message once its lane, the concurrency limit, admission's
    /// congestion and the rate limit allow it.
    ///
    /// The task skips the message if by then the destination is paused, the engine is stopping or
    /// the lease may have expired.
    fn spawn_send(&mut self, message: LeasedMessage) {
        let state = self.state.clone();
        let deadline = self.deadline.clone();
        let scheduler = self.relay.claims.scheduler.clone();
        let congestion = self.relay.claims.congestion.clone();
        let sources = self.relay.sources.clone();
        let observer = self.relay.claims.observer.clone();
        let mut stop = self.relay.claims.stop.clone();

        let place = state.lanes.join(&message, &sources);
        self.waits_in_a_lane |= place.as_ref().is_some_and(|place| place.must_wait);

        self.tasks.spawn(async move {
            let _turn = match &place {
                Some(place) => place.wait_for_turn().await,
                None => None,
            };
            let _permit = state.permits.acquire().await;
            let is_paused =
                || state.health.is_paused() || scheduler.is_paused(&state.destination.id);
            if !*stop.borrow() && !is_paused() {
                let turn = async {
                    congestion.give_way().await;
                    state.rate_limiter.wait().await;
                };
                tokio::select! {
                    () = turn => {}
                    _ = stop.changed() => {}
                }
            }

            // Those waits can be long, so check again.
            // After the deadline, another node may be sending this message.
            let is_skipped = *stop.borrow() || is_paused() || deadline.is_over();
            let began = Instant::now();
            let (answer, handled) = match &state.destination.outlet {
                Some(publisher) if !is_skipped => {
                    let sending = send(
                        &message,
                        &state.destination,
                        &**publisher,
                        &sources,
                        &*observer,
                    );
                    let panicked = |_| (Answer::not_now("the attempt panicked"), None);
                    let (answer, handled) = AssertUnwindSafe(sending)
                        .catch_unwind()
                        .await
                        .unwrap_or_else(panicked);
                    (Some(answer), handled)
                }
                // The message is skipped, or this is a pull destination, which has no publisher.
                _ => (None, None),
            };

            SendResult {
                message,
                answer,
                handled,
                took: began.elapsed(),
            }
        });
    }
}
