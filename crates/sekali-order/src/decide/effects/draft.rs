//! A write of one row while it is being decided.
//! It starts with the event's own values, and the rules replace some of them.

use crate::decision::{Replacement, RowWrite};
use crate::event::{Lookup, RowOperation, RowValues};
use crate::ids::RowId;
use crate::schema::TableRules;
use crate::snapshot::past::PastWrite;

/// One row that the present plan writes, and the values that the event has for it.
#[derive(Clone, Copy)]
pub(super) struct TargetRow<'a, 's> {
    pub(super) effect: &'a RowOperation<'s>,
    pub(super) table: &'s TableRules,
    pub(super) values: &'a RowValues<'s>,
    /// The index of the list's element. It is 0 for an effect without `each`.
    pub(super) element: usize,
}

impl<'a, 's> TargetRow<'a, 's> {
    /// Returns the row's id, or `None` if its whole key is null.
    pub(super) fn id(self) -> Option<&'a RowId> {
        self.values.id.as_ref()
    }

    /// Lists the table's columns that follow the order of events, apart from those in the effect's
    /// key.
    ///
    /// That includes the columns that only other effects write.
    pub(super) fn ordered_columns(self) -> impl Iterator<Item = &'s str> {
        let key_columns = self.effect.key.columns;
        self.table
            .columns
            .iter()
            .filter(|column| !key_columns.contains(column))
            .map(String::as_str)
    }
}

/// A write that is not final yet.
pub(super) struct DraftWrite<'a, 's> {
    pub(super) write: RowWrite<'s>,
    /// The lookups that the write still needs.
    /// A column whose value is replaced no longer needs the event's lookup.
    pub(super) lookups: Vec<&'a Lookup<'s>>,
}

impl<'a, 's> DraftWrite<'a, 's> {
    /// Creates a write of all the values that the event has for a row.
    pub(super) fn new(row: TargetRow<'a, 's>) -> Self {
        Self {
            write: RowWrite {
                element: row.element,
                ..RowWrite::default()
            },
            lookups: row.values.lookups.iter().collect(),
        }
    }

    /// Gives a column another value than the event's own. This overrides any earlier replacement.
    pub(super) fn set(&mut self, column: &'s str, value: Replacement) {
        self.lookups.retain(|lookup| lookup.name != column);
        self.write.replaced.retain(|(other, _)| *other != column);
        self.write.replaced.push((column, value));
    }

    /// Gives a column the value that a stored event has for it.
    /// If that value is looked up, the draft takes over the lookup.
    pub(super) fn take_from_past(&mut self, column: &'s str, past_write: &'a PastWrite<'s>) {
        self.set(column, Replacement::Past(past_write.pointer));

        let past_lookups = &past_write.values.lookups;
        if let Some(lookup) = past_lookups.iter().find(|lookup| lookup.name == column) {
            self.lookups.push(lookup);
        }
    }
}
