//! Compares a write with the values that its row really has in [guarded](Guard) columns.

use super::order::WritePermission;
use super::{EffectDecider, Result};
use crate::decision::EffectDecision;
use crate::ids::RowId;
use crate::rules::guard::Guard;
use crate::rules::row::RowChange;
use crate::rules::states::PaymentUpdate;
use crate::snapshot::facts::known;
use crate::snapshot::missing::MissingTableFact;
use crate::stored::shared::SharedRow;

impl<'a, 's> EffectDecider<'a, 's> {
    /// Returns the value that the present plan's row has in the column of its guard with this index.
    fn guarded_value(&self, place: usize) -> Result<Option<&'a str>> {
        let need = || self.need(MissingTableFact::Guarded);
        let row = known(&self.facts.guarded, &self.index, need)?;
        Ok(row.as_ref().and_then(|values| values[place].as_deref()))
    }

    /// Finds a column which shows that a row was paid, although Sekali did not write that. `row` is its order before the event.
    pub(super) fn paid_elsewhere(
        &self,
        guards: &[&'s Guard],
        id: &RowId,
        row: &SharedRow,
    ) -> Result<Option<&'s str>> {
        for (place, guard) in guards.iter().enumerate() {
            let origin = row.origins.of_column(&guard.column);
            let report = origin.and_then(|origin| row.payments.find(origin));
            if guard.paid.is_empty() || report.is_some_and(PaymentUpdate::has_money) {
                continue;
            }
            let value = self.guarded_value(place)?;
            let Some(value) = value.filter(|value| guard.stops_unpaid(value)) else {
                continue;
            };
            // An effect without `states` may have written it, or a state that is made of more than this value.
            let past = match origin {
                Some(origin) => self.facts.past_of(&origin.event())?,
                None => None,
            };
            let write = past.and_then(|past| past.write_of(id, &guard.column));
            let written = write.and_then(|write| write.values.guarded_text(&guard.column));
            if written != Some(value) {
                return Ok(Some(&guard.column));
            }
        }
        Ok(None)
    }

    /// Lists the columns that have a paid state or one of the application's own values.
    pub(super) fn showing_payment(&self, guards: &[&'s Guard]) -> Result<Vec<&'s str>> {
        let mut columns = Vec::new();
        for (place, guard) in guards.iter().enumerate() {
            if self
                .guarded_value(place)?
                .is_some_and(|value| guard.is_paid(value) || guard.keeps(value))
            {
                columns.push(&*guard.column);
            }
        }
        Ok(columns)
    }

    /// Takes the columns that have one of the application's own values out of a write.
    pub(super) fn keep(
        &self,
        guards: &[&'s Guard],
        mut permit: WritePermission<'s>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<WritePermission<'s>> {
        let extent = &permit.allowed;
        if extent.change != RowChange::Delete || !extent.decides_presence {
            permit.kept = self.kept_among(guards, &extent.columns, decision)?;
        }
        Ok(permit)
    }

    /// Lists those of the columns that have one of the application's own values, and says so in the decision.
    pub(super) fn kept_among(
        &self,
        guards: &[&'s Guard],
        columns: &[&str],
        decision: &mut EffectDecision<'s>,
    ) -> Result<Vec<&'s str>> {
        let mut kept = Vec::new();
        for (place, guard) in guards.iter().enumerate() {
            let column = &*guard.column;
            if !guard.keep.is_empty()
                && columns.contains(&column)
                && self
                    .guarded_value(place)?
                    .is_some_and(|value| guard.keeps(value))
            {
                decision.note(format!("{column} has a value of states.keep, which stays"));
                kept.push(column);
            }
        }
        Ok(kept)
    }
}
