//! Reads the value of a column or parameter from an event.

use std::borrow::Cow;
use std::collections::HashMap;

use sekali_db::Cell;
use sekali_model::error::Failure;
use sekali_model::event::ClaimedEvent;
use sekali_model::order::Position;
use sekali_model::reason::Reason;
use sekali_verify::{Json, Path, ValueSource};
use uuid::{NoContext, Timestamp, Uuid};

use self::computed::ComputedValue;
use self::filter::FilterError;
use self::path::{ValuePath, ValuePaths};
use super::{EventField, FieldRef, ValueDefinition};
use crate::mapping::FieldReader;

pub(crate) mod column;
pub(crate) mod computed;
pub(crate) mod context;
pub(crate) mod field;
pub(crate) mod filter;
pub(crate) mod money;
pub(crate) mod parameter;
pub(crate) mod path;
pub(crate) mod samples;
pub(crate) mod shape;

/// Reads the values of one event.
#[derive(Clone, Copy)]
pub(crate) struct ValueReader<'r, 'a> {
    pub(super) event: &'r ClaimedEvent,
    pub(super) lookup: &'r FieldReader<'a>,
    /// The element of a list whose row is being read.
    pub(super) item: Option<ListElement<'r>>,
}

/// An element of a list.
#[derive(Clone, Copy)]
pub(super) struct ListElement<'r> {
    pub(super) index: usize,
    pub(super) json: &'r Json<'r>,
    /// The outputs of each filter for the whole list, by the filter's text.
    pub(super) outputs: &'r HashMap<&'r str, Vec<Option<String>>>,
}

/// What an event has at a path.
pub(super) enum FoundValue<T> {
    /// A value that is not null.
    Value(T),
    /// An explicit null.
    Null,
    /// Nothing, because the object that would contain the field is null, or the list is too short.
    Cleared,
    /// An `event:` field without a value, such as the version of an event that has none.
    /// It is null, but does not clear a column that keeps its value if a field is missing.
    Unset,
    /// The event does not have the field.
    Missing,
}

/// Why a value cannot be read. In a message, it follows the name of the column.
pub(super) struct ValueProblem {
    reason: Reason,
    detail: ValueProblemDetail,
}

enum ValueProblemDetail {
    /// The reason's sentence needs no addition.
    None,
    /// The text has a character that no database accepts.
    Unstorable,
    Text(String),
}

impl From<Reason> for ValueProblem {
    fn from(reason: Reason) -> Self {
        Self {
            reason,
            detail: ValueProblemDetail::None,
        }
    }
}

impl From<FilterError> for ValueProblem {
    fn from(error: FilterError) -> Self {
        let reason = match error {
            FilterError::Failed(_) => Reason::FieldInvalid,
            FilterError::Unfinished(_) => Reason::EffectTimeout,
        };
        Self {
            reason,
            detail: ValueProblemDetail::Text(error.to_string()),
        }
    }
}

impl ValueProblem {
    pub(super) fn invalid(detail: String) -> Self {
        Self {
            reason: Reason::FieldInvalid,
            detail: ValueProblemDetail::Text(detail),
        }
    }

    /// Converts the problem into the failure of its event.
    /// `subject` says what was read, such as `column email`.
    pub(crate) fn of(self, subject: &str, paths: &ValuePaths) -> Failure {
        let Self { reason, detail } = self;
        Failure {
            reason,
            message: match (detail, reason) {
                (ValueProblemDetail::Unstorable, _) => format!(
                    "{subject}: the text at {paths} has a NUL or half of a surrogate pair, which cannot be stored"
                ),
                (ValueProblemDetail::Text(detail), _) => format!("{subject}: {detail}"),
                (ValueProblemDetail::None, Reason::FieldMissing) => {
                    format!("{subject}: the event has no value at {paths}")
                }
                (ValueProblemDetail::None, _) => {
                    format!("{subject}: {} (read from {paths})", reason.sentence())
                }
            },
            is_permanent: reason != Reason::EffectTimeout,
            retry_after: None,
        }
    }
}

/// Turns what a path selects into the caller's type.
pub(super) trait ValueConverter<T>: Copy {
    /// Converts a JSON value that is not null.
    fn json(self, json: &Json<'_>) -> Result<T, ValueProblem>;
    /// Converts a value that does not come from JSON, such as a header.
    fn cell(self, cell: Cell) -> Result<T, ValueProblem>;
}

/// Converts values to cells, and refuses text that no database can store.
#[derive(Clone, Copy)]
pub(super) struct AsCell;

impl ValueConverter<Cell> for AsCell {
    fn json(self, json: &Json<'_>) -> Result<Cell, ValueProblem> {
        Cell::from_json(json).ok_or(ValueProblem {
            reason: Reason::FieldInvalid,
            detail: ValueProblemDetail::Unstorable,
        })
    }

    fn cell(self, cell: Cell) -> Result<Cell, ValueProblem> {
        match cell {
            Cell::Raw(text) if text.contains('\0') => Err(ValueProblem {
                reason: Reason::FieldInvalid,
                detail: ValueProblemDetail::Unstorable,
            }),
            cell => Ok(cell),
        }
    }
}

/// Converts JSON values to their JSON text, so that a string keeps its quotes.
#[derive(Clone, Copy)]
pub(super) struct AsJson;

impl ValueConverter<Cell> for AsJson {
    fn json(self, json: &Json<'_>) -> Result<Cell, ValueProblem> {
        AsCell.json(json).map(|_| Cell::Text(json.to_string()))
    }

    fn cell(self, cell: Cell) -> Result<Cell, ValueProblem> {
        Ok(cell)
    }
}

impl<'r, 'a> ValueReader<'r, 'a> {
    pub(super) fn new(event: &'r ClaimedEvent, lookup: &'r FieldReader<'a>) -> Self {
        Self {
            event,
            lookup,
            item: None,
        }
    }

    /// Reads a column's value. Returns [`Cell::Keep`] if `keep_if_missing` is set and the event
    /// omits an optional value.
    pub(super) fn column(
        &self,
        name: &str,
        value: &ValueDefinition,
        keep_if_missing: bool,
    ) -> Result<Cell, Failure> {
        self.value(value, AsCell, keep_if_missing)
            .map_err(|problem| problem.of(&format!("column {name}"), &value.from))
    }

    /// Reads the value of one of the effect's settings, such as `states.state`.
    pub(super) fn setting(&self, name: &str, value: &ValueDefinition) -> Result<Cell, Failure> {
        self.value(value, AsCell, false)
            .map_err(|problem| problem.of(name, &value.from))
    }

    /// Reads a value, and converts it from minor units if it has `minor_units`.
    pub(super) fn value(
        &self,
        value: &ValueDefinition,
        converter: impl ValueConverter<Cell>,
        keep_if_missing: bool,
    ) -> Result<Cell, ValueProblem> {
        let cell = match self.first(&value.from, converter)? {
            FoundValue::Value(cell) => cell,
            FoundValue::Null if keep_if_missing && self.lacks_input(value) => {
                return Ok(Cell::Keep);
            }
            FoundValue::Null => return Ok(Cell::Null),
            FoundValue::Cleared | FoundValue::Missing if !value.optional => {
                return Err(Reason::FieldMissing.into());
            }
            FoundValue::Unset | FoundValue::Missing if keep_if_missing => return Ok(Cell::Keep),
            FoundValue::Cleared | FoundValue::Unset | FoundValue::Missing => return Ok(Cell::Null),
        };

        let Some(paths) = &value.minor_units else {
            return Ok(cell);
        };
        let FoundValue::Value(currency) = self.first(paths, AsCell)? else {
            // A balance of zero may have no currency yet.
            if cell == Cell::Int(0) {
                return Ok(cell);
            }
            return Err(ValueProblem {
                reason: Reason::FieldMissing,
                detail: ValueProblemDetail::Text(format!(
                    "the event has no currency at {paths} for the amount {cell}"
                )),
            });
        };
        money::to_main_units(&cell, &currency, self.lookup.currency_exponents)
            .map_err(ValueProblem::invalid)
    }

    /// Reads the first path that has a value.
    ///
    /// If none has, it returns the most definite finding of any path, in this order: `Null`,
    /// `Unset`, `Cleared`, `Missing`.
    pub(super) fn first<T>(
        &self,
        paths: &ValuePaths,
        converter: impl ValueConverter<T>,
    ) -> Result<FoundValue<T>, ValueProblem> {
        let mut best = FoundValue::Missing;
        for path in &paths.0 {
            match (self.at(path, converter)?, &best) {
                (found @ FoundValue::Value(_), _) => return Ok(found),
                (found @ FoundValue::Null, _)
                | (found @ FoundValue::Unset, FoundValue::Cleared | FoundValue::Missing)
                | (found @ FoundValue::Cleared, FoundValue::Missing) => best = found,
                _ => {}
            }
        }
        Ok(best)
    }

    fn at<T>(
        &self,
        path: &ValuePath,
        converter: impl ValueConverter<T>,
    ) -> Result<FoundValue<T>, ValueProblem> {
        let cell = match (path, self.item) {
            (ValuePath::Field(FieldRef::Place(place)), _) => {
                return self.at_place(place, converter);
            }
            (ValuePath::Field(FieldRef::Event(EventField::Id)), _)
                if self.lookup.may_have_replacements =>
            {
                Cell::Text(self.event.id_for_effects().to_owned())
            }
            (ValuePath::Field(FieldRef::Event(field)), _) => event_field(self.event, *field),
            (ValuePath::Item(path), Some(item)) => return in_document(item.json, path, converter),
            (ValuePath::ItemIndex, Some(item)) => {
                Cell::Int(item.index.try_into().unwrap_or(i64::MAX))
            }
            (ValuePath::Item(_) | ValuePath::ItemIndex, None) => return Ok(FoundValue::Missing),
            (ValuePath::RandomUuid, _) => Cell::Text(Uuid::new_v4().to_string()),
            (ValuePath::TimeUuid, _) => Cell::Text(time_uuid(self.event.received_at)),
            (ValuePath::Jq(computed), _) => return self.computed(computed, converter),
        };

        if cell == Cell::Null {
            Ok(FoundValue::Unset)
        } else {
            converter.cell(cell).map(FoundValue::Value)
        }
    }

    fn at_place<T>(
        &self,
        place: &ValueSource,
        converter: impl ValueConverter<T>,
    ) -> Result<FoundValue<T>, ValueProblem> {
        let view = &self.lookup.view;
        if let (ValueSource::Body(path), Some(document)) = (place, view.json()) {
            return in_document(document, path, converter);
        }

        // Headers that the source does not keep, and fields outside of a batch element, are stored
        // in the event's context.
        let context = self
            .event
            .context
            .as_ref()
            .and_then(|text| Json::parse(text.as_bytes()).ok());
        match context
            .as_ref()
            .and_then(|context| context::find(context, place))
        {
            Some(None) => {
                return Err(ValueProblem::invalid(format!(
                    "the value at {place} is longer than {} KiB",
                    context::MAX_VALUE_BYTES >> 10
                )));
            }
            Some(Some(json)) if matches!(place, ValueSource::Above(..)) => {
                return found(json, converter);
            }
            Some(Some(text)) => {
                return converter
                    .cell(Cell::Raw(text.as_str().unwrap_or_default().to_owned()))
                    .map(FoundValue::Value);
            }
            None => {}
        }

        if let Some(json) = view.json_at(place).map_err(|_| Reason::DuplicateKey)? {
            return found(json, converter);
        }
        match self.lookup.scalar_at(place)? {
            Some(scalar) => converter
                .cell(Cell::Raw(scalar.as_text().to_owned()))
                .map(FoundValue::Value),
            None => Ok(FoundValue::Missing),
        }
    }

    fn computed<T>(
        &self,
        computed: &ComputedValue,
        converter: impl ValueConverter<T>,
    ) -> Result<FoundValue<T>, ValueProblem> {
        // For a list, the filter has already run for all elements.
        let known = self.item.and_then(|item| {
            let index = if computed.reads_item() { item.index } else { 0 };
            item.outputs.get(computed.text())?.get(index).cloned()
        });
        let output = match known {
            Some(output) => output,
            None => computed.run(&self.document(), None)?.pop().flatten(),
        };
        let item = self.item.map(|item| item.json);
        match output.as_ref().map(|text| Json::parse(text.as_bytes())) {
            Some(Ok(Json::Null)) if computed.reads_absent_field(&self.document(), item) => {
                Ok(FoundValue::Missing)
            }
            Some(Ok(json)) => found(&json, converter),
            Some(Err(_)) => Err(Reason::FieldInvalid.into()),
            None => Ok(FoundValue::Missing),
        }
    }

    /// Returns what a filter sees: the inner message if there is one, and otherwise the event's
    /// document.
    pub(super) fn document(&self) -> Cow<'a, [u8]> {
        match self.lookup.view.inner() {
            Some(inner) => inner.to_string().into_bytes().into(),
            None => self.lookup.view.document().into(),
        }
    }
}

pub(super) fn in_document<T>(
    document: &Json<'_>,
    path: &Path,
    converter: impl ValueConverter<T>,
) -> Result<FoundValue<T>, ValueProblem> {
    match path.find(document).map_err(|_| Reason::DuplicateKey)? {
        Some((_, json)) => found(json, converter),
        None if path
            .pointer()
            .is_some_and(|pointer| pointer.is_cleared_in(document)) =>
        {
            Ok(FoundValue::Cleared)
        }
        None => Ok(FoundValue::Missing),
    }
}

fn found<T>(
    json: &Json<'_>,
    converter: impl ValueConverter<T>,
) -> Result<FoundValue<T>, ValueProblem> {
    match json {
        Json::Null => Ok(FoundValue::Null),
        json => converter.json(json).map(FoundValue::Value),
    }
}

impl ValueDefinition {
    pub(super) fn is_computed(&self) -> bool {
        matches!(self.from.0[..], [ValuePath::Jq(_)])
    }

    pub(super) fn reads_body(&self) -> bool {
        use ValueSource::{Body, Form, Inner, Key, Xml};
        let mut places = self.from.0.iter().filter_map(ValuePath::place);
        places.any(|place| matches!(place, Body(_) | Form(_) | Inner(_) | Key(_) | Xml(_)))
    }

    /// Returns whether the event has the field or one of its fallbacks.
    /// A null or an unusable value counts.
    pub fn is_present(&self, event: &ClaimedEvent, lookup: &FieldReader<'_>) -> bool {
        !matches!(
            ValueReader::new(event, lookup).first(&self.from, AsCell),
            Ok(FoundValue::Missing)
        )
    }
}

/// Collects values. If several cannot be read, the failure names them all, so that the user can fix
/// them at once.
pub(super) fn read_all(
    values: impl Iterator<Item = Result<Cell, Failure>>,
) -> Result<Vec<Cell>, Failure> {
    // The extra cell is for the version, which a row effect may append.
    let mut cells = Vec::with_capacity(values.size_hint().0 + 1);
    let mut failed: Option<Failure> = None;
    for value in values {
        match (value, &mut failed) {
            (Ok(cell), _) => cells.push(cell),
            // A filter did not finish. Stop here, because each further filter could take just as
            // long.
            (Err(failure), _) if !failure.is_permanent => return Err(failure),
            (Err(failure), None) => failed = Some(failure),
            (Err(failure), Some(first)) => first.message.extend(["; ", &failure.message]),
        }
    }
    failed.map_or(Ok(cells), Err)
}

fn time_uuid(at_ms: i64) -> String {
    let ms = at_ms.unsigned_abs();
    let nanoseconds = u32::try_from(ms % 1000 * 1_000_000).unwrap_or(0);
    Uuid::new_v7(Timestamp::from_unix(NoContext, ms / 1000, nanoseconds)).to_string()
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
        EventField::OccurredAt if is_undated(position) => {
            event_field(event, EventField::ReceivedAt)
        }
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

/// Returns whether an imported object came without a time.
///
/// Such an object is ordered as if it were from the first day of 1970.
/// That time must not be written to a column.
fn is_undated(position: &Position) -> bool {
    const DAY_NS: i64 = 86_400_000_000_000;
    position.is_import()
        && position
            .occurred_at
            .is_some_and(|at| (0..DAY_NS).contains(&at))
}
