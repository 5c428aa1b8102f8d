//! Finds the column for an object's state, and what fills it: a field, several fields, or the
//! event's type.

use sekali_db::{ColumnType, TableColumn};
use sekali_model::pattern::matches_pattern;
use sekali_verify::FieldKind;

use super::columns::{MappedColumn, Matcher, RowMap, Unwritten, constant_default, is_filter};
use super::envelope::is_writable;
use super::questions::Question;
use crate::init::read::names::normalize;
use crate::init::read::object::Field;
use crate::init::write::states;

impl Matcher<'_> {
    /// Returns the column with the most specific name.
    /// If a table has `payment_status`, a plain `status` belongs to the application.
    fn state_column(&self) -> Option<&TableColumn> {
        let object = self.object;
        let mut prefixes = vec![self.provider];
        if object.is_payment() {
            prefixes.push("payment");
        }
        prefixes.extend([&*object.name, ""]);
        let mut names = prefixes
            .into_iter()
            .flat_map(|prefix| ["status", "state"].map(|word| normalize(prefix) + word));

        let is_address = self
            .table
            .columns
            .iter()
            .any(|column| normalize(&column.name) == "city");
        names.find_map(|name| {
            self.table.columns.iter().find(|column| {
                normalize(&column.name) == name
                    && is_writable(column)
                    && !(is_address && name == "state")
            })
        })
    }

    /// Maps the state's column, and keeps its value out of a column with a vaguer name.
    /// Returns `None` for any other column.
    pub(crate) fn map_state(
        &self,
        column: &TableColumn,
    ) -> Option<Result<MappedColumn, Unwritten>> {
        let meant = self.state_column()?;
        let state = self.state(meant)?;
        if column.name == meant.name {
            return Some(state.map(|mapped| MappedColumn {
                is_state: true,
                ..mapped
            }));
        }

        let state = state.ok()?;
        let is_copy = normalize(&column.name) == "status"
            && self
                .map_column(column)
                .is_ok_and(|own| own.from == state.from || self.holds_orders);
        if !is_copy {
            return None;
        }
        Some(Err(Unwritten::NoLikelyField))
    }

    /// Returns `None` if the object has no state that a column of this type could hold.
    fn state(&self, column: &TableColumn) -> Option<Result<MappedColumn, Unwritten>> {
        if let ColumnType::Enum(labels) = &column.column_type {
            let mapped = self.derived_state(column)?;
            let unnamed = Field {
                name: String::new(),
                path: mapped.from.clone(),
                kind: None,
            };
            let field = self.object.field_at(&mapped.from).unwrap_or(&unnamed);
            return Some(self.fill_enum(labels, field, mapped));
        }

        let is_text = matches!(column.column_type, ColumnType::Text { .. });
        let is_object = self
            .field(column)
            .is_some_and(|(_, field)| field.kind == Some(FieldKind::Json));
        let mapped = match self.map_column(column) {
            Ok(mapped) => mapped,
            Err(_) if is_text && !is_object => self.derived_state(column)?,
            Err(_) => return None,
        };

        match self.own_words(column, &mapped) {
            Some(question) => Some(question.with_likeliest()),
            None => Some(self.ask_if_field_has_name(column, mapped)),
        }
    }

    /// Asks about a state's column whose default shows that the application has words of its own,
    /// or another letter case.
    fn own_words(&self, column: &TableColumn, mapped: &MappedColumn) -> Option<Question> {
        let object = self.object;
        let default = constant_default(column)?;
        let field = object.field_at(&mapped.from)?;

        let listed_states = object
            .description
            .as_ref()?
            .values
            .get(&field.name)
            .into_iter()
            .flatten();
        let states: Vec<&String> = listed_states
            .chain(object.states.iter().flat_map(|known| &known.order))
            .collect();
        let is_state = |word: &str| states.iter().any(|state| matches_pattern(state, word));
        if states.is_empty() || default.is_empty() || is_state(default) {
            return None;
        }

        let translation = if is_state(&default.to_lowercase()) {
            Some("ascii_upcase")
        } else if is_state(&default.to_uppercase()) {
            Some("ascii_downcase")
        } else {
            None
        };

        let doubt = "has a default that is none of the provider's states, so your application may \
            expect words of its own; a jq filter can translate them";
        let mut question = Question::new(doubt);
        if let Some(filter) = translation
            && field.path.starts_with('/')
        {
            let in_own_case = MappedColumn {
                translation: Some(filter.to_owned()),
                ..mapped.clone()
            };
            question = question.offering([in_own_case]);
        }
        Some(question.offering([mapped.clone()]))
    }

    /// Asks about a state that is computed from the event's type or action, if the event also has a
    /// field of the column's name.
    fn ask_if_field_has_name(
        &self,
        column: &TableColumn,
        mapped: MappedColumn,
    ) -> Result<MappedColumn, Unwritten> {
        let is_derived = mapped.from == "event:type"
            || self
                .object
                .computed
                .values()
                .any(|filter| *filter == mapped.from);
        let is_namesake = |field: &&Field| {
            let last = normalize(field.name.rsplit('/').next().unwrap_or_default());
            field.kind != Some(FieldKind::Json) && ["status", "state"].contains(&&*last)
        };
        let namesakes: Vec<&Field> = self.object.fields.iter().filter(is_namesake).collect();
        if !is_derived || namesakes.is_empty() {
            return Ok(mapped);
        }

        let answers = namesakes.into_iter().map(|field| self.plain(column, field));
        Question::new(
            "gets the state that Sekali derives from the event, although the payload \
             also has a field with this column's name",
        )
        .offering([mapped].into_iter().chain(answers))
        .with_likeliest()
    }

    /// Maps the state to a column that is not named as its field is.
    fn derived_state(&self, column: &TableColumn) -> Option<MappedColumn> {
        let object = self.object;
        let from = |path: &String| MappedColumn::new(&column.name, path);
        let guess = |path: &str| {
            MappedColumn::new(&column.name, path).doubted(format!(
                "gets the state from {path}, but your application may have values of its own for it"
            ))
        };

        let namesake = self.field(column).map(|(_, field)| field);
        let shown = object
            .description
            .as_ref()
            .and_then(|known| object.field(known.shown.state.as_ref()?));
        let is_address = object.field("city").is_some();

        if let Some(filter) = object.computed.get("status") {
            Some(from(filter))
        } else if let Some(field) = namesake.or(object.status()) {
            Some(self.plain(column, field))
        } else if let Some(states) = &object.states {
            states.state.last().map(from)
        } else if let Some(field) = shown.or(object.field("state"))
            && !is_address
        {
            Some(guess(&field.path))
        } else if object.has_state_in_type {
            Some(guess("event:type"))
        } else {
            None
        }
    }

    /// Makes the state's column show refunds.
    ///
    /// A table of payment attempts keeps the provider's own status if another of its columns shows
    /// refunds.
    pub(crate) fn finish_state(&self, map: &mut RowMap) {
        let object = self.object;
        let known = object.states.as_ref().map_or(&[][..], |known| &known.state);
        let status = object.status().map(|field| &field.path);

        let has_refunds = object.states.iter().any(|known| !known.refunded.is_empty());
        let shows_refunds = map
            .columns
            .iter()
            .any(|mapped| mapped.from.contains("refund"));
        let hides_refunds = has_refunds && !shows_refunds;
        let needs_filter = hides_refunds || states::attempt(object, &map.key).is_some();

        for mapped in &mut map.columns {
            // The provider's own field does not change with a refund.
            if let [filter] = known
                && is_filter(filter)
                && needs_filter
                && status == Some(&mapped.from)
            {
                filter.clone_into(&mut mapped.from);
            }
            mapped.is_state |= known.contains(&mapped.from) || status == Some(&mapped.from);
        }
    }

    /// Describes the stored states that are the application's own, and that an event would
    /// overwrite.
    pub(crate) fn own_states(
        &self,
        mapped: &MappedColumn,
        mut stored: Vec<String>,
    ) -> Option<String> {
        let column = &mapped.column;
        let default = self.column(column)?.default.as_deref();
        let known_states = self
            .object
            .states
            .iter()
            .flat_map(|known| &known.order)
            .chain(&self.object.seen_states)
            .flat_map(|state| state.split(':'))
            .filter(|state| *state != "*");
        let patterns: Vec<String> = known_states.map(str::to_lowercase).collect();

        stored.retain(|value| {
            let is_replaceable = patterns
                .iter()
                .any(|pattern| matches_pattern(pattern, &value.to_lowercase()));
            let is_default = default.is_some_and(|sql| sql.contains(&format!("'{value}'")));
            !is_replaceable && !is_default && !sekali_sources::is_replaceable_status(value)
        });
        if stored.is_empty() {
            return None;
        }

        Some(format!(
            "{column} has the values {stored:?}, which an event overwrites in a row that was paid \
             before Sekali; list those that must stay in states.keep"
        ))
    }
}
