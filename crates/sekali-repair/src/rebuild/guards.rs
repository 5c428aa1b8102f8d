//! Protects the values that the application wrote into a state's column, as a
//! [guard](sekali_order::Guard) does for workers.
//!
//! Example: an order is paid, and the shop then writes SHIPPED, which is in `states.keep`.
//! The rebuild computes PAID, but SHIPPED stays.

use sekali_db::{Cell, Conn};
use sekali_order::rebuild::ProtectedColumns;

use super::RebuildMode;
use super::plan::{BaseWrite, RowPlanner};
use super::reads::{NoPlan, RowReads};

/// The columns of a row that a rebuild must not write.
#[derive(Default)]
pub(super) struct GuardedColumns {
    /// The columns that keep their values.
    pub(super) kept: Vec<String>,
    /// Those of `kept` whose stored origins stay too, because no event has written their values.
    pub(super) unwritten: Vec<String>,
    /// Whether the row is rebuilt in place and was absent.
    /// An absent row cannot be locked, so it may only be inserted.
    pub(super) is_unlocked: bool,
}

impl<'r> RowPlanner<'r> {
    /// Reads the row's guarded columns in the original table.
    pub(super) async fn guarded_columns(
        &self,
        conn: &mut Conn<'_>,
        reads: &mut RowReads<'r>,
        base: &BaseWrite<'r>,
    ) -> Result<GuardedColumns, NoPlan> {
        let mut columns = GuardedColumns::default();
        if !self.job.keeps_newer {
            return Ok(columns);
        }

        let table = self
            .job
            .sources
            .tables()
            .schema
            .tables
            .get(&base.write.effect.key.shape.table);
        for guard in table.into_iter().flat_map(|table| &table.guards) {
            let column = &guard.column;
            if !self.job.has_original(column) {
                continue;
            }

            let value = self.read_original(conn, reads, base, Some(column)).await?;
            columns.is_unlocked |= value.is_none() && self.job.mode == RebuildMode::InPlace;
            let Some(value) = value.and_then(Cell::into_text) else {
                continue;
            };

            // Compare the row's value with the one that the events give the column.
            let write = self
                .folded
                .of_column(column)
                .and_then(|write| write.values.computed());
            let computed =
                write.and_then(|(_, write)| write.effect.cell(&write.cells, column).into_text());
            match self
                .folded
                .protected_columns(guard, &value, computed.as_deref(), self.stored)
            {
                ProtectedColumns::Nothing => {}
                ProtectedColumns::Column => columns.kept.push(column.clone()),
                ProtectedColumns::PaymentColumns(names) => {
                    columns.kept.extend_from_slice(&names);
                    columns.unwritten.extend(names);
                }
            }
        }
        Ok(columns)
    }
}
