//! Redrives events that were unusable on arrival.
//!
//! A plain redrive cannot help them, because they were stored without a usable id, entity or time.
//! Their stored payload is identified again, under the current configuration.

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::{Conn, Transaction};

use super::identify::{RereadResult, reread};
use crate::store::read_event;
pub use crate::store::readmit::ReadmissionResult;
use crate::store::readmit::{as_delivery, origin_if_dead, requeue_as, split_batch};
use sekali_sources::Sources;

/// Reads a dead letter again under the current configuration, and queues it.
/// Fails with a conflict if it is still unusable.
#[derive(Clone, Debug)]
pub struct Readmit {
    /// The configured sources.
    pub sources: Sources,
    /// The event's sequence number.
    pub seq: i64,
    /// Who requested this and why. Shown in the event's history.
    pub note: String,
}

impl Transaction for Readmit {
    type Output = ReadmissionResult;
    const STEP: &'static str = "read a dead letter again";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<ReadmissionResult> {
        conn.wake_nodes().await?;
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let stored = read_event(conn, self.seq).await?;

        let refused = |why: &str| Error::Conflict {
            problem: format!("{} cannot be applied: {why}", stored.position.event_id),
        };
        let origin = origin_if_dead(conn, self.seq)
            .await?
            .ok_or_else(|| refused("it is not a dead letter"))?;
        let source = self
            .sources
            .get(&stored.source)
            .ok_or_else(|| refused("its source is no longer configured"))?;

        let to_delivery = |event| as_delivery(&source.sender, event, now_ms);
        match reread(source, &stored, origin, now_ms).map_err(|why| refused(&why))? {
            RereadResult::One(event) => {
                requeue_as(conn, &stored, to_delivery(*event), &self.note, now_ms).await
            }
            RereadResult::Several(events) => {
                let deliveries = events.into_iter().map(to_delivery).collect();
                split_batch(conn, &stored, deliveries, now_ms).await
            }
        }
    }
}
