//! Builds a source's effects, and gives them the settings that its preset knows to be necessary:
//! the states of a payment, and the sign of a list that the provider has cut short.
//!
//! # Which effects get states
//!
//! An `upsert` or `update` gets them if it writes a payment's status, and events with different
//! states can meet in its column. The effect's key decides what the row is:
//!
//! | the key has | the row is | it gets |
//! | --- | --- | --- |
//! | the event's id, or the status | an entry of a log | nothing |
//! | the id of the payment attempt | that attempt | the states, unless the source breaks ties by them |
//! | a field that surely is an order's id | an order | the states, and attempts |
//! | anything else | perhaps a user | an error, unless the file has `states.attempt` |
//!
//! Example: the key is Stripe's `client_reference_id`. If that is an order's id, a paid checkout
//! must win against a later one that expires. If it is a user's id, the later one must win. Only
//! the file can say which it is.
//!
//! Other objects with states, such as messages, get them in their own row, where they only break
//! ties. A mirror is an exact copy of the provider's objects, so it gets no states.

use sekali_verify::{PayloadObject, PayloadStates, Payloads, ValueSource};

use super::check::object_risks::is_id_of;
use super::check::source_risks::cover_place;
use super::follow::preset_value;
use super::state_column::{columns_of, is_named_like_state};
use super::{Effect, EffectDefinition, EventField, FieldRef, ValueDefinition, ValuePath};
use crate::mapping::Mapping;

/// Validates the definitions, and creates the effects. The error has the index of a definition.
pub(crate) fn build_effects(
    definitions: &[EffectDefinition],
    mapping: &Mapping,
    payloads: &Payloads,
) -> Result<Vec<Effect>, (usize, String)> {
    let build = |index: usize, definition: &EffectDefinition| {
        let effect = Effect::from_definition(definition).map_err(|problem| (index, problem))?;
        Ok(effect.with_preset_rules(&mapping.rules))
    };

    // The defaults depend on the other effects, so all are first built as they are written.
    let mut written = Vec::with_capacity(definitions.len());
    for (index, definition) in definitions.iter().enumerate() {
        let mut definition = definition.clone();
        definition.states.take_if(|states| !states.is_complete());
        written.push(build(index, &definition)?);
    }

    let source = WrittenSource {
        definitions,
        effects: &written,
        mapping,
        payloads,
    };
    let mut effects = Vec::with_capacity(written.len());
    for (index, definition) in definitions.iter().enumerate() {
        let mut completed = definition.clone();
        source.add_incomplete_if(index, &mut completed);
        let unordered_status = source
            .add_states(index, &mut completed)
            .map_err(|problem| (index, problem))?;
        effects.push(Effect {
            unordered_status,
            ..build(index, &completed)?
        });
    }
    Ok(effects)
}

/// A source's effects, without the preset's defaults.
struct WrittenSource<'s> {
    definitions: &'s [EffectDefinition],
    effects: &'s [Effect],
    mapping: &'s Mapping,
    payloads: &'s Payloads,
}

/// A kind of payment, or another object with states, whose status an effect writes.
struct WrittenPayment<'p> {
    name: &'p str,
    object: &'p PayloadObject,
    /// The states, with the paths that the effect's events have.
    states: PayloadStates,
    columns: Vec<String>,
}

impl<'s> WrittenSource<'s> {
    /// Keeps a list from deleting the rows of elements that the provider has left out.
    fn add_incomplete_if(&self, index: usize, definition: &mut EffectDefinition) {
        let effect = &self.effects[index];
        let Some(list) = effect.list().filter(|list| list.incomplete_if.is_none()) else {
            return;
        };

        let paths = Vec::from_iter(&list.from().from.0);
        for object in self.payloads.objects.values() {
            for (field, condition) in &object.incomplete_if {
                let place = format!("{}{field}", object.at).parse::<ValueSource>();
                let is_this_list = place.is_ok_and(|place| cover_place(&paths, &place));
                if is_this_list && !effect.types_of(object).is_empty() {
                    definition.incomplete_if = Some(condition.clone());
                }
            }
        }
    }

    /// Gives an effect the states of the payment whose status it writes.
    /// If it needs them but cannot get them, this returns the text of the error.
    fn add_states(
        &self,
        index: usize,
        definition: &mut EffectDefinition,
    ) -> Result<Option<String>, String> {
        let effect = &self.effects[index];
        let has_own_order = effect.states().is_some()
            || !effect.is_ordered()
            || definition.version_column.is_some();
        if has_own_order || effect.row().is_none() {
            return Ok(None);
        }
        let mut payments = self.payments_of(index)?;
        payments.sort_by_key(|payment| payment.object.is_payment());
        let Some(mut payment) = payments.pop() else {
            return Ok(None);
        };

        let rivals = self.rivals(index, &payment.columns);
        let is_asked_for = definition.states.is_some();
        let is_needed = !effect.writes_mirror(payment.object.at.trim_end_matches('/'))
            && !self.has_row_per_state(effect, &payment)
            && self.can_states_meet(&rivals, &payment);
        if !is_asked_for && !is_needed {
            return Ok(None);
        }

        // A charge's refund is no state of the checkout that has caused the charge. As two
        // attempts, the paid checkout would win against the refund.
        for rival in rivals {
            payments.extend(self.payments_of(rival)?);
        }
        let is_payment = payment.object.is_payment();
        let other = payments
            .iter()
            .find(|other| other.name != payment.name && other.object.is_payment() == is_payment);
        let is_attempt = Self::is_keyed_by_attempt(effect, &payment);
        if !is_payment && !is_attempt && !is_asked_for {
            return Ok(None);
        }
        if let Some(other) = other {
            let advice = format!(
                "{} also gets the status of a {}; handle the events of one kind of object, or write \
                 the states of each effect yourself",
                payment.columns[0],
                other.name.replace('_', " ")
            );
            return Ok((is_payment && !is_attempt).then(|| missing_states(&payment, &advice)));
        }

        let written = definition.states.clone().unwrap_or_default();
        let is_order = written.has_attempt() || Self::is_keyed_by_order(effect, &payment);
        let problem = match &payment.states.attempt {
            Some(attempt) if !is_attempt && !is_order => {
                let advice = format!("if its row is an order, write states.attempt = {attempt:?}");
                Some(missing_states(&payment, &advice))
            }
            _ => None,
        };
        if is_attempt || !is_order {
            payment.states.attempt = None;
        }

        if problem.is_none() || is_asked_for {
            definition.states = Some(written.completed(payment.states, payment.columns)?);
        }
        Ok(problem)
    }

    /// Lists the kinds of payment whose events an effect handles, and whose status it writes.
    fn payments_of(&self, index: usize) -> Result<Vec<WrittenPayment<'s>>, String> {
        let effect = &self.effects[index];
        let mut read = Vec::new();
        let mut implied = Vec::new();

        for (name, object) in &self.payloads.objects {
            let Some(states) = states_for(effect, object) else {
                continue;
            };
            let columns = &self.definitions[index].columns;
            let status = preset_value(&[format!("{}status", object.at)])?;
            let mut reading = columns_of(&preset_value(&states.state)?, columns);
            if reading.is_empty() {
                reading = columns_of(&status, columns);
            }

            // `status = "literal:paid"` and `status = "event:type"` are a status too.
            let implying = columns.iter().filter(|(name, column)| {
                is_named_like_state(name)
                    && column.policy.follows_order()
                    && follows_from_type(&column.value)
            });
            let implying = Vec::from_iter(implying.map(|(name, _)| name.clone()));

            let payment = |columns| WrittenPayment {
                name,
                object,
                states,
                columns,
            };
            if !reading.is_empty() {
                read.push(payment(reading));
            } else if !implying.is_empty() && object.is_payment() {
                implied.push(payment(implying));
            }
        }
        Ok(if read.is_empty() { implied } else { read })
    }

    /// Lists the effects that write one of these columns of an effect's table, that effect
    /// included.
    fn rivals(&self, index: usize, columns: &[String]) -> Vec<usize> {
        let table = self.definitions[index].table();
        let writes_column = |other: &usize| {
            let other = &self.definitions[*other];
            other.table() == table && columns.iter().any(|name| other.columns.contains_key(name))
        };
        (0..self.definitions.len()).filter(writes_column).collect()
    }

    /// Returns whether events of a payment can give the column of these effects different values.
    fn can_states_meet(&self, rivals: &[usize], payment: &WrittenPayment<'_>) -> bool {
        let objects = || self.payloads.objects.values();
        let mut types = Vec::new();
        let mut values = Vec::new();
        for rival in rivals {
            let effect = &self.effects[*rival];
            if objects().all(|object| states_for(effect, object).is_none()) {
                continue;
            }
            types.extend(effect.when.iter().map(String::as_str));
            types.extend(effect.when.is_empty().then_some("*"));
            let column = self.definitions[*rival].columns.get(&payment.columns[0]);
            values.extend(column.map(|column| &column.value));
        }
        types.dedup();
        values.dedup();

        // Some providers report every state under one event type.
        let is_only_type = matches!(&payment.object.changed[..], [only] if !only.contains('*'))
            && !payment.states.failed.is_empty();
        let has_one_type = matches!(types[..], [only] if !only.contains('*')) && !is_only_type;
        let has_one_value = matches!(values[..], [only] if only.is_literal());
        !has_one_value && (!has_one_type || values.len() > 1)
    }

    /// Returns whether an effect needs no states, because of what its key is.
    fn has_row_per_state(&self, effect: &Effect, payment: &WrittenPayment<'_>) -> bool {
        let is_state = |path: &ValuePath| {
            let text = path.as_in_preset();
            payment.states.state.contains(&text) || text == "event:type"
        };
        // The object `checkout_session` is the entity `checkout.session`.
        let names = [payment.name.to_owned(), payment.name.replace('_', ".")];
        let orders_ties = names
            .iter()
            .any(|name| self.mapping.orders_ties_by_state(name));

        effect.keeps_log(self.mapping)
            || key_paths(effect).any(is_state)
            || (orders_ties && Self::is_keyed_by_attempt(effect, payment))
    }

    fn is_keyed_by_attempt(effect: &Effect, payment: &WrittenPayment<'_>) -> bool {
        let WrittenPayment { object, states, .. } = payment;
        let attempt = states.attempt.as_ref();
        let is_entity =
            attempt.is_none_or(|attempt| *attempt == format!("{}{}", object.at, object.id));

        // A lookup leads from the attempt to another row, such as its order.
        let mut keys = effect.key().into_iter().flat_map(|key| key.values());
        keys.any(|key| {
            let reads_attempt = key.from.0.first().map(ValuePath::as_in_preset).as_ref() == attempt;
            key.lookup.is_none() && (reads_attempt || (is_entity && is_id_of(key, object)))
        })
    }

    fn is_keyed_by_order(effect: &Effect, payment: &WrittenPayment<'_>) -> bool {
        let WrittenPayment { object, states, .. } = payment;
        let is_order_id = |path: &ValuePath| {
            let text = path.as_in_preset();
            let name = text.to_lowercase().replace(['_', ']'], "");
            states.sure_order_id() == Some(&text) || name.ends_with("orderid")
        };

        // If the preset names no other field, the entity is the order.
        let mut keys = effect.key().into_iter().flat_map(|key| key.values());
        key_paths(effect).any(is_order_id) || keys.any(|key| is_id_of(key, object))
    }
}

/// Returns an object's states as an effect's events have them, or `None` if it handles none of the
/// object's events.
fn states_for(effect: &Effect, object: &PayloadObject) -> Option<PayloadStates> {
    let is_handled = |types: &String| !effect.when.is_empty() && effect.may_match(types);
    let form = object
        .forms
        .iter()
        .find(|form| form.changed.iter().any(is_handled));
    match form {
        Some(form) if object.changed.is_empty() || effect.types_of(object).is_empty() => {
            form.states(object)
        }
        _ if effect.types_of(object).is_empty() => None,
        _ => object.states.clone(),
    }
}

fn follows_from_type(value: &ValueDefinition) -> bool {
    value.is_literal() || value.from.0 == [ValuePath::Field(FieldRef::Event(EventField::Type))]
}

fn key_paths(effect: &Effect) -> impl Iterator<Item = &ValuePath> {
    let values = effect.key().into_iter().flat_map(|key| key.values());
    values.flat_map(|value| &value.from.0)
}

/// Formats the error about an effect that lacks states. It follows the effect's name.
fn missing_states(payment: &WrittenPayment<'_>, advice: &str) -> String {
    format!(
        "writes the status of a {} to {}, where a payment attempt that fails or expires later can \
         overwrite a payment; {advice}",
        payment.name.replace('_', " "),
        payment.columns[0]
    )
}
