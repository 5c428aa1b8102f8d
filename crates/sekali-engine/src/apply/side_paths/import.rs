//! Compares the rows that events would write with those that the user's tables have.
//! It writes and locks nothing.
//!
//! `values` reads the rows of a whole batch. For an event whose rows differ, `forecast` then asks
//! the order whether a worker would write them, so that `states`, guards and newer events count as
//! they do for any event.

use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Cell, Conn};
use sekali_model::event::{ClaimedEvent, NewEvent};
use sekali_sources::{ObjectForm, Sources};

use crate::apply::load::{EventWithValues, OwnerCache};
use crate::apply::prepare::{MatchedEvent, prepare};

mod facts;
mod forecast;
mod row;
mod values;

pub use facts::{
    AttemptFacts, ColumnDifference, Comparison, PredictedWrite, RowFacts, WriteObstacle,
};
pub use row::{ComparedRow, keep_incidental};

/// An event that is not stored, with the plans of its effects.
pub struct Candidate {
    prepared: MatchedEvent,
    form: Arc<ObjectForm>,
}

impl Candidate {
    /// Plans an event, which may run filters. The error names a value that an effect cannot read.
    pub fn plan(
        sources: &Sources,
        source: &str,
        event: &NewEvent,
        form: Arc<ObjectForm>,
        now_ms: i64,
    ) -> Result<Self, String> {
        // It would arrive after every stored event.
        let event = ClaimedEvent::new(event, source, i64::MAX, None, now_ms);
        let prepared = prepare(sources, event, false).map_err(|failed| failed.1.message)?;
        match prepared
            .plans
            .iter()
            .find_map(|(_, plan)| plan.as_ref().err())
        {
            Some(failure) => Err(failure.message.clone()),
            None => Ok(Self { prepared, form }),
        }
    }

    /// Lists the effects that take it, by their indexes in its source.
    pub fn effects(&self) -> impl Iterator<Item = usize> {
        self.prepared.plans.iter().map(|(index, _)| *index)
    }

    /// Lists its mapped values that differ from those of an `earlier` state of its object, which
    /// was planned under the same type.
    ///
    /// A field that either lacks is no difference, and neither is a list that either has only in
    /// part. Nor is the whole object, because a provider changes some of its fields without an
    /// event.
    pub fn values_unlike(&self, earlier: &Self) -> Vec<String> {
        let mut changed = Vec::new();
        for (plan_index, effect_index) in self.effects().enumerate() {
            let effect = self.prepared.effect(plan_index);
            let Some(earlier_index) = earlier.effects().position(|index| index == effect_index)
            else {
                changed.push(format!("the condition of {}", effect.name()));
                continue;
            };
            let (Some(row), Some(rows), Some(earlier_rows)) = (
                effect.any_row(),
                self.whole_rows(plan_index),
                earlier.whole_rows(earlier_index),
            ) else {
                continue;
            };

            if rows.len() != earlier_rows.len() {
                changed.push(format!("{} rows of {}", rows.len(), effect.name()));
                continue;
            }
            for (cells, earlier_cells) in rows.iter().zip(earlier_rows) {
                for (value, (cell, earlier_cell)) in
                    row.columns().zip(cells.iter().zip(earlier_cells))
                {
                    let is_comparable = *cell != Cell::Keep
                        && *earlier_cell != Cell::Keep
                        && self.form.determines(value)
                        && !value.is_whole_object(&self.form.at);
                    if is_comparable && !is_same_value(cell, earlier_cell) {
                        changed.push(format!("{} {:?}", value.from, cell.to_text()));
                    }
                }
            }
        }
        changed
    }

    /// Returns the cells of each row of a plan, unless it is a list that is absent or cut short.
    fn whole_rows(&self, plan_index: usize) -> Option<&[Vec<Cell>]> {
        let plan = self.prepared.plan(plan_index)?;
        match plan.list() {
            Some(list) if list.is_present() && !list.is_cut_short => Some(&list.rows),
            Some(_) => None,
            None => Some(std::slice::from_ref(&plan.row()?.cells)),
        }
    }
}

/// Returns whether two cells have the same value.
/// An API and a webhook may indent JSON differently, or order its members.
fn is_same_value(one: &Cell, other: &Cell) -> bool {
    let json = |cell: &Cell| serde_json::from_str::<serde_json::Value>(&cell.to_text()?).ok();
    one == other || (json(one).is_some() && json(one) == json(other))
}

/// Returns the rows of each event. All are of one source.
///
/// `finds_unrecorded` says whether to fill in [`ComparedRow::unrecorded`], which reads the stored
/// order of the whole batch.
pub async fn compare(
    conn: &mut Conn<'_>,
    sources: &Sources,
    owners: &OwnerCache,
    candidates: &[Candidate],
    finds_unrecorded: bool,
) -> Result<Vec<Vec<ComparedRow>>> {
    let mut planned = Vec::with_capacity(candidates.len());
    let mut slots = Vec::new();
    for (index, candidate) in candidates.iter().enumerate() {
        let mut one = EventWithValues::of(conn, sources.tables(), &candidate.prepared).await?;
        one.for_order.needs_sort_key = false;
        slots.extend(row::slots(index, &one, &candidate.form));
        planned.push(one);
    }
    let forms = Vec::from_iter(candidates.iter().map(|candidate| &*candidate.form));
    values::compare(conn, &planned, &forms, &mut slots)
        .await
        .step("compare objects with their rows")?;
    slots.sort_by_key(|slot| slot.event);
    slots
        .iter_mut()
        .for_each(|slot| slot.name_list(&planned[slot.event]));
    if finds_unrecorded {
        forecast::find_unrecorded(conn, sources, owners, &planned, &mut slots).await?;
    }
    forecast::predict(conn, sources, owners, &planned, &mut slots).await?;
    let mut rows = vec![Vec::new(); candidates.len()];
    for slot in slots {
        rows[slot.event].push(slot.row);
    }
    Ok(rows)
}
