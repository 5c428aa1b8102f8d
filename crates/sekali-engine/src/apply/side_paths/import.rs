//! Compares the rows that events would write with those that the user's tables have. It writes and locks nothing.
//!
//! `values` reads the rows of a whole batch. For an event whose rows differ, `forecast` then asks the order whether a worker would
//! write them, so that `states`, guards and newer events count as they do for any event.

use std::sync::Arc;

use sekali_db::Conn;
use sekali_db::error::{Result, StepContext as _};
use sekali_model::event::{ClaimedEvent, NewEvent};

use crate::apply::load::EventWithValues;
use crate::apply::prepare::{MatchedEvent, prepare};
use crate::sources::effect::ObjectForm;
use crate::sources::source::Sources;

mod facts;
mod forecast;
mod row;
mod values;

pub use facts::{
    AttemptFacts, ColumnDifference, Comparison, PredictedWrite, RowFacts, WriteObstacle,
};
pub use row::ComparedRow;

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
}

/// Returns the rows of each event. All are of one source.
pub async fn compare(
    conn: &mut Conn<'_>,
    sources: &Sources,
    candidates: &[Candidate],
) -> Result<Vec<Vec<ComparedRow>>> {
    let mut planned = Vec::with_capacity(candidates.len());
    let mut slots = Vec::new();
    for (index, candidate) in candidates.iter().enumerate() {
        let mut one = EventWithValues::of(conn, sources.tables(), &candidate.prepared).await?;
        one.for_order.needs_sort_key = false;
        slots.extend(row::slots(index, &one, &candidate.form));
        planned.push(one);
    }
    values::compare(conn, &planned, &mut slots)
        .await
        .step("compare objects with their rows")?;
    slots.sort_by_key(|slot| slot.event);
    slots
        .iter_mut()
        .for_each(|slot| slot.name_list(&planned[slot.event]));
    forecast::predict(conn, sources, &planned, &mut slots).await?;
    let mut rows = vec![Vec::new(); candidates.len()];
    for slot in slots {
        rows[slot.event].push(slot.row);
    }
    Ok(rows)
}
