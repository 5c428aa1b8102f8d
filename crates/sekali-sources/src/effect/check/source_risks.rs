//! Finds effects that may write wrong rows, given their source's entities and what its preset knows
//! about the events.
//!
//! A method that "describes" a risk returns the text of its warning, or `None` if the effect does
//! not have that risk.

use std::collections::BTreeSet;

use sekali_model::pattern::patterns_overlap;
use sekali_model::warning::{Warning, WarningCode};
use sekali_verify::{PayloadObject, Payloads, ValueSource, ValueSources};

use crate::effect::{Effect, EventField, FieldRef, ValueDefinition, ValuePath};
use crate::mapping::Mapping;

impl Effect {
    /// Lists the risks of this effect in a source with this mapping and these payloads.
    /// `earlier` has the effects before it.
    pub(crate) fn source_risks(
        &self,
        earlier: &[Self],
        mapping: &Mapping,
        payloads: &Payloads,
    ) -> Vec<Warning> {
        let objects = || payloads.objects.values();
        let risks = [
            (
                WarningCode::OrderedByEntity,
                self.row_of_other_entities(mapping),
            ),
            (
                WarningCode::TransitionIgnoresAttempts,
                objects().find_map(|object| self.ignored_attempts(mapping, object)),
            ),
            (
                WarningCode::UnknownState,
                objects().find_map(|object| self.misspelled_state(object)),
            ),
            (
                WarningCode::UnknownState,
                self.misspelled_comparison(mapping, payloads),
            ),
            (
                WarningCode::MixedObjects,
                self.mixed_objects(mapping, payloads),
            ),
            (
                WarningCode::EventIdAsKey,
                self.event_id_as_key(mapping, payloads),
            ),
            (
                WarningCode::MissingStates,
                (payloads.objects.iter()).find_map(|(name, object)| {
                    self.missing_states(mapping, name, object)
                        .or_else(|| self.unlisted_payment(object))
                }),
            ),
            (
                WarningCode::SeveralSubscriptions,
                self.several_subscriptions(mapping, payloads),
            ),
            (WarningCode::WrongUnits, self.divided_amount(payloads)),
            (
                WarningCode::CountedTwice,
                self.counted_twice(earlier, payloads),
            ),
        ];

        let unknown = self.unknown_names(payloads).into_iter();
        risks
            .into_iter()
            .filter_map(|(code, problem)| Some(self.warning(code, &problem?)))
            .chain(unknown.map(|name| name.warning))
            .collect()
    }

    /// Describes a statement that is ordered within one entity, although several entities may write
    /// its row.
    fn row_of_other_entities(&self, mapping: &Mapping) -> Option<String> {
        let statements = self.statements()?;
        if !self.is_ordered() || statements.row.is_some() {
            return None;
        }

        let any = self.when.is_empty().then_some("*");
        let entity_ids: Vec<&ValueSource> = (self.when.iter().map(String::as_str).chain(any))
            .flat_map(|types| mapping.entity_places(types))
            .collect();
        // If the id is a literal, all events have one entity.
        let usual_id = entity_ids
            .iter()
            .find(|id| !matches!(id, ValueSource::Literal(_)))?;

        // Find a statement that may choose its row by values which several entities share.
        // In doubt, this stays silent. So it misses a statement that reaches a shared row from the
        // entity's id through a subquery or a join, and an insert that stores that id without
        // naming its columns and its key. Such an effect needs `table` and `key` all the same.
        let names_entity = |indexes: &BTreeSet<usize>| {
            let values = indexes.iter().map(|index| statements.parameter(*index).1);
            let paths: Vec<&ValuePath> = values.flat_map(|value| &value.from.0).collect();
            paths.iter().any(|path| is_unique_to_entity(path))
                || entity_ids.iter().any(|id| cover_place(&paths, id))
        };
        let mut choices = statements.all().iter().flat_map(|sql| sql.row_choices());
        let choice = choices.find(|choice| !names_entity(&choice.always))?;

        let parameters: Vec<String> = choice
            .sometimes
            .iter()
            .map(|index| format!(":{}", statements.parameter(*index).0))
            .collect();
        let finds = if parameters.is_empty() {
            "without the entity's id".to_owned()
        } else {
            format!("by {}", parameters.join(", "))
        };
        Some(format!(
            "orders only the events of one entity ({usual_id}), but finds its row in {} {finds}, \
             so a late event of another entity can overwrite a newer one; add table and key to \
             name the row, unless only one entity ever writes each row",
            choice.table
        ))
    }

    /// Describes a transition that treats the state of each payment attempt as the state of the
    /// whole order.
    fn ignored_attempts(&self, mapping: &Mapping, object: &PayloadObject) -> Option<String> {
        let transition = self.transition()?;
        let attempt: ValueSource = object.states.as_ref()?.attempt.as_ref()?.parse().ok()?;
        let types = self.types_of(object);
        let entity_is_attempt = types.iter().all(|types| {
            let ids = mapping.entity_places(types);
            ids.contains(&&attempt) && !ids.iter().any(|id| names_order(object, id, &attempt))
        });
        let is_attempt = |value: &ValueDefinition| match value.from.0.first() {
            Some(ValuePath::Field(FieldRef::Event(EventField::EntityId))) => entity_is_attempt,
            // A lookup leads from the attempt to another row, such as its order.
            Some(path) => cover_place(&[path], &attempt) && value.lookup.is_none(),
            None => false,
        };
        let has_state_per_attempt = match &transition.key {
            Some(key) => key.values().any(is_attempt),
            None => entity_is_attempt,
        };

        (!types.is_empty() && !has_state_per_attempt).then(|| {
            format!(
                "does not distinguish payment attempts, but an order can have several ({attempt}). \
                 If one attempt fails or is refunded, the order's state changes although another \
                 attempt has paid for it; store the state with an upsert or update, which \
                 follows the preset's states, and act on payments in a handler. Accept this \
                 warning if an order never has a second attempt"
            )
        })
    }

    /// Lists the patterns of the event types that carry an object and that the effect applies to.
    pub(crate) fn types_of<'t>(&'t self, object: &'t PayloadObject) -> Vec<&'t str> {
        let or_all = |patterns: &'t [String]| {
            let any = patterns.is_empty().then_some("*");
            patterns.iter().map(String::as_str).chain(any)
        };
        let mut types = Vec::new();
        for handled in or_all(&self.when) {
            let shared =
                or_all(&object.changed).filter(|carrying| patterns_overlap(handled, carrying));
            types.extend(shared.map(|carrying| if carrying == "*" { handled } else { carrying }));
        }
        types
    }
}

/// Returns whether a place has the id of the order that a payment attempt belongs to.
fn names_order(object: &PayloadObject, place: &ValueSource, attempt: &ValueSource) -> bool {
    let named = object
        .states
        .as_ref()
        .and_then(|states| states.order_id.clone());
    let order = named.unwrap_or_else(|| format!("{}{}", object.at, object.id));
    place != attempt
        && order
            .parse()
            .is_ok_and(|order: ValueSource| order == *place)
}

/// Returns whether no two entities share a path's value, whatever the source's mapping is.
fn is_unique_to_entity(path: &ValuePath) -> bool {
    path.is_random()
        || matches!(
            path,
            ValuePath::Field(FieldRef::Event(EventField::EntityId | EventField::Id))
        )
}

/// Returns whether the paths together read every part of `place`.
/// A jq filter counts as reading each field that it names.
pub(crate) fn cover_place(paths: &[&ValuePath], place: &ValueSource) -> bool {
    let reads = |path: &ValuePath, part: &ValueSource| match path {
        ValuePath::Jq(computed) => {
            let part = part.to_string();
            let field = part.rsplit(['/', ':']).next();
            computed
                .text()
                .split(|character: char| !character.is_alphanumeric() && character != '_')
                .any(|word| Some(word) == field)
        }
        _ => path.places().contains(part),
    };
    ValueSources(vec![place.clone()])
        .all()
        .all(|part| paths.iter().any(|path| reads(path, part)))
}
