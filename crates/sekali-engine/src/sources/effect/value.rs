//! Reads the value of a column or parameter from the payload, a header or an event field.

use sekali_db::{Cell, ParameterKind};
use sekali_model::error::Failure;
use sekali_model::event::ClaimedEvent;
use sekali_model::reason::Reason;
use sekali_verify::{Json, ValueSource};

use super::{EventField, FieldRef, ParameterDefinition, ValueDefinition};
use crate::sources::mapping::Lookup;

/// Converts a cell to a parameter's type.
fn typed(cell: Cell, kind: ParameterKind, time_offset: Option<&str>) -> Result<Cell, Reason> {
    if cell == Cell::Null {
        return Ok(cell);
    }
    let typed = match (kind, cell) {
        (ParameterKind::Text | ParameterKind::Json, cell) => cell.into_text().map(Cell::Text),
        (ParameterKind::Integer, Cell::Text(text) | Cell::Raw(text)) => {
            text.parse().ok().map(Cell::Int)
        }
        (ParameterKind::Integer, Cell::Int(value)) => Some(Cell::Int(value)),
        (ParameterKind::Decimal, cell) => cell
            .into_text()
            .filter(|text| is_decimal(text))
            .map(Cell::Text),
        (ParameterKind::Boolean, cell) => match cell.into_text().as_deref() {
            Some("true" | "1") => Some(Cell::Int(1)),
            Some("false" | "0") => Some(Cell::Int(0)),
            _ => None,
        },
        (ParameterKind::Timestamp, cell) => time(&cell, time_offset).map(Cell::Text),
        (ParameterKind::Integer, _) => None,
    };
    typed.ok_or(Reason::FieldInvalid)
}

/// Returns whether the text is a number without an exponent.
fn is_decimal(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let (whole, part) = digits.split_once('.').unwrap_or((digits, "0"));
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number(whole) && is_number(part)
}

/// Formats a time in UTC with six fractional digits, so that it also sorts correctly as text.
fn time(cell: &Cell, offset: Option<&str>) -> Option<String> {
    let at: jiff::Timestamp = match cell.to_time() {
        Some(time) => format!("{}Z", time.to_utc(offset)?).parse().ok()?,
        // The rest of ISO 8601, such as `20260102T030405Z`.
        None => cell.to_text()?.parse().ok()?,
    };
    Some(at.strftime("%Y-%m-%d %H:%M:%S%.6f").to_string())
}

/// Reads a column's value from the first source that has one. A null is used only if no other source has a value.
pub(super) fn read(
    event: &ClaimedEvent,
    lookup: &Lookup<'_>,
    name: &str,
    column: &ValueDefinition,
) -> Result<Cell, Failure> {
    read_as(event, lookup, column, cell).map_err(|reason| failure(reason, "column", name, column))
}

/// Reads a parameter's value and converts it to the declared type.
pub(super) fn read_parameter(
    event: &ClaimedEvent,
    lookup: &Lookup<'_>,
    name: &str,
    parameter: &ParameterDefinition,
) -> Result<Cell, Failure> {
    let kind = parameter.kind;
    let take = |json: &Json<'_>| match (kind, json) {
        (_, Json::Null) => Ok(Cell::Null),
        (ParameterKind::Json, json) => cell(json).map(|_| Cell::Text(json.to_string())),
        (_, json) => cell(json),
    };
    let found = read_as(event, lookup, &parameter.value, take)
        .map_err(|reason| failure(reason, "parameter", name, &parameter.value))?;
    // Empty text becomes null only for optional parameters, since null would turn `balance + :amount` into null.
    if parameter.value.optional
        && !matches!(kind, ParameterKind::Text | ParameterKind::Json)
        && found.to_text().is_some_and(|text| text.is_empty())
    {
        return Ok(Cell::Null);
    }
    typed(found, kind, lookup.times.offset.as_deref()).map_err(|reason| Failure {
        message: format!("parameter {name}: the value is not a valid {}", kind.name()),
        ..failure(reason, "parameter", name, &parameter.value)
    })
}

fn read_as(
    event: &ClaimedEvent,
    lookup: &Lookup<'_>,
    column: &ValueDefinition,
    take: impl Fn(&Json<'_>) -> Result<Cell, Reason>,
) -> Result<Cell, Reason> {
    let mut found = column.optional.then_some(Cell::Null);
    for source in &column.from.0 {
        match read_source(event, lookup, source, &take)? {
            Some(Cell::Null) => found = Some(Cell::Null),
            Some(cell) => return Ok(cell),
            None => {}
        }
    }
    found.ok_or(Reason::FieldMissing)
}

impl ValueDefinition {
    pub(super) fn reads_body(&self) -> bool {
        use ValueSource::{Body, Form, Inner, Key, Xml};
        self.from.0.iter().any(|source| {
            matches!(
                source,
                FieldRef::Place(Body(_) | Form(_) | Inner(_) | Key(_) | Xml(_))
            )
        })
    }

    /// Returns whether the event has the field or one of its fallbacks. A null or an unusable value counts.
    pub fn is_present(&self, event: &ClaimedEvent, lookup: &Lookup<'_>) -> bool {
        let is_found =
            |source: &FieldRef| read_source(event, lookup, source, |_| Ok(Cell::Null)) != Ok(None);
        self.from.0.iter().any(is_found) || is_cleared(lookup, self)
    }
}

/// Returns whether the event explicitly clears a column's value, as opposed to omitting it.
pub(super) fn is_cleared(lookup: &Lookup<'_>, column: &ValueDefinition) -> bool {
    column.from.0.iter().any(|source| {
        let FieldRef::Place(source) = source else {
            return false;
        };
        if let ValueSource::Body(path) = source
            && let Some((pointer, document)) = path.pointer().zip(lookup.view.json())
        {
            pointer.is_cleared_in(document)
        } else {
            matches!(lookup.view.json_at(source), Ok(Some(Json::Null)))
        }
    })
}

/// Returns whether the value that a column would get is text that cannot be stored.
pub(super) fn is_unwritable(lookup: &Lookup<'_>, column: &ValueDefinition) -> bool {
    let counts = |source: &FieldRef| match source {
        FieldRef::Event(_) => Some(false),
        FieldRef::Place(source) => match lookup.view.json_at(source) {
            Ok(Some(json)) if *json != Json::Null => Some(cell(json).is_err()),
            Ok(Some(_)) | Err(_) => None,
            Ok(None) => lookup.scalar_at(source).ok().flatten().map(|_| false),
        },
    };
    column.from.0.iter().find_map(counts).unwrap_or(false)
}

/// Collects values. If several cannot be read, the failure names them all, so that one correction is enough.
pub(super) fn read_all(
    values: impl Iterator<Item = Result<Cell, Failure>>,
) -> Result<Vec<Cell>, Failure> {
    let (mut cells, mut failed) = (
        Vec::with_capacity(values.size_hint().0 + 1),
        None::<Failure>,
    );
    for value in values {
        match (value, &mut failed) {
            (Ok(cell), _) => cells.push(cell),
            (Err(failure), None) => failed = Some(failure),
            (Err(failure), Some(first)) => first.message.extend(["; ", &failure.message]),
        }
    }
    failed.map_or(Ok(cells), Err)
}

/// Describes a column's value sources, for messages.
pub(super) fn describe_sources(column: &ValueDefinition) -> String {
    let names: Vec<String> = column
        .from
        .0
        .iter()
        .map(|source| match source.to_string() {
            name if name.is_empty() => "the whole body".to_owned(),
            name => name,
        })
        .collect();
    names.join(" or ")
}

fn failure(reason: Reason, what: &str, name: &str, column: &ValueDefinition) -> Failure {
    let sources = describe_sources(column);
    Failure {
        reason,
        message: match reason {
            Reason::FieldMissing => format!("{what} {name}: the event has no value at {sources}"),
            _ => format!("{what} {name}: {} (read from {sources})", reason.sentence()),
        },
        is_permanent: true,
        retry_after: None,
    }
}

fn read_source(
    event: &ClaimedEvent,
    lookup: &Lookup<'_>,
    source: &FieldRef,
    take: impl Fn(&Json<'_>) -> Result<Cell, Reason>,
) -> Result<Option<Cell>, Reason> {
    match source {
        FieldRef::Event(field) => Ok(Some(event_field(event, *field))),
        FieldRef::Place(source) => {
            let json = lookup.view.json_at(source);
            match json.map_err(|_| Reason::DuplicateKey)? {
                Some(json) => take(json).map(Some),
                None => Ok(lookup
                    .scalar_at(source)?
                    .map(|scalar| Cell::Raw(scalar.as_text().to_owned()))),
            }
        }
    }
}

fn cell(json: &Json<'_>) -> Result<Cell, Reason> {
    Cell::from_json(json).ok_or(Reason::FieldInvalid)
}

fn event_field(event: &ClaimedEvent, field: EventField) -> Cell {
    let text = |text: &str| Cell::Text(text.to_owned());
    let position = &event.position;
    match field {
        EventField::Id => text(&position.event_id),
        EventField::Type => text(&event.event_type),
        EventField::Scope => text(&event.scope),
        EventField::Source => text(&event.source),
        EventField::EntityType => text(&event.entity_type),
        EventField::EntityId => text(&event.entity_id),
        EventField::Version => position.version.map_or(Cell::Null, Cell::Int),
        EventField::OccurredAt => position
            .occurred_at
            .map_or(Cell::Null, |at| Cell::Text(instant(i128::from(at)))),
        EventField::ReceivedAt => Cell::Text(instant(i128::from(event.received_at) * 1_000_000)),
    }
}

/// Formats an instant as RFC 3339 text in UTC.
fn instant(nanoseconds: i128) -> String {
    jiff::Timestamp::from_nanosecond(nanoseconds)
        .map_or_else(|_| String::new(), |at| at.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_converted_to_their_declared_type() {
        use ParameterKind::{Boolean, Decimal, Integer, Text, Timestamp};
        let text = |text: &str| Cell::Text(text.to_owned());
        for (kind, cell, expected) in [
            (Text, Cell::Int(7), Some(text("7"))),
            (Text, Cell::Bool(true), Some(text("true"))),
            (Integer, text("150000"), Some(Cell::Int(150_000))),
            (Integer, text("1.5"), None),
            (Integer, Cell::Bool(true), None),
            (Decimal, text("19.90"), Some(text("19.90"))),
            (Decimal, Cell::Int(-3), Some(text("-3"))),
            (Decimal, text("1e3"), None),
            (Decimal, text("."), None),
            (Boolean, Cell::Bool(false), Some(Cell::Int(0))),
            (Boolean, text("yes"), None),
            (
                Timestamp,
                Cell::Int(0),
                Some(text("1970-01-01 00:00:00.000000")),
            ),
            (
                Timestamp,
                Cell::Int(1_796_083_200_123),
                Some(text("2026-12-01 00:00:00.123000")),
            ),
            (
                Timestamp,
                text("2026-12-01T07:00:00+07:00"),
                Some(text("2026-12-01 00:00:00.000000")),
            ),
            (
                Timestamp,
                text("2026-12-01 07:00:00 +0700"),
                Some(text("2026-12-01 00:00:00.000000")),
            ),
            (Timestamp, text("20260102"), None),
            (Timestamp, text("tomorrow"), None),
            (Timestamp, Cell::Null, Some(Cell::Null)),
        ] {
            assert_eq!(
                typed(cell.clone(), kind, None).ok(),
                expected,
                "{kind:?} {cell:?}"
            );
        }
    }
}
