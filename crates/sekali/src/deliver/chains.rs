//! The order of messages: which of them wait for others, and for how long.

use std::collections::{HashMap, VecDeque};

use super::judge::stands;
use crate::model::reason::{Reason, Status};
use crate::store::{Before, HeldMessage, NextAttempt, SettledMessage};

/// After how long a message looks again whether the one before it is done, in milliseconds.
const SOON_MS: i64 = 1000;
/// The same where it is woken in time, unless nobody sees the end of the one before it.
const LATER_MS: i64 = 60_000;
const LATER: NextAttempt = NextAttempt::In(LATER_MS);

/// Messages of which each waits for the one before it.
pub(super) type Chain = VecDeque<HeldMessage>;

/// The rest of each chain, by the message that is on its way.
#[derive(Default)]
pub(super) struct Successors(HashMap<i64, Chain>);

/// Tells messages apart by where they go.
pub(super) fn by_destination(messages: Vec<HeldMessage>) -> HashMap<String, Vec<HeldMessage>> {
    let mut all: HashMap<String, Vec<HeldMessage>> = HashMap::new();
    for message in messages {
        let of = all.entry(message.destination.clone()).or_default();
        of.push(message);
    }
    all
}

/// Puts messages behind those that have to be done before them. Also returns those whose time has not come, since another
/// claim holds what comes first, as they are settled.
pub(super) fn chains(
    mut messages: Vec<HeldMessage>,
    blocks: bool,
) -> (Vec<Chain>, Vec<SettledMessage>) {
    messages.sort_unstable_by_key(|message| message.seq);
    let (mut chains, mut early): (Vec<Chain>, Vec<_>) = (Vec::new(), Vec::new());
    for message in messages {
        let is_open = |before: &Before| !is_passed(before.status, blocks);
        let Some(before) = message.before.filter(is_open) else {
            chains.push(VecDeque::from([message]));
            continue;
        };
        let mut ends = chains.iter_mut();
        let ends_with =
            |chain: &&mut Chain| chain.back().is_some_and(|last| last.seq == before.seq);
        match ends.find(ends_with) {
            Some(chain) => chain.push_back(message),
            None => {
                let is_early = |other: &SettledMessage| other.seq == before.seq;
                let again = if early.iter().any(is_early) {
                    LATER
                } else {
                    after(before.status, before.due_at.map(NextAttempt::At))
                };
                early.push(waits(&message, again));
            }
        }
    }
    (chains, early)
}

/// Tells whether a message is out of the way of those behind it.
fn is_passed(status: Status, blocks: bool) -> bool {
    match status {
        Status::DeadLetter => !blocks,
        status => !status.is_pending(),
    }
}

impl Successors {
    /// Takes the first message of a chain, and keeps the rest behind it.
    pub(super) fn first(&mut self, mut chain: Chain) -> Option<HeldMessage> {
        let first = chain.pop_front()?;
        if !chain.is_empty() {
            self.0.insert(first.seq, chain);
        }
        Some(first)
    }

    /// Tells whether the next message is here, so that nobody else has to be woken.
    pub(super) fn has_next(&self, seq: i64) -> bool {
        self.0.contains_key(&seq)
    }

    /// Returns what follows on a message that was settled: the next one, or all of them as they wait for it.
    pub(super) fn after(
        &mut self,
        settled: &SettledMessage,
        blocks: bool,
    ) -> Result<Option<HeldMessage>, Vec<SettledMessage>> {
        let Some(chain) = self.0.remove(&settled.seq) else {
            return Ok(None);
        };
        if is_passed(settled.status, blocks) {
            return Ok(self.first(chain));
        }
        let again = after(settled.status, settled.again);
        let wait = |message| waits(message, again);
        Err(chain.iter().map(wait).collect())
    }
}

/// Returns when a message looks again that another one is before: once that has had its next try, or earlier where it is
/// woken.
fn after(before: Status, again: Option<NextAttempt>) -> NextAttempt {
    match (before, again) {
        (Status::Failed, Some(NextAttempt::At(at))) => NextAttempt::At(at.saturating_add(SOON_MS)),
        (Status::Failed, Some(NextAttempt::In(delay))) => {
            NextAttempt::In(delay.saturating_add(SOON_MS).min(LATER_MS))
        }
        // It waits itself: for another one, or for a person.
        (Status::DeadLetter, _) | (Status::Received, Some(_)) => LATER,
        // Somebody is at it, and may be done before this one stands where it is woken.
        _ => NextAttempt::In(SOON_MS),
    }
}

/// Takes the first message of a chain, and has the others wait until that one is done in another process's hands.
pub(super) fn first(mut chain: Chain) -> (Option<HeldMessage>, Vec<SettledMessage>) {
    let first = chain.pop_front();
    let others = chain.iter().map(|message| waits(message, LATER));
    (first, others.collect())
}

fn waits(message: &HeldMessage, again: NextAttempt) -> SettledMessage {
    SettledMessage {
        reason: Some(Reason::WaitingForMessage),
        again: Some(again),
        ..stands(message)
    }
}
