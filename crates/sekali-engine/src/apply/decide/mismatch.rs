//! Finds the detail of an event that does not match its source's effects, and would otherwise end like any other. No I/O.

use sekali_model::headers;
use sekali_model::reason::Detail;
use sekali_verify::{Json, ValueSource};

use crate::apply::prepare::MatchedEvent;
use crate::sources::effect::{clearly_matches, payment_fields, row_mismatch};
use crate::sources::mapping::FieldReader;

/// A body without a type and an entity is a ping if it has at most this many values.
const MAX_PING_VALUES: usize = 6;

/// Returns how an event fails to match, if it does.
pub(super) fn mismatch(prepared: &MatchedEvent) -> Option<Detail> {
    if prepared.event.position.is_import() {
        return None;
    }
    if prepared.plans.is_empty() {
        return is_unknown_form(prepared).then_some(Detail::UnknownForm);
    }
    let plans = (0..prepared.plans.len())
        .filter_map(|index| Some((prepared.effect(index), prepared.plan(index)?)));
    let has_elements = plans
        .clone()
        .any(|(_, plan)| plan.list().is_some_and(|list| !list.rows.is_empty()));
    let rows: Vec<_> = plans
        .filter_map(|(effect, plan)| Some((effect, plan.row()?)))
        .collect();
    if has_elements || clearly_matches(&rows) {
        return None;
    }
    let has_types = !prepared.source.mapping.event_type.is_empty();
    look(prepared, |lookup| {
        row_mismatch(&rows, &prepared.event, &lookup, has_types)
    })
}

/// Returns whether no effect takes an event because its type is not in the place that its user expects.
fn is_unknown_form(prepared: &MatchedEvent) -> bool {
    let (source, event, mapping) = (&prepared.source, &prepared.event, &prepared.source.mapping);
    let is_taken =
        source.forward.is_some() || source.effects_for(&event.event_type).next().is_some();
    if is_taken || source.effects.is_empty() || prepared.excluded.is_some() {
        return false;
    }
    let has_entity = !event.entity_id.is_empty();
    if event.event_type == "unknown" {
        return has_entity
            || look(prepared, |lookup| {
                lookup
                    .view
                    .json()
                    .is_some_and(|json| count_values(json) > MAX_PING_VALUES)
            });
    }
    // A payment in a second form, such as SNAP BI, has other types too. A type that is merely unwanted has the usual form.
    let ([ValueSource::Literal(only)], [usual @ ValueSource::Body(_), ..]) =
        (&mapping.entity_type[..], &mapping.event_type[..])
    else {
        return false;
    };
    let fields = payment_fields(&source.effects);
    has_entity
        && *only == event.entity_type
        && !fields.is_empty()
        && look(prepared, |lookup| {
            matches!(lookup.scalar_at(usual), Ok(None))
                && !fields.iter().any(|field| field.is_present(event, &lookup))
        })
}

fn look<T>(prepared: &MatchedEvent, read: impl FnOnce(FieldReader<'_>) -> T) -> T {
    let headers = headers::read(&prepared.event.headers);
    prepared.source.mapping.look(&headers, &prepared.body, read)
}

fn count_values(json: &Json<'_>) -> usize {
    match json {
        Json::Object(members) => members.iter().map(|(_, value)| count_values(value)).sum(),
        Json::Array(items) => items.iter().map(count_values).sum(),
        _ => 1,
    }
}
