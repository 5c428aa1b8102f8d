//! Notes with each row which events wait to write it, so that an event that creates the row can take their values.

use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};

use crate::apply::load::{EventWithValues, OwnerCache, SnapshotLoader};
use crate::apply::prepare::MatchedEvent;
use crate::sources::effect::EffectPlan;
use crate::sources::source::Sources;

/// How many waiting events a row remembers. The oldest are forgotten first.
const MAX_WAITING: usize = 64;

/// Notes waiting events.
pub(crate) struct NoteWaiting {
    pub(crate) sources: Sources,
    pub(crate) owners: OwnerCache,
    pub(crate) events: std::sync::Arc<[MatchedEvent]>,
    pub(crate) indexes: Vec<usize>,
}

impl NoteWaiting {
    /// Returns whether another event may lack a value that one of these has.
    pub(crate) fn is_useful(&self) -> bool {
        self.indexes
            .iter()
            .flat_map(|index| &self.events[*index].plans)
            .any(|(_, plan)| self.has_values(plan.as_ref().ok()))
    }

    fn has_values(&self, plan: Option<&EffectPlan>) -> bool {
        let row = plan
            .and_then(EffectPlan::row)
            .filter(|row| !row.effect.write.kind().deletes());
        row.and_then(|row| self.sources.tables().get(&row.effect.key.shape.table))
            .is_some_and(|table| table.has_partial_upserts)
    }
}

impl Transaction for NoteWaiting {
    type Output = ();
    const STEP: &'static str = "note an event that waits for a row";

    fn within(&self) -> Duration {
        crate::store::WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        let mut loader = SnapshotLoader::new(&self.sources, &self.owners, now);
        let mut events = Vec::with_capacity(self.indexes.len());
        for index in &self.indexes {
            let prepared = &self.events[*index];
            let mut event = EventWithValues::of(conn, self.sources.tables(), prepared)
                .await?
                .event;
            let mut plans = prepared.plans.iter().map(|(_, plan)| plan.as_ref().ok());
            event
                .plans
                .retain(|_| self.has_values(plans.next().flatten()));
            events.push(event);
        }
        let rows: Vec<_> = events
            .iter()
            .flat_map(|event| {
                event
                    .plans
                    .iter()
                    .filter_map(|plan| Some((event.seq, plan.row(0)?)))
            })
            .collect();
        loader.lock_batch(conn, &Vec::from_iter(&events)).await?;
        loader
            .lock(
                conn,
                &Vec::from_iter(rows.iter().map(|(_, id)| (*id).clone())),
                &[],
            )
            .await?;
        for (seq, id) in rows {
            let mut row = loader.row(conn, id).await?;
            row.waiting.insert(seq);
            if row.waiting.len() > MAX_WAITING {
                row.waiting.pop_first();
            }
            loader.snapshot.entries.set_row(id, row);
        }
        loader.save(conn).await
    }
}
