//! Orders the events for an application's `latest` handlers by their states, unless a message
//! effect has `follow_states = false`.
//!
//! The source's preset says which objects have states and payment attempts, and where an event has
//! them. This module reads those values from each event. `sekali_order` then decides which event
//! the handlers end with, by the same rules as for a row with `states`.
//!
//! Example: attempt `a` of an order is paid, and a day later its attempt `b` expires. By time
//! alone, a `latest` handler would end with the expiry. By states, the paid attempt wins, so the
//! handler ends with the payment.
//!
//! Each kind of object is ordered separately, so the event of a charge never makes a handler skip
//! that of a payment intent. Some objects, such as invoices, have states but no attempts. The later
//! state then only decides between events that have the same time, or none.
//!
//! An event without an order id is ordered only within its own entity. If the payment gets the id
//! later, a retry of the earlier event can run a `latest` handler after a newer one. Likewise,
//! after a change to `false`, a library has positions for the orders but none for their attempts.

use std::sync::Arc;

use sekali_model::error::Failure;
use sekali_model::event::EntityKey;
use sekali_model::pattern::matches_pattern;
use sekali_order::{HandlerStateUpdate, States};
use sekali_verify::{PayloadForm, PayloadObject, PayloadStates, Payloads};
use serde::Deserialize;

use super::states::{attempt_digest, planned_state};
use super::value::ValueReader;
use super::value::computed::ComputedValue;
use super::{EventField, FieldRef, ValueDefinition, ValuePath, ValuePaths};
use crate::mapping::Mapping;

/// The value of `follow_states` in the config file.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "write true, false, or { order_id = \"/path/of/the/id\" }"
)]
pub(crate) enum FollowDefinition {
    /// `true` follows states, with the preset's id of the order even if that is unsure.
    /// `false` does not.
    Switch(bool),
    /// Follows states, and says where events have the id of the order that their payment attempt
    /// belongs to.
    ByOrder { order_id: ValueDefinition },
}

/// An object of the preset that has states, with the paths at which its events have them.
#[derive(Clone, Debug)]
pub(crate) struct FollowedObject {
    name: String,
    /// The patterns of the event types that carry the object. Empty if all do.
    changed: Vec<String>,
    /// The patterns of the event types that delete the object.
    ended: Vec<String>,
    /// Distinguishes the object from others that the same event types carry.
    /// It has a value only for this object.
    condition: Option<ValueDefinition>,
    state: ValueDefinition,
    attempt: Option<ValueDefinition>,
    /// Where an event has the id of its order. `None` if the event's entity is the order.
    order_id: Option<ValueDefinition>,
    states: Arc<States>,
}

/// Where events have the id by which payment attempts are grouped.
#[derive(Clone, Copy)]
enum OrderId<'d> {
    /// In the preset's field, if that surely names an order.
    Sure,
    /// In the preset's field.
    Usual,
    /// In the field that the file names.
    Named(&'d ValueDefinition),
}

/// Lists the objects to follow. `written` is the effect's `follow_states`, and `is_sent` returns
/// whether the effect sends any of an object's events.
pub(super) fn followed_objects(
    written: Option<&FollowDefinition>,
    payloads: &Payloads,
    is_sent: impl Fn(&PayloadObject) -> bool,
) -> Result<Vec<FollowedObject>, String> {
    let order_id = match written {
        None => OrderId::Sure,
        Some(FollowDefinition::Switch(false)) => return Ok(Vec::new()),
        Some(FollowDefinition::Switch(true)) => OrderId::Usual,
        Some(FollowDefinition::ByOrder { order_id }) => OrderId::Named(order_id),
    };
    if matches!(order_id, OrderId::Named(id) if id.lookup.is_some() || id.minor_units.is_some()) {
        return Err("order_id cannot have a lookup or minor_units".into());
    }

    let mut objects = Vec::new();
    for (name, object) in &payloads.objects {
        if let Some(states) = &object.states
            && is_sent(object)
        {
            objects.push(FollowedObject::build(name, object, states, order_id)?);
            for form in &object.forms {
                objects.extend(FollowedObject::of_form(name, object, form, order_id)?);
            }
        }
    }

    if objects.is_empty() && written.is_some() {
        return Err(
            "the source has no preset that defines states for the events that this effect sends; \
             remove the key"
                .into(),
        );
    }
    let has_attempts = objects.iter().any(|object| object.attempt.is_some());
    if matches!(order_id, OrderId::Named(_)) && !has_attempts {
        return Err(
            "order_id needs payment attempts, and these events have none; remove the key".into(),
        );
    }
    Ok(objects)
}

/// Creates an optional value from paths as a preset writes them.
/// There, a path that starts with a dot is a jq filter.
pub(super) fn preset_value(paths: &[String]) -> Result<ValueDefinition, String> {
    let parse = |path: &String| {
        if path.starts_with('.') {
            // `init` writes a filter on one line, and the two have to be equal.
            let line = Vec::from_iter(path.lines().map(str::trim)).join(" ");
            ComputedValue::parse(&line).map(ValuePath::Jq)
        } else {
            path.parse()
        }
    };
    let paths = paths.iter().map(parse).collect::<Result<_, _>>()?;
    Ok(ValueDefinition::new(ValuePaths(paths), true))
}

/// Like [`preset_value`], for a single path that the preset may lack.
fn optional_preset_value(path: Option<&String>) -> Result<Option<ValueDefinition>, String> {
    path.map(|path| preset_value(std::slice::from_ref(path)))
        .transpose()
}

impl FollowedObject {
    fn build(
        name: &str,
        object: &PayloadObject,
        states: &PayloadStates,
        order_id: OrderId<'_>,
    ) -> Result<Self, String> {
        // The user's `order_id` says which payment attempts belong together, so it replaces the
        // preset's only for an object that has attempts.
        //
        // Example: with `{ order_id = "/metadata/order" }`, two payments that have the same value
        // there are attempts at one order. If one is paid and the other fails later, the handlers
        // end with the paid one.
        let entity_id = [ValuePath::Field(FieldRef::Event(EventField::EntityId))];
        let order_id = match order_id {
            OrderId::Named(configured) if states.attempt.is_some() => {
                let entity_is_order = configured.from.0 == entity_id;
                if entity_is_order {
                    None
                } else {
                    Some(configured.clone())
                }
            }
            OrderId::Sure => optional_preset_value(states.sure_order_id().or(object.key.as_ref()))?,
            OrderId::Usual | OrderId::Named(_) => {
                optional_preset_value(states.order_id.as_ref().or(object.key.as_ref()))?
            }
        };

        // `select` has no output if the condition is false, so the value is missing for any other
        // object.
        let condition = object
            .condition
            .as_ref()
            .map(|filter| format!(". | select({filter}) | true"));

        Ok(Self {
            name: name.to_owned(),
            changed: object.changed.clone(),
            ended: object.ended.clone(),
            condition: optional_preset_value(condition.as_ref())?,
            state: preset_value(&states.state)?,
            attempt: optional_preset_value(states.attempt.as_ref())?,
            order_id,
            states: Arc::new(States {
                order: states.order.clone(),
                paid: states.paid.clone(),
                refunded: states.refunded.clone(),
                failed: states.failed.clone(),
            }),
        })
    }

    /// Like [`Self::build`], for the event types that report the object in another form, with their
    /// own paths.
    ///
    /// Returns `None` if the form is another object, or lacks the id of the order.
    /// Its events would then not reach the same handlers and the same order.
    fn of_form(
        name: &str,
        object: &PayloadObject,
        form: &PayloadForm,
        order_id: OrderId<'_>,
    ) -> Result<Option<Self>, String> {
        if form.is_other_object {
            return Ok(None);
        }
        let usual_order_id = object
            .states
            .as_ref()
            .and_then(|states| states.order_id.as_ref());
        let lacks_order_id = usual_order_id.is_some_and(|path| form.place(object, path).is_none());
        if lacks_order_id {
            return Ok(None);
        }
        let Some(states) = form.states(object) else {
            return Ok(None);
        };

        let mut object_in_form = object.clone();
        object_in_form.changed.clone_from(&form.changed);
        object_in_form.condition.clone_from(&form.condition);
        Self::build(name, &object_in_form, &states, order_id).map(Some)
    }

    /// Returns whether the object's events need more than their usual sort keys.
    ///
    /// They do not if there are no payment attempts to choose from, and the source already breaks
    /// ties by the object's state.
    pub(super) fn is_needed(&self, mapping: &Mapping) -> bool {
        self.attempt.is_some() || !mapping.orders_ties_by_state(&self.name)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &ValueDefinition> {
        self.attempt
            .iter()
            .chain(&self.order_id)
            .chain(&self.condition)
            .chain([&self.state])
    }

    /// Reads the payment update that an event has for the destination `to`.
    /// Returns `None` if the event does not carry this object.
    pub(super) fn plan(
        &self,
        reader: &ValueReader<'_, '_>,
        to: &Arc<str>,
    ) -> Result<Option<HandlerStateUpdate>, Failure> {
        let event = reader.event;
        let has_type = |types: &[String]| {
            types
                .iter()
                .any(|pattern| matches_pattern(pattern, &event.event_type))
        };
        let is_deletion = has_type(&self.ended);
        let type_carries_object = is_deletion || self.changed.is_empty() || has_type(&self.changed);
        if !type_carries_object {
            return Ok(None);
        }

        let read = |name, value: Option<&ValueDefinition>| match value {
            Some(value) => Ok::<_, Failure>(reader.setting(name, value)?.into_text()),
            None => Ok(None),
        };
        if let Some(condition) = &self.condition
            && read("the kind of object", Some(condition))?.is_none()
        {
            return Ok(None);
        }

        // A deletion is ordered by its time alone, as for a row, so the state in its payload is not
        // read.
        //
        // Example: a subscription is deleted at 10:05, and its update of 10:00 arrives afterwards.
        // The handlers end with the deletion, whichever states the two payloads have.
        let state = if is_deletion {
            None
        } else {
            read("the state", Some(&self.state))?
        };
        let attempt_id = read("the payment attempt", self.attempt.as_ref())?;

        // An event with neither an attempt nor a state says nothing about a payment.
        let has_attempts = self.attempt.is_some();
        if has_attempts && attempt_id.is_none() && state.is_none() {
            return Ok(None);
        }

        let order_id = read("follow_states.order_id", self.order_id.as_ref())?;
        let attempt = match attempt_id {
            Some(id) => attempt_digest(reader, Some(&id)),
            None => String::new(),
        };
        let planned = planned_state(&self.states, attempt, state);

        let entity = EntityKey {
            source: event.source.as_str().into(),
            scope: event.scope.clone(),
            entity_type: event.entity_type.clone(),
            entity_id: event.entity_id.clone(),
        };

        // An empty id counts as none, and the event's entity is then the order.
        // Otherwise all events without an id would be attempts at one order.
        //
        // Example: two buyers' payments both have "" as their order's id. One is paid, and the
        // other fails. As one order, the paid one would win, and the `latest` handlers would skip
        // the failure.
        let order_id = order_id.as_deref().filter(|id| !id.is_empty());
        Ok(HandlerStateUpdate::new(
            to.clone(),
            &entity,
            order_id.map(|id| (&*self.name, id)),
            self.states.clone(),
            planned,
        ))
    }
}
