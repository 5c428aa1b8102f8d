//! Corrects a row when a new event shows that two others with the same timestamp were applied in
//! the wrong order.
//!
//! Some providers say in each update which values it replaced, as Stripe does in
//! `previous_attributes`. That orders events with the same time, but only once the events between
//! them have arrived.
//!
//! Example: within one second, a name is set to Ada, changed to Bea, and changed to Cy. "Bea to Cy"
//! arrives first, then "Ada", and the tie lets Ada stay in the row. Now "Ada to Bea" arrives and
//! links the two. "Bea to Cy" is a successor, and its row is written again, so the name ends as Cy.

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_order::{DecisionMode, Disposition, Successor};
use sekali_sources::Effect;

use super::Batch;
use crate::apply::decide::decide;
use crate::apply::load::EventWithValues;
use crate::apply::prepare::prepare_stored;
use crate::apply::write::{EventEffect, WriteStep, steps};

impl Batch<'_> {
    /// Writes the rows of a finished event again, as far as it is newer than their origins.
    /// Its other effects are not repeated.
    ///
    /// `index` is the event of this batch that has shown the true order, and is blamed for a
    /// failure. Returns whether there was anything to write. That is `false` if the successor's
    /// body is gone, or the successor cannot be applied any more.
    pub(super) async fn write_again(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
        successor: &Successor,
    ) -> Result<bool> {
        let current = &self.events[index];
        let source = &current.matched.source;
        let seq = successor.event.seq;
        let Some(stored) = prepare_stored(conn, source, seq, Effect::is_ordered_row).await? else {
            return Ok(false);
        };

        // The successor's writes come after the buffered ones, and may change guarded values that
        // were read ahead.
        self.writes.flush(conn).await?;
        self.loader.guarded_ahead.clear();

        // Today's revision may give the successor another entity, but its order is stored with the
        // current event's entity.
        let mut event = EventWithValues::of(conn, self.loader.sources.tables(), &stored).await?;
        event.for_order.entity.clone_from(&current.for_order.entity);
        event.for_order.needs_sort_key = false;
        self.loader.lock_batch(conn, &[&event.for_order]).await?;

        let mut writes = self.writes.empty_copy();
        let mode = DecisionMode::Rewrite(successor.freshness);
        let decision = decide(conn, &mut self.loader, &mut writes, index, &event, mode).await?;
        let Ok(steps) = steps(conn, &self.loader, &event, decision.writes).await? else {
            return Ok(false);
        };
        if decision.disposition != Disposition::Apply {
            return Ok(false);
        }

        let has_rows = !steps.is_empty();
        for (plan_index, step) in steps {
            if let WriteStep::Row(row) = step {
                writes
                    .add_row(conn, EventEffect::new(index, &stored, plan_index), row)
                    .await?;
            }
        }
        writes.flush(conn).await?;
        self.loader.snapshot.record(decision.changes);
        Ok(has_rows)
    }
}
