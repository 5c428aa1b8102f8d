//! Keeps an entity's messages in order: decides which must wait for a predecessor, and for how long.

use std::collections::{HashMap, VecDeque};

use sekali_model::reason::{Reason, Status};

use super::judge::unattempted;
use crate::store::{LeasedMessage, NextAttempt, Predecessor, SettledMessage};

/// The delay before a waiting message checks its predecessor again.
const SOON_MS: i64 = 1000;
/// The same delay for a message that its predecessor will wake. It only matters if that wake-up is missed.
const LATER_MS: i64 = 60_000;
const LATER: NextAttempt = NextAttempt::In(LATER_MS);

/// Messages that must be sent one after another.
pub(super) type Chain = VecDeque<LeasedMessage>;

/// The rest of each chain, keyed by the `seq` of its message in flight.
#[derive(Default)]
pub(super) struct ChainTails(HashMap<i64, Chain>);

/// The state of a chain after its first message was settled.
pub(super) enum ChainState {
    Finished,
    /// The rest can be sent.
    Ready(Chain),
    /// The rest must wait. These settlements postpone it.
    Blocked(Vec<SettledMessage>),
}

pub(super) fn by_destination(messages: Vec<LeasedMessage>) -> HashMap<String, Vec<LeasedMessage>> {
    let mut all: HashMap<String, Vec<LeasedMessage>> = HashMap::new();
    for message in messages {
        all.entry(message.destination.clone())
            .or_default()
            .push(message);
    }
    all
}

/// Links messages into chains. Also returns settlements that postpone the messages whose unfinished predecessor is in
/// none of these chains.
pub(super) fn chains(
    mut messages: Vec<LeasedMessage>,
    blocks_on_dead: bool,
) -> (Vec<Chain>, Vec<SettledMessage>) {
    messages.sort_unstable_by_key(|message| message.seq);
    let (mut chains, mut postponed): (Vec<Chain>, Vec<_>) = (Vec::new(), Vec::new());
    for message in messages {
        let is_open = |before: &Predecessor| !unblocks_successors(before.status, blocks_on_dead);
        let Some(before) = message.before.filter(is_open) else {
            chains.push(VecDeque::from([message]));
            continue;
        };
        let ends_with =
            |chain: &&mut Chain| chain.back().is_some_and(|last| last.seq == before.seq);
        match chains.iter_mut().find(ends_with) {
            Some(chain) => chain.push_back(message),
            None => {
                let is_predecessor = |other: &SettledMessage| other.seq == before.seq;
                let again = if postponed.iter().any(is_predecessor) {
                    LATER
                } else {
                    next_check(before.status, before.due_at.map(NextAttempt::At))
                };
                postponed.push(postpone(&message, again));
            }
        }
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

    /// Removes the successors of a settled message, if it has any, and decides whether they can be sent.
    pub(super) fn after(&mut self, settled: &SettledMessage, blocks_on_dead: bool) -> ChainState {
        let Some(chain) = self.0.remove(&settled.seq) else {
            return ChainState::Finished;
        };
        if unblocks_successors(settled.status, blocks_on_dead) {
            return ChainState::Ready(chain);
        }
        let again = next_check(settled.status, settled.again);
        let wait = |message| postpone(message, again);
        ChainState::Blocked(chain.iter().map(wait).collect())
    }
}

/// Returns when a waiting message checks its predecessor again: usually just after the predecessor's next attempt. It
/// may be woken earlier.
fn next_check(before: Status, again: Option<NextAttempt>) -> NextAttempt {
    match (before, again) {
        (Status::Failed, Some(NextAttempt::At(at))) => NextAttempt::At(at.saturating_add(SOON_MS)),
        (Status::Failed, Some(NextAttempt::In(delay))) => {
            NextAttempt::In(delay.saturating_add(SOON_MS).min(LATER_MS))
        }
        // The predecessor waits too, for an operator or for another message.
        (Status::DeadLetter, _) | (Status::Received, Some(_)) => LATER,
        // The predecessor is in flight, and may finish before this message is scheduled and can be woken.
        _ => NextAttempt::In(SOON_MS),
    }
}

/// Returns the first message of a chain for a pull worker, and settlements that postpone the others until it is done.
pub(super) fn split_first(mut chain: Chain) -> (Option<LeasedMessage>, Vec<SettledMessage>) {
    let first = chain.pop_front();
    let others = chain.iter().map(|message| postpone(message, LATER));
    (first, others.collect())
}

fn postpone(message: &LeasedMessage, again: NextAttempt) -> SettledMessage {
    SettledMessage {
        reason: Some(Reason::WaitingForMessage),
        again: Some(again),
        ..unattempted(message)
    }
}
