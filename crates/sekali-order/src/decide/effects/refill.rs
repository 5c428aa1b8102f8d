//! Creates a row with the values that other events gave it.
//!
//! An upsert may lack some columns. Its row may be absent although those columns have origins, for
//! one of three reasons: the database removed the row by a cascade, the row had left its list, or
//! updates arrived before any upsert. The new row then gets the values of those origins, which are
//! read from the stored events.
//!
//! Example: `e1` writes `name` and `email`, and a cascade removes the row. `e2` has only `name`.
//! The new row gets the `name` of `e2` and the `email` of `e1`.
//!
//! Required columns are also taken from events that wait for the row, so that two partial events do
//! not wait for each other.

use super::draft::{DraftWrite, TargetRow};
use super::order::WritePermission;
use super::{EffectDecider, Result};
use crate::decision::{EffectDecision, IfAbsent};
use crate::ids::{EventRef, RowId};
use crate::rules::row::RowChange;
use crate::snapshot::facts::known;
use crate::snapshot::missing::{MissingTableFact, for_all};
use crate::snapshot::past::PastWrite;
use crate::stored::origin::Origin;
use crate::stored::shared::SharedRow;

/// A column of a new row that is taken from another event.
struct RefilledColumn<'s> {
    name: &'s str,
    /// `false` if that event is a delete, which only resets the column.
    has_value: bool,
}

impl<'a, 's> EffectDecider<'a, 's> {
    /// Returns the write of an upsert that may create its row.
    ///
    /// That is `draft`, unless the row is known to be absent and other events have values for it.
    pub(super) fn refill(
        &mut self,
        row: TargetRow<'a, 's>,
        permission: &WritePermission<'s>,
        mut draft: DraftWrite<'a, 's>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<DraftWrite<'a, 's>> {
        let unwritten_columns: Vec<_> = row
            .ordered_columns()
            .filter(|column| !permission.allowed.columns.contains(column))
            .collect();
        let mut origins = self.order.column_origins(permission, &unwritten_columns);
        origins.retain(|(_, origin)| origin.event_id != self.event.position.event_id);
        let others_are_waiting = permission
            .shared_row()
            .is_some_and(|stored_row| stored_row.waiting.iter().any(|seq| *seq != self.event.seq));

        // Usually no other event has anything to add.
        // Nor is a refill needed if an earlier effect of this event creates the row.
        let others_have_values = !origins.is_empty() || others_are_waiting;
        let Some(id) = row.id() else {
            return Ok(draft);
        };
        if !others_have_values || self.event_creates(id) {
            return Ok(draft);
        }

        // Reading the other events is expensive, and the row usually exists. So the write is first
        // tried as an update. If that finds no row, the event is decided again.
        let is_deleted_by_event = self.order.was_deleted(permission) && self.event_deletes(id);
        let is_known_absent =
            self.checks_rows_first && (is_deleted_by_event || !self.row_exists(row)?);
        if !is_known_absent {
            draft.write.if_absent = Some(IfAbsent::Refill);
            return Ok(draft);
        }

        // The other events may have run other effects, so the write covers the columns of all
        // effects on the table.
        let mut new_row = DraftWrite::new(row);
        new_row.write.is_widened = true;
        new_row.write.is_guarded = draft.write.is_guarded;
        new_row.write.keeps_version = draft.write.keeps_version;
        let refilled = self.take_from_origins(id, &origins, &mut new_row, decision)?;

        if let Some(stored_row) = permission.shared_row()
            && !stored_row.waiting.is_empty()
        {
            let has_value = |name: &str| match refilled.iter().find(|column| column.name == name) {
                Some(column) => column.has_value,
                None => row.values.has(name),
            };
            self.take_from_waiting_events(id, stored_row, has_value, &mut new_row)?;
        }
        Ok(new_row)
    }

    /// Returns whether a row of the present plan is in the user's table.
    pub(super) fn row_exists(&self, row: TargetRow<'_, '_>) -> Result<bool> {
        let missing = || self.missing_table_fact(MissingTableFact::Exists(row.element));
        let exists = known(&self.facts.exists, &(self.plan_index, row.element), missing)?;
        Ok(*exists)
    }

    /// Gives each column in `origins` the value that its origin has for it, and returns the columns
    /// for which that worked.
    ///
    /// If an origin's body is pruned or erased, the row is created without that value, and the
    /// decision says so.
    fn take_from_origins(
        &self,
        id: &RowId,
        origins: &[(&'s str, EventRef)],
        draft: &mut DraftWrite<'a, 's>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<Vec<RefilledColumn<'s>>> {
        let events = for_all(origins, |(_, origin)| self.facts.past_of(origin))?;

        let mut refilled = Vec::new();
        let mut lost_columns = Vec::new();
        for (&(column, _), past) in origins.iter().zip(events) {
            let Some(past) = past else {
                lost_columns.push(column);
                continue;
            };
            if let Some(write) = past.write_of(id, column) {
                draft.take_from_past(column, write);
                refilled.push(RefilledColumn {
                    name: column,
                    has_value: write.change != RowChange::Delete,
                });
            }
        }

        if !lost_columns.is_empty() {
            decision.add_note(format!(
                "the row was created without the stored values of {}, whose events are no longer \
                 stored",
                lost_columns.join(", ")
            ));
        }
        Ok(refilled)
    }

    /// Gives each required column that still has no value the newest value among the events that
    /// wait for the row.
    ///
    /// Example: `name` and `email` are both `not null`. `e1` has only `name`, so it cannot create
    /// the row, and waits. `e2` has only `email`. It takes the `name` of `e1`, and creates the row.
    fn take_from_waiting_events(
        &self,
        id: &RowId,
        row: &SharedRow,
        has_value: impl Fn(&str) -> bool,
        draft: &mut DraftWrite<'a, 's>,
    ) -> Result<()> {
        let missing = || self.missing_table_fact(MissingTableFact::Required);
        let required_columns = known(&self.facts.required, &self.plan_index, missing)?;

        for &column in required_columns {
            if has_value(column) {
                continue;
            }
            let waiting_events = for_all(&row.waiting, |seq| self.facts.past(*seq))?;

            // A delete is the origin of every column that no later event has written.
            // An older event's value must not come back.
            let deleted_by = row.origins.of_column(column);
            let mut newest: Option<(&Origin, &PastWrite<'s>)> = None;
            for past in waiting_events.into_iter().flatten() {
                if deleted_by.is_some_and(|delete| !past.origin.is_newer(delete)) {
                    continue;
                }
                let Some(write) = past.write_of(id, column) else {
                    continue;
                };

                let has_newer = newest.is_some_and(|(origin, _)| origin.is_newer(&past.origin));
                if !has_newer {
                    newest = Some((&past.origin, write));
                }
            }

            if let Some((_, write)) = newest {
                draft.take_from_past(column, write);
            }
        }
        Ok(())
    }
}
