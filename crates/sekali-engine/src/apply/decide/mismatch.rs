//! Detects an event that lacks what its source's effects read, although no effect fails.
//! It does no I/O.
//!
//! Such an event would look like any other that was processed.
//! So its status gets a [`Detail`], by which operators can find it.

use sekali_model::headers;
use sekali_model::reason::Detail;
use sekali_sources::{FieldReader, clearly_matches, payment_fields, row_mismatch};
use sekali_verify::{Json, ValueSource};

use crate::apply::prepare::MatchedEvent;

/// A body without a type and an entity is a ping if it has at most this many values.
const MAX_PING_VALUES: usize = 6;

/// Returns how an event fails to match its source's effects, or `None` if it matches.
/// Imported objects are not checked.
pub(super) fn mismatch(matched: &MatchedEvent) -> Option<Detail> {
    if matched.event.position.is_import() {
        return None;
    }
    if matched.plans.is_empty() {
        return if is_unknown_form(matched) {
            Some(Detail::UnknownForm)
        } else {
            None
        };
    }

    // Most events are cleared by their planned values alone, which saves parsing the body again.
    let plans = (0..matched.plans.len())
        .filter_map(|index| Some((matched.effect(index), matched.plan(index)?)));
    let has_elements = plans
        .clone()
        .any(|(_, plan)| plan.list().is_some_and(|list| !list.rows.is_empty()));
    let rows: Vec<_> = plans
        .filter_map(|(effect, plan)| Some((effect, plan.row()?)))
        .collect();
    if has_elements || clearly_matches(&rows) {
        return None;
    }

    let has_types = !matched.source.mapping.event_type.is_empty();
    read_fields(matched, |reader| {
        row_mismatch(&rows, &matched.event, &reader, has_types)
    })
}

/// Returns whether no effect handles an event only because its type is not in the field that the
/// source's mapping reads.
fn is_unknown_form(matched: &MatchedEvent) -> bool {
    let source = &matched.source;
    let event = &matched.event;
    let mapping = &source.mapping;

    let is_handled =
        source.forward.is_some() || source.effects_for(&event.event_type).next().is_some();
    if is_handled || source.effects.is_empty() || matched.excluded.is_some() {
        return false;
    }

    // No type was found at all. That is only expected of a ping, which has no entity and a small
    // body.
    let has_entity = !event.entity_id.is_empty();
    if event.event_type == "unknown" {
        return has_entity
            || read_fields(matched, |reader| {
                reader
                    .view
                    .json()
                    .is_some_and(|json| count_values(json) > MAX_PING_VALUES)
            });
    }

    // A provider may report payments in a second form, such as SNAP BI, which has other types too.
    // An event of a type that the user merely does not want has the usual form. So the form is
    // unknown if the usual field for the type is absent, and so is every field that the effects
    // read of a payment.
    let [ValueSource::Literal(only_entity_type)] = &mapping.entity_type[..] else {
        return false;
    };
    let [usual_type_field @ ValueSource::Body(_), ..] = &mapping.event_type[..] else {
        return false;
    };
    let fields = payment_fields(&source.effects);
    if !has_entity || *only_entity_type != event.entity_type || fields.is_empty() {
        return false;
    }

    read_fields(matched, |reader| {
        let lacks_usual_type = matches!(reader.scalar_at(usual_type_field), Ok(None));
        lacks_usual_type && !fields.iter().any(|field| field.is_present(event, &reader))
    })
}

/// Calls `read` with a reader for the event's headers and body.
fn read_fields<T>(matched: &MatchedEvent, read: impl FnOnce(FieldReader<'_>) -> T) -> T {
    let headers = headers::read(&matched.event.headers);
    matched.source.mapping.look(&headers, &matched.body, read)
}

/// Counts the scalar values in a document, at any depth.
fn count_values(json: &Json<'_>) -> usize {
    match json {
        Json::Object(members) => members.iter().map(|(_, value)| count_values(value)).sum(),
        Json::Array(items) => items.iter().map(count_values).sum(),
        _ => 1,
    }
}
