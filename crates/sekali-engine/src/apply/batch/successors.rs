//! Corrects a row when a new event shows that two others with the same timestamp were applied in the wrong order.

use std::collections::BTreeMap;

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::EntityKey;
use sekali_model::order::Standing;
use sekali_model::reason::{Reason, Status};

use super::Batch;
use crate::apply::chain::{chain, moment};
use crate::apply::decide::decide;
use crate::apply::gate::Comparison;
use crate::apply::order::{EventOrder, targets};
use crate::apply::prepare::{Prepared, prepare_stored};
use crate::apply::ready::{NotReady, Readying};
use crate::apply::steps::Step;
use crate::apply::writes::EventEffect;
use crate::sources::effect::Effect;

impl Batch<'_> {
    /// Writes the rows of finished events again, if they turn out to be newer than a row's origin. Their other effects
    /// are not repeated. Returns a note for the attempt of the event at `index`.
    pub(super) async fn write_successors(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
        key: &EntityKey,
    ) -> Result<Option<String>> {
        let Prepared { source, event, .. } = &self.events[index];
        let origins = self.ledger.entities[key].origins(key)?;
        let Some(last) = origins.events().first() else {
            return Ok(None);
        };
        // The entity's last event need not have written every row, so each origin may be in a tie of its own.
        let ties: BTreeMap<_, _> = origins
            .events()
            .iter()
            .map(|origin| (moment(origin), origin))
            .collect();
        let mut successors = Vec::new();
        for (_, at) in ties.range(moment(&event.position).min(moment(last))..) {
            let (mut follows_origin, mut standing) =
                (false, Standing::Stale(Reason::EarlierInSequence));
            for tied in chain(conn, source, key, at).await? {
                let is_origin = origins.events().contains(&tied.position);
                if tied.position == *last {
                    standing = Standing::Newer;
                } else if follows_origin
                    && origins.epoch.is_none_or(|reset| tied.received_at > reset)
                {
                    successors.push((tied, standing));
                }
                follows_origin |= is_origin;
            }
        }
        let mut note = None;
        for (event, standing) in successors {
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
            if !self.write_again(conn, index, key, &later, standing).await? {
                continue;
            }
            note = Some(format!(
                "this event shows that {} is newer, so the rows of that event were written again",
                event.position.event_id
            ));
        }
        Ok(note)
    }

    /// Writes the rows of a stored event as far as it is newer than their origins. Returns whether it wrote any.
    async fn write_again(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
        key: &EntityKey,
        later: &Prepared,
        standing: Standing,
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
        let mut decisions = decide(
            later,
            &Comparison {
                standing,
                ..Comparison::NEWER
            },
        );
        let entity = Some((key, self.ledger.entities[key].origins(key)?));
        let mut order = EventOrder::begin(conn, &self.ledger, later, entity, standing).await?;
        let steps = match Readying::new(later, &mut order, &mut self.ledger, true)
            .all(conn, &targets[0], &mut decisions)
            .await
        {
            Ok(steps) => steps,
            Err(NotReady::Refused(_) | NotReady::LacksGrant(_)) => return Ok(false),
            Err(NotReady::Store(error)) => return Err(error),
        };
        let has_rows = steps
            .iter()
            .flatten()
            .any(|step| matches!(step, Step::Row(_)));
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
        Ok(has_rows)
    }
}
