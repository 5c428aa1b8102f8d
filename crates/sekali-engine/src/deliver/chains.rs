//! Keeps an entity's messages in order: decides which must wait for a predecessor, and for how
//! long.

use std::collections::{HashMap, VecDeque};

use sekali_model::reason::{Reason, Status};

use super::judge::unattempted;
use crate::store::{LeasedMessage, NextAttempt, Predecessor, SettledMessage};

/// The delay before a waiting message checks its predecessor again.
const SOON_MS: i64 = 1000;
/// The delay if the predecessor is going to wake the message.
/// It only matters if that wake-up is missed.
const LATER_MS: i64 = 60_000;
const LATER: NextAttempt = NextAttempt::In(LATER_MS);

/// Messages that must be sent one after another.
pub(super) type Chain = VecDeque<LeasedMessage>;

/// The rest of each chain, keyed by the `seq` of its message in flight.
#[derive(Default)]
pub(super) struct ChainTails(HashMap<i64, Chain>);

/// The state of a chain after its first message was settled.
pub(super) enum ChainState {
    /// The chain has no more messages.
    Finished,
    /// The rest can be sent.
    Ready(Chain),
    /// The rest must wait. These status updates postpone it.
    Blocked(Vec<SettledMessage>),
}

/// Groups messages by the id of their destination.
pub(super) fn by_destination(messages: Vec<LeasedMessage>) -> HashMap<String, Vec<LeasedMessage>> {
    let mut all: HashMap<String, Vec<LeasedMessage>> = HashMap::new();
    for message in messages {
        all.entry(message.destination.clone())
            .or_default()
            .push(message);
    }
    all
}

/// Links messages into chains, whose first messages can be sent now. Also returns status updates
/// that postpone the messages whose predecessor is unfinished and in none of these chains.
///
/// Example: the claim has the messages 1 and 2 of entity `a`, and message 5 of `b`, whose
/// predecessor 4 waits for a retry. The result is the chain `[1, 2]`, and an update that
/// postpones 5.
pub(super) fn link_chains(
    mut messages: Vec<LeasedMessage>,
    blocks_on_dead: bool,
) -> (Vec<Chain>, Vec<SettledMessage>) {
    messages.sort_unstable_by_key(|message| message.seq);
    let mut chains: Vec<Chain> = Vec::new();
    let mut postponed: Vec<SettledMessage> = Vec::new();

    for message in messages {
        let is_blocking =
            |predecessor: &Predecessor| !unblocks_successors(predecessor.status, blocks_on_dead);
        let Some(predecessor) = message.predecessor.filter(is_blocking) else {
            chains.push(VecDeque::from([message]));
            continue;
        };

        let ends_with_predecessor =
            |chain: &&mut Chain| chain.back().is_some_and(|last| last.seq == predecessor.seq);
        if let Some(chain) = chains.iter_mut().find(ends_with_predecessor) {
            chain.push_back(message);
            continue;
        }

        let is_predecessor_postponed = postponed.iter().any(|update| update.seq == predecessor.seq);
        let next_attempt = if is_predecessor_postponed {
            LATER
        } else {
            next_check(
                predecessor.status,
                predecessor.due_at_ms.map(NextAttempt::At),
            )
        };
        postponed.push(postpone(&message, next_attempt));
    }
    (chains, postponed)
}

/// Returns whether a message in this status lets its successors be sent.
fn unblocks_successors(status: Status, blocks_on_dead: bool) -> bool {
    match status {
        Status::DeadLetter => !blocks_on_dead,
        status => !status.is_pending(),
    }
}

impl ChainTails {
    /// Returns the first message of a chain, and stores the rest as its successors.
    pub(super) fn take_first(&mut self, mut chain: Chain) -> Option<LeasedMessage> {
        let first = chain.pop_front()?;
        if !chain.is_empty() {
            self.0.insert(first.seq, chain);
        }
        Some(first)
    }

    /// Returns whether a message's successor is in this claim.
    pub(super) fn has_next(&self, seq: i64) -> bool {
        self.0.contains_key(&seq)
    }

    /// Removes the successors of a settled message, if it has any, and decides whether they can be
    /// sent.
    pub(super) fn after(&mut self, settled: &SettledMessage, blocks_on_dead: bool) -> ChainState {
        let Some(chain) = self.0.remove(&settled.seq) else {
            return ChainState::Finished;
        };
        if unblocks_successors(settled.status, blocks_on_dead) {
            return ChainState::Ready(chain);
        }

        let next_attempt = next_check(settled.status, settled.next_attempt);
        let postponed = chain.iter().map(|message| postpone(message, next_attempt));
        ChainState::Blocked(postponed.collect())
    }
}

/// Returns when a waiting message checks its predecessor again, given the predecessor's status and
/// next attempt. That is usually just after the predecessor's next attempt. The message may be
/// woken earlier.
///
/// Example: message 1 fails, and is retried in 10 s. Its successor checks again in 11 s.
fn next_check(status: Status, next_attempt: Option<NextAttempt>) -> NextAttempt {
    match (status, next_attempt) {
        (Status::Failed, Some(NextAttempt::At(at_ms))) => {
            NextAttempt::At(at_ms.saturating_add(SOON_MS))
        }
        (Status::Failed, Some(NextAttempt::In(delay_ms))) => {
            NextAttempt::In(delay_ms.saturating_add(SOON_MS).min(LATER_MS))
        }
        // The predecessor waits too, for an operator or for another message.
        (Status::DeadLetter, _) | (Status::Received, Some(_)) => LATER,
        // The predecessor is in flight, and may finish before this message is scheduled and can be
        // woken.
        _ => NextAttempt::In(SOON_MS),
    }
}

/// Returns the first message of a chain for a pull worker, and status updates that postpone the
/// others until it is done.
pub(super) fn split_first(mut chain: Chain) -> (Option<LeasedMessage>, Vec<SettledMessage>) {
    let first = chain.pop_front();
    let others = chain.iter().map(|message| postpone(message, LATER));
    (first, others.collect())
}

/// Returns the status update for a message that waits for its predecessor. It uses up no attempt.
fn postpone(message: &LeasedMessage, next_attempt: NextAttempt) -> SettledMessage {
    SettledMessage {
        reason: Some(Reason::WaitingForMessage),
        next_attempt: Some(next_attempt),
        ..unattempted(message)
    }
}
