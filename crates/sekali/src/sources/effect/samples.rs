//! What is known about a column's values before any event arrives. `check` compares it with the column's type.

use sekali_verify::{FieldKind, Payloads, ValueSource};

use super::{ColumnConfig, EventField, FieldRef};
use crate::db::{Cell, ExpectedValue};

const TIME: &str = "2026-01-02T03:04:05Z";

/// Returns a sample of each kind of value that the column may get, or none if one of its places may hold anything.
pub(super) fn samples(column: &ColumnConfig, payloads: Option<&Payloads>) -> Vec<ExpectedValue> {
    let by_place: Vec<_> = column
        .from
        .0
        .iter()
        .map(|place| of_place(place, payloads))
        .collect();
    if by_place.iter().any(Vec::is_empty) {
        Vec::new()
    } else {
        by_place.concat()
    }
}

fn of_place(place: &FieldRef, payloads: Option<&Payloads>) -> Vec<ExpectedValue> {
    let name = place.to_string();
    let cells = match place {
        FieldRef::Place(ValueSource::Literal(text)) => {
            return vec![ExpectedValue::Constant(Cell::Raw(text.clone()))];
        }
        FieldRef::Event(EventField::OccurredAt | EventField::ReceivedAt) => {
            vec![Cell::Text(TIME.into())]
        }
        FieldRef::Event(EventField::Version) => vec![Cell::Int(0)],
        FieldRef::Event(EventField::Type | EventField::EntityType | EventField::Source) => {
            vec![Cell::Text("word".into())]
        }
        FieldRef::Event(_) => Vec::new(),
        FieldRef::Place(_) if name.is_empty() => of_field(&name, FieldKind::Json),
        FieldRef::Place(_) => payloads
            .iter()
            .flat_map(|payloads| payloads.objects.values())
            .filter_map(|object| {
                object
                    .fields()
                    .find(|(field, _)| name.strip_prefix(&object.at) == Some(field))
            })
            .flat_map(|(field, kind)| of_field(field, kind))
            .collect(),
    };
    cells.into_iter().map(ExpectedValue::Like).collect()
}

fn of_field(name: &str, kind: FieldKind) -> Vec<Cell> {
    const WORDS: [&str; 6] = ["email", "name", "title", "description", "url", "currency"];
    match kind {
        FieldKind::Integer | FieldKind::Decimal => vec![Cell::Int(0)],
        FieldKind::Boolean => vec![Cell::Bool(true)],
        FieldKind::Time => vec![Cell::Text(TIME.into()), Cell::Int(1_767_323_045)],
        FieldKind::Json => vec![Cell::Raw("[]".into())],
        _ if WORDS.iter().any(|word| name.ends_with(word)) => vec![Cell::Text("word".into())],
        // Other text may be a number or a UUID.
        _ => vec![Cell::Text("0".into()), Cell::Text("0".repeat(32))],
    }
}
