//! Checks an event's state machine transitions while the row that holds the state is locked.
//!
//! The check comes before all effects, so an event that has to wait has changed nothing.

use sekali_db::Conn;
use sekali_db::error::{Result, StepContext as _};
use sekali_model::error::Failure;
use sekali_model::machine::Step;
use sekali_model::reason::Reason;

use super::decide::Decision;
use super::prepare::Prepared;
use super::writes::{EventEffect, Writes, refused};
use crate::sources::effect::{Effect, Plan};
use crate::store::EntityState;

/// How often a waiting event checks whether another program changed the state column.
const RECHECK_MS: i64 = 60_000;

/// Whether an event's transitions allow it to be applied now.
pub(super) enum Readiness {
    /// The effects may run. The decisions record which transitions are taken.
    Ready,
    /// The event waits until this time for a row or an earlier transition.
    WaitsUntil(i64, Reason),
    /// The row that holds the state did not appear in time, or a value does not fit its column.
    Fails(Failure),
}

/// Checks an event's transitions and records the results in `decisions`.
pub(super) async fn check_transitions(
    conn: &mut Conn<'_>,
    writes: &mut Writes<'_>,
    index: usize,
    prepared: &Prepared,
    decisions: &mut [Decision<'_>],
    state: Option<&EntityState>,
    now_ms: i64,
) -> Result<Readiness> {
    for (decision, (effect, plan)) in decisions.iter_mut().zip(&prepared.plans) {
        let effect = &prepared.source.effects[*effect];
        let Some(planned) = plan.as_ref().ok().and_then(Plan::transition) else {
            continue;
        };
        let transition = &planned.transition;
        if !decision.runs() {
            continue;
        }
        let Some(to) = planned.to.as_deref() else {
            decision.ignore(Reason::StateUnknown);
            continue;
        };
        let deadline = prepared
            .event
            .received_at
            .saturating_add(transition.wait_ms);
        let is_timed_out = now_ms >= deadline;
        // A transition wakes the event, but another program's write to a state column does not.
        let until = if transition.column.is_some() {
            deadline.min(now_ms + RECHECK_MS)
        } else {
            deadline
        };
        let owner = EventEffect { index, effect };
        let from = match &transition.column {
            None => state
                .and_then(|state| state.machine_state.clone())
                .unwrap_or_else(|| transition.machine.initial().to_owned()),
            Some(column) => {
                let row = column
                    .row(conn, &planned.key, to, prepared.source.time_offset())
                    .await
                    .step("read the types of columns")?;
                let row = match row {
                    Ok(row) => row,
                    Err(problem) => return Ok(Readiness::Fails(refused(effect, &problem))),
                };
                let began = writes.begin_unbuffered(conn, effect).await?;
                let read = row.read(conn, &transition.machine).await;
                match writes.end_unbuffered(conn, owner, began, read)? {
                    Some(from) => from,
                    None if is_timed_out => return Ok(Readiness::Fails(row_missing(effect))),
                    None => return Ok(Readiness::WaitsUntil(until, Reason::WaitingForRow)),
                }
            }
        };
        match transition.machine.judge(&from, to) {
            Step::Allowed => decision.take_transition(&from, to),
            Step::Reached => decision.ignore_transition(&from, to, Reason::StateReached),
            Step::Closed => decision.ignore_transition(&from, to, Reason::StateClosed),
            Step::Early if is_timed_out => {
                decision.ignore_transition(&from, to, Reason::TransitionTimedOut);
            }
            Step::Early => return Ok(Readiness::WaitsUntil(until, Reason::WaitingForTransition)),
        }
    }
    Ok(Readiness::Ready)
}

fn row_missing(effect: &Effect) -> Failure {
    Failure {
        reason: Reason::RowMissing,
        message: format!("{}: {}", effect.name(), Reason::RowMissing.sentence()),
        is_permanent: true,
        retry_after: None,
    }
}
