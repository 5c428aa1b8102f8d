//! The `follow_states` of a message effect. It reads from each event what the preset's objects say about states and payment attempts.

use std::sync::Arc;

use sekali_model::error::Failure;
use sekali_model::event::EntityKey;
use sekali_model::pattern::matches_pattern;
use sekali_order::{HandlerStateUpdate, States};
use sekali_verify::{PayloadForm, PayloadObject, PayloadStates, Payloads};
use serde::Deserialize;

use super::computed::ComputedValue;
use super::states::{attempt_digest, planned_state};
use super::value::ValueReader;
use super::{EventField, FieldRef, ValueDefinition, ValuePath, ValuePaths};
use crate::sources::mapping::Mapping;

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "write true, false, or { order_id = \"/path/of/the/id\" }"
)]
pub(crate) enum FollowDefinition {
    Switch(bool),
    /// Follows states, and says where events have the id of the order that their payment attempt belongs to.
    ByOrder {
        order_id: ValueDefinition,
    },
}

/// An object of the preset that has states.
#[derive(Clone, Debug)]
pub(super) struct FollowedObject {
    name: String,
    /// The patterns of the event types that carry it. Empty if all do.
    changed: Vec<String>,
    /// Those of the types that delete it.
    ended: Vec<String>,
    /// Tells it from other objects that those types carry.
    condition: Option<ValueDefinition>,
    state: ValueDefinition,
    attempt: Option<ValueDefinition>,
    /// `None` if the entity is the order.
    order_id: Option<ValueDefinition>,
    states: Arc<States>,
}

impl FollowDefinition {
    /// Lists the objects to follow. `is_sent` returns whether the effect sends any of an object's events.
    pub(super) fn objects(
        &self,
        payloads: &Payloads,
        is_sent: impl Fn(&PayloadObject) -> bool,
    ) -> Result<Vec<FollowedObject>, String> {
        let order_id = match self {
            Self::Switch(false) => return Ok(Vec::new()),
            Self::Switch(true) => None,
            Self::ByOrder { order_id } => Some(order_id),
        };
        if order_id.is_some_and(|id| id.lookup.is_some() || id.minor_units.is_some()) {
            return Err("order_id takes no lookup and no minor_units".into());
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
        if objects.is_empty() {
            return Err(
                "no preset knows states of the events that this effect sends; remove the key"
                    .into(),
            );
        } else if order_id.is_some() && objects.iter().all(|object| object.attempt.is_none()) {
            return Err("order_id needs payment attempts, and these events have none; write follow_states = true".into());
        }
        Ok(objects)
    }
}

/// Returns the optional value at a preset's paths. One that starts with a dot is a jq filter.
fn preset_value(paths: &[String]) -> Result<ValueDefinition, String> {
    let parse = |path: &String| {
        if path.starts_with('.') {
            ComputedValue::parse(path).map(ValuePath::Jq)
        } else {
            path.parse()
        }
    };
    let paths = paths.iter().map(parse).collect::<Result<_, _>>()?;
    Ok(ValueDefinition::new(ValuePaths(paths), true))
}

impl FollowedObject {
    fn build(
        name: &str,
        object: &PayloadObject,
        states: &PayloadStates,
        own_order_id: Option<&ValueDefinition>,
    ) -> Result<Self, String> {
        let value = |path: Option<&String>| {
            path.map(|path| preset_value(std::slice::from_ref(path)))
                .transpose()
        };
        let entity_id = [ValuePath::Field(FieldRef::Event(EventField::EntityId))];
        let order_id = match own_order_id {
            Some(own) if states.attempt.is_some() => (own.from.0 != entity_id).then(|| own.clone()),
            _ => value(states.order_id.as_ref().or(object.key.as_ref()))?,
        };
        Ok(Self {
            name: name.to_owned(),
            changed: object.changed.clone(),
            ended: object.ended.clone(),
            condition: value(
                object
                    .condition
                    .as_ref()
                    .map(|filter| format!(". | select({filter}) | true"))
                    .as_ref(),
            )?,
            state: preset_value(&states.state)?,
            attempt: value(states.attempt.as_ref())?,
            order_id,
            states: Arc::new(States {
                order: states.order.clone(),
                paid: states.paid.clone(),
                refunded: states.refunded.clone(),
                failed: states.failed.clone(),
            }),
        })
    }

    /// Follows another form of the object's events. Returns `None` if they would not reach the same handlers and order.
    fn of_form(
        name: &str,
        object: &PayloadObject,
        form: &PayloadForm,
        own_order_id: Option<&ValueDefinition>,
    ) -> Result<Option<Self>, String> {
        let mut usual_order_id = object.states.iter().flat_map(|states| &states.order_id);
        if form.is_other_object || usual_order_id.any(|place| form.place(object, place).is_none()) {
            return Ok(None);
        }
        let mut own = object.clone();
        own.changed.clone_from(&form.changed);
        own.condition.clone_from(&form.condition);
        form.states(object)
            .map(|states| Self::build(name, &own, &states, own_order_id))
            .transpose()
    }

    /// Returns whether its events need more than their usual sort keys.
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

    /// Reads an event's report to a destination. Returns `None` if the event does not carry this object.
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
        let is_ended = has_type(&self.ended);
        if !(is_ended || self.changed.is_empty() || has_type(&self.changed)) {
            return Ok(None);
        }
        let read = |name, value: Option<&ValueDefinition>| match value {
            Some(value) => Ok::<_, Failure>(reader.setting(name, value)?.into_text()),
            None => Ok(None),
        };
        if self.condition.is_some()
            && read("the kind of object", self.condition.as_ref())?.is_none()
        {
            return Ok(None);
        }
        // A deletion is ordered by its time alone, as for a row.
        let state = read("the state", (!is_ended).then_some(&self.state))?;
        let attempt = read("the payment attempt", self.attempt.as_ref())?;
        if self.attempt.is_some() && attempt.is_none() && state.is_none() {
            return Ok(None);
        }
        let order_id = read("follow_states.order_id", self.order_id.as_ref())?;
        let attempt = attempt.map_or_else(String::new, |id| attempt_digest(reader, Some(&id)));
        let planned = planned_state(&self.states, attempt, state);
        let entity = EntityKey {
            source: event.source.as_str().into(),
            scope: event.scope.clone(),
            entity_type: event.entity_type.clone(),
            entity_id: event.entity_id.clone(),
        };
        // An empty id would make one order of all events that have none.
        let order = order_id.as_deref().filter(|id| !id.is_empty());
        Ok(HandlerStateUpdate::new(
            to.clone(),
            &entity,
            order.map(|id| (&*self.name, id)),
            self.states.clone(),
            planned,
        ))
    }
}
