//! A write of one row whose columns are still being settled.

use crate::decision::{Replacement, RowWrite};
use crate::event::{Lookup, RowOperation, RowValues};
use crate::ids::RowId;
use crate::schema::TableRules;
use crate::snapshot::past::PastWrite;

/// The values that the present plan has for one row.
#[derive(Clone, Copy)]
pub(super) struct TargetRow<'a, 's> {
    pub(super) effect: &'a RowOperation<'s>,
    pub(super) table: &'s TableRules,
    pub(super) values: &'a RowValues<'s>,
    /// The index of the list's element, or 0.
    pub(super) element: usize,
}

impl<'a, 's> TargetRow<'a, 's> {
    pub(super) fn id(self) -> Option<&'a RowId> {
        self.values.id.as_ref()
    }

    /// Lists the table's ordered columns, apart from those in the effect's key.
    pub(super) fn ordered_columns(self) -> impl Iterator<Item = &'s str> {
        let keys = self.effect.key.columns;
        self.table
            .columns
            .iter()
            .filter(|name| !keys.contains(name))
            .map(String::as_str)
    }
}

/// A write, and the values that it looks up.
pub(super) struct DraftWrite<'a, 's> {
    pub(super) write: RowWrite<'s>,
    pub(super) lookups: Vec<&'a Lookup<'s>>,
}

impl<'a, 's> DraftWrite<'a, 's> {
    /// Creates a write of all of an effect's own values.
    pub(super) fn new(row: TargetRow<'a, 's>) -> Self {
        Self {
            write: RowWrite {
                element: row.element,
                ..RowWrite::default()
            },
            lookups: row.values.lookups.iter().collect(),
        }
    }

    /// Gives a column another value than the event's own.
    pub(super) fn set(&mut self, column: &'s str, value: Replacement) {
        self.lookups.retain(|lookup| lookup.name != column);
        self.write.replaced.retain(|(other, _)| *other != column);
        self.write.replaced.push((column, value));
    }

    /// Gives a column the value that a stored event has for it.
    pub(super) fn take(&mut self, column: &'s str, from: &'a PastWrite<'s>) {
        self.set(column, Replacement::Past(from.place));
        self.lookups.extend(
            from.values
                .lookups
                .iter()
                .find(|lookup| lookup.name == column),
        );
    }
}
