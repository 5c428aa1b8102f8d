//! Corrects a row when a new event shows that two others with the same timestamp were applied in the wrong order.

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::EntityKey;
use sekali_model::order::Standing;
use sekali_model::reason::Status;

use super::Batch;
use super::ready::{ReadyPlan, ready_plans};
use crate::apply::chain::chain;
use crate::apply::columns::EntityUpdate;
use crate::apply::decide::decide;
use crate::apply::gate::Comparison;
use crate::apply::prepare::prepare_stored;
use crate::apply::tie::PositionedEvent;
use crate::apply::writes::EventEffect;
use crate::sources::effect::Effect;
use crate::store::EntityState;

impl Batch<'_> {
    /// Writes the rows of the finished events that now turn out to follow the entity's last one. Their other effects are not
    /// repeated. Returns a note for the attempt of the event at `index`.
    pub(super) async fn write_successors(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
        key: &EntityKey,
        state: &mut EntityState,
    ) -> Result<Option<String>> {
        let source = &self.events[index].source;
        let Some(last) = state.position.clone() else {
            return Ok(None);
        };
        let chain = chain(conn, source, key, &last).await?;
        let after = chain
            .iter()
            .position(|event| event.position == last)
            .map_or(chain.len(), |last| last + 1);
        let mut note = None;
        for event in &chain[after..] {
            let in_this_batch = self
                .done
                .iter()
                .find(|done| done.settlement.seq == event.seq)
                .map(|done| done.settlement.status);
            if !matches!(
                in_this_batch.or(event.status),
                Some(Status::Processed | Status::IgnoredOutOfOrder)
            ) {
                continue;
            }
            let Some(later) =
                prepare_stored(conn, source, event.seq, Effect::is_ordered_row).await?
            else {
                continue;
            };
            let mut decisions = decide(&later, &Comparison::NEWER);
            let mut update = EntityUpdate::begin(
                conn,
                &later,
                &PositionedEvent::of(&later, key),
                state,
                Standing::Newer,
            )
            .await?;
            update.limit(&mut decisions);
            let Ok(plans) = ready_plans(conn, &later, &decisions, Some(&update)).await? else {
                continue;
            };
            self.writes.flush(conn).await?;
            let mut writes = self.writes.empty_copy();
            for ((effect, _), plan) in later.plans.iter().zip(plans) {
                if let Some(ReadyPlan::Row(row)) = plan {
                    let effect = &source.effects[*effect];
                    writes
                        .add_row(conn, EventEffect { index, effect }, row, true)
                        .await?;
                }
            }
            writes.flush(conn).await?;
            update.finish(&decisions, state);
            note = Some(format!(
                "this event shows that {} is newer, so the rows of that event were written again",
                event.position.event_id
            ));
        }
        Ok(note)
    }
}
