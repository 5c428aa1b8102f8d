//! Finds effects that misread the provider's events: which object, which payment or which state
//! they are about.
//!
//! A method that "describes" a risk returns the text of its warning, or `None` if the effect does
//! not have that risk.

use sekali_db::ChangeKind;
use sekali_order::RowChange;
use sekali_verify::{FieldKind, PayloadObject, Payloads, singular};

use crate::effect::{Effect, EventField, FieldRef, RowEffect, ValueDefinition, ValuePath};
use crate::mapping::Mapping;

impl Effect {
    fn upsert(&self) -> Option<&RowEffect> {
        self.row().filter(|row| row.change() == RowChange::Upsert)
    }

    /// Returns whether the effect writes a row for each event.
    pub fn keeps_log(&self, mapping: &Mapping) -> bool {
        self.key()
            .is_some_and(|key| key.values().any(|value| is_event_id(value, mapping)))
    }

    /// Describes an amount that is divided although the provider sends it in whole units.
    pub(crate) fn divided_amount(&self, payloads: &Payloads) -> Option<String> {
        let is_whole = |path: &str| {
            let is_minor = payloads
                .minor_units
                .iter()
                .any(|name| path.rsplit('/').next() == Some(name));
            let mut objects = payloads
                .objects
                .values()
                .filter(|object| !self.types_of(object).is_empty());
            !is_minor
                && objects.any(|object| {
                    object.fields().any(|(name, kind)| {
                        kind == FieldKind::Decimal && path.strip_prefix(&object.at) == Some(name)
                    })
                })
        };

        let converted = self
            .values()
            .into_iter()
            .filter(|value| value.minor_units.is_some());
        let path = converted
            .map(|value| value.from.to_string())
            .find(|path| is_whole(path))?;
        Some(format!(
            "has minor_units for {path}, which is not in minor units, so 55.00 becomes 0.55; remove minor_units"
        ))
    }

    /// Describes an upsert that gives objects of different kinds a row each, with nothing to tell
    /// them apart.
    pub(crate) fn mixed_objects(&self, mapping: &Mapping, payloads: &Payloads) -> Option<String> {
        let row = self.upsert()?;
        let names_kind = |path: &&ValuePath| {
            path.place()
                .is_some_and(|place| mapping.entity_type.contains(place))
        };
        if self.condition.is_some()
            || self.reads(EventField::EntityType)
            || self.paths().iter().any(names_kind)
        {
            return None;
        }

        let objects: Vec<_> = payloads
            .objects
            .iter()
            .filter(|(_, object)| row.key.values().any(|key| is_id_of(key, object)))
            .filter(|(_, object)| !self.types_of(object).is_empty())
            .collect();

        // The intended object is the one that the table is named after.
        // Look for an event type that carries another one at its path.
        let (name, meant) = objects
            .iter()
            .find(|(name, _)| is_named_for(row, name))
            .or(objects.first())?;
        let (other, stray) = objects.iter().find_map(|(other, object)| {
            let mut types = self.types_of(object).into_iter();
            let stray = types.find(|types| {
                !meant
                    .types()
                    .any(|pattern| crate::effect::matches_pattern(pattern, types))
            })?;
            (object.at == meant.at).then_some((other, stray))
        })?;

        Some(format!(
            "also handles {stray}, so {} gets a row for each {other} as well as for each {name}; \
             for the {name} alone, write when = {:?}",
            row.key.table(),
            meant.changed
        ))
    }

    /// Describes an upsert into a table of objects that adds a row for each event.
    pub(crate) fn event_id_as_key(&self, mapping: &Mapping, payloads: &Payloads) -> Option<String> {
        let row = self.upsert()?;
        let key = row.key.values().find(|key| is_event_id(key, mapping))?;

        // An object is created or paid only once.
        // So if the effect handles a single type like that, each object gets one row.
        if matches!(&self.when[..], [only] if !only.contains('*') && !only.contains("update")) {
            return None;
        }

        let described = payloads
            .objects
            .iter()
            .filter(|(_, object)| !self.types_of(object).is_empty())
            .flat_map(|(name, object)| object.names.iter().chain([name]).map(String::as_str));
        let in_types = self
            .when
            .iter()
            .filter_map(|types| types.rsplit('.').nth(1));
        let name = described
            .chain(in_types)
            .find(|name| is_named_for(row, name) && !name.ends_with("event"))?;

        Some(format!(
            "has the event's id ({}) as its key, so each change of a {name} adds another row; use the id of the {name}, such as event:entity_id",
            key.from
        ))
    }

    /// Describes an effect that writes the state of a subscription into a row which other
    /// subscriptions write too.
    ///
    /// Example: a customer cancels for the end of the month, and subscribes to another plan. When
    /// the old subscription ends, its event is the newest, and the user's row says `canceled`
    /// although she pays.
    pub(crate) fn several_subscriptions(
        &self,
        mapping: &Mapping,
        payloads: &Payloads,
    ) -> Option<String> {
        let object = payloads.objects.get("subscription")?;
        if self.types_of(object).is_empty() {
            return None;
        }
        let names_subscription = |path: &ValuePath| {
            let text = path.as_in_preset();
            *path == ValuePath::Field(FieldRef::Event(EventField::EntityId))
                || text.strip_prefix(&object.at) == Some(&object.id)
                || object.key.as_ref() == Some(&text)
        };

        let table = if let Some(row) = self.row() {
            let mut key_paths = row.key.values().flat_map(|key| &key.from.0);
            let has_own_row = key_paths.any(names_subscription) || self.keeps_log(mapping);
            if has_own_row || row.change() == RowChange::Delete {
                return None;
            }
            row.key.table()
        } else {
            // A statement that gets the subscription's id may compare it with the row's.
            if self.paths().into_iter().any(names_subscription) {
                return None;
            }
            let mut changes = self.statements()?.changes();
            let update = changes.find(|change| {
                matches!(change.kind, ChangeKind::Update(_)) && !change.adds_to_a_column
            })?;
            &update.table
        };

        Some(format!(
            "does not find its row of {table} by the subscription's id. A customer can have several subscriptions, so the end of \
             an old one can overwrite a new one; derive the plan from a mirror instead, as \
             `sekali explain several_subscriptions` shows"
        ))
    }

    /// Describes statements that write a payment's status in the order of time alone.
    pub(crate) fn missing_states(
        &self,
        mapping: &Mapping,
        name: &str,
        object: &PayloadObject,
    ) -> Option<String> {
        let known = object
            .states
            .as_ref()
            .filter(|states| !states.paid.is_empty())?;
        let types = self.types_of(object);
        let updates = |kind: &ChangeKind| matches!(kind, ChangeKind::Update(_));
        let overwrites = self
            .statements()?
            .changes()
            .any(|change| updates(&change.kind));
        if !overwrites || types.is_empty() {
            return None;
        }

        let is_status = |path: &&ValuePath| {
            let text = path.as_in_preset();
            known.state.contains(&text) || text.strip_prefix(&object.at) == Some("status")
        };
        let status = self.paths().into_iter().find(is_status)?;

        // There is no risk if all of the effect's events have the same state, or if competing
        // states never share a row.
        let has_one_state = matches!(types[..], [only] if !only.contains('*'))
            && (object.changed.len() != 1 || known.failed.is_empty());
        let id = format!("{}{}", object.at, object.id);
        // The object `checkout_session` is the entity `checkout.session`.
        let orders_ties = mapping.orders_ties_by_state(name)
            || mapping.orders_ties_by_state(&name.replace('_', "."));
        let is_safe_key = |key: &ValueDefinition| {
            let is_attempt = is_id_of(key, object)
                && known.attempt.as_ref().is_none_or(|attempt| *attempt == id);
            is_event_id(key, mapping) || key.from.0.contains(status) || (is_attempt && orders_ties)
        };
        if has_one_state || self.key().is_some_and(|key| key.values().any(is_safe_key)) {
            return None;
        }

        Some(format!(
            "writes a payment's status from {status} without states, so a paid status can be \
             overwritten by another payment attempt that fails or expires later, or by an earlier \
             state with the same time; use kind = \"update\", which follows the preset's states"
        ))
    }

    /// Describes a `states.paid` that has only some of the provider's words for a payment.
    pub(crate) fn unlisted_payment(&self, object: &PayloadObject) -> Option<String> {
        // `settlement*` and `capture:accept` begin with their event's type.
        let type_of = |state: &str| {
            state
                .split([':', '*'])
                .next()
                .unwrap_or_default()
                .to_owned()
        };
        let configured = &self.states()?.states.paid;
        let (listed, unlisted): (Vec<_>, Vec<_>) = (object.states.as_ref()?.paid.iter())
            .map(|state| type_of(state))
            .filter(|paid| object.changed.contains(paid) && self.matches(paid))
            .partition(|paid| {
                configured.iter().any(|state| {
                    type_of(state) == *paid || crate::effect::matches_pattern(state, paid)
                })
            });
        Some(format!(
            "has {} in states.paid, but not {}, which also means paid, so another payment attempt \
             can overwrite that state; add it, or remove the effect's states to get the preset's",
            listed.first()?,
            unlisted.first()?
        ))
    }

    /// Describes statements that add to a column for two types which report one payment.
    /// `earlier` has the effects before this one.
    pub(crate) fn counted_twice<'p>(
        &self,
        earlier: &[Self],
        payloads: &'p Payloads,
    ) -> Option<String> {
        let sum = self.unguarded_sum()?;
        let paid = || payloads.paid_types.iter();
        let handled_type = paid().find(|paid_type| self.matches(paid_type))?;

        // A condition can keep two kinds of object apart. But two types of one family, such as
        // `invoice.paid` and `invoice.payment_succeeded`, carry the same object, so only a
        // condition on the type or the status separates them.
        let family = |event_type: &'p str| event_type.rsplit_once('.').map(|(family, _)| family);
        let also_adds = |effect: &Self, other: &'p str| {
            let is_alike = |condition: &str| {
                family(handled_type) == family(other)
                    && !condition.contains(".type")
                    && !condition.contains("status")
            };
            effect.matches(other)
                && effect.unguarded_sum() == Some(sum)
                && effect.condition() == self.condition()
                && self.condition().is_none_or(is_alike)
        };

        let other = paid().find(|other| {
            *other != handled_type
                && earlier
                    .iter()
                    .chain([self])
                    .any(|effect| also_adds(effect, other))
        })?;
        Some(format!(
            "adds to {} for {handled_type}, and {other} does too. The provider sends both event \
             types for one payment, so the payment counts twice; handle only one of the types, or \
             first insert the payment's id into a ledger table and set only_if_changed = true",
            sum.0
        ))
    }

    /// Returns the table and the change if the effect adds to a column for every event, with
    /// nothing to stop a second addition.
    fn unguarded_sum(&self) -> Option<(&str, &ChangeKind)> {
        let statements = self.statements()?;
        // Only the first change counts. If another comes before the sum, that may be the ledger
        // that guards it.
        let change = statements.changes().next()?;
        let tells_types_apart = self.reads(EventField::Type)
            || self
                .paths()
                .iter()
                .any(|path| path.to_string().ends_with("type"));
        let is_guarded = tells_types_apart || change.guards_itself;
        (change.adds_to_a_column && !is_guarded).then_some((&change.table, &change.kind))
    }
}

pub(crate) fn is_id_of(key: &ValueDefinition, object: &PayloadObject) -> bool {
    match key.from.0.first() {
        Some(ValuePath::Field(FieldRef::Event(EventField::EntityId))) => !object.is_part,
        Some(path) => path.to_string().strip_prefix(&object.at) == Some(&object.id),
        None => false,
    }
}

fn is_event_id(key: &ValueDefinition, mapping: &Mapping) -> bool {
    match key.from.0.first() {
        Some(ValuePath::Field(FieldRef::Event(field))) => *field == EventField::Id,
        Some(ValuePath::Field(FieldRef::Place(place))) => {
            let names_delivery =
                ["/notification_id", "/delivery_id"].contains(&&*place.to_string());
            (names_delivery || mapping.id_places().contains(place))
                && !mapping.entity_places("*").contains(&place)
        }
        _ => false,
    }
}

fn is_named_for(row: &RowEffect, object: &str) -> bool {
    let plain = |name: &str| name.to_lowercase().replace('_', "");
    !object.is_empty() && singular(&plain(row.key.table())).ends_with(&plain(object))
}
