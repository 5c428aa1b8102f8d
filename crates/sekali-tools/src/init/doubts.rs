//! Says why a column that matches a field by its name may still get a wrong value, and why one that matches none may lack a value.

use sekali_db::{ColumnType, TableColumn};
use sekali_verify::FieldKind;

use super::columns::{Matcher, NO_FIELD, RowMap};
use super::names::normalize;
use super::object::Field;

impl Matcher<'_> {
    /// Returns the text of a mapped column's mark, if it needs one.
    pub(super) fn guess_about(&self, column: &TableColumn, field: &Field) -> Option<String> {
        self.guess_units(column, field)
            .or_else(|| self.guess_reference(column))
            .or_else(|| self.guess_time(column, field))
    }

    /// Describes a provider's id that goes into a column for the number of one of the application's rows.
    fn guess_reference(&self, column: &TableColumn) -> Option<String> {
        let reference = self.catalogue.reference(self.table, column)?;
        let guess = format!(
            "gets the provider's id, but {} may number its rows itself; then write a lookup, or remove the column",
            reference.name
        );
        let mut counted = reference.table.counted_columns(self.database);
        counted
            .any(|name| name == reference.column.name)
            .then_some(guess)
    }

    /// Describes a whole number that goes into a column with decimals, if no preset knows its unit.
    fn guess_units(&self, column: &TableColumn, field: &Field) -> Option<String> {
        let mut described = self
            .object
            .description
            .iter()
            .flat_map(|known| known.fields());
        let is_known = self.object.is_minor(field)
            || self.object.is_element()
            || described.any(|(name, _)| name == field.name);
        (!is_known && field.kind == Some(FieldKind::Integer) && column.has_decimals()).then(|| {
            "gets a whole number as it is; if that is in cents, add minor_units".to_owned()
        })
    }

    fn guess_time(&self, column: &TableColumn, field: &Field) -> Option<String> {
        const DIGITS_OF_MILLISECONDS: usize = 13;
        let value = self.sample?.value(&field.path)?;
        let is_too_fine =
            value.len() > DIGITS_OF_MILLISECONDS && value.bytes().all(|byte| byte.is_ascii_digit());
        let is_placeholder = value.starts_with("000");
        let holds_times = matches!(
            column.column_type,
            ColumnType::Timestamp { .. } | ColumnType::Date
        );
        (holds_times && (is_too_fine || is_placeholder))
            .then(|| format!("gets {value}, which is no usable time; convert it with a jq filter"))
    }

    /// Describes the columns without a field, unless a checked preset and the sample agree that they are the application's own.
    pub(super) fn guess_unwritten(&self, map: &RowMap) -> Option<String> {
        let is_checked = self.object.types_guess.is_none() && self.object.guesses.is_empty();
        let names: Vec<String> = map
            .unmapped
            .iter()
            .filter(|(_, reason)| *reason == NO_FIELD)
            .filter_map(|(name, _)| match self.similar_field(name, map) {
                Some(field) => Some(format!("{name} (see {})", field.path)),
                None => (!is_checked).then(|| name.clone()),
            })
            .collect();
        if names.is_empty() || !map.has_fields() {
            return None;
        }
        Some(format!(
            "no event writes {}, but the provider may send that under another name or in other events",
            names.join(", ")
        ))
    }

    /// Finds an unused field of the sample such as `plan_quantity` for `quantity`, or a null such as `pause` for `pause_mode`.
    fn similar_field(&self, column: &str, map: &RowMap) -> Option<Field> {
        let column = normalize(column);
        let is_similar = |field: &Field| {
            let last = normalize(field.name.rsplit('/').next().unwrap_or_default());
            normalize(&field.name).ends_with(&column)
                || (field.kind.is_none() && !last.is_empty() && column.starts_with(&last))
        };
        (self.sample?.fields(&self.object.at))
            .filter(|field| {
                is_similar(field) && map.columns.iter().all(|mapped| mapped.from != field.path)
            })
            .min_by_key(|field| field.name.len())
    }
}
