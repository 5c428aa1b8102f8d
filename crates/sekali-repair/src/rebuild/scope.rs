//! How much of a table a rebuild writes. Every scope stores the order that the events give.

use std::collections::BTreeSet;

use sekali_db::error::{Error, Result};
use sekali_engine::apply::side_paths::stored::{ChangedRows, TableEvent};
use sekali_model::order::EffectOrder;
use sekali_order::RowId;
use sekali_sources::{Effect, WrittenTable};

use super::values::{RebuiltValues, StoredRowEvent};

/// What a rebuild writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RebuildScope {
    /// Every mapped column. It also creates and deletes rows.
    Rows,
    /// These columns of the rows that exist.
    Columns(Vec<String>),
    /// Nothing in the user's table. Only the order is stored, as `rebuild --order-only` does after
    /// a rename.
    Order,
}

impl RebuildScope {
    /// Returns whether the scope includes a column that is not part of the key.
    pub(super) fn has(&self, column: &str) -> bool {
        match self {
            Self::Rows => true,
            Self::Columns(names) => names.iter().any(|name| name.eq_ignore_ascii_case(column)),
            Self::Order => false,
        }
    }

    /// Fails if the table cannot be rebuilt in this scope.
    /// `effects` are those that may write the table.
    pub(super) fn check(
        &self,
        table: &WrittenTable,
        effects: &[&Effect],
        state_columns: &[String],
    ) -> Result<()> {
        let is_by_arrival =
            |effect: &&&Effect| effect.any_row().is_some() && effect.order() == EffectOrder::None;
        match (self, effects.iter().find(is_by_arrival)) {
            (Self::Order, _) => Ok(()),
            (Self::Rows | Self::Columns(_), Some(effect)) => {
                let problem = format!(
                    "{} depends on when events arrived, because it has order = \"none\", so its \
                     table cannot be rebuilt",
                    effect.name()
                );
                Err(Error::config("table", problem))
            }
            (Self::Columns(names), None) => check_columns(names, table, state_columns),
            (Self::Rows, None) => Ok(()),
        }
    }

    /// Lists the rows that an event's SQL statements name, if only the order is rebuilt.
    /// The values of statements never are.
    pub(super) fn rows_of_statements<'e>(&self, event: &'e TableEvent) -> Vec<&'e RowId> {
        if *self != Self::Order {
            return Vec::new();
        }
        let ordered = event.opaque.iter().filter(|write| !write.is_unordered);
        ordered
            .filter_map(|write| match &write.changed_rows {
                ChangedRows::Row(id) => Some(id),
                ChangedRows::Entity | ChangedRows::Table => None,
            })
            .collect()
    }

    /// Removes the writes that are only guessed, if only the order is rebuilt.
    /// Returns whether there were any.
    ///
    /// A guess protects a value, but it keeps the row's order from being stored. `--order-only`
    /// writes no value, so it needs no such protection. The remaining writes still give a lower
    /// bound for how new the row is.
    pub(super) fn drop_guesses(&self, writes: &mut Vec<StoredRowEvent<'_>>) -> bool {
        let len_before = writes.len();
        if *self == Self::Order {
            writes.retain(|write| match &write.values {
                RebuiltValues::Computed(..) => true,
                RebuiltValues::Kept(kept) => kept.is_certain && !kept.is_unordered,
            });
        }
        writes.len() < len_before
    }
}

/// Fails if one of `names` is not a column that a rebuild writes in a row that exists.
fn check_columns(names: &[String], table: &WrittenTable, state_columns: &[String]) -> Result<()> {
    let mut known: BTreeSet<&str> = BTreeSet::new();
    for row in table.rows() {
        known.extend(row.ordered_columns());
        known.extend(row.write.columns().version.as_deref());
    }
    known.retain(|name| state_columns.iter().all(|state| state != name));

    let is_unknown = |name: &&String| !known.iter().any(|column| column.eq_ignore_ascii_case(name));
    match names.iter().find(is_unknown) {
        None => Ok(()),
        Some(name) => {
            let problem = format!(
                "{name:?} cannot be filled, because no effect maps it, or it is a key, an \
                 insert_only column or the state of a state machine; these columns can be filled: \
                 {}",
                Vec::from_iter(known).join(", ")
            );
            Err(Error::config("columns", problem))
        }
    }
}
