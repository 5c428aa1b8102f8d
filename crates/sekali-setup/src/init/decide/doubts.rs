//! Asks about a column that has a field of its name, but may still get a wrong value from it.

use sekali_db::{ColumnType, TableColumn};
use sekali_verify::FieldKind;

use super::columns::{MappedColumn, Matcher, Unwritten, holds_times, is_constant};
use super::questions::Question;
use crate::init::read::names::{normalize, words};
use crate::init::read::object::Field;

impl Matcher<'_> {
    /// Adds the first question that applies. `mapped` fills the column from the field.
    pub(crate) fn with_doubts(
        &self,
        column: &TableColumn,
        field: &Field,
        mapped: MappedColumn,
    ) -> Result<MappedColumn, Unwritten> {
        if let ColumnType::Enum(labels) = &column.column_type {
            return self.fill_enum(labels, field, mapped);
        }

        let question = self
            .other_meaning(column, field, &mapped)
            .or_else(|| self.own_reference(column, &mapped))
            .or_else(|| self.object_as_text(column, field, &mapped));
        if let Some(question) = question {
            return question.with_likeliest();
        }

        let doubt = self
            .unknown_unit(column, field)
            .or_else(|| self.unusable_time(column, field))
            .or_else(|| replaced_default(column, field));
        Ok(MappedColumn {
            question: doubt.map(Question::new),
            ..mapped
        })
    }

    /// Asks about a name that applications use for another field, as they use `url` for GitHub's
    /// `html_url`.
    fn other_meaning(
        &self,
        column: &TableColumn,
        field: &Field,
        mapped: &MappedColumn,
    ) -> Option<Question> {
        let name = self.object.often_means.get(&field.name)?;
        let has_own_column = self
            .table
            .columns
            .iter()
            .any(|other| normalize(&other.name) == normalize(name));
        if has_own_column {
            return None;
        }

        let usual = Field {
            name: name.clone(),
            path: format!("{}{name}", self.object.at),
            kind: field.kind,
        };
        let mut answers = [mapped.clone(), self.fill(column, &usual)?];
        // It goes first only if the preset knows that this object has it.
        if self.object.field_at(&usual.path).is_some() {
            answers.reverse();
        }

        let doubt = format!(
            "is named like {}, but that name often means another field",
            field.path
        );
        Some(Question::new(doubt).offering(answers))
    }

    /// Asks about a provider's id that goes into a column for the key of one of the application's
    /// rows.
    fn own_reference(&self, column: &TableColumn, mapped: &MappedColumn) -> Option<Question> {
        let reference = self.catalogue.reference(self.table, column)?;
        let is_numbered = reference
            .table
            .counted_columns(self.database)
            .any(|name| name == reference.column.name);
        let mut lookups = self.possible_lookups(column);
        lookups.retain(|lookup| {
            lookup.is_indexed && words(&lookup.by).last().is_some_and(|word| word == "id")
        });
        if lookups.is_empty() && !is_numbered {
            return None;
        }

        let doubt = format!(
            "would get the provider's id, but {} may number its rows itself, which needs a lookup",
            reference.name
        );
        let looked_up = lookups.into_iter().map(|lookup| MappedColumn {
            lookup: Some(lookup),
            ..mapped.clone()
        });
        Some(Question::new(doubt).offering(looked_up.chain([mapped.clone()])))
    }

    /// Asks about a whole object in a column for text, which more often holds one of its members.
    fn object_as_text(
        &self,
        column: &TableColumn,
        field: &Field,
        mapped: &MappedColumn,
    ) -> Option<Question> {
        let is_object = field.kind == Some(FieldKind::Json);
        let is_text = matches!(column.column_type, ColumnType::Text { .. });
        if !is_object || !is_text {
            return None;
        }

        let prefix = format!("{}/", field.path);
        let answers = self
            .object
            .fields
            .iter()
            .filter(|member| member.path.starts_with(&prefix))
            .filter_map(|member| self.fill(column, member));
        let doubt = "is for text, and gets a whole object or list as JSON";
        Some(Question::new(doubt).offering([mapped.clone()].into_iter().chain(answers)))
    }

    /// Fills an enum without a question only if it has every value that the provider can send.
    pub(crate) fn fill_enum(
        &self,
        labels: &[String],
        field: &Field,
        mut mapped: MappedColumn,
    ) -> Result<MappedColumn, Unwritten> {
        let object = self.object;
        let listed = object
            .description
            .as_ref()
            .and_then(|known| known.values.get(&field.name));
        let is_status = object
            .status()
            .is_some_and(|status| status.path == field.path);
        let mut values: Vec<String> = match listed {
            Some(listed) => listed.clone(),
            None if is_status => object.seen_states.clone(),
            None => Vec::from_iter(
                self.sample
                    .and_then(|sample| sample.value(&field.path))
                    .map(str::to_owned),
            ),
        };

        // ORMs like enums in capitals.
        let has_capitals = values
            .iter()
            .any(|value| !labels.contains(value) && labels.contains(&value.to_uppercase()));
        if has_capitals && field.path.starts_with('/') {
            mapped.translation = Some("ascii_upcase".to_owned());
            for value in &mut values {
                value.make_ascii_uppercase();
            }
        }

        let (known, lacking): (Vec<String>, Vec<String>) =
            values.into_iter().partition(|value| labels.contains(value));
        let doubt = match listed {
            Some(_) if lacking.is_empty() => return Ok(mapped),
            Some(_) => format!(
                "is an enum without {}, and an event with such a value becomes a dead letter",
                lacking.join(", ")
            ),
            None => "is an enum, so an event with a value that it lacks becomes a dead letter"
                .to_owned(),
        };

        let is_providers = if listed.is_some() {
            known.len() > lacking.len()
        } else {
            !known.is_empty() && lacking.is_empty()
        };
        if is_providers {
            return Ok(mapped.doubted(doubt));
        }

        let doubt = "is not written, because it is an enum that may lack the provider's values; a \
            jq filter can translate them";
        Err(Unwritten::Asked(Question::new(doubt).offering([mapped])))
    }

    /// Describes a whole number that goes into a column with decimals, if no preset knows its unit.
    fn unknown_unit(&self, column: &TableColumn, field: &Field) -> Option<String> {
        let mut described = self
            .object
            .description
            .iter()
            .flat_map(|known| known.fields());
        let is_known = self.object.is_minor(field)
            || self.object.is_element()
            || described.any(|(name, _)| name == field.name);
        let needs_unit = field.kind == Some(FieldKind::Integer) && column.has_decimals();
        if is_known || !needs_unit {
            return None;
        }

        Some("gets a whole number as it is; if that is in cents, add minor_units".to_owned())
    }

    /// Describes a time in nanoseconds, or a placeholder in the year 1.
    fn unusable_time(&self, column: &TableColumn, field: &Field) -> Option<String> {
        const DIGITS_OF_MILLISECONDS: usize = 13;
        if !holds_times(column) {
            return None;
        }

        let value = self.sample?.value(&field.path)?;
        let is_too_fine =
            value.len() > DIGITS_OF_MILLISECONDS && value.bytes().all(|byte| byte.is_ascii_digit());
        let is_placeholder = value.starts_with("000");
        if !is_too_fine && !is_placeholder {
            return None;
        }

        Some(format!(
            "gets {}, which is no usable time in the sample; convert it with a jq filter",
            field.path
        ))
    }
}

/// Describes a column that the database would fill, unless the field has exactly its name.
fn replaced_default(column: &TableColumn, field: &Field) -> Option<String> {
    let is_set_by_database = !column.default.as_deref().is_none_or(is_constant);
    let has_same_name = normalize(&field.name).ends_with(&normalize(&column.name));
    if !is_set_by_database || has_same_name {
        return None;
    }

    Some(format!(
        "gets {}, although the database has a default for it",
        field.path
    ))
}
