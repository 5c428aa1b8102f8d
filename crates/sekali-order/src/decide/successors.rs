//! Finds the events whose rows must be written again, because a new event shows that a tie was
//! broken the wrong way.
//!
//! This only happens with senders whose events report the values that they replace.
//! See [`chain`](super::entity::chain).
//!
//! Example: a new entity's value changes three times within one second, and the source has
//! `tie = "arrival"`:
//!
//! | arrival | event | changes | result                                                               |
//! | ------- | ----- | ------- | -------------------------------------------------------------------- |
//! | first   | `c`   | 3 to 4  | The row has 4.                                                       |
//! | second  | `a`   | 1 to 2  | Nothing links `a` and `c`, so the later arrival wins. The row has 2. |
//! | third   | `b`   | 2 to 3  | The chain is `a, b, c`. `b` writes 3, and `c` is its successor.      |
//!
//! The caller then writes the rows of `c` again, so the row ends with 4.

use std::collections::BTreeMap;

use sekali_model::order::{Position, TieRule};
use sekali_model::reason::{Reason, Status};

use super::entity::chain::linked_events;
use crate::decision::{Comparison, Successor};
use crate::event::OrderEvent;
use crate::rules::compare::{Freshness, moment};
use crate::snapshot::facts::EventSummary;
use crate::snapshot::missing::{Result, for_all};
use crate::snapshot::{Snapshot, origins_of};
use crate::stored::entity::EntityState;
use crate::stored::origins::EntityOrigins;

/// Lists the finished events that turn out to be newer than one of the entity's origins, oldest
/// first.
///
/// `state` is the state of the entity after `event`.
pub(super) fn find(
    event: &OrderEvent<'_>,
    state: &EntityState,
    comparison: &Comparison,
    snapshot: &Snapshot<'_>,
) -> Result<Vec<Successor>> {
    // An event can change a chain in two ways. It may be a link of the chain. Or it is older, and
    // may be the event that the tied events follow, which shows where their chain starts.
    let is_in_chain = comparison.tie == Some(TieRule::Sequence);
    let is_older =
        comparison.freshness == Freshness::Stale(Reason::OlderTime) && !comparison.precedes_reset;
    let may_change_chain = is_in_chain || is_older;
    if !event.source.links_events() || !may_change_chain {
        return Ok(Vec::new());
    }

    let origins = origins_of(&event.entity, state)?;
    let Some(last) = origins.events().first() else {
        return Ok(Vec::new());
    };

    // The entity's last event need not have written every row, so each origin may be in a tie of
    // its own. The event cannot change a tie that is older than itself.
    let origin_by_moment: BTreeMap<_, _> = origins
        .events()
        .iter()
        .map(|origin| (moment(origin), origin))
        .collect();
    let first_affected = moment(&event.position).min(moment(last));
    let chains = for_all(origin_by_moment.range(first_affected..), |(_, origin)| {
        linked_events(&event.source, &event.entity, origin, &snapshot.facts)
    })?;

    let mut successors = Vec::new();
    for chain in chains {
        add_successors(&chain, last, &origins, snapshot, &mut successors);
    }
    Ok(successors)
}

/// Adds the finished events of one chain that come after an origin.
/// `last` is the entity's last event, which is never added.
fn add_successors(
    chain: &[&EventSummary],
    last: &Position,
    origins: &EntityOrigins,
    snapshot: &Snapshot<'_>,
    successors: &mut Vec<Successor>,
) {
    let mut is_after_origin = false;
    // The events before the entity's last event are stale, and those after it are newer.
    let mut freshness = Freshness::Stale(Reason::EarlierInSequence);

    for &tied in chain {
        let arrived_after_reset = origins
            .epoch_ms
            .is_none_or(|reset_ms| tied.received_at_ms > reset_ms);
        let has_finished = matches!(
            snapshot.status(tied),
            Some(Status::Processed | Status::IgnoredOutOfOrder)
        );

        if tied.position == *last {
            freshness = Freshness::Newer;
        } else if is_after_origin && arrived_after_reset && has_finished {
            successors.push(Successor {
                event: tied.clone(),
                freshness,
            });
        }

        if origins.events().contains(&tied.position) {
            is_after_origin = true;
        }
    }
}
