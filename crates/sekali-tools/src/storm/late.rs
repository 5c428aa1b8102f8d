//! Finds the events of a calm round that were skipped as late because of an event from before that round. Pure.
//!
//! Such a round shows a wrong result, and every other order would show the same. But a story may also have late events of its own: if it
//! tells of 10:05 and then of 10:00, or twice of one second, the second event is rightly skipped.

use sekali_status::reports::EventRow;

use super::inside::Fate;

/// An event of a calm round, as Sekali has stored it.
pub(super) struct Stored {
    /// The index of its request.
    pub(super) request: usize,
    /// Its index among the events of that request.
    pub(super) part: usize,
    /// Whether it was still waiting when the next request was sent, which may then have overtaken it.
    pub(super) has_waited: bool,
    pub(super) fate: Fate,
}

/// Lists the requests whose events were skipped as late, although nothing in their round explains that.
pub(super) fn find(round: &[Stored]) -> Vec<usize> {
    let late = round.iter().filter(|own| is_unexplained(own, round));
    let mut requests = Vec::from_iter(late.map(|own| own.request));
    requests.dedup();
    requests
}

fn is_unexplained(own: &Stored, round: &[Stored]) -> bool {
    let Fate {
        event,
        effects,
        handlers,
        is_stale,
        ..
    } = &own.fate;
    let rivals: Vec<&Fate> = round
        .iter()
        .filter(|other| other.request <= own.request)
        .map(|other| &other.fate)
        .filter(|other| other.event.seq != event.seq && !is_surely_newer(event, &other.event))
        .collect();
    let lacks_rival =
        |is_rival: &dyn Fn(&Fate) -> bool| !rivals.iter().any(|other| is_rival(other));
    // If its own entity has a newer event, the events of other entities explain nothing.
    let lacks_own_rival = *is_stale && lacks_rival(&|other| is_same_entity(event, &other.event));
    !own.has_waited
        && (effects.is_late && (lacks_own_rival || lacks_rival(&|other| other.effects.has_run))
            || handlers.is_late
                && (lacks_own_rival || lacks_rival(&|other| other.handlers.has_run)))
}

fn is_same_entity(event: &EventRow, other: &EventRow) -> bool {
    (&event.scope, &event.entity_type, &event.entity_id)
        == (&other.scope, &other.entity_type, &other.entity_id)
}

/// Compares events of one entity by version. Those of different entities may write one row, and are then compared by time.
fn is_surely_newer(event: &EventRow, other: &EventRow) -> bool {
    let time = |row: &EventRow| {
        let arrival = row.received_at.saturating_mul(1_000_000);
        row.occurred_at.unwrap_or(arrival)
    };
    match (event.source_version, other.source_version) {
        (own, others @ Some(_)) if is_same_entity(event, other) => own > others,
        _ => time(event) > time(other),
    }
}
