//! Finds the effects whose replay has left their rows exactly as they were.
//!
//! An upsert does not say whether it changed a value. A replay reports that, so it reads each row
//! before and after its writes. Other events do not pay for this.

use std::collections::BTreeSet;

use sekali_db::error::Result;
use sekali_db::{Conn, ConvertedRow, TableWriter};

use super::Batch;
use crate::apply::write::{EventEffect, WriteStep};

/// The values of a row's written columns, as text. `None` if the row is absent.
type RowTexts = Option<Vec<Option<String>>>;

/// A row that an event is about to write.
pub(super) struct RowBefore<'e> {
    owner: EventEffect<'e>,
    write: &'e TableWriter,
    row: ConvertedRow<'e>,
    texts: RowTexts,
}

impl<'e> Batch<'e> {
    /// Reads the rows that the steps of the event at `index` write.
    ///
    /// A row whose key is still to be looked up cannot be read, so its effect counts as a change.
    pub(super) async fn read_rows_before(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
        steps: &[(usize, WriteStep<'e>)],
    ) -> Result<Vec<RowBefore<'e>>> {
        let mut rows = Vec::new();
        let mut unreadable_plans = BTreeSet::new();
        for (plan_index, step) in steps {
            let WriteStep::Row(step) = step else { continue };
            let mut lookups = step.unresolved.iter();
            if lookups.any(|lookup| lookup.index < step.write.key_len()) {
                unreadable_plans.insert(*plan_index);
                continue;
            }

            let mut before = RowBefore {
                owner: EventEffect::new(index, self.events[index].matched, *plan_index),
                write: step.write,
                row: step.row.clone(),
                texts: None,
            };
            before.texts = self.read_texts(conn, &before).await?;
            rows.push(before);
        }

        rows.retain(|row| !unreadable_plans.contains(&row.owner.plan_index));
        Ok(rows)
    }

    /// Reads the rows again, and returns the indexes of the plans that have changed none of them.
    pub(super) async fn plans_with_equal_rows(
        &mut self,
        conn: &mut Conn<'_>,
        rows: &[RowBefore<'e>],
    ) -> Result<BTreeSet<usize>> {
        let mut plans = BTreeSet::from_iter(rows.iter().map(|row| row.owner.plan_index));
        for row in rows {
            let plan_index = row.owner.plan_index;
            if plans.contains(&plan_index) && self.read_texts(conn, row).await? != row.texts {
                plans.remove(&plan_index);
            }
        }
        Ok(plans)
    }

    /// Flushes the buffered writes, and reads a row. An error fails the row's event.
    async fn read_texts(&mut self, conn: &mut Conn<'_>, row: &RowBefore<'e>) -> Result<RowTexts> {
        let began = self.writes.begin_unbuffered(conn, row.owner.effect).await?;
        let texts = row.write.read_texts(conn, &row.row).await;
        self.writes.end_unbuffered(conn, row.owner, began, texts)
    }
}
