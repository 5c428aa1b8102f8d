//! Works out what stored events would do under the current configuration, by the same rules as the workers.
//!
//! This is all that reports and repairs see of `apply`, so a rebuild or a report cannot disagree with a worker. Nothing here
//! writes to a user's table.

use bytes::Bytes;
use sekali_model::event::ClaimedEvent;
use sekali_model::headers;

use super::replay::plan_delivery;
pub use crate::apply::load::{OwnerCache, SnapshotLoader};
use crate::apply::prepare::{MatchedEvent, plans, prepare};
use crate::sources::effect::{EffectPlan, PlannedRow};
use crate::sources::source::{Source, Sources};
use crate::store::UnleasedEvent;

mod writes;

pub use writes::{ChangedRows, ComputedWrite, OpaqueWrite, TableEvent, may_write};

/// A stored event with the plans of the effects that match it today.
pub struct PlannedEvent(MatchedEvent);

impl PlannedEvent {
    /// Plans an event under the type and entity that it was stored with. Returns `None` if a worker would refuse it.
    pub fn of(sources: &Sources, event: ClaimedEvent) -> Option<Self> {
        prepare(sources, event, true).ok().map(Self)
    }

    /// Lists the plans of the matching effects, each with the effect's index in the source. An effect that lacks a value is left out.
    pub fn plans(&self) -> impl Iterator<Item = (usize, &EffectPlan)> {
        self.0
            .plans
            .iter()
            .filter_map(|(index, plan)| Some((*index, plan.as_ref().ok()?)))
    }
}

/// Plans the upserts and deletes of an event from `body`, which may be a redacted copy of the event's body. Returns the rows that
/// have all their values, each with the index of its effect.
pub fn plan_rows(source: &Source, event: &ClaimedEvent, body: &Bytes) -> Vec<(usize, PlannedRow)> {
    let headers = headers::read(&event.headers);
    let (plans, ..) = plans(source, &mut event.clone(), &headers, body, |effect| {
        effect.row().is_some()
    });
    plans
        .iter()
        .filter_map(|(index, plan)| Some((*index, plan.as_ref().ok()?.row()?.clone())))
        .collect()
}

/// Returns whether a replay would deliver an event to a destination.
pub fn would_deliver(sources: &Sources, event: UnleasedEvent, to: &str) -> bool {
    plan_delivery(sources, event, to).is_some()
}
