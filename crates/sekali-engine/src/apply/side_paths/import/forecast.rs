//! Asks the order what a worker would do about the rows that differ, and which rows have no origin.

use sekali_db::error::Result;
use sekali_db::{Conn, Transaction as _};
use sekali_order::{
    Decision, Disposition, Facts, IfAbsent, PlanAction, PlannedWrite, Replacement, SharedRow,
    Snapshot,
};
use sekali_sources::Sources;

use super::facts::{AttemptFacts, Comparison, PredictedWrite, WriteObstacle};
use super::row::{Slot, rank_of};
use crate::apply::load::{EventWithValues, OwnerCache, SnapshotLoader};
use crate::store::{ReadAppliedEffects, find_event_seq};

/// Notes which part of each slot's row has no recorded origin.
/// The number of statements does not depend on that of the slots.
pub(super) async fn find_unrecorded(
    conn: &mut Conn<'_>,
    sources: &Sources,
    owners: &OwnerCache,
    events: &[EventWithValues<'_>],
    slots: &mut [Slot<'_>],
) -> Result<()> {
    let mut loader = SnapshotLoader::new(sources, owners, 0);
    loader.is_read_only = true;
    let ordered = Vec::from_iter(events.iter().map(|event| &event.for_order));
    loader.lock_named(conn, &ordered).await?;

    for slot in slots {
        let plan = &ordered[slot.event].plans[slot.plan];
        slot.row.unrecorded = loader
            .ask(conn, |snapshot| snapshot.unrecorded(plan))
            .await?;
    }
    Ok(())
}

/// Adds what the order says to the facts of slots, which are sorted by event.
pub(super) async fn predict(
    conn: &mut Conn<'_>,
    sources: &Sources,
    owners: &OwnerCache,
    events: &[EventWithValues<'_>],
    slots: &mut [Slot<'_>],
) -> Result<()> {
    let mut groups = Vec::from_iter(slots.chunk_by_mut(|one, other| one.event == other.event));
    groups.retain(|group| {
        group
            .iter()
            .any(|slot| slot.row.facts.comparison != Comparison::Same)
    });

    let mut loader = SnapshotLoader::new(sources, owners, 0);
    loader.is_read_only = true;
    let ordered = Vec::from_iter(groups.iter().map(|group| &events[group[0].event].for_order));
    loader.lock_batch(conn, &ordered).await?;

    for group in groups {
        let planned = &events[group[0].event];
        let lacks_row = group
            .iter()
            .any(|slot| slot.row.facts.absent_parent.is_some());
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
                slot.note_decision(&decision);
            }
            if !slot.needs_origins(planned, &loader.snapshot) {
                continue;
            }

            let known = loader.peek(conn, &slot.row.id).await?;
            slot.row.rival_at_ns = slot.rival_at_ns(planned, &known);
            slot.row.facts.attempt = slot.attempt(planned, &known);
            if slot.row.facts.comparison == Comparison::Absent {
                slot.row.facts.was_written = was_written(conn, sources, slot, &known).await?;
            }
        }
    }
    Ok(())
}

impl Slot<'_> {
    /// Notes what a decision does with the row, and with each column that differs.
    fn note_decision(&mut self, decision: &Decision<'_>) {
        let facts = &mut self.row.facts;
        let mut writes = decision
            .writes
            .iter()
            .filter(|(plan, _)| *plan == self.plan)
            .map(|(_, write)| write);
        if facts.comparison == Comparison::NotInList {
            let leaves_list = |write: &PlannedWrite<'_>| matches!(write, PlannedWrite::Leave(_, id) if *id == self.row.id);
            if writes.any(leaves_list) {
                facts.write = PredictedWrite::Runs;
            }
            return;
        }

        let write = writes.find_map(|write| match write {
            PlannedWrite::Row(row) if row.element == self.element => Some(row),
            _ => None,
        });
        facts.write = match write.map(|write| write.if_absent) {
            None => PredictedWrite::None,
            Some(Some(IfAbsent::Skip)) => PredictedWrite::SkipsAbsentRow,
            Some(Some(IfAbsent::SkipDeleted)) => PredictedWrite::SkipsDeletedRow,
            Some(_) => PredictedWrite::Runs,
        };
        for difference in &mut facts.differences {
            let kept = (&*difference.column, Replacement::Keep);
            difference.is_written = write.is_some_and(|write| !write.replaced.contains(&kept));
        }

        let effect = &decision.effects[self.plan];
        facts.obstacle = if effect.is_paid_elsewhere {
            WriteObstacle::PaidElsewhere
        } else if effect.is_late() {
            WriteObstacle::NewerEvent
        } else {
            WriteObstacle::States
        };
    }

    /// Returns whether it matters which events have written the row.
    /// Finding that out takes a query.
    fn needs_origins(&self, planned: &EventWithValues<'_>, snapshot: &Snapshot<'_>) -> bool {
        let facts = &self.row.facts;
        let is_shared = snapshot.entries.row(&self.row.id).is_some();
        let is_new_entity = snapshot
            .entities
            .get(&planned.for_order.entity)
            .is_some_and(|state| state.position.is_none());
        let is_written = facts.would_be_written();

        match facts.comparison {
            _ if facts.absent_parent.is_some() => false,
            Comparison::Same | Comparison::AbsentForUpdate => false,
            Comparison::NotInList if !is_written => false,
            Comparison::Absent if is_written => is_shared || !is_new_entity,
            _ if is_written || facts.obstacle == WriteObstacle::States => {
                is_shared || !self.row.is_own
            }
            _ => false,
        }
    }

    /// Compares the event's payment attempt with those that `states` has recorded for the row.
    fn attempt(&self, planned: &EventWithValues<'_>, known: &SharedRow) -> Option<AttemptFacts> {
        let PlanAction::Row(plan) = &planned.for_order.plans[self.plan].action else {
            return None;
        };
        let (_, own) = plan.states.as_ref()?;
        let shown = known.payments.winning_update()?;

        let recorded = || known.payments.of_attempt(&own.attempt);
        let occurred_at = planned.for_order.position.occurred_at;
        Some(AttemptFacts {
            is_other_shown: shown.attempt != own.attempt,
            is_left_out: shown.is_found_right && recorded().next().is_none(),
            has_state: recorded().any(|update| update.state == own.state),
            has_later_time: recorded()
                .any(|update| update.origin.position.occurred_at > occurred_at),
        })
    }

    /// Returns the time of the sent event of another entity that gave the row what differs, unless
    /// this event has a better state.
    fn rival_at_ns(&self, planned: &EventWithValues<'_>, known: &SharedRow) -> Option<i64> {
        let shown = known
            .payments
            .winning_update()
            .and_then(|report| report.state.as_ref());
        if shown.is_some_and(|(_, merit)| rank_of(*merit) < self.row.merit) {
            return None;
        }
        let of_columns = self
            .row
            .facts
            .differences
            .iter()
            .filter(|one| one.is_written)
            .filter_map(|one| known.origins.of_column(&one.column));
        let newest = match self.row.facts.comparison {
            Comparison::Differs => of_columns.max_by_key(|origin| origin.time_ns)?,
            _ => known.origins.presence.as_ref()?,
        };
        (newest.entity != planned.for_order.entity && !newest.position.is_import())
            .then_some(newest.time_ns)
    }
}

/// Returns whether an event has created a row, and none has deleted it.
///
/// An entity assumes that its last event wrote all of its tables, even one that was mapped later.
/// So that event's attempts decide.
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
