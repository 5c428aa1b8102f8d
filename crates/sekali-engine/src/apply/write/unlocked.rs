//! Protects the guarded rows that could not be locked, because they were absent.
//!
//! The application may create such a row between the decision and the write, perhaps as a paid
//! order. So the write first only inserts. If a row is in the way, that row is locked, and its
//! guarded columns are read. It may also have been created by an earlier effect or a trigger, so
//! the event is decided again only if the row has a value that a guard protects.
//!
//! Example: a payment of order 7 expires, and the order has no row yet. Before the write, the shop
//! inserts the order as PAID. The insert finds that row in its way, and PAID is protected. So the
//! event is decided again, and the order stays PAID.

use sekali_db::error::DbError;
use sekali_db::{Conn, ConvertedRow, TableWriter};
use sekali_order::RowPlan;
use sekali_sources::{RowEffect, WrittenTables};

/// A plan that was decided while its row was absent.
#[derive(Clone, Copy)]
pub(crate) struct UnlockedPlan<'e> {
    pub(super) plan: &'e RowPlan<'e>,
    pub(super) effect: &'e RowEffect,
    pub(super) tables: &'e WrittenTables,
}

/// What is left to do for a row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RemainingWrite {
    /// Nothing, because the row was inserted.
    Inserted,
    /// The usual write, which no guard stops.
    Writable,
    /// The row has to exist, and is still absent.
    Absent,
    /// The row was created meanwhile, so its event has to be decided again.
    Outdated,
}

/// Inserts or locks the rows of one effect. `plans[i]` belongs to `rows[i]`.
pub(super) async fn insert_or_lock(
    conn: &mut Conn<'_>,
    write: &TableWriter,
    rows: &[ConvertedRow<'_>],
    plans: &[UnlockedPlan<'_>],
) -> Result<Vec<RemainingWrite>, DbError> {
    // Usually no row is in the way, and one insert is all that is needed.
    let complete: Vec<_> = rows.iter().filter(|row| row.is_insertable()).collect();
    if write.insert_absent(conn, &complete).await? && complete.len() == rows.len() {
        return Ok(vec![RemainingWrite::Inserted; rows.len()]);
    }

    let mut states = lock(conn, rows, plans).await?;
    for (row, state) in rows.iter().zip(&mut states) {
        if *state != RemainingWrite::Absent || row.must_exist {
            continue;
        }

        // The row is still absent, and the write may create it.
        //
        // A complete row was tried above, and was not inserted. The usual write either names the
        // unique index that refuses the row, or finds the row under a key that a trigger has
        // changed.
        //
        // An incomplete row is tried only now that it is known to be absent, because `not null` is
        // checked before any conflict.
        *state = if row.is_insertable() {
            RemainingWrite::Writable
        } else if write.insert_absent(conn, &[row]).await? {
            RemainingWrite::Inserted
        } else {
            RemainingWrite::Outdated
        };
    }
    Ok(states)
}

/// Locks the rows that exist by now, and checks whether one of their guarded values may stop their
/// plan.
async fn lock(
    conn: &mut Conn<'_>,
    rows: &[ConvertedRow<'_>],
    plans: &[UnlockedPlan<'_>],
) -> Result<Vec<RemainingWrite>, DbError> {
    let mut states = vec![RemainingWrite::Writable; rows.len()];
    let guards: Vec<_> = plans[0].tables.guards(plans[0].effect).collect();
    for (guard, reader) in guards {
        let found = reader.find_converted(conn, rows).await?;
        for (index, cell) in found.into_iter().enumerate() {
            let Some(cell) = cell else {
                states[index] = RemainingWrite::Absent;
                continue;
            };
            if let Some(value) = cell.into_text()
                && plans[index].plan.may_be_stopped_by(guard, &value)
            {
                states[index] = RemainingWrite::Outdated;
            }
        }
    }
    Ok(states)
}
