//! Detects a *mismatch*: an event that lacks the fields that its upserts and updates read, although
//! none of them fails.
//!
//! That usually means that the payload has another form than the effect expects. But a partial
//! update lacks fields too, so the words in the event's type decide between the two. No jq filter
//! runs here.

use sekali_db::Cell;
use sekali_model::event::ClaimedEvent;
use sekali_model::reason::Detail;
use sekali_verify::{Pointer, ValueSource};

use super::{Effect, EventField, FieldRef, PlannedRow, StateRule, ValueDefinition, ValuePath};
use crate::mapping::FieldReader;

/// An event with one of these words in its type may have only the fields that changed.
const PARTIAL: [&str; 5] = ["updat", "chang", "edit", "patch", "modif"];
/// An event with one of these words in its type may have nothing but an id.
const BARE: [&str; 7] = [
    "delet", "remov", "destroy", "archiv", "redact", "ping", "test",
];

/// The rows that one event writes, each with its effect.
type EventRows<'r> = [(&'r Effect, &'r PlannedRow)];

/// Returns whether the planned values alone show that the event matches, so that its body need not
/// be read again.
pub fn clearly_matches(rows: &EventRows<'_>) -> bool {
    let deletes = rows
        .iter()
        .any(|(_, row)| row.effect.write.kind().deletes());
    deletes
        || (!lacks_time(rows) && lacking_states(rows).is_empty() && lacking_fields(rows).is_empty())
}

/// Returns what the event lacks, if anything.
/// If the source has no event types (`has_types`), any event may be a partial update.
pub fn row_mismatch(
    rows: &EventRows<'_>,
    event: &ClaimedEvent,
    lookup: &FieldReader<'_>,
    has_types: bool,
) -> Option<Detail> {
    let may_be_partial = !has_types || has_word(&event.event_type, &PARTIAL);
    let is_missing = |value: &ValueDefinition| {
        // A partial update may omit a field, but it still has the object that would contain the
        // field.
        !(value.is_present(event, lookup) || (may_be_partial && has_parent(value, lookup)))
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
pub fn payment_fields(effects: &[Effect]) -> Vec<&ValueDefinition> {
    let rules = effects.iter().filter_map(Effect::states);
    rules
        .filter(|rule| !rule.states.paid.is_empty())
        .flat_map(StateRule::values)
        .filter(|value| is_field(value))
        .collect()
}

/// Lists the columns that follow the order of events, with their planned values.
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

/// Lists the fields that should have had a payment's state.
/// The list is empty if any row got a state.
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

/// Lists the fields that the columns read.
/// The list is empty if any column got information from the event.
fn lacking_fields<'r>(rows: &EventRows<'r>) -> Vec<&'r ValueDefinition> {
    let has_information = |(effect, row): &(&Effect, &PlannedRow)| {
        columns(row).any(|(value, cell)| is_informative(effect, value, cell))
    };
    if rows.iter().any(has_information) {
        return Vec::new();
    }
    let all = rows.iter().flat_map(|(_, row)| columns(row));
    all.map(|(value, _)| value)
        .filter(|value| is_field(value))
        .collect()
}

/// Returns whether a planned value shows that the event is one that the effect was written for.
fn is_informative(effect: &Effect, value: &ValueDefinition, cell: &Cell) -> bool {
    match (&value.from.0[..], cell) {
        // `false` from a filter shows nothing, because a comparison is also false if the payload
        // lacks the field.
        (_, Cell::Keep | Cell::Null) | ([ValuePath::Jq(_)], Cell::Bool(false)) => false,
        ([ValuePath::Jq(_)], _) => true,
        // With `when = ["order.paid"]`, the event's type is the information, even if the column
        // only gets a literal.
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

/// Returns whether a value is a part of the body.
/// The whole body does not count, because every event has it.
fn is_field(value: &ValueDefinition) -> bool {
    value.reads_body() && !pointers(value).any(|pointer| pointer.tokens().is_empty())
}

fn pointers(value: &ValueDefinition) -> impl Iterator<Item = &Pointer> {
    value.from.0.iter().filter_map(|path| match path.place()? {
        ValueSource::Body(path) => path.pointer(),
        _ => None,
    })
}

/// Returns whether the event has the object that would contain a field.
/// Assumes so if the field's path is no JSON pointer.
fn has_parent(value: &ValueDefinition, lookup: &FieldReader<'_>) -> bool {
    let parent = |pointer: &Pointer| {
        let parent = pointer.as_str().rsplit_once('/')?.0.parse().ok()?;
        lookup.view.json()?.get(&parent).ok()?
    };
    pointers(value).next().is_none() || pointers(value).any(|pointer| parent(pointer).is_some())
}

/// Returns whether a word of a type begins with one of these stems.
/// `propertyChange` has "chang", but `credit` has no "edit".
fn has_word(event_type: &str, stems: &[&str]) -> bool {
    let (bytes, lower) = (event_type.as_bytes(), event_type.to_ascii_lowercase());
    let mut found = stems.iter().flat_map(|stem| lower.match_indices(stem));
    found.any(|(at, _)| {
        at == 0
            || !bytes[at - 1].is_ascii_alphabetic()
            || (bytes[at - 1].is_ascii_lowercase() && bytes[at].is_ascii_uppercase())
    })
}
