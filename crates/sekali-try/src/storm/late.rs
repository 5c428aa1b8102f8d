//! Finds the events of a calm round that were skipped as late because of an event from before that
//! round. Pure.
//!
//! Such a round shows a wrong result, and every other order would show the same. But a story may
//! also have late events of its own: if it tells of 10:05 and then of 10:00, or twice of one
//! second, the second event is rightly skipped. With `follow_states`, so is the expiry of a payment
//! attempt that follows a payment.

use sekali_status::reports::EventRow;

use super::store::Fate;

/// An event of a calm round, as Sekali has stored it.
pub(super) struct Stored {
    /// The index of its request.
    pub(super) request: usize,
    /// Its index among the events of that request.
    pub(super) part: usize,
    /// Whether it was still waiting when the next request was sent, which may then have overtaken
    /// it.
    pub(super) has_waited: bool,
    pub(super) fate: Fate,
}

/// Lists the requests whose events were skipped as late, although nothing in their round explains
/// that.
pub(super) fn find(round: &[Stored], follows_states: bool) -> Vec<usize> {
    let mut requests: Vec<usize> = round
        .iter()
        .filter(|own| is_unexplained(own, round, follows_states))
        .map(|own| own.request)
        .collect();
    requests.dedup();
    requests
}

fn is_unexplained(own: &Stored, round: &[Stored], follows_states: bool) -> bool {
    if own.has_waited {
        return false;
    }

    // A rival is an event of this round that was sent earlier, and may be the newer one.
    let event = &own.fate.event;
    let earlier: Vec<&Fate> = round
        .iter()
        .filter(|other| other.request <= own.request && other.fate.event.seq != event.seq)
        .map(|other| &other.fate)
        .collect();
    let mut rivals = earlier.clone();
    rivals.retain(|other| !is_surely_newer(event, &other.event));

    // If Sekali has a newer event of the same entity, the events of other entities explain nothing.
    let has_rival_in_entity = rivals
        .iter()
        .any(|other| is_same_entity(event, &other.event));
    if own.fate.is_stale && !has_rival_in_entity {
        return own.fate.effects.is_late || own.fate.handlers.is_late;
    }

    // With states, an older event can win too.
    let rivals_for_handlers = if follows_states { &earlier } else { &rivals };
    let handlers_had_rival = rivals_for_handlers
        .iter()
        .any(|other| other.handlers.has_run);
    let effects_had_rival = rivals.iter().any(|other| other.effects.has_run);

    (own.fate.effects.is_late && !effects_had_rival)
        || (own.fate.handlers.is_late && !handlers_had_rival)
}

fn is_same_entity(event: &EventRow, other: &EventRow) -> bool {
    (&event.scope, &event.entity_type, &event.entity_id)
        == (&other.scope, &other.entity_type, &other.entity_id)
}

/// Compares events of one entity by version.
/// Those of different entities may write one row, and are then compared by time.
fn is_surely_newer(event: &EventRow, other: &EventRow) -> bool {
    let time = |row: &EventRow| {
        let arrival = row.received_at.saturating_mul(1_000_000);
        row.occurred_at.unwrap_or(arrival)
    };
    if other.source_version.is_some() && is_same_entity(event, other) {
        event.source_version > other.source_version
    } else {
        time(event) > time(other)
    }
}
