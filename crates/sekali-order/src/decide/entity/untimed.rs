//! Orders events around a deletion that has no time. Its position is only a guess, so a comparison of positions may not hold.
//!
//! | arrival | event                 | result                                       |
//! | ------- | --------------------- | -------------------------------------------- |
//! | 12:00   | deleted               | newer                                        |
//! | 12:01   | updated, dated 11:58  | stale: it must not bring the row back        |
//! | 12:02   | restored, dated 11:59 | newer, and the deletion is stale from now on |

use sekali_model::reason::{Reason, Status};

use crate::event::OrderEvent;
use crate::rules::compare::Freshness;
use crate::snapshot::facts::{EventSummary, Facts, RECENT_EVENTS};
use crate::snapshot::missing::Result;
use crate::stored::entity::EntityState;

/// Corrects the standing that positions give, if the event or its entity's last one has no time.
pub(super) fn correct(
    standing: Freshness,
    event: &OrderEvent<'_>,
    state: &EntityState,
    facts: &Facts<'_>,
) -> Result<Freshness> {
    if event.remapped.is_untimed {
        return compare_with_overtakers(standing, event, state, facts);
    }
    let (Some(last), Some(occurred_at)) = (&state.position, event.position.occurred_at) else {
        return Ok(standing);
    };
    let is_about_deletion = state.is_deleted || event.remapped.restores;
    // The rank mostly rules a deletion out, which saves a query.
    let may_be_deletion = last.is_placed()
        && event
            .source
            .deletion_rank
            .is_some_and(|rank| rank <= last.rank);
    if event.source.has_untimed
        && (is_about_deletion || may_be_deletion)
        && let Some(seq) = facts.seq_of(&event.entity, &last.event_id)?
        && let Some(last) = facts.payload(seq)?
        && !last.is_placed
        && (is_about_deletion || last.remapped.deletes)
        && occurred_at / 1_000_000 <= last.received_at
    {
        return Ok(if event.remapped.restores && event.seq > seq {
            Freshness::Newer
        } else {
            Freshness::Stale(Reason::OlderTime)
        });
    }
    Ok(standing)
}

/// Compares an event without a time with its overtakers, and returns the standing that the order of arrival would have given.
///
/// A deletion is stale if a restore overtook it. It is newer if only delayed updates did.
fn compare_with_overtakers(
    standing: Freshness,
    event: &OrderEvent<'_>,
    state: &EntityState,
    facts: &Facts<'_>,
) -> Result<Freshness> {
    const OVERTAKEN: Freshness = Freshness::Stale(Reason::EarlierArrival);
    if standing != Freshness::Newer && standing != OVERTAKEN {
        return Ok(standing);
    }
    let mut later = overtakers(event, facts)?;
    later.retain(|other| other.status.is_some_and(Status::is_applied));
    if is_restored(event.seq, &later, facts)? {
        return Ok(OVERTAKEN);
    }
    let was_delayed = |other: &&EventSummary| {
        let at = other.position.occurred_at;
        at.is_some_and(|at| at / 1_000_000 <= event.received_at_ms)
    };
    // What this transaction has applied is not in the list yet.
    let last = state.position.as_ref().map(|last| &last.event_id);
    let has_last = later
        .iter()
        .any(|other| Some(&other.position.event_id) == last);
    let outdates_all = event.remapped.deletes && has_last && later.iter().all(was_delayed);
    Ok(if outdates_all {
        Freshness::Newer
    } else {
        standing
    })
}

/// Lists the events that arrived after an event, but were taken up first because it was retried or slow to forward.
pub(in crate::decide) fn overtakers<'f>(
    event: &OrderEvent<'_>,
    facts: &'f Facts<'_>,
) -> Result<Vec<&'f EventSummary>> {
    let mut others = facts.recent(&event.entity, None)?;
    if others.len() == RECENT_EVENTS && others.iter().all(|other| other.seq > event.seq) {
        others = facts.history(&event.entity)?;
    }
    let is_overtaker = |other: &&EventSummary| {
        other.seq > event.seq && other.status != Some(Status::IgnoredUnmatched)
    };
    Ok(others.iter().filter(is_overtaker).collect())
}

/// Returns whether one of `others` is a restore that arrived after the event `seq`.
pub(in crate::decide) fn is_restored(
    seq: i64,
    others: &[&EventSummary],
    facts: &Facts<'_>,
) -> Result<bool> {
    for other in others.iter().filter(|other| other.seq > seq) {
        if facts
            .payload(other.seq)?
            .is_some_and(|payload| payload.remapped.restores)
        {
            return Ok(true);
        }
    }
    Ok(false)
}
