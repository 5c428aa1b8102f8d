//! Notes with each row which events wait to write it, so that an event that creates the row can take their values.

use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};

use super::order::{Ledger, Owners, Target, targets};
use super::prepare::Prepared;
use crate::sources::effect::{Plan, RowId};
use crate::sources::source::Sources;

/// How many waiting events a row remembers. The oldest are forgotten first.
const MAX_WAITING: usize = 64;

/// Notes one waiting event.
pub(super) struct NoteWaiting {
    pub(super) sources: Sources,
    pub(super) owners: Owners,
    pub(super) events: std::sync::Arc<[Prepared]>,
    pub(super) index: usize,
}

impl NoteWaiting {
    /// Returns whether another event may lack a value that this one has.
    pub(super) fn is_useful(&self) -> bool {
        self.events[self.index]
            .plans
            .iter()
            .any(|(_, plan)| self.has_values(plan.as_ref().ok()))
    }

    fn has_values(&self, plan: Option<&Plan>) -> bool {
        let row = plan
            .and_then(Plan::row)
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
        let prepared = &self.events[self.index];
        let mut ledger = Ledger::new(
            &self.sources,
            &self.owners,
            conn.now_ms().await.step(Self::STEP)?,
        );
        let mut targets = targets(conn, prepared, self.sources.tables()).await?;
        for (target, (_, plan)) in targets.iter_mut().zip(&prepared.plans) {
            if !self.has_values(plan.as_ref().ok()) {
                *target = Target::Nothing;
            }
        }
        let rows: Vec<RowId> = targets.iter().flat_map(Target::rows).cloned().collect();
        ledger
            .lock_batch(
                conn,
                std::slice::from_ref(prepared),
                &[prepared.event.entity()],
                &[targets],
            )
            .await?;
        for id in &rows {
            let mut row = ledger.row(conn, id).await?;
            row.waiting.insert(prepared.event.seq);
            if row.waiting.len() > MAX_WAITING {
                row.waiting.pop_first();
            }
            ledger.set_row(id, row);
        }
        ledger.save(conn).await
    }
}
