//! Corrects a row when a new event shows that two others with the same timestamp were applied in the wrong order.

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_order::{DecisionMode, Disposition, Successor};

use super::Batch;
use crate::apply::decide::decide;
use crate::apply::load::EventWithValues;
use crate::apply::prepare::prepare_stored;
use crate::apply::write::{EventEffect, WriteStep, steps};
use crate::sources::effect::Effect;

impl Batch<'_> {
    /// Writes the rows of a finished event again, as far as it is newer than their origins. Its other effects are not repeated.
    /// Returns whether it wrote any. `index` is the place of the event that has shown its order.
    pub(super) async fn write_again(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
        successor: &Successor,
    ) -> Result<bool> {
        let EventWithValues {
            prepared, event, ..
        } = &self.events[index];
        let seq = successor.event.seq;
        let Some(later) =
            prepare_stored(conn, &prepared.source, seq, Effect::is_ordered_row).await?
        else {
            return Ok(false);
        };
        self.writes.flush(conn).await?;
        self.loader.guarded_ahead.clear();
        let mut planned = EventWithValues::of(conn, self.loader.sources.tables(), &later).await?;
        // It may have another entity under today's revision, but its order is stored with this one.
        planned.event.entity.clone_from(&event.entity);
        planned.event.needs_sort_key = false;
        self.loader.lock_batch(conn, &[&planned.event]).await?;
        let mut writes = self.writes.empty_copy();
        let occasion = DecisionMode::Rewrite(successor.freshness);
        let decision = decide(
            conn,
            &mut self.loader,
            &mut writes,
            index,
            &planned,
            occasion,
        )
        .await?;
        let converted = steps(conn, &self.loader, &planned, decision.writes).await?;
        let (Disposition::Apply, Ok(steps)) = (decision.disposition, converted) else {
            return Ok(false);
        };
        let has_rows = !steps.is_empty();
        for (place, step) in steps {
            if let WriteStep::Row(row) = step {
                writes
                    .add_row(conn, EventEffect::new(index, &later, place), row)
                    .await?;
            }
        }
        writes.flush(conn).await?;
        self.loader.snapshot.record(decision.changes);
        Ok(has_rows)
    }
}
