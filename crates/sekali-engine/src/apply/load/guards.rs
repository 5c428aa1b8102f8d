//! Locks rows of the user's tables, and reads their [guarded](sekali_order::Guard) columns.
//!
//! A guard keeps a value that the application wrote, such as SHIPPED, so the decision needs what
//! the row really has. That must be read after the earlier events' writes, which would cost each
//! event a flush. So a batch first reads all values that none of its earlier events can change,
//! with one statement for each effect and column.

use foldhash::HashSet;
use sekali_db::error::DbError;
use sekali_db::{Cell, Conn};
use sekali_order::{GuardedValues, PlanAction};
use sekali_sources::{Effect, RowEffect};

use super::loader::SnapshotLoader;
use super::lookups::{resolve, unresolved};
use super::plans::EventWithValues;

/// The plans of one effect whose guarded values can be read together, each as its event's index in
/// the batch and the plan's index.
pub(crate) type GuardedPlans = Vec<(usize, usize)>;

impl SnapshotLoader<'_> {
    /// Locks the row that an effect writes with these cells, and reads its guarded columns.
    /// Returns `None` if it is absent.
    pub(super) async fn read_guarded(
        &self,
        conn: &mut Conn<'_>,
        effect: &RowEffect,
        cells: &[Cell],
        time_offset: Option<&str>,
    ) -> Result<Option<GuardedValues>, DbError> {
        let key = effect.key(cells);
        let Ok(key) = resolve(conn, key, &unresolved(&effect.lookups, key), time_offset).await?
        else {
            return Ok(None);
        };

        let mut rows = self.read_rows(conn, effect, &[&key], time_offset).await?;
        Ok(rows.pop().flatten())
    }

    /// Locks the rows of several plans and reads their guarded columns.
    /// It keeps the values until their events are decided.
    pub(crate) async fn read_guarded_ahead(
        &mut self,
        conn: &mut Conn<'_>,
        events: &[EventWithValues<'_>],
        plans: &GuardedPlans,
    ) -> Result<(), DbError> {
        let rows = plans
            .iter()
            .map(|&(event_index, plan_index)| events[event_index].row(plan_index, 0));
        let rows: Vec<_> = rows.collect::<Option<_>>().ok_or(DbError::Gone)?;
        let keys: Vec<_> = rows
            .iter()
            .map(|(effect, cells)| effect.key(cells))
            .collect();

        let time_offset = events[plans[0].0].matched.source.time_offset();
        let found = self.read_rows(conn, rows[0].0, &keys, time_offset).await?;
        for (&(event_index, plan_index), values) in plans.iter().zip(found) {
            let of_event = self.guarded_ahead.entry(events[event_index].for_order.seq);
            of_event.or_default().insert(plan_index, values);
        }
        Ok(())
    }

    /// Returns the guarded values of each key's row, or `None` for a row that is absent.
    /// It locks the rows, unless the loader is read-only.
    ///
    /// The whole result is empty if one of the keys cannot be converted to its columns' types.
    async fn read_rows(
        &self,
        conn: &mut Conn<'_>,
        effect: &RowEffect,
        keys: &[&[Cell]],
        time_offset: Option<&str>,
    ) -> Result<Vec<Option<GuardedValues>>, DbError> {
        let mut rows = vec![Some(GuardedValues::new()); keys.len()];
        let readers: Vec<_> = self.sources.tables().guards(effect).collect();
        for (_, reader) in readers {
            let without_lock;
            let reader = if self.is_read_only {
                without_lock = reader.clone().without_lock();
                &without_lock
            } else {
                reader
            };
            let Ok(found) = reader.find(conn, keys, time_offset).await? else {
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

/// Finds the plans whose guarded values can be read before the batch begins, and groups them by
/// effect.
///
/// Those are the plans whose row no earlier event of the batch can change.
/// A group of one plan is left out, since reading it ahead saves no query.
///
/// Example: a batch has payments for the orders 1, 2 and 1. The rows of the first two events are
/// read together. The third event reads its row later, after the first has written it.
pub(crate) fn readable_ahead(events: &[EventWithValues<'_>]) -> Vec<GuardedPlans> {
    let has_guards = events
        .iter()
        .any(|event| guarded_plans(event).next().is_some());
    if !has_guards {
        return Vec::new();
    }

    let mut groups: Vec<(&RowEffect, GuardedPlans)> = Vec::new();
    let mut earlier_rows = HashSet::default();
    let mut earlier_effects: Vec<&Effect> = Vec::new();
    for (event_index, event) in events.iter().enumerate() {
        let plans = &event.for_order.plans;
        for plan_index in guarded_plans(event) {
            let Some((guarded, cells)) = event.row(plan_index, 0) else {
                continue;
            };
            let Some(id) = plans[plan_index].row(0) else {
                continue;
            };

            // If the key has to be looked up, it is not known yet which row is meant.
            let may_change = earlier_rows.contains(id)
                || !unresolved(&guarded.lookups, guarded.key(cells)).is_empty()
                || earlier_effects
                    .iter()
                    .any(|effect| effect.may_reach_unnamed(&guarded.key));
            if may_change {
                continue;
            }

            match groups
                .iter_mut()
                .find(|(effect, _)| std::ptr::eq(*effect, guarded))
            {
                Some((_, group)) => group.push((event_index, plan_index)),
                None => groups.push((guarded, vec![(event_index, plan_index)])),
            }
        }

        for (plan_index, plan) in plans.iter().enumerate() {
            earlier_rows.extend(plan.rows());
            let effect = event.matched.effect(plan_index);
            if !earlier_effects
                .iter()
                .any(|other| std::ptr::eq(*other, effect))
            {
                earlier_effects.push(effect);
            }
        }
    }

    groups
        .into_iter()
        .map(|(_, group)| group)
        .filter(|group| group.len() > 1)
        .collect()
}

/// Lists the indexes of an event's plans whose write a guard may stop.
fn guarded_plans<'p>(event: &'p EventWithValues<'_>) -> impl Iterator<Item = usize> + 'p {
    let plans = event.for_order.plans.iter().enumerate();
    plans
        .filter(|(_, plan)| matches!(&plan.action, PlanAction::Row(row) if row.may_be_guarded()))
        .map(|(plan_index, _)| plan_index)
}
