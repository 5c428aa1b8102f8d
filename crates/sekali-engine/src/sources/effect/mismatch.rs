//! Decides whether an event lacks what its upserts and updates read, although none of them fails. It runs no filter.
//!
//! A partial update and a payload of another form can look alike, so the words of the event's type decide between them.

use sekali_db::Cell;
use sekali_model::event::ClaimedEvent;
use sekali_model::reason::Detail;
use sekali_verify::{Pointer, ValueSource};

use super::{Effect, EventField, FieldRef, PlannedRow, StateRule, ValueDefinition, ValuePath};
use crate::sources::mapping::FieldReader;

/// An event with one of these words in its type may have only the fields that changed.
const PARTIAL: [&str; 5] = ["updat", "chang", "edit", "patch", "modif"];
/// An event with one of these may have only an id.
const BARE: [&str; 7] = [
    "delet", "remov", "destroy", "archiv", "redact", "ping", "test",
];

/// The rows that one event writes, each with its effect.
type EventRows<'r> = [(&'r Effect, &'r PlannedRow)];

/// Returns whether the planned values alone show that the event matches, so that its body need not be read again.
pub(crate) fn clearly_matches(rows: &EventRows<'_>) -> bool {
    let deletes = rows
        .iter()
        .any(|(_, row)| row.effect.write.kind().deletes());
    deletes
        || (!lacks_time(rows) && lacking_states(rows).is_empty() && lacking_fields(rows).is_empty())
}

/// Returns what the event lacks. Without `has_types`, any event may be a partial update.
pub(crate) fn row_mismatch(
    rows: &EventRows<'_>,
    event: &ClaimedEvent,
    lookup: &FieldReader<'_>,
    has_types: bool,
) -> Option<Detail> {
    let may_be_partial = !has_types || has_word(&event.event_type, &PARTIAL);
    let is_missing = |value: &ValueDefinition| {
        !(value.is_present(event, lookup) || may_be_partial && has_parent(value, lookup))
    };
    let all_missing =
        |values: Vec<&ValueDefinition>| !values.is_empty() && values.into_iter().all(is_missing);
    if has_word(&event.event_type, &BARE) {
        None
    } else if all_missing(lacking_states(rows)) {
        Some(Detail::NoState)
    } else if all_missing(lacking_fields(rows)) {
        Some(Detail::NoColumns)
    } else {
        lacks_time(rows).then_some(Detail::NoTime)
    }
}

/// Lists the fields in which effects expect the states and the attempts of payments.
pub(crate) fn payment_fields(effects: &[Effect]) -> Vec<&ValueDefinition> {
    let rules = effects.iter().filter_map(Effect::states);
    rules
        .filter(|rule| !rule.states.paid.is_empty())
        .flat_map(StateRule::values)
        .filter(|value| is_field(value))
        .collect()
}

/// Lists the columns that every event writes, with their values.
fn columns(row: &PlannedRow) -> impl Iterator<Item = (&ValueDefinition, &Cell)> {
    let all = row.effect.columns.iter().zip(&row.cells);
    all.filter(|((_, column), _)| column.policy.follows_order())
        .map(|((_, column), cell)| (&column.value, cell))
}

fn lacks_time(rows: &EventRows<'_>) -> bool {
    let mut all = rows.iter().flat_map(|(_, row)| columns(row));
    all.any(|(value, cell)| {
        *cell == Cell::Null
            && !value.optional
            && matches!(
                value.from.0[..],
                [ValuePath::Field(FieldRef::Event(EventField::OccurredAt))]
            )
    })
}

/// Lists the fields with the states of payments, unless a row has got a state.
fn lacking_states<'r>(rows: &EventRows<'r>) -> Vec<&'r ValueDefinition> {
    if rows
        .iter()
        .any(|(_, row)| row.state.iter().any(|planned| planned.state.is_some()))
    {
        return Vec::new();
    }
    let rules = rows.iter().filter_map(|(effect, _)| effect.states());
    rules
        .filter(|rule| !rule.states.paid.is_empty() && is_field(&rule.state))
        .map(|rule| &rule.state)
        .collect()
}

/// Lists the fields that the columns read, unless a column has learned something from the event.
fn lacking_fields<'r>(rows: &EventRows<'r>) -> Vec<&'r ValueDefinition> {
    let has_news = |(effect, row): &(&Effect, &PlannedRow)| {
        columns(row).any(|(value, cell)| is_news(effect, value, cell))
    };
    if rows.iter().any(has_news) {
        return Vec::new();
    }
    let all = rows.iter().flat_map(|(_, row)| columns(row));
    all.map(|(value, _)| value)
        .filter(|value| is_field(value))
        .collect()
}

fn is_news(effect: &Effect, value: &ValueDefinition, cell: &Cell) -> bool {
    match (&value.from.0[..], cell) {
        // A comparison is false for any foreign payload.
        (_, Cell::Keep | Cell::Null) | ([ValuePath::Jq(_)], Cell::Bool(false)) => false,
        ([ValuePath::Jq(_)], _) => true,
        // With `when = ["order.paid"]`, the type itself is the news.
        (
            [
                ValuePath::Field(
                    FieldRef::Event(EventField::Type) | FieldRef::Place(ValueSource::Literal(_)),
                ),
            ],
            _,
        ) => effect.when.iter().any(|types| types != "*"),
        _ => is_field(value),
    }
}

/// Returns whether a value is a part of the body. Every event has the whole body.
fn is_field(value: &ValueDefinition) -> bool {
    value.reads_body() && !pointers(value).any(|pointer| pointer.tokens().is_empty())
}

fn pointers(value: &ValueDefinition) -> impl Iterator<Item = &Pointer> {
    value.from.0.iter().filter_map(|path| match path.place()? {
        ValueSource::Body(path) => path.pointer(),
        _ => None,
    })
}

/// Returns whether the event has the object that would hold a field. If no JSON pointer names the field, that is assumed.
fn has_parent(value: &ValueDefinition, lookup: &FieldReader<'_>) -> bool {
    let parent = |pointer: &Pointer| {
        let parent = pointer.as_str().rsplit_once('/')?.0.parse().ok()?;
        lookup.view.json()?.get(&parent).ok()?
    };
    pointers(value).next().is_none() || pointers(value).any(|pointer| parent(pointer).is_some())
}

/// Returns whether a word of a type begins with one of these stems. `propertyChange` has "chang", but `credit` has no "edit".
fn has_word(event_type: &str, stems: &[&str]) -> bool {
    let (bytes, lower) = (event_type.as_bytes(), event_type.to_ascii_lowercase());
    let mut found = stems.iter().flat_map(|stem| lower.match_indices(stem));
    found.any(|(at, _)| {
        at == 0
            || !bytes[at - 1].is_ascii_alphabetic()
            || (bytes[at - 1].is_ascii_lowercase() && bytes[at].is_ascii_uppercase())
    })
}
