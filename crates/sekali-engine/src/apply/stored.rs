//! Answers what stored events would do under the current configuration, by the workers' own rules.
//!
//! This is all that `sekali_ops` sees of `apply`, so a rebuild or a report cannot disagree with a worker. Nothing here
//! writes to the database.

use std::sync::Arc;

use bytes::Bytes;
use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::ClaimedEvent;
use sekali_model::headers;
use sekali_model::private::Private;

use super::inherit::is_superseded;
use super::prepare::{Prepared, plans, prepare, prepare_stored};
use super::replay::plan_delivery;
pub use super::tie::PositionedEvent;
use crate::sources::effect::{Plan, PlannedRow};
use crate::sources::source::{Source, Sources};
use crate::store::PastEvent;

/// A stored event with the plans of the effects that match it today.
pub struct PlannedEvent(Prepared);

impl PlannedEvent {
    /// Plans an event under the type and entity that it was stored with. Returns `None` if a worker would refuse it.
    pub fn of(sources: &Sources, event: ClaimedEvent) -> Option<Self> {
        prepare(sources, event, true).ok().map(Self)
    }

    /// Reads an event and plans all but its messages, under the type and entity that it would get today. Returns `None`
    /// if it or its body is gone.
    pub async fn read(conn: &mut Conn<'_>, source: &Arc<Source>, seq: i64) -> Result<Option<Self>> {
        let prepared = prepare_stored(conn, source, seq, |effect| effect.destination().is_none());
        Ok(prepared.await?.map(Self))
    }

    /// Lists the matching effects by their index in the source. Each upsert or delete comes with its row, unless the
    /// event lacks a value for it.
    pub fn effects(&self) -> impl Iterator<Item = (usize, Option<&PlannedRow>)> {
        let plans = self.0.plans.iter();
        plans.map(|(index, plan)| (*index, plan.as_ref().ok().and_then(Plan::row)))
    }

    /// Returns the private values of its body, which no message may quote.
    pub fn private(&self) -> &Private {
        &self.0.event.private
    }

    /// Returns whether the newest revision of its preset assigns it to another entity.
    pub fn has_new_entity(&self) -> bool {
        self.0.remapped.new_entity.is_some()
    }

    /// Returns whether a newer event was applied under that new entity.
    pub async fn is_superseded(&self, conn: &mut Conn<'_>) -> Result<bool> {
        is_superseded(conn, &self.0).await
    }
}

/// Plans the upserts and deletes of an event from `body`, which may be a redacted copy of its own. Returns the rows that
/// have all their values, each with the index of its effect.
pub fn plan_rows(source: &Source, event: &ClaimedEvent, body: &Bytes) -> Vec<(usize, PlannedRow)> {
    let headers = headers::read(&event.headers);
    let (plans, _) = plans(source, &mut event.clone(), &headers, body, |effect| {
        effect.row().is_some()
    });
    plans
        .iter()
        .filter_map(|(index, plan)| Some((*index, plan.as_ref().ok()?.row()?.clone())))
        .collect()
}

/// Returns whether a replay would deliver an event to a destination.
pub fn would_deliver(sources: &Sources, event: PastEvent, to: &str) -> bool {
    plan_delivery(sources, event, to).is_some()
}
