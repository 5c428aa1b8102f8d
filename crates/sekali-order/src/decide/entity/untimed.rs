//! Orders events around an untimed event: one that has neither a version nor a time, such as a
//! deletion at WooCommerce.
//!
//! Such an event is placed directly after the events that its entity already has. That position is
//! only a guess, so a comparison of positions can be wrong. This module corrects it with the one
//! thing that is known: when the untimed event arrived.
//!
//! | arrival | event                 | result                                       |
//! | ------- | --------------------- | -------------------------------------------- |
//! | 12:00   | deleted               | newer                                        |
//! | 12:01   | updated, dated 11:58  | stale: it must not bring the row back        |
//! | 12:02   | restored, dated 11:59 | newer, and the deletion is stale from now on |

use sekali_model::order::Position;
use sekali_model::reason::{Reason, Status};

use crate::event::OrderEvent;
use crate::rules::compare::Freshness;
use crate::snapshot::facts::{AdmissionTime, EventSummary, Facts, RECENT_EVENTS};
use crate::snapshot::missing::Result;
use crate::stored::entity::EntityState;

/// Converts between the time of an event, which is in nanoseconds, and its arrival, which is in
/// milliseconds.
pub(in crate::decide) const NS_PER_MS: i64 = 1_000_000;

/// Corrects the result of comparing positions, if the event or the last event of its entity is
/// untimed.
pub(super) fn correct_freshness(
    by_position: Freshness,
    event: &OrderEvent<'_>,
    state: &EntityState,
    facts: &Facts<'_>,
) -> Result<Freshness> {
    if event.remapped.is_untimed {
        return freshness_of_untimed(by_position, event, state, facts);
    }

    let Some(last) = &state.position else {
        return Ok(by_position);
    };
    let Some(occurred_at_ns) = event.position.occurred_at else {
        return Ok(by_position);
    };
    let Some(deletion) = arrival_of_untimed_deletion(last, event, state, facts)? else {
        return Ok(by_position);
    };

    // An event that is dated after the deletion's arrival is taken to have happened after the
    // deletion, and needs no correction.
    if occurred_at_ns / NS_PER_MS > deletion.received_at_ms {
        return Ok(by_position);
    }

    // Any other event may be a delayed update, which must not bring the row back.
    // Only a restore that arrived after the deletion undoes it.
    let undoes_deletion = event.remapped.restores && event.seq > deletion.seq;
    if undoes_deletion {
        Ok(Freshness::Newer)
    } else {
        Ok(Freshness::Stale(Reason::OlderTime))
    }
}

/// Returns when the entity's last event arrived, if that event is untimed and counts as a deletion.
///
/// It counts as one if it left a tombstone, or if `event` is a restore. It also counts if the
/// preset says that it deletes, because the user's effect may only mark the row as deleted.
fn arrival_of_untimed_deletion(
    last: &Position,
    event: &OrderEvent<'_>,
    state: &EntityState,
    facts: &Facts<'_>,
) -> Result<Option<AdmissionTime>> {
    // Reading the last event costs queries.
    // Its rank is usually too low for a deletion, which saves them.
    let deletion_is_evident = state.is_deleted || event.remapped.restores;
    let has_rank_of_deletion = last.is_placed()
        && event
            .source
            .deletion_rank
            .is_some_and(|deletion_rank| deletion_rank <= last.rank);
    let may_be_deletion = deletion_is_evident || has_rank_of_deletion;
    if !event.source.has_untimed || !may_be_deletion {
        return Ok(None);
    }

    let Some(seq) = facts.seq_of(&event.entity, &last.event_id)? else {
        return Ok(None);
    };
    let Some(payload) = facts.payload(seq)? else {
        return Ok(None);
    };
    let is_deletion = deletion_is_evident || payload.remapped.deletes;
    if payload.is_placed || !is_deletion {
        return Ok(None);
    }

    Ok(Some(AdmissionTime {
        seq,
        received_at_ms: payload.received_at_ms,
    }))
}

/// Returns the freshness of an untimed event, so that the entity ends as if all events had been
/// applied in the order of arrival.
///
/// This matters if events that arrived later were applied first, for example because the untimed
/// event had to be retried.
fn freshness_of_untimed(
    by_position: Freshness,
    event: &OrderEvent<'_>,
    state: &EntityState,
    facts: &Facts<'_>,
) -> Result<Freshness> {
    const ARRIVED_EARLIER: Freshness = Freshness::Stale(Reason::EarlierArrival);

    // An event that is stale for another reason, such as that it is already applied, stays so.
    if by_position != Freshness::Newer && by_position != ARRIVED_EARLIER {
        return Ok(by_position);
    }
    let mut applied_first = later_arrivals(event, facts)?;
    applied_first.retain(|other| other.status.is_some_and(Status::is_applied));

    // Example: a deletion arrives at 12:00 and fails. A restore arrives at 12:01 and is applied.
    // The retried deletion is stale.
    if has_restore_after(event.seq, &applied_first, facts)? {
        return Ok(ARRIVED_EARLIER);
    }

    // A deletion is newer if only delayed updates were applied first, since those would have been
    // stale after it.
    //
    // Example: a deletion arrives at 12:00 and fails. An update that is dated 11:58 arrives at
    // 12:01 and is applied. The retried deletion still removes the row.
    let are_all_delayed = applied_first.iter().all(|other| {
        let occurred_at_ns = other.position.occurred_at;
        occurred_at_ns.is_some_and(|time_ns| time_ns / NS_PER_MS <= event.received_at_ms)
    });

    // The list lacks the events that this transaction has applied.
    // So it is only trusted if it has the entity's last event.
    let last_event_id = state.position.as_ref().map(|last| &last.event_id);
    let includes_last_event = applied_first
        .iter()
        .any(|other| Some(&other.position.event_id) == last_event_id);

    if event.remapped.deletes && includes_last_event && are_all_delayed {
        Ok(Freshness::Newer)
    } else {
        Ok(by_position)
    }
}

/// Lists the entity's events that arrived after `event`, apart from those that matched no effect.
///
/// They may have been taken up first, if `event` was retried or was slow to forward.
pub(in crate::decide) fn later_arrivals<'f>(
    event: &OrderEvent<'_>,
    facts: &'f Facts<'_>,
) -> Result<Vec<&'f EventSummary>> {
    // If the list of recent events is full and all of them arrived later, there may be more.
    let mut others = facts.recent(&event.entity, None)?;
    if others.len() == RECENT_EVENTS && others.iter().all(|other| other.seq > event.seq) {
        others = facts.history(&event.entity)?;
    }

    Ok(others
        .iter()
        .filter(|other| other.seq > event.seq && other.status != Some(Status::IgnoredUnmatched))
        .collect())
}

/// Returns whether one of `others` is a restore that arrived after the event `seq`.
pub(in crate::decide) fn has_restore_after(
    seq: i64,
    others: &[&EventSummary],
    facts: &Facts<'_>,
) -> Result<bool> {
    for other in others.iter().filter(|other| other.seq > seq) {
        let payload = facts.payload(other.seq)?;
        if payload.is_some_and(|payload| payload.remapped.restores) {
            return Ok(true);
        }
    }
    Ok(false)
}
