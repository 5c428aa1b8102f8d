//! The one function that decides about an event.
//!
//! | step         | decides                                                       |
//! | ------------ | ------------------------------------------------------------- |
//! | `entity`     | whether the event is newer than its entity's last, or waits   |
//! | `placement`  | its sort key, for an application's handlers                   |
//! | `effects`    | what each effect writes, by the origins of its rows           |
//! | `successors` | whether it shows that tied events were applied in the wrong order |
//! | `state_keys`      | its sort key for handlers that follow states                  |

use std::borrow::Cow;

use sekali_model::reason::{Reason, Status};

use crate::decision::{AppliedStatus, Comparison, Decision, Disposition};
use crate::event::OrderEvent;
use crate::mode::DecisionMode;
use crate::rules::compare::Freshness;
use crate::snapshot::missing::Result;
use crate::snapshot::{OrderChanges, Snapshot};

mod effects;
pub(crate) mod entity;
mod placement;
mod state_keys;
mod successors;

use effects::{EarlyExit, EffectDecider};
use entity::{EntityBefore, VersionGap};

/// Decides what an event writes, whether it waits, and why.
pub fn decide<'s>(
    event: &OrderEvent<'s>,
    occasion: DecisionMode,
    snapshot: &Snapshot<'s>,
) -> Result<Decision<'s>> {
    let entity = EntityBefore::of(event, occasion, snapshot)?;
    let mut decision = Decision {
        comparison: match (occasion, &entity) {
            (DecisionMode::Rewrite(standing), _) => Comparison::new(standing),
            (_, Some(entity)) => entity.compare(occasion)?,
            (_, None) => Comparison::new(Freshness::Newer),
        },
        disposition: Disposition::Apply,
        effects: Vec::new(),
        writes: Vec::new(),
        changes: OrderChanges::default(),
        placement: None,
        successors: Vec::new(),
    };
    if let (DecisionMode::Apply(options), Some(entity)) = (occasion, &entity)
        && decision.comparison.freshness == Freshness::Newer
    {
        match entity.gap(options.now_ms)? {
            VersionGap::Closed => {}
            VersionGap::TimedOut => decision.comparison.gap_timed_out = true,
            VersionGap::WaitsUntil(until) => {
                decision.disposition = Disposition::Wait(Reason::WaitingForVersion, until)
            }
        }
    }
    if decision.disposition == Disposition::Apply {
        if event.needs_sort_key {
            let placed = placement::place(
                event,
                entity.as_ref(),
                decision.comparison,
                occasion,
                snapshot,
            );
            decision.placement = Some(placed?);
        }
        if let DecisionMode::Apply(_) | DecisionMode::Rewrite(_) = occasion {
            decide_effects(event, entity.as_ref(), occasion, snapshot, &mut decision)?;
        }
    }
    if decision.disposition == Disposition::Apply && !event.handler_states.is_empty() {
        state_keys::place(event, entity.as_ref(), occasion, snapshot, &mut decision)?;
    }
    // What the entity has inherited stays, even if the event changes nothing.
    if let Some(EntityBefore {
        state: Cow::Owned(state),
        ..
    }) = entity
    {
        decision
            .changes
            .entity
            .get_or_insert_with(|| (event.entity.clone(), state));
    }
    Ok(decision)
}

/// Adds the writes of an event's effects to its decision, and what they change in the order.
fn decide_effects<'s>(
    event: &OrderEvent<'s>,
    entity: Option<&EntityBefore<'_, 's>>,
    occasion: DecisionMode,
    snapshot: &Snapshot<'s>,
    decision: &mut Decision<'s>,
) -> Result<()> {
    let comparison = decision.comparison;
    let mut decider = EffectDecider::new(event, entity, comparison, occasion, snapshot)?;
    let decided = decider.decide_all();
    decision.writes = decider.take_writes();
    match decided {
        Ok(effects) => decision.effects = effects,
        Err(EarlyExit::Undecided(undecided)) => return Err(undecided),
        Err(EarlyExit::Verdict(verdict)) => {
            decision.disposition = verdict;
            return Ok(());
        }
    }
    let is_rewrite = matches!(occasion, DecisionMode::Rewrite(_));
    let outcome = AppliedStatus::of(&decision.effects, &comparison, event.is_answered);
    decision.changes = decider.finish(is_rewrite || outcome.status == Status::Processed);
    if let Some(entity) = entity
        && !is_rewrite
    {
        let changed = decision.changes.entity.as_ref();
        let state = changed.map_or(&*entity.state, |(_, state)| state);
        decision.successors = successors::find(event, state, &comparison, snapshot)?;
    }
    Ok(())
}
