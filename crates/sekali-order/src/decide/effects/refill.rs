//! Creates a row with the values that other events gave it.
//!
//! An upsert may lack columns. If its row is absent although those columns have origins, the database removed it by a cascade,
//! it had left its list, or updates came first. The new row then gets the values of those events. Required columns are also
//! taken from events that wait for the row, so that two partial events do not wait for each other.

use super::draft::{DraftWrite, TargetRow};
use super::order::WritePermission;
use super::{EffectDecider, Result};
use crate::decision::{EffectDecision, IfAbsent};
use crate::ids::RowId;
use crate::rules::row::RowChange;
use crate::snapshot::facts::known;
use crate::snapshot::missing::{MissingTableFact, for_all};
use crate::stored::shared::SharedRow;

impl<'a, 's> EffectDecider<'a, 's> {
    /// Returns the write with which an upsert creates its row, or updates it.
    pub(super) fn refill(
        &mut self,
        row: TargetRow<'a, 's>,
        permit: &WritePermission<'s>,
        mut draft: DraftWrite<'a, 's>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<DraftWrite<'a, 's>> {
        let left: Vec<_> = row
            .ordered_columns()
            .filter(|name| !permit.allowed.columns.contains(name))
            .collect();
        let mut givers = self.order.column_origins(permit, &left);
        givers.retain(|(_, giver)| giver.event_id != self.event.position.event_id);
        let mut waiting = permit.row().into_iter().flat_map(|row| &row.waiting);
        let has_others = !givers.is_empty() || waiting.any(|seq| *seq != self.event.seq);
        let Some(id) = row
            .id()
            .filter(|id| has_others && self.touched.get(id) != Some(&true))
        else {
            return Ok(draft);
        };
        let is_absent = self.order.was_deleted(permit) && self.touched.contains_key(id);
        if !self.checks_rows_first || (!is_absent && self.exists(row)?) {
            draft.write.if_absent = Some(IfAbsent::Refill);
            return Ok(draft);
        }
        let mut whole = DraftWrite::new(row);
        whole.write.is_widened = true;
        whole.write.is_guarded = draft.write.is_guarded;
        whole.write.keeps_version = draft.write.keeps_version;
        let mut lost = Vec::new();
        // Whether a column has a value, for those that do not have the event's own.
        let mut taken = Vec::new();
        let events = for_all(&givers, |(_, giver)| self.facts.past_of(giver))?;
        for (&(column, _), past) in givers.iter().zip(events) {
            match past.map(|past| past.write_of(id, column)) {
                Some(Some(write)) => {
                    whole.take(column, write);
                    taken.push((column, write.change != RowChange::Delete));
                }
                Some(None) => {}
                None => lost.push(column),
            }
        }
        if !lost.is_empty() {
            decision.add_note(format!(
                "the row was created without the stored values of {}, whose events are no longer stored",
                lost.join(", ")
            ));
        }
        if let Some(shared) = permit.row().filter(|shared| !shared.waiting.is_empty()) {
            let has_value = |column: &str| match taken.iter().find(|(name, _)| *name == column) {
                Some((_, has_value)) => *has_value,
                None => row.values.has(column),
            };
            self.take_required(id, shared, has_value, &mut whole)?;
        }
        Ok(whole)
    }

    /// Returns whether a row of the present plan is in its table.
    pub(super) fn exists(&self, row: TargetRow<'_, '_>) -> Result<bool> {
        let need = || self.need(MissingTableFact::Exists(row.element));
        Ok(*known(
            &self.facts.exists,
            &(self.index, row.element),
            need,
        )?)
    }

    /// Gives each required column that has no value the newest one among the events that wait for the row.
    fn take_required(
        &self,
        id: &RowId,
        row: &SharedRow,
        has_value: impl Fn(&str) -> bool,
        draft: &mut DraftWrite<'a, 's>,
    ) -> Result<()> {
        let required = known(&self.facts.required, &self.index, || {
            self.need(MissingTableFact::Required)
        })?;
        for &column in required.iter().filter(|column| !has_value(column)) {
            let waiting = for_all(&row.waiting, |seq| self.facts.past(*seq))?;
            // A delete is the origin of every column that no later event has given.
            let deleted_by = row.origins.of_column(column);
            let givers = waiting
                .iter()
                .flatten()
                .filter(|past| deleted_by.is_none_or(|delete| past.origin.is_newer(delete)))
                .filter_map(|past| Some((&past.origin, past.write_of(id, column)?)));
            let newest =
                givers.reduce(|one, other| if one.0.is_newer(other.0) { one } else { other });
            if let Some((_, write)) = newest {
                draft.take(column, write);
            }
        }
        Ok(())
    }
}
