//! Inspects what an effect finds in one event, without running the effect.
//! `sekali test` and `sekali init` use this.

use sekali_db::Cell;
use sekali_model::event::ClaimedEvent;
use sekali_model::order::EffectOrder;
use sekali_model::pattern::matches_pattern;
use sekali_order::RowChange;
use sekali_verify::Json;

use super::check::spelling::paths_in_filter;
use super::value::{AsJson, FoundValue, ValueReader, in_document};
use super::{
    Effect, EffectDefinition, EffectPlan, EventField, FieldRef, ValueDefinition, ValuePath,
};
use crate::mapping::FieldReader;

/// What an effect finds in an event of one of its types.
#[derive(Clone, Debug)]
pub struct EffectValues {
    /// Whether the effect's condition holds. True if it has none.
    pub is_taken: bool,
    /// The paths of each value in the body, and whether the event has that value.
    pub values: Vec<(String, bool)>,
    /// The rows that the effect updates or looks up.
    pub needed_rows: Vec<NeededRow>,
}

/// A row that has to exist before an event can be applied.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NeededRow {
    /// Its table.
    pub table: String,
    /// The columns that name it, with their values.
    pub key: Vec<(String, String)>,
}

impl Effect {
    pub(crate) fn inspect(&self, event: &ClaimedEvent, lookup: &FieldReader<'_>) -> EffectValues {
        let reader = ValueReader::new(event, lookup);
        let list = self
            .list()
            .and_then(|list| match reader.first(&list.from().from, AsJson) {
                Ok(FoundValue::Value(cell)) => cell.into_text(),
                _ => None,
            });
        let elements = match list.as_ref().map(|text| Json::parse(text.as_bytes())) {
            Some(Ok(Json::Array(elements))) => elements,
            _ => Vec::new(),
        };

        let search = |value: &ValueDefinition| {
            Some((value.from.to_string(), is_found(value, &reader, &elements)?))
        };
        EffectValues {
            // If the condition fails, the event becomes a dead letter.
            // That is reported elsewhere, so it does not count as skipped.
            is_taken: self.matches_condition(&lookup.view).unwrap_or(true),
            values: self
                .configured_values()
                .into_iter()
                .filter_map(search)
                .collect(),
            needed_rows: self.needed_rows(event, lookup),
        }
    }

    fn needed_rows(&self, event: &ClaimedEvent, lookup: &FieldReader<'_>) -> Vec<NeededRow> {
        let (row, written) = match self.plan(event, lookup) {
            Ok(EffectPlan::Row(planned)) => (planned.effect, vec![planned.cells]),
            Ok(EffectPlan::List(planned)) => (planned.effect.row().clone(), planned.rows),
            _ => return Vec::new(),
        };

        let named =
            |(name, cell): (&str, &Cell)| Some((name.to_owned(), cell.clone().into_text()?));
        let mut needed = Vec::new();
        for cells in &written {
            if row.change() == RowChange::Update {
                needed.push(NeededRow {
                    table: row.key.table().to_owned(),
                    key: row.names().zip(row.key(cells)).filter_map(named).collect(),
                });
            }
            needed.extend(row.lookups.iter().zip(cells).filter_map(|(lookup, cell)| {
                let lookup = lookup.as_ref()?;
                Some(NeededRow {
                    table: lookup.table().to_owned(),
                    key: vec![named((lookup.by(), cell))?],
                })
            }));
        }
        needed
    }

    /// Returns whether the effect writes the newest state of something, so that running it again
    /// changes nothing.
    pub fn mirrors_state(&self) -> bool {
        let only_sets = self.statements().is_some_and(|statements| {
            !statements.has_adding_merge()
                && !statements.changes().any(|change| change.adds_to_a_column)
        });
        self.is_ordered() && (self.any_row().is_some() || only_sets)
    }

    /// Returns whether the effect may write something other than the object's state to a column:
    /// the event's time, its source, or a UUID.
    pub fn gives_circumstance(&self, column: &str) -> bool {
        let varies = |path: &ValuePath| {
            path.is_random()
                || matches!(
                    path,
                    ValuePath::Field(FieldRef::Event(
                        EventField::OccurredAt | EventField::ReceivedAt | EventField::Source
                    ))
                )
        };
        match self.any_row() {
            Some(row) => row.columns.iter().any(|(name, definition)| {
                name.eq_ignore_ascii_case(column) && definition.value.paths().any(varies)
            }),
            None => self.paths().into_iter().any(varies),
        }
    }

    /// Lists the columns whose stored value can stop the effect's write.
    pub fn guarding_columns(&self) -> impl Iterator<Item = &String> {
        let version = self
            .row()
            .and_then(|row| row.write.columns().version.as_ref());
        self.states()
            .into_iter()
            .flat_map(|rule| &rule.guarded_columns)
            .chain(version)
    }

    /// Returns whether a value is one of the sender's states, and is not in `paid`, `refunded` or
    /// `keep`. It then never guards a row.
    pub fn is_unpaid_state(&self, value: &str) -> bool {
        let is_in = |patterns: &[String]| {
            patterns
                .iter()
                .any(|pattern| matches_pattern(pattern, value))
        };
        self.states().is_some_and(|rule| {
            let guards = [&rule.states.paid, &rule.states.refunded, &rule.keep];
            is_in(&rule.states.order) && !guards.iter().any(|states| is_in(states))
        })
    }

    /// Returns whether the effect's condition reads a status that the effect also writes.
    ///
    /// The column then keeps the last status that met the condition.
    pub fn filters_own_status(&self) -> bool {
        let written: Vec<String> = self.paths().iter().map(ToString::to_string).collect();
        self.condition()
            .into_iter()
            .flat_map(paths_in_filter)
            .any(|path| {
                (path.ends_with("status") || path.ends_with("state")) && written.contains(&path)
            })
    }
}

/// Returns whether the event has a value.
/// Returns `None` if that cannot be known, as for the field of an element of an empty list.
fn is_found(
    value: &ValueDefinition,
    reader: &ValueReader<'_, '_>,
    elements: &[Json<'_>],
) -> Option<bool> {
    let is_in_element = |path: &ValuePath| match path {
        ValuePath::Item(path) => elements
            .iter()
            .any(|element| !matches!(in_document(element, path, AsJson), Ok(FoundValue::Missing))),
        _ => true,
    };
    if value.from.0.iter().any(ValuePath::reads_item) {
        (!elements.is_empty()).then(|| value.from.0.iter().any(is_in_element))
    } else if value.is_computed() {
        // A filter gives null for a field that does not exist.
        Some(!matches!(
            reader.first(&value.from, AsJson),
            Ok(FoundValue::Null | FoundValue::Missing)
        ))
    } else {
        value
            .reads_body()
            .then(|| value.is_present(reader.event, reader.lookup))
    }
}

impl EffectDefinition {
    /// Returns a copy of the effect without the settings that could stop an event of its types from
    /// writing.
    #[must_use]
    pub fn forced(&self) -> Self {
        Self {
            condition: None,
            order: Some(EffectOrder::None),
            states: None,
            version_column: None,
            delete_unknown: false,
            ..self.clone()
        }
    }
}
