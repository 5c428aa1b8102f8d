//! Finds the column for an object's state, and what fills it: a field, several fields, or the event's type.

use sekali_db::{ColumnType, TableColumn};
use sekali_engine::sources::effect::matches_pattern;
use sekali_verify::FieldKind;

use super::columns::{MappedColumn, Matcher, RowMap, is_filter};
use super::envelope::is_writable;
use super::names::normalize;
use super::states;

impl Matcher<'_> {
    /// Returns the column with the most specific name. If a table has `payment_status`, a plain `status` belongs to the application.
    fn state_column(&self) -> Option<&TableColumn> {
        let object = self.object;
        let payment = object.is_payment().then_some("payment");
        let prefixes = [self.provider]
            .into_iter()
            .chain(payment)
            .chain([&*object.name, ""]);
        let mut names =
            prefixes.flat_map(|prefix| ["status", "state"].map(|word| normalize(prefix) + word));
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

    /// Maps the state's column, and keeps its value out of a column with a vaguer name. Returns `None` for any other column.
    pub(super) fn map_state(
        &self,
        column: &TableColumn,
    ) -> Option<Result<MappedColumn, &'static str>> {
        let meant = self.state_column()?;
        let state = self.state(meant)?;
        if column.name == meant.name {
            return Some(Ok(MappedColumn {
                is_state: true,
                ..state
            }));
        }
        let is_copy = normalize(&column.name) == "status"
            && self
                .map_column(column)
                .is_ok_and(|own| own.from == state.from || self.holds_orders);
        is_copy.then_some(Err("another column is a better match for this field"))
    }

    fn state(&self, column: &TableColumn) -> Option<MappedColumn> {
        if let ColumnType::Enum(labels) = &column.column_type {
            return self.state_in_enum(column, labels);
        }
        let is_text = matches!(column.column_type, ColumnType::Text { .. });
        match self.map_column(column) {
            Ok(mapped) => Some(mapped),
            Err(_)
                if is_text
                    && self
                        .field(column)
                        .is_none_or(|(_, field)| field.kind != Some(FieldKind::Json)) =>
            {
                self.derived_state(column)
            }
            Err(_) => None,
        }
    }

    /// Maps the state to a column that is not named as its field is.
    fn derived_state(&self, column: &TableColumn) -> Option<MappedColumn> {
        let object = self.object;
        let from = |path: &String| MappedColumn::new(&column.name, path);
        let guess = |path: &str| MappedColumn {
            guess: Some(format!(
                "gets the state from {path}, but your application may have values of its own for it"
            )),
            ..MappedColumn::new(&column.name, path)
        };
        let shown = object
            .description
            .as_ref()
            .and_then(|known| object.field(known.shown.state.as_ref()?));
        let is_address = object.field("city").is_some();
        if let Some(filter) = object.computed.get("status") {
            Some(from(filter))
        } else if let Some(field) = self
            .field(column)
            .map(|(_, field)| field)
            .or(object.status())
        {
            Some(self.plain(column, field))
        } else if let Some(states) = &object.states {
            states.state.last().map(from)
        } else if let Some(field) = shown.or(object.field("state"))
            && !is_address
        {
            Some(guess(&field.path))
        } else {
            object.has_state_in_type.then(|| guess("event:type"))
        }
    }

    /// An enum gets the state if it has every value that the sample or the scenario shows.
    fn state_in_enum(&self, column: &TableColumn, labels: &[String]) -> Option<MappedColumn> {
        let seen = &self.object.seen_states;
        if seen.is_empty() || !seen.iter().all(|state| labels.contains(state)) {
            return None;
        }
        Some(MappedColumn {
            guess: Some(
                "is an enum, so an event with a state that it lacks becomes a dead letter"
                    .to_owned(),
            ),
            ..self.derived_state(column)?
        })
    }

    /// Makes the state's column show refunds, and marks a state that is not written.
    ///
    /// A table of payment attempts keeps the provider's own status if another of its columns shows refunds.
    pub(super) fn finish_state(&self, map: &mut RowMap) {
        let object = self.object;
        let known = object.states.as_ref().map_or(&[][..], |known| &known.state);
        let status = object.status().map(|field| &field.path);
        let hides_refunds = object.states.iter().any(|known| !known.refunded.is_empty())
            && !map
                .columns
                .iter()
                .any(|mapped| mapped.from.contains("refund"));
        let needs_filter = hides_refunds || states::attempt(object, &map.key).is_some();
        let mut is_written = false;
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
            is_written |= mapped.is_state;
        }
        if let Some(column) = self.state_column()
            && let Some(state) = self.derived_state(column)
            && !is_written
        {
            map.guesses.push(format!(
                "{} is never written, because its type does not fit the provider's states; to fill it, translate {} with a jq filter",
                column.name, state.from
            ));
        }
    }

    /// Describes the stored states that are the application's own, and that an event would overwrite.
    pub(super) fn own_states(&self, column: &str, mut stored: Vec<String>) -> Option<String> {
        const REPLACEABLE: [&str; 10] = [
            "",
            "new",
            "created",
            "open",
            "pending*",
            "unpaid",
            "*waiting*",
            "paid",
            "failed",
            "expired",
        ];

        let default = self
            .table
            .columns
            .iter()
            .find(|own| own.name == column)?
            .default
            .as_deref();
        let theirs = self
            .object
            .states
            .iter()
            .flat_map(|known| &known.order)
            .chain(&self.object.seen_states)
            .flat_map(|state| state.split(':'))
            .filter(|state| *state != "*");
        let patterns: Vec<String> = theirs.chain(REPLACEABLE).map(str::to_lowercase).collect();
        stored.retain(|value| {
            !patterns
                .iter()
                .any(|pattern| matches_pattern(pattern, &value.to_lowercase()))
                && !default.is_some_and(|sql| sql.contains(&format!("'{value}'")))
        });
        let guess = format!(
            "{column} has the values {stored:?}, which any event overwrites; list those that must stay in states.keep"
        );
        (!stored.is_empty()).then_some(guess)
    }
}
