//! Checks an event's state machine transitions while the row that holds the state is locked.
//!
//! The check comes before all effects, so an event that has to wait has changed nothing.

use sekali_db::Cell;
use sekali_db::Conn;
use sekali_db::error::{DbError, Result};
use sekali_model::error::Failure;
use sekali_model::machine::Step;
use sekali_model::reason::Reason;

use super::decide::Decision;
use super::lookups::{Unresolvable, resolve, unresolved};
use super::prepare::Prepared;
use super::steps::StatementsRun;
use super::writes::{EventEffect, Writes, refused};
use crate::sources::effect::{Effect, Plan, PlannedTransition};
use crate::store::{EntityState, is_other_held};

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
    for (place, (decision, (effect, plan))) in decisions.iter_mut().zip(&prepared.plans).enumerate()
    {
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
        // The event that it waits for may be here, and only wait for its table.
        let is_timed_out = match prepared.event.entity().filter(|_| now_ms >= deadline) {
            Some(key) => !is_other_held(conn, &key, prepared.event.seq).await?,
            None => now_ms >= deadline,
        };
        // A transition wakes the event, but another program's write to a state column does not.
        let until = if now_ms >= deadline {
            now_ms + RECHECK_MS
        } else if transition.column.is_some() {
            deadline.min(now_ms + RECHECK_MS)
        } else {
            deadline
        };
        let owner = EventEffect {
            index,
            place,
            effect,
            prepared,
        };
        let from = match &transition.column {
            None => state
                .and_then(|state| state.machine_state.clone())
                .unwrap_or_else(|| transition.machine.initial().to_owned()),
            Some(_) => {
                let began = writes.begin_unbuffered(conn, effect).await?;
                let read = read_state(conn, planned, to, prepared.source.time_offset()).await;
                let read = match writes.end_unbuffered(conn, owner, began, read)? {
                    Ok(read) => read,
                    Err(problem) => return Ok(Readiness::Fails(refused(effect, &problem))),
                };
                match read {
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

/// Returns the key of the row that holds the state, after its lookups.
async fn resolved_key(
    conn: &mut Conn<'_>,
    planned: &PlannedTransition,
    offset: Option<&str>,
) -> Result<Result<Vec<Cell>, Unresolvable>, DbError> {
    let lookups = planned
        .transition
        .key
        .as_ref()
        .map_or(&[][..], |key| &key.lookups);
    resolve(
        conn,
        &planned.key,
        &unresolved(lookups, &planned.key),
        offset,
    )
    .await
}

/// Locks the row that holds the state, and reads the state if there is such a row. The inner error names a refused value.
async fn read_state(
    conn: &mut Conn<'_>,
    planned: &PlannedTransition,
    to: &str,
    offset: Option<&str>,
) -> Result<Result<Option<String>, String>, DbError> {
    let transition = &planned.transition;
    let (key, column) = match (
        resolved_key(conn, planned, offset).await?,
        &transition.column,
    ) {
        (Ok(key), Some(column)) => (key, column),
        (Err(Unresolvable::Refused(problem)), _) => return Ok(Err(problem)),
        _ => return Ok(Ok(None)),
    };
    match column.row(conn, &key, to, offset).await? {
        Ok(row) => row.read(conn, &transition.machine).await.map(Ok),
        Err(problem) => Ok(Err(problem)),
    }
}

/// Takes a transition that [`check_transitions`] has allowed, and runs the statements of its target state.
pub(super) async fn take_transition<'e>(
    conn: &mut Conn<'_>,
    writes: &mut Writes<'e>,
    owner: EventEffect<'e>,
    planned: &PlannedTransition,
    on: Option<StatementsRun<'e>>,
) -> Result<()> {
    let began = writes.begin_unbuffered(conn, owner.effect).await?;
    let changed = change_state(conn, planned, owner.prepared.source.time_offset()).await;
    writes.end_unbuffered(conn, owner, began, changed)?;
    if let Some(run) = on {
        writes.add_statements(conn, owner, run).await?;
        writes.flush(conn).await?;
    }
    Ok(())
}

/// Writes the new state. The update checks the previous state again as a safeguard.
async fn change_state(
    conn: &mut Conn<'_>,
    planned: &PlannedTransition,
    offset: Option<&str>,
) -> Result<(), DbError> {
    let (Some(column), Some(to)) = (&planned.transition.column, &planned.to) else {
        return Ok(());
    };
    // The check has used the same values. If they are refused now, the next attempt says why.
    let key = resolved_key(conn, planned, offset)
        .await?
        .map_err(|_| DbError::Gone)?;
    let row = column
        .row(conn, &key, to, offset)
        .await?
        .map_err(|_| DbError::Gone)?;
    row.change(conn, &planned.transition.machine)
        .await?
        .then_some(())
        .ok_or(DbError::Gone)
}

fn row_missing(effect: &Effect) -> Failure {
    Failure {
        reason: Reason::RowMissing,
        message: format!("{}: {}", effect.name(), Reason::RowMissing.sentence()),
        is_permanent: true,
        retry_after: None,
    }
}
