//! Takes a state machine's transition, whose row is locked.

use sekali_db::Conn;
use sekali_db::error::{DbError, Result};

use super::buffer::WriteBuffer;
use super::outcome::EventEffect;
use super::steps::StatementsRun;
use crate::apply::load::resolved_key;
use crate::sources::effect::PlannedTransition;

/// Takes a transition that the order has allowed, and runs the statements of its target state.
pub(crate) async fn take_transition<'e>(
    conn: &mut Conn<'_>,
    writes: &mut WriteBuffer<'e>,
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
