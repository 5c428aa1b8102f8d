//! Stores with each row's order which events wait to write it, so that an event that creates the
//! row can take their values.
//!
//! Example: a table requires `name` and `email`. An upsert with only a name cannot create the row,
//! so it waits, and is noted here. An upsert with only an email arrives. It finds the note, and
//! creates the row with both values.

use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_sources::{EffectPlan, Sources};

use crate::apply::load::{EventWithValues, OwnerCache, SnapshotLoader};
use crate::apply::prepare::MatchedEvent;

/// How many waiting events a row remembers. The oldest are forgotten first.
const MAX_WAITING: usize = 64;

/// The transaction that adds waiting events to the entries of their rows.
pub(crate) struct NoteWaiting {
    pub(crate) sources: Sources,
    pub(crate) owners: OwnerCache,
    pub(crate) events: std::sync::Arc<[MatchedEvent]>,
    /// The indexes in `events` of those that wait for a row.
    pub(crate) indexes: Vec<usize>,
}

impl NoteWaiting {
    /// Returns whether another event may lack a value that one of these events has.
    /// If not, the transaction need not run.
    pub(crate) fn is_useful(&self) -> bool {
        self.indexes
            .iter()
            .flat_map(|index| &self.events[*index].plans)
            .any(|(_, plan)| self.has_values(plan.as_ref().ok()))
    }

    /// Returns whether a plan writes values to a table in which an upsert may have only some of a
    /// row's values.
    fn has_values(&self, plan: Option<&EffectPlan>) -> bool {
        let Some(row) = plan.and_then(EffectPlan::row) else {
            return false;
        };
        if row.effect.write.kind().deletes() {
            return false;
        }

        let table = self.sources.tables().get(&row.effect.key.shape.table);
        table.is_some_and(|table| table.has_partial_upserts)
    }
}

impl Transaction for NoteWaiting {
    type Output = ();
    const STEP: &'static str = "note an event that waits for a row";

    fn within(&self) -> Duration {
        crate::store::WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let mut loader = SnapshotLoader::new(&self.sources, &self.owners, now_ms);

        // Keep only the plans whose values another event could use.
        // The plans of `event` and `matched` have the same order.
        let mut events = Vec::with_capacity(self.indexes.len());
        for index in &self.indexes {
            let matched = &self.events[*index];
            let mut event = EventWithValues::of(conn, self.sources.tables(), matched)
                .await?
                .for_order;
            let mut plans = matched.plans.iter().map(|(_, plan)| plan.as_ref().ok());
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
