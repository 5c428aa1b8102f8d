//! Keeps an event that waited for a row from overwriting later events that were applied in the meantime.

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::error::Failure;
use sekali_model::event::EntityKey;
use sekali_model::order::EffectOrder;
use sekali_model::reason::{Reason, Status};

use super::Batch;
use crate::apply::prepare::Prepared;
use crate::store::markers::OVERTAKEN_MESSAGE;
use crate::store::{history, mark_overtaken};

impl Batch<'_> {
    /// Marks the event as overtaken and returns its failure, if it waited, writes a row that no order protects, and a later
    /// event of its entity was applied.
    pub(super) async fn overtaken(
        &self,
        conn: &mut Conn<'_>,
        prepared: &Prepared,
        entity: &EntityKey,
    ) -> Result<Option<Failure>> {
        if prepared.event.waited_for != Some(Reason::WaitingForRow) {
            return Ok(None);
        }
        let effects = prepared
            .plans
            .iter()
            .map(|(index, _)| &prepared.source.effects[*index]);
        // A state machine waits with the same reason, and has an order of its own.
        if effects.clone().any(|effect| effect.machine().is_some())
            || !effects
                .clone()
                .any(|effect| effect.row().is_some() && effect.order() == EffectOrder::None)
        {
            return Ok(None);
        }
        let in_this_batch = self
            .done
            .iter()
            .filter(|done| self.events[done.index].event.entity().as_ref() == Some(entity))
            .map(|done| (done.settlement.seq, Some(done.settlement.status)));
        let is_overtaken = history(conn, entity)
            .await?
            .iter()
            .map(|known| (known.seq, known.status))
            .chain(in_this_batch)
            .any(|(seq, status)| seq > prepared.event.seq && status == Some(Status::Processed));
        if !is_overtaken {
            return Ok(None);
        }
        mark_overtaken(conn, prepared.event.seq, self.now).await?;
        Ok(Some(Failure {
            reason: Reason::Constraint,
            message: OVERTAKEN_MESSAGE.to_owned(),
            is_permanent: true,
            retry_after: None,
        }))
    }
}
