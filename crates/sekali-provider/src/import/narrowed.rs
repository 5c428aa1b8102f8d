//! What one event of an object may write, table by table.

use std::collections::BTreeSet;

use sekali_sources::ImportWriteMask;

use super::Difference;
use super::outcome::RowOutcome;

/// What to do with one event.
#[derive(Default)]
pub(super) struct Narrowed {
    /// What it would write.
    pub(super) changes: Vec<Difference>,
    /// What it cannot write.
    pub(super) others: Vec<Difference>,
    /// Whether it would become the origin of a row that is right, and has none.
    pub(super) records_right_row: bool,
    /// Whether nothing of its object may be written, since the object's other rows may need the one
    /// that cannot be.
    pub(super) is_blocked: bool,
    /// Whether an object that is read later may claim a row that differs, or that this one would
    /// record.
    pub(super) is_contested: bool,
    /// Whether an update finds no row.
    pub(super) lacks_row: bool,
    /// Whether a lookup or a foreign key finds none.
    pub(super) lacks_parent: bool,
    pub(super) narrowing: ImportWriteMask,
}

/// What an event does to one table.
/// An event is narrowed by table, so the rows of a list are treated alike.
#[derive(Default)]
pub(super) struct TableUse {
    pub(super) changes: Vec<Difference>,
    pub(super) kept: BTreeSet<String>,
    /// The kept columns that even a new row does not get.
    pub(super) unset: BTreeSet<String>,
    pub(super) needs_all_columns: bool,
    /// Whether a kept column differs.
    keeps_difference: bool,
    /// Whether a row must not be written at all.
    pub(super) is_held: bool,
    pub(super) right_rows: RightRows,
}

/// What an event may record about a table in which it has nothing to write.
#[derive(Default)]
pub(super) struct RightRows {
    /// The columns that are right and have no origin in some row.
    pub(super) unrecorded: BTreeSet<String>,
    /// The columns of which the event must not become the origin in some row.
    pub(super) excluded: BTreeSet<String>,
    /// Whether the event would record that a row exists, or that it does not.
    pub(super) records_presence: bool,
    /// Whether a row must not be recorded at all.
    pub(super) is_held: bool,
    /// Whether other objects may name one of the rows.
    pub(super) is_shared: bool,
}

impl TableUse {
    /// Returns whether the event has nothing to write in the table, but something to record.
    fn is_only_recorded(&self) -> bool {
        let right = &self.right_rows;
        let records_column = right
            .unrecorded
            .difference(&right.excluded)
            .any(|column| !self.kept.contains(column));
        let is_held = self.is_held || right.is_held;
        self.changes.is_empty() && !is_held && (records_column || right.records_presence)
    }

    /// Notes the columns of a row that differ, and have to stay as they are.
    pub(super) fn note_columns(&mut self, outcome: &RowOutcome<'_>) {
        self.keeps_difference |= !outcome.kept.is_empty() || !outcome.undecided.is_empty();
        let undecided = outcome.undecided.iter();
        self.kept
            .extend(undecided.map(|difference| difference.column.clone()));
    }
}

impl Narrowed {
    pub(super) fn add(&mut self, name: String, table: TableUse) {
        if table.is_only_recorded() {
            self.records_right_row = true;
            self.is_contested |= table.right_rows.is_shared;
            let kept = table.kept.into_iter().chain(table.right_rows.excluded);
            self.narrowing
                .kept_columns
                .extend(kept.map(|column| (name.clone(), column)));
            self.narrowing.right_tables.insert(name);
        } else if table.changes.is_empty()
            || table.is_held
            || (table.needs_all_columns && table.keeps_difference)
        {
            let why = "writing it would also change a value that must stay as it is";
            self.others
                .extend(table.changes.into_iter().map(|change| change.because(why)));
            self.narrowing.skipped_tables.insert(name);
        } else {
            let kept = if table.needs_all_columns {
                table.unset
            } else {
                table.kept
            };
            self.narrowing
                .kept_columns
                .extend(kept.into_iter().map(|column| (name.clone(), column)));
            self.changes.extend(table.changes);
        }
    }
}
