//! Decides what an object records about a row that is right, and has no origin.
//!
//! Such a row was written by an earlier handler, so any webhook would count as newer than it.
//! The object is therefore stored, and becomes the row's origin without writing it.
//!
//! Example: the old handler failed on an update of a subscription, and then handled its
//! cancellation. After the switch, the provider retries the update. If the import has recorded the
//! row, the update is late, and the subscription stays cancelled.
//!
//! An origin shuts out every older webhook.
//! So an object records only the values that it would have written if they had differed.
//!
//! Example: an order is "paid", as its payment says. A refund's SQL effect also writes that column,
//! and the refund's webhook is still being retried. The payment does not record the column, or the
//! refund would be skipped as late.

use sekali_engine::apply::side_paths::import::{ComparedRow, Comparison};
use sekali_order::{RowChange, UnrecordedPart};
use sekali_sources::{Effect, RowEffect};

use super::Narrower;
use crate::import::narrowed::{Narrowed, TableUse};
use crate::import::outcome::{RowFinding, RowOutcome};

impl Narrower<'_> {
    /// Notes what the event may record about a row.
    /// `is_claimed` says whether an object with a later state names the row too.
    pub(super) fn note_right_row(
        &self,
        row: &ComparedRow,
        effect: &RowEffect,
        outcome: &RowOutcome<'_>,
        is_claimed: bool,
        table: &mut TableUse,
    ) {
        // A stray row stays whatever the list records, and does not make the list's own rows wrong.
        if row.facts.comparison == Comparison::NotInList {
            return;
        }

        let right = &mut table.right_rows;
        right.is_shared |= self.is_shared(row);
        if outcome.finding != RowFinding::Equal || !self.may_record(row, effect, is_claimed) {
            right.is_held = true;
            return;
        }

        match &row.unrecorded {
            UnrecordedPart::Nothing => right.is_held = true,
            UnrecordedPart::Presence if !is_claimed && self.may_record_presence(row) => {
                right.records_presence = true;
            }
            UnrecordedPart::Presence => right.is_held = true,
            UnrecordedPart::Columns(unrecorded) => {
                for column in effect.ordered_columns() {
                    let is_unrecorded = unrecorded.iter().any(|name| name == column);
                    if is_unrecorded && self.may_record_column(row, effect, column) {
                        right.unrecorded.insert(column.to_owned());
                    } else {
                        right.excluded.insert(column.to_owned());
                    }
                }
            }
        }
    }

    /// Keeps an event that has no difference to write from writing the tables in which it names no
    /// row, as with an empty list.
    ///
    /// An empty list is thus recorded along with its parent.
    /// If the parent has no table, an older list can still add rows.
    pub(super) fn forbid_other_writes(&self, narrowed: &mut Narrowed) {
        if !narrowed.records_right_row || !narrowed.changes.is_empty() {
            return;
        }

        let mask = &mut narrowed.narrowing;
        mask.is_only_recorded = true;
        let effects = self.source.effects_for(&self.pass.event.event_type);
        for effect in effects.filter_map(Effect::any_row) {
            let table = effect.key.table();
            if !mask.skipped_tables.contains(table) {
                mask.right_tables.insert(table.to_owned());
            }
        }
    }

    /// Returns whether the object may record anything about a row in which it has nothing to write.
    fn may_record(&self, row: &ComparedRow, effect: &RowEffect, is_claimed: bool) -> bool {
        let facts = &row.facts;
        let is_as_described = facts.exists != (effect.change() == RowChange::Delete);

        // With `--yes`, such an object is admitted as the webhook that it stands for, and that
        // becomes the origin.
        if self.object.is_own_event || !is_as_described || facts.absent_parent.is_some() {
            return false;
        }

        // `states` takes the only recorded attempt for the one that the row shows.
        // A better one wins, however old it is.
        if effect.states.is_some() {
            return !is_claimed && facts.differences.is_empty();
        }

        // Another object of this kind may name the row and have a later state.
        // Only a run that lists them all can rule that out.
        let lists_all = self.reads_lists && self.object.read.kind.object.has_whole_list();
        row.is_own || lists_all
    }

    /// Returns whether the object may record that a row exists, or that it does not.
    fn may_record_presence(&self, row: &ComparedRow) -> bool {
        let scope = &self.options.scope;
        let is_narrowed = scope.missing_only || !scope.columns.is_empty();
        let is_contested = !self.is_own_and_current(row)
            && self.writers.has_unseen_presence(self.source, &row.table);
        !is_narrowed && !is_contested
    }

    /// Returns whether a column was found right, and nothing that the run cannot see may have a
    /// later value for it.
    fn may_record_column(&self, row: &ComparedRow, effect: &RowEffect, column: &str) -> bool {
        let differing = row.facts.differences.iter().map(|one| &one.column);
        let dangling = row.dangling.iter().map(|(name, _)| name);
        let mut not_right = differing
            .chain(dangling)
            .chain(&row.incidental)
            .chain(&row.unchecked);
        if not_right.any(|name| name == column) {
            return false;
        }

        // `states` orders what other row effects write, whenever they did.
        let is_ordered_by_states = |other: &Effect| row.merit > 0 && other.states().is_some();
        let mut left_out_writers = self.writers.unseen(self.source, effect, column);
        self.is_certain(row, effect, column) || left_out_writers.all(is_ordered_by_states)
    }
}
