//! Decides what one event writes, whether it waits, and why.
//! [`decide()`] runs these steps in order:
//!
//! | step         | decides                                                                       |
//! | ------------ | ----------------------------------------------------------------------------- |
//! | `entity`     | whether the event is newer than its entity's last event, and whether it waits |
//! | `placement`  | the event's sort key, for an application's handlers                           |
//! | `effects`    | what each effect writes, by the origins of its rows                           |
//! | `successors` | whether the event shows that tied events were applied in the wrong order      |
//! | `state_keys` | the event's sort key for handlers that follow states                          |
//!
//! Nothing here does I/O. If a step needs a fact that the snapshot lacks, `?` ends the call with
//! the name of that fact. The caller loads it and calls again from the start. Each fact costs a
//! query, so the steps ask for a fact only after their cheap conditions.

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
    mode: DecisionMode,
    snapshot: &Snapshot<'s>,
) -> Result<Decision<'s>> {
    let entity = EntityBefore::of(event, mode, snapshot)?;
    let comparison = if let DecisionMode::Rewrite(freshness) = mode {
        // The event that caused the rewrite has already found out where this one belongs.
        Comparison::new(freshness)
    } else if let Some(entity) = &entity {
        entity.compare(mode)?
    } else {
        Comparison::new(Freshness::Newer)
    };
    let mut decision = Decision {
        comparison,
        disposition: Disposition::Apply,
        effects: Vec::new(),
        writes: Vec::new(),
        changes: OrderChanges::default(),
        placement: None,
        successors: Vec::new(),
    };

    // A stale event never waits for earlier versions, because its entity has already moved past
    // them.
    if let DecisionMode::Apply(options) = mode
        && let Some(entity) = &entity
        && decision.comparison.freshness == Freshness::Newer
    {
        match entity.version_gap(options.now_ms)? {
            VersionGap::Closed => {}
            VersionGap::TimedOut => decision.comparison.gap_timed_out = true,
            VersionGap::WaitsUntil { until_ms } => {
                decision.disposition = Disposition::Wait(Reason::WaitingForVersion, until_ms);
            }
        }
    }

    if decision.disposition == Disposition::Apply {
        if event.needs_sort_key {
            let placement =
                placement::place(event, entity.as_ref(), decision.comparison, mode, snapshot)?;
            decision.placement = Some(placement);
        }
        if matches!(mode, DecisionMode::Apply(_) | DecisionMode::Rewrite(_)) {
            decide_effects(event, entity.as_ref(), mode, snapshot, &mut decision)?;
        }
    }

    // The disposition is checked again, because an effect may have made the event wait or fail.
    if decision.disposition == Disposition::Apply && !event.handler_states.is_empty() {
        state_keys::place(event, entity.as_ref(), mode, snapshot, &mut decision)?;
    }

    // State that the entity has inherited from an earlier preset revision is saved even if the
    // event changes nothing.
    if let Some(entity) = entity
        && let Cow::Owned(inherited) = entity.state
        && decision.changes.entity.is_none()
    {
        decision.changes.entity = Some((event.entity.clone(), inherited));
    }
    Ok(decision)
}

/// Adds the writes of an event's effects to its decision, and what those writes change in the
/// stored order.
fn decide_effects<'s>(
    event: &OrderEvent<'s>,
    entity: Option<&EntityBefore<'_, 's>>,
    mode: DecisionMode,
    snapshot: &Snapshot<'s>,
    decision: &mut Decision<'s>,
) -> Result<()> {
    let comparison = decision.comparison;
    let mut decider = EffectDecider::new(event, entity, comparison, mode, snapshot)?;
    let result = decider.decide_all();

    // An event that waits or fails still reports the writes that were decided until then. The
    // caller checks their values, so a value that does not fit its column fails the event at once,
    // and not after the wait.
    decision.writes = decider.take_writes();
    match result {
        Ok(effects) => decision.effects = effects,
        Err(EarlyExit::NoDecision(no_decision)) => return Err(no_decision),
        Err(EarlyExit::NotApplied(disposition)) => {
            decision.disposition = disposition;
            return Ok(());
        }
    }

    let is_rewrite = matches!(mode, DecisionMode::Rewrite(_));
    let applied = AppliedStatus::of(&decision.effects, &comparison, event.is_answered);
    decision.changes = decider.finish(is_rewrite || applied.status == Status::Processed);

    // A rewrite is itself the correction of a tie, and causes no further ones.
    if let Some(entity) = entity
        && !is_rewrite
    {
        let state_after = match &decision.changes.entity {
            Some((_, changed_state)) => changed_state,
            None => &*entity.state,
        };
        decision.successors = successors::find(event, state_after, &comparison, snapshot)?;
    }
    Ok(())
}
