//! Works out what stored events would do under the current configuration, by the same rules as the
//! workers.
//!
//! This is all that reports and repairs see of `apply`, so a rebuild or a report cannot disagree
//! with a worker. Nothing here writes to a user's table.

use bytes::Bytes;
use sekali_db::Cell;
use sekali_model::event::ClaimedEvent;
use sekali_model::headers;

use super::replay::plan_delivery;
pub use crate::apply::load::{OwnerCache, SnapshotLoader};
use crate::apply::prepare::{MatchedEvent, plans, prepare};
use crate::store::UnleasedEvent;
use sekali_sources::{EffectPlan, PlannedRow, Source, Sources, ValueDefinition};

mod writes;

pub use writes::{ChangedRows, ComputedWrite, OpaqueWrite, TableEvent, may_write};

/// A stored event with the plans of the effects that match it today.
pub struct PlannedEvent(MatchedEvent);

impl PlannedEvent {
    /// Plans an event under the type and entity that it was stored with.
    /// Returns `None` if a worker would refuse it.
    pub fn of(sources: &Sources, event: ClaimedEvent) -> Option<Self> {
        prepare(sources, event, true).ok().map(Self)
    }

    /// Lists the plans of the matching effects, each with the effect's index in the source.
    /// An effect that lacks a value is left out.
    pub fn plans(&self) -> impl Iterator<Item = (usize, &EffectPlan)> {
        self.0
            .plans
            .iter()
            .filter_map(|(index, plan)| Some((*index, plan.as_ref().ok()?)))
    }
}

/// Plans the upserts and deletes of an event from `body`, which may be a redacted copy of the
/// event's body. Returns the rows that have all their values, each with the index of its effect.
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

/// The rows that one effect writes for an event.
#[derive(Clone, Debug, Default)]
pub struct EffectTarget {
    /// The effect's name.
    pub effect: String,
    /// The table, if the effect names one and the event has all of its values.
    pub table: Option<String>,
    /// Whether the effect deletes its row.
    pub deletes: bool,
    /// The values by which the effect finds the rows.
    pub key: Vec<TargetKey>,
}

/// One of the values by which an effect finds rows.
#[derive(Clone, Debug)]
pub struct TargetKey {
    /// The column or the parameter. With a lookup, it is the column that is searched, as in
    /// `users.stripe_id`.
    pub name: String,
    /// The value, unless it is null.
    pub value: Option<String>,
    /// Whether the value may come from a private field or a secret.
    pub is_private: bool,
}

/// Lists the targets of the effects that match an event, except for messages.
pub fn plan_targets(source: &Source, event: &ClaimedEvent, body: &Bytes) -> Vec<EffectTarget> {
    let headers = headers::read(&event.headers);
    let (plans, ..) = plans(source, &mut event.clone(), &headers, body, |effect| {
        effect.destination().is_none()
    });

    let hidden_paths = source.hidden_paths();
    let target_key = |(name, value, cell): (&str, &ValueDefinition, &Cell)| TargetKey {
        name: match &value.lookup {
            Some(lookup) => format!("{}.{}", lookup.table, lookup.by),
            None => name.to_owned(),
        },
        value: cell.clone().into_text(),
        is_private: value.may_read(&hidden_paths),
    };

    let mut targets = Vec::new();
    for (index, plan) in &plans {
        let mut target = EffectTarget {
            effect: source.effects[*index].name().to_owned(),
            ..EffectTarget::default()
        };
        if let Ok(plan) = plan {
            target.table = plan.table().map(str::to_owned);
            target.deletes = plan
                .row()
                .is_some_and(|row| row.effect.write.kind().deletes());
            target.key = plan.key_values().into_iter().map(target_key).collect();
        }
        targets.push(target);
    }
    targets
}

/// Returns whether a replay would deliver an event to a destination.
pub fn would_deliver(sources: &Sources, event: UnleasedEvent, to: &str) -> bool {
    plan_delivery(sources, event, to).is_some()
}
