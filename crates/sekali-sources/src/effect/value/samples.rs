//! Sample values for a column, known before any event arrives.
//! `check` compares them with the column's type.

use sekali_db::{Cell, ExpectedValue};
use sekali_verify::{FieldKind, Payloads, ValueSource};

use crate::effect::{EventField, FieldRef, ValueDefinition, ValuePath};

const TIME: &str = "2026-01-02T03:04:05Z";
const UUID: &str = "0000000a-0000-4000-8000-00000000000b";

/// Returns a sample of each kind of value that the column may get, or none if any of its sources
/// has an unknown type.
pub(crate) fn samples(column: &ValueDefinition, payloads: Option<&Payloads>) -> Vec<ExpectedValue> {
    if column.lookup.is_some() {
        return Vec::new();
    }
    if column.minor_units.is_some() {
        return vec![ExpectedValue::Like(Cell::Raw("0.01".into()))];
    }

    let by_source: Vec<_> = column
        .from
        .0
        .iter()
        .map(|path| match path {
            ValuePath::Field(source) => source_samples(source, payloads),
            ValuePath::ItemIndex => vec![ExpectedValue::Like(Cell::Int(0))],
            ValuePath::RandomUuid | ValuePath::TimeUuid => {
                vec![ExpectedValue::Constant(Cell::Text(UUID.into()))]
            }
            ValuePath::Item(_) | ValuePath::Jq(_) => Vec::new(),
        })
        .collect();
    let mut samples = if by_source.iter().any(Vec::is_empty) {
        Vec::new()
    } else {
        by_source.concat()
    };

    if payloads.is_some_and(|payloads| {
        column
            .from
            .0
            .iter()
            .any(|path| is_in_minor_units(path, payloads))
    }) {
        samples.push(ExpectedValue::MinorUnits);
    }
    samples
}

fn is_in_minor_units(path: &ValuePath, payloads: &Payloads) -> bool {
    let text = path.to_string();
    let mut steps = text.rsplit('/');
    let is_amount = steps
        .next()
        .is_some_and(|name| payloads.minor_units.iter().any(|amount| amount == name));
    // In these free-form fields the merchant chooses the units, so the preset cannot know them.
    is_amount
        && !steps.any(|step| ["metadata", "meta_data", "custom_data", "notes"].contains(&step))
}

fn source_samples(source: &FieldRef, payloads: Option<&Payloads>) -> Vec<ExpectedValue> {
    let name = source.to_string();
    let cells = match source {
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
        FieldRef::Place(_) if name.is_empty() => field_samples(&name, FieldKind::Json),
        FieldRef::Place(_) => payloads
            .iter()
            .flat_map(|payloads| payloads.objects.values())
            .filter_map(|object| {
                object
                    .fields()
                    .find(|(field, _)| name.strip_prefix(&object.at) == Some(field))
            })
            .flat_map(|(field, kind)| field_samples(field, kind))
            .collect(),
    };
    cells.into_iter().map(ExpectedValue::Like).collect()
}

fn field_samples(name: &str, kind: FieldKind) -> Vec<Cell> {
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
