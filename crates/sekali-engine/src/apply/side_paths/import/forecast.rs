//! Asks the order what a worker would do about the rows that differ.

use sekali_db::error::Result;
use sekali_db::{Conn, Transaction as _};
use sekali_order::{
    Decision, Disposition, Facts, IfAbsent, PlanAction, PlannedWrite, Replacement, SharedRow,
};

use super::row::{RowState, Slot, rank_of};
use crate::apply::load::{EventWithValues, OwnerCache, SnapshotLoader};
use crate::sources::source::Sources;
use crate::store::{ReadAppliedEffects, find_event_seq};

/// Corrects the states of slots, which are sorted by event.
pub(super) async fn judge(
    conn: &mut Conn<'_>,
    sources: &Sources,
    events: &[EventWithValues<'_>],
    slots: &mut [Slot<'_>],
) -> Result<()> {
    let mut groups = Vec::from_iter(slots.chunk_by_mut(|one, other| one.event == other.event));
    groups.retain(|group| group.iter().any(|slot| slot.row.state != RowState::Equal));
    let mut loader = SnapshotLoader::new(sources, &OwnerCache::default(), 0);
    loader.is_read_only = true;
    let ordered = Vec::from_iter(groups.iter().map(|group| &events[group[0].event].for_order));
    loader.lock_batch(conn, &ordered).await?;
    for group in groups {
        let planned = &events[group[0].event];
        let lacks_row = group
            .iter()
            .any(|slot| matches!(slot.row.state, RowState::Orphan(_)));
        let decision = loader
            .predict(
                conn,
                planned,
                Facts::default(),
                planned.for_order.received_at_ms,
                lacks_row,
            )
            .await?;
        for slot in group {
            // Any other verdict is the worker's to give, since it may need the event's stored body.
            if decision.disposition == Disposition::Apply {
                slot.follow(&decision);
            }
            let snapshot = &loader.snapshot;
            let is_new = snapshot.entries.row(&slot.row.id).is_none()
                && snapshot
                    .entities
                    .get(&planned.for_order.entity)
                    .is_some_and(|state| state.position.is_none());
            let needs_origins = match slot.row.state {
                RowState::Missing => !is_new,
                RowState::Differs | RowState::Surplus | RowState::Kept => {
                    !slot.row.is_own || snapshot.entries.row(&slot.row.id).is_some()
                }
                _ => false,
            };
            if needs_origins {
                let known = loader.peek(conn, &slot.row.id).await?;
                slot.row.rival = slot.rival(planned, &known);
                slot.compare_attempt(planned, &known);
                if slot.row.state == RowState::Missing
                    && was_written(conn, sources, slot, &known).await?
                {
                    slot.row.state = RowState::Removed;
                }
            }
        }
    }
    Ok(())
}

impl Slot<'_> {
    /// A payment attempt that the row does not show may be the one that it has to show next.
    fn compare_attempt(&mut self, planned: &EventWithValues<'_>, known: &SharedRow) {
        if let PlanAction::Row(plan) = &planned.for_order.plans[self.plan].action
            && let Some(((_, own), shown)) =
                plan.states.as_ref().zip(known.payments.winning_update())
        {
            self.row.has_attempts = true;
            let is_recorded = known
                .payments
                .of_attempt(&own.attempt)
                .any(|report| report.state == own.state);
            self.row.is_other_attempt = shown.attempt != own.attempt;
            let is_late = known.payments.of_attempt(&own.attempt).any(|report| {
                report.origin.position.occurred_at > planned.for_order.position.occurred_at
            });
            match self.row.state {
                _ if !self.row.is_other_attempt => {}
                RowState::Kept if !is_recorded && is_late => self.row.state = RowState::Newer,
                RowState::Kept if !is_recorded => self.row.state = RowState::Unrecorded,
                // It is only as good as the one that is shown. Being read later must not make it win.
                RowState::Differs if is_recorded => self.row.state = RowState::Kept,
                _ => {}
            }
        }
    }

    /// Keeps only the differences that the decision would remove, or says why it would remove none.
    fn follow(&mut self, decision: &Decision<'_>) {
        let mut writes = decision
            .writes
            .iter()
            .filter(|(plan, _)| *plan == self.plan);
        if self.row.state == RowState::Unlisted {
            if writes
                .any(|(_, write)| matches!(write, PlannedWrite::Leave(_, id) if *id == self.row.id))
            {
                self.row.state = RowState::Surplus;
            }
            return;
        }
        let write = writes.find_map(|(_, write)| match write {
            PlannedWrite::Row(row) if row.element == self.element => Some(row),
            _ => None,
        });
        let is_written = |column: &str| {
            write.is_some_and(|write| !write.replaced.contains(&(column, Replacement::Keep)))
        };
        let effect = &decision.effects[self.plan];
        let unwritten = if effect.is_paid_elsewhere {
            RowState::PaidElsewhere
        } else if effect.is_late() {
            RowState::Newer
        } else {
            RowState::Kept
        };
        let row = &mut self.row;
        match (&row.state, write) {
            // Sekali has deleted what it needs.
            (RowState::Orphan(_) | RowState::NotCreated, None) => row.state = RowState::Equal,
            (RowState::Orphan(_), Some(_))
                if row.exists && row.differences.iter().all(|one| !is_written(&one.column)) =>
            {
                row.state = RowState::Equal
            }
            (RowState::NotCreated, Some(write))
                if write.if_absent == Some(IfAbsent::SkipDeleted) =>
            {
                row.state = RowState::Equal
            }
            (RowState::Differs, _) if row.differences.iter().any(|one| is_written(&one.column)) => {
                row.differences.retain(|one| is_written(&one.column))
            }
            (RowState::Differs, _) | (RowState::Missing | RowState::Surplus, None) => {
                row.state = unwritten
            }
            (RowState::Missing | RowState::Surplus, Some(write))
                if write.if_absent == Some(IfAbsent::Skip) =>
            {
                row.state = RowState::Newer
            }
            _ => {}
        }
    }

    /// Returns the time of the sent event of another entity that gave the row what differs, unless this event has a better state.
    fn rival(&self, planned: &EventWithValues<'_>, known: &SharedRow) -> Option<i64> {
        let shown = known
            .payments
            .winning_update()
            .and_then(|report| report.state.as_ref());
        if shown.is_some_and(|(_, merit)| rank_of(*merit) < self.row.merit) {
            return None;
        }
        let of_columns = self
            .row
            .differences
            .iter()
            .filter_map(|one| known.origins.of_column(&one.column));
        let newest = match self.row.state {
            RowState::Differs => of_columns.max_by_key(|origin| origin.time_ns)?,
            _ => known.origins.presence.as_ref()?,
        };
        (newest.entity != planned.for_order.entity && !newest.position.is_import())
            .then_some(newest.time_ns)
    }
}

/// Returns whether an event has created a row, and none has deleted it.
///
/// An entity assumes that its last event wrote all of its tables, even one that was mapped later. So that event's attempts decide.
async fn was_written(
    conn: &mut Conn<'_>,
    sources: &Sources,
    slot: &Slot<'_>,
    known: &SharedRow,
) -> Result<bool> {
    let (Some(creator), false) = (&known.origins.presence, known.is_gone()) else {
        return Ok(false);
    };
    let seq = find_event_seq(conn, &creator.entity, &creator.position.event_id).await?;
    let applied = ReadAppliedEffects {
        seqs: Vec::from_iter(seq),
    }
    .run(conn)
    .await?;
    let names = Vec::from_iter(applied.values().flat_map(|effects| effects.keys()));
    let effects = || sources.iter().flat_map(|source| &source.effects);
    let may_have_written = |name: &&String| {
        let mut named = effects()
            .filter(|effect| effect.name() == **name)
            .peekable();
        named.peek().is_none()
            || named.any(|effect| {
                effect
                    .key()
                    .is_some_and(|key| key.shape.table == slot.row.id.shape.table)
            })
    };
    // If they are pruned, the careful answer is yes.
    Ok(names.is_empty() || names.iter().any(may_have_written))
}
