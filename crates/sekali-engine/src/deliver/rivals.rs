//! Decides which messages must wait, because another message of their event may be in flight.
//!
//! A message waits only for the other's attempt to end, and not for it to succeed. So a failing
//! `each` handler does not keep an event from the `latest` handlers, nor the reverse.

use std::collections::HashSet;

use sekali_model::reason::Reason;

use super::judge::unattempted;
use crate::store::{LeasedMessage, NextAttempt, SettledMessage};

/// The delays of an event's oldest message and of its later ones. They differ, because two nodes
/// may each postpone one message for the other's. With equal delays, they could meet again forever.
const OLDEST_DELAY_MS: i64 = 300;
const LATER_DELAY_MS: i64 = 1000;

/// Returns the messages that can be sent now, and status updates that postpone the others.
///
/// Example: the messages 1 and 2 belong to one event. If this claim has both, 1 is sent and 2 is
/// postponed. If it has only 2, and 1 is being retried on another node, 2 is postponed too.
pub(super) fn postpone_rivals(
    mut messages: Vec<LeasedMessage>,
) -> (Vec<LeasedMessage>, Vec<SettledMessage>) {
    messages.sort_unstable_by_key(|message| message.seq);

    // A rival in this claim is not in flight, unless it was chosen earlier in this loop.
    let mut unsent: HashSet<i64> = messages.iter().map(|message| message.seq).collect();
    let mut sendable = Vec::with_capacity(messages.len());
    let mut postponed = Vec::new();
    for message in messages {
        if message.rivals.iter().all(|rival| unsent.contains(rival)) {
            unsent.remove(&message.seq);
            sendable.push(message);
        } else {
            postponed.push(postpone(&message));
        }
    }
    (sendable, postponed)
}

/// Returns the status update for a message that gives way. It uses up no attempt.
fn postpone(message: &LeasedMessage) -> SettledMessage {
    let is_oldest = message.rivals.iter().all(|rival| *rival > message.seq);
    let delay_ms = if is_oldest {
        OLDEST_DELAY_MS
    } else {
        LATER_DELAY_MS
    };

    // Another reason would end a wait that a handler has asked for, and so restart its time limit.
    let reason = if message.waits_since_ms.is_some() {
        Reason::WaitingForRow
    } else {
        Reason::WaitingForMessage
    };

    SettledMessage {
        reason: Some(reason),
        next_attempt: Some(NextAttempt::In(delay_ms)),
        ..unattempted(message)
    }
}
