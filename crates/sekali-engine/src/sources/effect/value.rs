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

use super::computed::Computed;
use super::filter::FilterError;
use super::path::{ValuePath, ValuePaths};
use super::{EventField, FieldRef, ValueDefinition, context, money};
use crate::sources::mapping::Lookup;

/// Reads the values of one event.
#[derive(Clone, Copy)]
pub(super) struct Reader<'r, 'a> {
    pub(super) event: &'r ClaimedEvent,
    pub(super) lookup: &'r Lookup<'a>,
    /// The element of a list whose row is being read.
    pub(super) item: Option<Item<'r>>,
}

/// An element of a list.
#[derive(Clone, Copy)]
pub(super) struct Item<'r> {
    pub(super) index: usize,
    pub(super) json: &'r Json<'r>,
    /// The outputs of each filter for the whole list, by the filter's text.
    pub(super) outputs: &'r HashMap<&'r str, Vec<Option<String>>>,
}

/// What an event has at a path.
pub(super) enum Found<T> {
    Value(T),
    Null,
    /// Nothing, because the object that would hold it is null, or its list is too short.
    Cleared,
    /// A field of the event that has no value, such as its version. It is null, but clears nothing.
    Unset,
    Missing,
}

/// Why a value cannot be read. It is worded to follow the name of its column.
pub(super) struct Problem {
    reason: Reason,
    detail: Detail,
}

enum Detail {
    /// The reason's own sentence says it all.
    None,
    /// The text has a character that no database accepts.
    Unstorable,
    Text(String),
}

impl From<Reason> for Problem {
    fn from(reason: Reason) -> Self {
        Self {
            reason,
            detail: Detail::None,
        }
    }
}

impl From<FilterError> for Problem {
    fn from(error: FilterError) -> Self {
        let reason = match error {
            FilterError::Failed(_) => Reason::FieldInvalid,
            FilterError::Unfinished(_) => Reason::EffectTimeout,
        };
        Self {
            reason,
            detail: Detail::Text(error.to_string()),
        }
    }
}

impl Problem {
    pub(super) fn invalid(detail: String) -> Self {
        Self {
            reason: Reason::FieldInvalid,
            detail: Detail::Text(detail),
        }
    }

    /// Turns it into the failure of its event. `subject` is such as `column email`.
    pub(super) fn of(self, subject: &str, paths: &ValuePaths) -> Failure {
        let Self { reason, detail } = self;
        Failure {
            reason,
            message: match (detail, reason) {
                (Detail::Unstorable, _) => format!(
                    "{subject}: the text at {paths} has a NUL or half of a surrogate pair, which cannot be stored"
                ),
                (Detail::Text(detail), _) => format!("{subject}: {detail}"),
                (Detail::None, Reason::FieldMissing) => {
                    format!("{subject}: the event has no value at {paths}")
                }
                (Detail::None, _) => {
                    format!("{subject}: {} (read from {paths})", reason.sentence())
                }
            },
            is_permanent: reason != Reason::EffectTimeout,
            retry_after: None,
        }
    }
}

/// Turns what a path selects into the caller's type.
pub(super) trait Take<T>: Copy {
    /// Takes a JSON value that is not null.
    fn json(self, json: &Json<'_>) -> Result<T, Problem>;
    /// Takes a value that does not come from JSON.
    fn cell(self, cell: Cell) -> Result<T, Problem>;
}

/// Takes values as they are.
#[derive(Clone, Copy)]
pub(super) struct AsCell;

impl Take<Cell> for AsCell {
    fn json(self, json: &Json<'_>) -> Result<Cell, Problem> {
        Cell::from_json(json).ok_or(Problem {
            reason: Reason::FieldInvalid,
            detail: Detail::Unstorable,
        })
    }

    fn cell(self, cell: Cell) -> Result<Cell, Problem> {
        match cell {
            Cell::Raw(text) if text.contains('\0') => Err(Problem {
                reason: Reason::FieldInvalid,
                detail: Detail::Unstorable,
            }),
            cell => Ok(cell),
        }
    }
}

/// Takes JSON values as their text, so that a string keeps its quotes.
#[derive(Clone, Copy)]
pub(super) struct AsJson;

impl Take<Cell> for AsJson {
    fn json(self, json: &Json<'_>) -> Result<Cell, Problem> {
        AsCell.json(json).map(|_| Cell::Text(json.to_string()))
    }

    fn cell(self, cell: Cell) -> Result<Cell, Problem> {
        Ok(cell)
    }
}

impl<'r, 'a> Reader<'r, 'a> {
    pub(super) fn new(event: &'r ClaimedEvent, lookup: &'r Lookup<'a>) -> Self {
        Self {
            event,
            lookup,
            item: None,
        }
    }

    /// Reads a column's value. It is [`Cell::Keep`] if `keeps` is set and the event omits an optional value.
    pub(super) fn column(
        &self,
        name: &str,
        value: &ValueDefinition,
        keeps: bool,
    ) -> Result<Cell, Failure> {
        self.value(value, AsCell, keeps)
            .map_err(|problem| problem.of(&format!("column {name}"), &value.from))
    }

    /// Reads the value of a key of the effect.
    pub(super) fn setting(&self, name: &str, value: &ValueDefinition) -> Result<Cell, Failure> {
        self.value(value, AsCell, false)
            .map_err(|problem| problem.of(name, &value.from))
    }

    pub(super) fn value(
        &self,
        value: &ValueDefinition,
        take: impl Take<Cell>,
        keeps: bool,
    ) -> Result<Cell, Problem> {
        let cell = match self.first(&value.from, take)? {
            Found::Value(cell) => cell,
            Found::Null if keeps && self.lacks_input(value) => return Ok(Cell::Keep),
            Found::Null => return Ok(Cell::Null),
            Found::Cleared | Found::Missing if !value.optional => {
                return Err(Reason::FieldMissing.into());
            }
            Found::Unset | Found::Missing if keeps => return Ok(Cell::Keep),
            Found::Cleared | Found::Unset | Found::Missing => return Ok(Cell::Null),
        };
        let Some(paths) = &value.minor_units else {
            return Ok(cell);
        };
        let Found::Value(currency) = self.first(paths, AsCell)? else {
            // A balance of zero may have no currency yet.
            if cell == Cell::Int(0) {
                return Ok(cell);
            }
            return Err(Problem {
                reason: Reason::FieldMissing,
                detail: Detail::Text(format!(
                    "the event has no currency at {paths} for the amount {cell}"
                )),
            });
        };
        money::to_main_units(&cell, &currency, self.lookup.currency_exponents)
            .map_err(Problem::invalid)
    }

    /// Reads the first path that has a value. A null counts only if no other path has one.
    pub(super) fn first<T>(
        &self,
        paths: &ValuePaths,
        take: impl Take<T>,
    ) -> Result<Found<T>, Problem> {
        let mut best = Found::Missing;
        for path in &paths.0 {
            match (self.at(path, take)?, &best) {
                (found @ Found::Value(_), _) => return Ok(found),
                (found @ Found::Null, _)
                | (found @ Found::Unset, Found::Cleared | Found::Missing)
                | (found @ Found::Cleared, Found::Missing) => best = found,
                _ => {}
            }
        }
        Ok(best)
    }

    fn at<T>(&self, path: &ValuePath, take: impl Take<T>) -> Result<Found<T>, Problem> {
        let cell = match (path, self.item) {
            (ValuePath::Field(FieldRef::Place(place)), _) => return self.at_place(place, take),
            (ValuePath::Field(FieldRef::Event(EventField::Id)), _)
                if self.lookup.may_have_replacements =>
            {
                Cell::Text(self.event.id_for_effects().to_owned())
            }
            (ValuePath::Field(FieldRef::Event(field)), _) => event_field(self.event, *field),
            (ValuePath::Item(path), Some(item)) => return in_document(item.json, path, take),
            (ValuePath::ItemIndex, Some(item)) => {
                Cell::Int(item.index.try_into().unwrap_or(i64::MAX))
            }
            (ValuePath::Item(_) | ValuePath::ItemIndex, None) => return Ok(Found::Missing),
            (ValuePath::RandomUuid, _) => Cell::Text(Uuid::new_v4().to_string()),
            (ValuePath::TimeUuid, _) => Cell::Text(time_uuid(self.event.received_at)),
            (ValuePath::Jq(computed), _) => return self.computed(computed, take),
        };
        if cell == Cell::Null {
            Ok(Found::Unset)
        } else {
            take.cell(cell).map(Found::Value)
        }
    }

    fn at_place<T>(&self, place: &ValueSource, take: impl Take<T>) -> Result<Found<T>, Problem> {
        let view = &self.lookup.view;
        if let (ValueSource::Body(path), Some(document)) = (place, view.json()) {
            return in_document(document, path, take);
        }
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
                return Err(Problem::invalid(format!(
                    "the value at {place} is longer than {} KiB",
                    context::MAX_VALUE_BYTES >> 10
                )));
            }
            Some(Some(json)) if matches!(place, ValueSource::Above(..)) => {
                return found(json, take);
            }
            Some(Some(text)) => {
                return take
                    .cell(Cell::Raw(text.as_str().unwrap_or_default().to_owned()))
                    .map(Found::Value);
            }
            None => {}
        }
        if let Some(json) = view.json_at(place).map_err(|_| Reason::DuplicateKey)? {
            return found(json, take);
        }
        match self.lookup.scalar_at(place)? {
            Some(scalar) => take
                .cell(Cell::Raw(scalar.as_text().to_owned()))
                .map(Found::Value),
            None => Ok(Found::Missing),
        }
    }

    fn computed<T>(&self, computed: &Computed, take: impl Take<T>) -> Result<Found<T>, Problem> {
        let known = self.item.and_then(|item| {
            let index = if computed.reads_item() { item.index } else { 0 };
            item.outputs.get(computed.text())?.get(index).cloned()
        });
        let output = match known {
            Some(output) => output,
            None => computed.run(&self.document(), None)?.pop().flatten(),
        };
        match output.as_ref().map(|text| Json::parse(text.as_bytes())) {
            Some(Ok(json)) => found(&json, take),
            Some(Err(_)) => Err(Reason::FieldInvalid.into()),
            None => Ok(Found::Missing),
        }
    }

    /// Returns what a filter sees: the inner message if there is one, and otherwise the event's document.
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
    take: impl Take<T>,
) -> Result<Found<T>, Problem> {
    match path.find(document).map_err(|_| Reason::DuplicateKey)? {
        Some((_, json)) => found(json, take),
        None if path
            .pointer()
            .is_some_and(|pointer| pointer.is_cleared_in(document)) =>
        {
            Ok(Found::Cleared)
        }
        None => Ok(Found::Missing),
    }
}

fn found<T>(json: &Json<'_>, take: impl Take<T>) -> Result<Found<T>, Problem> {
    match json {
        Json::Null => Ok(Found::Null),
        json => take.json(json).map(Found::Value),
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

    /// Returns whether the event has the field or one of its fallbacks. A null or an unusable value counts.
    pub fn is_present(&self, event: &ClaimedEvent, lookup: &Lookup<'_>) -> bool {
        !matches!(
            Reader::new(event, lookup).first(&self.from, AsCell),
            Ok(Found::Missing)
        )
    }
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
            // Further filters would each take as long.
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

/// Returns whether an object came without a time. It is placed on the first day of 1970, which no column should get.
fn is_undated(position: &Position) -> bool {
    const DAY_NS: i64 = 86_400_000_000_000;
    position.is_import()
        && position
            .occurred_at
            .is_some_and(|at| (0..DAY_NS).contains(&at))
}
