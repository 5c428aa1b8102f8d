//! Locks rows of the user's tables, and reads their [guarded](sekali_order::Guard) columns.
//!
//! A value must be read after the earlier events' writes, which would cost each event a flush. So a batch first reads all
//! values that none of its earlier events can change, with one statement for each effect and column.

use foldhash::HashSet;
use sekali_db::error::DbError;
use sekali_db::{Cell, Conn};
use sekali_order::{GuardedValues, PlanAction, RowChange};

use super::loader::SnapshotLoader;
use super::lookups::{resolve, unresolved};
use super::plans::EventWithValues;
use crate::sources::effect::{Effect, EffectAction, RowEffect};

/// The plans of one effect whose guarded values can be read together. Each is an event's index in its batch, and the plan's.
pub(crate) type GuardedPlans = Vec<(usize, usize)>;

impl SnapshotLoader<'_> {
    /// Locks the row that an effect writes with these cells, and reads its guarded columns. Returns `None` if it is absent.
    pub(super) async fn read_guarded(
        &self,
        conn: &mut Conn<'_>,
        effect: &RowEffect,
        cells: &[Cell],
        offset: Option<&str>,
    ) -> Result<Option<GuardedValues>, DbError> {
        let key = effect.key(cells);
        let found = match resolve(conn, key, &unresolved(&effect.lookups, key), offset).await? {
            Ok(key) => self.read_rows(conn, effect, &[&key], offset).await?.pop(),
            Err(_) => None,
        };
        Ok(found.flatten())
    }

    /// Does the same for several plans, and keeps the values until their events are decided.
    pub(crate) async fn read_guarded_ahead(
        &mut self,
        conn: &mut Conn<'_>,
        events: &[EventWithValues<'_>],
        plans: &GuardedPlans,
    ) -> Result<(), DbError> {
        let rows = plans
            .iter()
            .map(|&(index, place)| events[index].row(place, 0));
        let rows: Vec<_> = rows.collect::<Option<_>>().ok_or(DbError::Gone)?;
        let keys: Vec<_> = rows
            .iter()
            .map(|(effect, cells)| effect.key(cells))
            .collect();
        let offset = events[plans[0].0].prepared.source.time_offset();
        let found = self.read_rows(conn, rows[0].0, &keys, offset).await?;
        for (&(index, place), values) in plans.iter().zip(found) {
            let of_event = self.guarded_ahead.entry(events[index].event.seq);
            of_event.or_default().insert(place, values);
        }
        Ok(())
    }

    /// Returns the values of each key's row. It returns none if a key does not fit its columns.
    async fn read_rows(
        &self,
        conn: &mut Conn<'_>,
        effect: &RowEffect,
        keys: &[&[Cell]],
        offset: Option<&str>,
    ) -> Result<Vec<Option<GuardedValues>>, DbError> {
        let mut rows = vec![Some(GuardedValues::new()); keys.len()];
        let readers: Vec<_> = self.sources.tables().guards(effect).collect();
        for (_, reader) in readers {
            let unlocked = self.is_read_only.then(|| reader.clone().without_lock());
            let Ok(found) = unlocked
                .as_ref()
                .unwrap_or(reader)
                .find(conn, keys, offset)
                .await?
            else {
                return Ok(Vec::new());
            };
            for (row, cell) in rows.iter_mut().zip(found) {
                match (row.as_mut(), cell) {
                    (Some(values), Some(cell)) => values.push(cell.into_text()),
                    _ => *row = None,
                }
            }
        }
        Ok(rows)
    }
}

/// Groups the plans whose guarded values may be needed, and are the same before the batch as at their turn.
pub(crate) fn readable_ahead(events: &[EventWithValues<'_>]) -> Vec<GuardedPlans> {
    let mut groups: Vec<(&RowEffect, GuardedPlans)> = Vec::new();
    if !events
        .iter()
        .any(|planned| guarded_places(planned).next().is_some())
    {
        return Vec::new();
    }
    let mut named = HashSet::default();
    let mut earlier: Vec<&Effect> = Vec::new();
    for (index, planned) in events.iter().enumerate() {
        let plans = &planned.event.plans;
        for place in guarded_places(planned) {
            let Some((row, cells)) = planned.row(place, 0) else {
                continue;
            };
            if plans[place].row(0).is_none_or(|id| named.contains(id))
                || !unresolved(&row.lookups, row.key(cells)).is_empty()
                || earlier.iter().any(|effect| may_reach_unnamed(effect, row))
            {
                continue;
            }
            match groups
                .iter_mut()
                .find(|(other, _)| std::ptr::eq(*other, row))
            {
                Some((_, group)) => group.push((index, place)),
                None => groups.push((row, vec![(index, place)])),
            }
        }
        for (place, plan) in plans.iter().enumerate() {
            named.extend(plan.rows());
            let effect = planned.prepared.effect(place);
            if !earlier.iter().any(|other| std::ptr::eq(*other, effect)) {
                earlier.push(effect);
            }
        }
    }
    let groups = groups.into_iter().map(|(_, group)| group);
    groups.filter(|group| group.len() > 1).collect()
}

fn guarded_places<'p>(planned: &'p EventWithValues<'_>) -> impl Iterator<Item = usize> + 'p {
    let plans = planned.event.plans.iter().enumerate();
    plans
        .filter(|(_, plan)| matches!(&plan.action, PlanAction::Row(row) if row.may_be_guarded()))
        .map(|(place, _)| place)
}

/// Returns whether an effect may change one of another effect's rows, without naming it by the same key.
fn may_reach_unnamed(effect: &Effect, guarded: &RowEffect) -> bool {
    let shape = &guarded.key.shape;
    let is_of_table = effect
        .key()
        .is_some_and(|key| key.shape.table == shape.table);
    match effect.action() {
        // The database may delete other rows with it.
        EffectAction::Row(row) if row.change() == RowChange::Delete => true,
        EffectAction::Row(row) => is_of_table && row.key.shape != *shape,
        EffectAction::List(_) => is_of_table,
        EffectAction::Statements(_) | EffectAction::Transition(_) => {
            is_of_table
                || effect.all_statements().any(|statements| {
                    statements.has_unknown_writes()
                        || statements.write_to(guarded.key.table()).is_some()
                })
        }
        EffectAction::Handler(_) => true,
        EffectAction::Message(_) => false,
    }
}
