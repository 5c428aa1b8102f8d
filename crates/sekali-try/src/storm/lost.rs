//! Finds the events of a calm round that Sekali has accepted, and has not applied. Pure.
//!
//! Every other case would lose them too, and so end with the same result. The kinds of loss are
//! those of `sekali test`. A duplicate in the user's own list is none, and neither is an event that
//! is late or matches no effect. What handlers have answered is left to [`super::handlers`].

use sekali_model::event::NewEvent;
use sekali_model::reason::{Outcome, Reason, Status};

use super::late::Stored;
use super::store::Fate;
use crate::trial::{DROPPED_AS_REPLAY, DROPPED_AS_VARIANT};

const DROPPED_AS_KNOWN: (&str, &str) = (
    "is dropped, because Sekali knows its id or its body from before this round",
    "start with an empty database for Sekali. If every round has the same ids, as with \
     --as-written, the reset must empty Sekali's tables too",
);
const CORRECT_EFFECT: &str =
    "correct the event or the config file; `sekali test` is quicker for that";

/// An event that was not applied.
pub(super) struct Loss {
    /// The index of its request.
    pub(super) request: usize,
    /// Its index in that request, if the request has several events.
    part: Option<usize>,
    /// What happened, in words that follow the event's name.
    what: String,
    pub(super) remedy: &'static str,
}

impl Loss {
    /// Says what happened to the event, given the name of its request.
    pub(super) fn describe(&self, name: &str) -> String {
        match self.part {
            Some(part) => format!("event {} of {name} {}", part + 1, self.what),
            None => format!("{name} {}", self.what),
        }
    }
}

/// Lists the lost events in the order of their requests. `requests` has the events of each.
pub(super) fn find(requests: &[Vec<NewEvent>], stored: &[Stored]) -> Vec<Loss> {
    let loss = |request: usize, part, what, remedy| Loss {
        request,
        part: if requests[request].len() > 1 {
            Some(part)
        } else {
            None
        },
        what,
        remedy,
    };

    // Sekali records the outcome of a copy with the event that it was taken for.
    let mut copies: Vec<Outcome> = stored
        .iter()
        .flat_map(|event| &event.fate.deliveries)
        .copied()
        .collect();
    let mut losses = Vec::new();
    let mut earlier: Vec<&NewEvent> = Vec::new();
    for (request, events) in requests.iter().enumerate() {
        for (part, event) in events.iter().enumerate() {
            if !is_stored(request, events, event, &earlier, stored)
                && let Some((what, remedy)) = dropped(event, &earlier, &mut copies)
            {
                losses.push(loss(request, part, what.to_owned(), remedy));
            }
            earlier.push(event);
        }
    }

    for event in stored {
        if let Some((what, remedy)) = not_applied(&event.fate) {
            losses.push(loss(event.request, event.part, what, remedy));
        }
    }
    losses.sort_by_key(|loss| (loss.request, loss.part));
    losses
}

fn has_same_id(one: &NewEvent, other: &NewEvent) -> bool {
    (&one.scope, &one.event_id) == (&other.scope, &other.event_id)
}

/// Returns whether one of a request's `events` became a new event in the store.
fn is_stored(
    request: usize,
    events: &[NewEvent],
    event: &NewEvent,
    earlier: &[&NewEvent],
    stored: &[Stored],
) -> bool {
    // An id that Sekali generates cannot be known here, so the events are counted first.
    let of_request = stored.iter().filter(|found| found.request == request);
    if of_request.count() >= events.len() {
        return true;
    }

    let is_first = !earlier.iter().any(|other| has_same_id(other, event));
    let mut rows = stored.iter().map(|found| &found.fate.event);
    is_first && rows.any(|row| row.event_id == event.event_id)
}

/// Says why an event was not stored, or returns `None` if it is a duplicate of an earlier one.
///
/// `copies` has the outcomes that Sekali has recorded in this round. Each explains only one event.
fn dropped(
    event: &NewEvent,
    earlier: &[&NewEvent],
    copies: &mut Vec<Outcome>,
) -> Option<(&'static str, &'static str)> {
    let mut take = |outcome| {
        let Some(index) = copies.iter().position(|copy| *copy == outcome) else {
            return false;
        };
        copies.swap_remove(index);
        true
    };

    if let Some(first) = earlier.iter().find(|other| has_same_id(other, event)) {
        let is_variant =
            first.fingerprint != event.fingerprint && take(Outcome::InconsistentDuplicate);
        if is_variant {
            return Some(DROPPED_AS_VARIANT);
        }
        take(Outcome::Duplicate);
        return None;
    }

    // A preset may count two ids as one, as that of Midtrans does for two status codes.
    if take(Outcome::Replay) {
        Some(DROPPED_AS_REPLAY)
    } else if take(Outcome::InconsistentDuplicate) {
        Some(DROPPED_AS_VARIANT)
    } else if take(Outcome::Duplicate) {
        None
    } else {
        Some(DROPPED_AS_KNOWN)
    }
}

/// Says why a stored event was not applied by the end of its round, and what to do.
fn not_applied(fate: &Fate) -> Option<(String, &'static str)> {
    if let Some((destination, error)) = fate.unbuilt_messages.first() {
        let what = format!("has a message to {destination} that becomes a dead letter: {error}");
        return Some((what, CORRECT_EFFECT));
    }
    if fate.is_held_by_handlers {
        return None;
    }

    // An event without a reason has not been tried yet. The calm round has a note for that.
    let event = &fate.event;
    let reason = Reason::from_code(event.reason.as_deref()?)?;
    let (what, remedy) = match (Status::from_code(&event.status)?, reason) {
        (Status::Received, Reason::WaitingForRow) => (
            "still waits for a row",
            "create that row in the reset, or add the event that does. If the row only comes \
             late, raise --within",
        ),
        (Status::Received, _) | (_, Reason::TransitionTimedOut) => (
            "still waits",
            "add the events that come before it. If its wait ends by itself, raise --within",
        ),
        (Status::Failed, _) => ("fails", CORRECT_EFFECT),
        (Status::DeadLetter, _) => ("becomes a dead letter", CORRECT_EFFECT),
        _ => return None,
    };
    let error = event.error_message.as_deref().unwrap_or(reason.sentence());
    Some((format!("{what}: {error}"), remedy))
}
