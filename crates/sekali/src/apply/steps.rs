//! The steps of state machines: judged under the lock of what holds the state, before anything of the event is done, so
//! that an event whose time has not come had no effect yet.

use super::decide::Decision;
use super::prepare::Prepared;
use super::writes::Writes;
use crate::db::Conn;
use crate::model::error::{Failure, Result};
use crate::model::machine::Step;
use crate::model::reason::Reason;
use crate::sources::effect::{Effect, EffectAction, Plan, PlannedStep, Transition, values};
use crate::store::EntityState;

/// After how long it is looked again whether somebody else changed the user's column.
const LOOK_AGAIN_MS: i64 = 60_000;

/// What an event's steps say about its turn.
pub(super) enum Readiness {
    /// It may have its effects; the decisions tell which of the steps are taken.
    Come,
    /// Something has to come first; until then it waits.
    WaitsUntil(i64, Reason),
    /// What it is about never came.
    Missing(Failure),
}

/// What a step meets.
enum Met {
    State(String),
    NoRow,
}

/// Judges the steps of an event.
pub(super) async fn judge(
    conn: &mut Conn<'_>,
    writes: &mut Writes<'_>,
    (index, prepared): (usize, &Prepared),
    decisions: &mut [Decision<'_>],
    (state, now_ms): (Option<&EntityState>, i64),
) -> Result<Readiness> {
    for (decision, (effect, plan)) in decisions.iter_mut().zip(&prepared.plans) {
        let effect = &prepared.source.effects[*effect];
        let (EffectAction::Step(transition), Ok(Plan::Step(step))) = (effect.act(), plan) else {
            continue;
        };
        let Some(to) = step.to.as_deref().filter(|_| decision.runs()) else {
            if decision.runs() {
                decision.ignore(Reason::StateUnknown);
            }
            continue;
        };
        let met = meet(conn, writes, index, effect, transition, step, state).await?;
        let until = prepared
            .event
            .received_at
            .saturating_add(transition.wait_ms);
        let is_over = now_ms >= until;
        match &met {
            Met::NoRow if is_over => return Ok(Readiness::Missing(missing(effect))),
            Met::NoRow => {
                let until = until.min(now_ms + LOOK_AGAIN_MS);
                return Ok(Readiness::WaitsUntil(until, Reason::WaitingForRow));
            }
            Met::State(from) => match transition.machine.judge(from, to) {
                Step::Allowed => decision.take(from, to),
                Step::Reached => decision.leave(from, to, Reason::StateReached),
                Step::Closed => decision.leave(from, to, Reason::StateClosed),
                Step::Early if is_over => {
                    decision.leave(from, to, Reason::TransitionTimedOut);
                }
                // A step of this machine wakes it; a column may be changed by others.
                Step::Early if transition.column.is_some() => {
                    let until = until.min(now_ms + LOOK_AGAIN_MS);
                    return Ok(Readiness::WaitsUntil(until, Reason::WaitingForTransition));
                }
                Step::Early => {
                    return Ok(Readiness::WaitsUntil(until, Reason::WaitingForTransition));
                }
            },
        }
    }
    Ok(Readiness::Come)
}

async fn meet(
    conn: &mut Conn<'_>,
    writes: &mut Writes<'_>,
    index: usize,
    effect: &Effect,
    transition: &Transition,
    step: &PlannedStep,
    state: Option<&EntityState>,
) -> Result<Met> {
    let initial = || transition.machine.initial().to_owned();
    let Some(column) = &transition.column else {
        let kept = state.and_then(|state| state.stands_in.clone());
        return Ok(Met::State(kept.unwrap_or_else(initial)));
    };
    let began = writes.alone(conn, effect).await?;
    let read = column.read(conn, &values(&step.key)).await;
    let read = writes.ran(conn, (index, effect), began, read)?;
    Ok(match read {
        Some(state) => Met::State(state.unwrap_or_else(initial)),
        None => Met::NoRow,
    })
}

fn missing(effect: &Effect) -> Failure {
    Failure {
        reason: Reason::RowMissing,
        message: format!("{}: {}", effect.name(), Reason::RowMissing.sentence()),
        is_permanent: true,
        retry_after: None,
    }
}
