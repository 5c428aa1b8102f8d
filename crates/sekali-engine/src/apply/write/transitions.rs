//! Takes a state machine's transition, whose row is locked.

use sekali_db::Conn;
use sekali_db::error::{DbError, Result};
use sekali_sources::PlannedTransition;

use super::buffer::WriteBuffer;
use super::outcome::EventEffect;
use super::steps::StatementsRun;
use crate::apply::load::resolved_key;

/// Takes a transition that the order has allowed, and runs `on`, the statements of its target
/// state. Nothing stays buffered.
pub(crate) async fn take_transition<'e>(
    conn: &mut Conn<'_>,
    writes: &mut WriteBuffer<'e>,
    owner: EventEffect<'e>,
    planned: &PlannedTransition,
    on: Option<StatementsRun<'e>>,
) -> Result<()> {
    let began = writes.begin_unbuffered(conn, owner.effect).await?;
    let changed = change_state(conn, planned, owner.matched.source.time_offset()).await;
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
    time_offset: Option<&str>,
) -> Result<(), DbError> {
    let (Some(column), Some(to)) = (&planned.transition.column, &planned.to) else {
        return Ok(());
    };

    // The decision has read the state with these same values.
    // If they are refused now, the next attempt reports why.
    let key = resolved_key(conn, planned, time_offset)
        .await?
        .map_err(|_| DbError::Gone)?;
    let row = column
        .row(conn, &key, to, time_offset)
        .await?
        .map_err(|_| DbError::Gone)?;

    let is_changed = row.change(conn, &planned.transition.machine).await?;
    if is_changed {
        Ok(())
    } else {
        Err(DbError::Gone)
    }
}
