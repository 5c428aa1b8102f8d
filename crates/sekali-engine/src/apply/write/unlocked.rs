//! Protects the guarded rows that could not be locked, because they were absent.
//!
//! The application may create such a row before it is written, perhaps as a paid order. So the write first only inserts. If
//! a row is in the way, its guarded columns are read, now under its lock. An earlier effect or a trigger may have created it
//! too, so the event is decided again only if the row has a value that a guard protects.

use sekali_db::error::DbError;
use sekali_db::{Cell, Conn, ConvertedRow, TableWriter};
use sekali_order::RowPlan;

use crate::sources::effect::{RowEffect, WrittenTables};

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
    /// Nothing.
    Inserted,
    /// The usual write, which no guard stops.
    Writable,
    /// It has to exist, and is still absent.
    Absent,
    /// Its event has to be decided again.
    Outdated,
}

/// Inserts or locks the rows of one effect. `plans[i]` belongs to `rows[i]`.
pub(super) async fn insert_or_lock(
    conn: &mut Conn<'_>,
    write: &TableWriter,
    rows: &[ConvertedRow<'_>],
    plans: &[UnlockedPlan<'_>],
) -> Result<Vec<RemainingWrite>, DbError> {
    let complete: Vec<_> = rows.iter().filter(|row| row.is_insertable()).collect();
    if write.insert_absent(conn, &complete).await? && complete.len() == rows.len() {
        return Ok(vec![RemainingWrite::Inserted; rows.len()]);
    }
    let mut states = lock(conn, rows, plans).await?;
    for (row, state) in rows.iter().zip(&mut states) {
        if *state != RemainingWrite::Absent || row.must_exist {
            continue;
        }
        // A complete row was tried above. The usual write names the index that refuses it, or finds it under a key that a
        // trigger has changed. An incomplete one is tried only now, since `not null` is checked before any conflict.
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

/// Locks the rows that exist by now, and compares their guarded values with their plans.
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
            match cell.map(Cell::into_text) {
                None => states[index] = RemainingWrite::Absent,
                Some(Some(value)) if plans[index].plan.may_be_stopped_by(guard, &value) => {
                    states[index] = RemainingWrite::Outdated;
                }
                Some(_) => {}
            }
        }
    }
    Ok(states)
}
