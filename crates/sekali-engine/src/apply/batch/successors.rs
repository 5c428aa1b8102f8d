//! Corrects a row when a new event shows that two others with the same timestamp were applied in the wrong order.

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::EntityKey;
use sekali_model::order::Standing;
use sekali_model::reason::Status;

use super::Batch;
use crate::apply::chain::chain;
use crate::apply::decide::decide;
use crate::apply::gate::Comparison;
use crate::apply::order::{EventOrder, targets};
use crate::apply::prepare::{Prepared, prepare_stored};
use crate::apply::ready::{NotReady, Readying};
use crate::apply::steps::Step;
use crate::apply::writes::EventEffect;
use crate::sources::effect::Effect;
use crate::store::EventSummary;

impl Batch<'_> {
    /// Writes the rows of the finished events that now turn out to follow the entity's last one. Their other effects are not
    /// repeated. Returns a note for the attempt of the event at `index`.
    pub(super) async fn write_successors(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
        key: &EntityKey,
    ) -> Result<Option<String>> {
        let source = &self.events[index].source;
        let Some(last) = self.ledger.entities[key].position.clone() else {
            return Ok(None);
        };
        let chain = chain(conn, source, key, &last).await?;
        let after = chain
            .iter()
            .position(|event| event.position == last)
            .map_or(chain.len(), |last| last + 1);
        let reset = self.ledger.entities[key].origins().epoch;
        let follows_reset =
            |event: &&EventSummary| reset.is_none_or(|reset| event.received_at > reset);
        let mut note = None;
        for event in chain[after..].iter().filter(follows_reset) {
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
            if !self.write_again(conn, index, key, &later).await? {
                continue;
            }
            note = Some(format!(
                "this event shows that {} is newer, so the rows of that event were written again",
                event.position.event_id
            ));
        }
        Ok(note)
    }

    /// Writes the rows of a stored event as the entity's newest. Returns `false` if one of its values is refused.
    async fn write_again(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
        key: &EntityKey,
        later: &Prepared,
    ) -> Result<bool> {
        self.writes.flush(conn).await?;
        let targets = [targets(conn, later, self.ledger.sources.tables()).await?];
        self.ledger
            .lock_batch(
                conn,
                std::slice::from_ref(later),
                &[Some(key.clone())],
                &targets,
            )
            .await?;
        let mut decisions = decide(later, &Comparison::NEWER);
        let entity = Some((key, self.ledger.entities[key].origins()));
        let mut order =
            EventOrder::begin(conn, &self.ledger, later, entity, Standing::Newer).await?;
        let steps = match Readying::new(later, &mut order, &mut self.ledger, true)
            .all(conn, &targets[0], &mut decisions)
            .await
        {
            Ok(steps) => steps,
            Err(NotReady::Refused(_)) => return Ok(false),
            Err(NotReady::Store(error)) => return Err(error),
        };
        let mut writes = self.writes.empty_copy();
        for (place, ((effect, _), steps)) in later.plans.iter().zip(steps).enumerate() {
            let owner = EventEffect {
                index,
                place,
                effect: &later.source.effects[*effect],
                prepared: later,
            };
            for step in steps {
                if let Step::Row(row) = step {
                    writes.add_row(conn, owner, row).await?;
                }
            }
        }
        writes.flush(conn).await?;
        order.finish(&mut self.ledger, true, None);
        Ok(true)
    }
}
