//! Finds the events whose rows must be corrected, because a new event shows that a tie was applied in the wrong order.

use std::collections::BTreeMap;

use sekali_model::order::TieRule;
use sekali_model::reason::{Reason, Status};

use super::entity::chain::chain;
use crate::decision::{Comparison, Successor};
use crate::event::OrderEvent;
use crate::rules::compare::{Freshness, moment};
use crate::snapshot::missing::{Result, for_all};
use crate::snapshot::{Snapshot, origins_of};
use crate::stored::entity::EntityState;

/// Lists the finished events that turn out to be newer than one of the entity's origins. `state` is the entity after `event`.
pub(super) fn find(
    event: &OrderEvent<'_>,
    state: &EntityState,
    comparison: &Comparison,
    snapshot: &Snapshot<'_>,
) -> Result<Vec<Successor>> {
    // A late event may be the one that the tied events follow.
    let is_late =
        comparison.freshness == Freshness::Stale(Reason::OlderTime) && !comparison.precedes_reset;
    if !event.source.links_events() || !(is_late || comparison.tie == Some(TieRule::Sequence)) {
        return Ok(Vec::new());
    }
    let origins = origins_of(&event.entity, state)?;
    let Some(last) = origins.events().first() else {
        return Ok(Vec::new());
    };
    // The entity's last event need not have written every row, so each origin may be in a tie of its own.
    let ties: BTreeMap<_, _> = origins
        .events()
        .iter()
        .map(|origin| (moment(origin), origin))
        .collect();
    let affected = ties.range(moment(&event.position).min(moment(last))..);
    let chains = for_all(affected, |(_, at)| {
        chain(&event.source, &event.entity, at, &snapshot.facts)
    })?;
    let mut successors = Vec::new();
    for chain in chains {
        let mut follows_origin = false;
        let mut standing = Freshness::Stale(Reason::EarlierInSequence);
        for tied in chain {
            let follows_reset = origins.epoch.is_none_or(|reset| tied.received_at > reset);
            let has_finished = matches!(
                snapshot.status(tied),
                Some(Status::Processed | Status::IgnoredOutOfOrder)
            );
            if tied.position == *last {
                standing = Freshness::Newer;
            } else if follows_origin && follows_reset && has_finished {
                successors.push(Successor {
                    event: tied.clone(),
                    freshness: standing,
                });
            }
            follows_origin |= origins.events().contains(&tied.position);
        }
    }
    Ok(successors)
}
