//! Chooses the writes that count for a row whose effects have `states`, by the workers' own rule. Pure.

use sekali_model::order::shared::Origin;
use sekali_model::order::states::{Report, Reports};

use super::fold::RowEvent;

/// The reports of one row, and what they hide.
pub(super) struct Chosen {
    pub(super) reports: Reports,
    /// The columns for which the payment attempts that the row does not show have a value.
    pub(super) hidden_columns: Vec<String>,
}

impl Chosen {
    /// Removes the writes that the row does not show. `unreadable` has the stored reports of events that are pruned or erased.
    pub(super) fn from(
        writes: &mut Vec<RowEvent<'_>>,
        unreadable: Reports,
        is_after: impl Fn(&Origin, &Origin) -> bool,
    ) -> Self {
        let mut all = unreadable.0.clone();
        let mut reports = unreadable;
        for write in writes.iter() {
            let Some((event, computed)) = write.values.computed() else {
                continue;
            };
            let Some((rule, report)) = computed
                .effect
                .states
                .as_ref()
                .zip(computed.report.as_ref())
            else {
                continue;
            };
            let own = Report {
                origin: write.origin.clone(),
                ..report.clone()
            };
            reports.insert(own.clone(), |other| {
                let by_state = rule.states.follows(&own, other, event.source.own_order);
                by_state.unwrap_or_else(|| is_after(&own.origin, &other.origin))
            });
            all.push(own);
        }
        let shown = reports.shown().map_or("", |report| &report.attempt);
        writes.retain(|write| {
            let is_own = |report: &Report| report.origin.is(&write.origin);
            let is_of_other_effect = write
                .values
                .computed()
                .is_some_and(|(_, write)| write.report.is_none());
            is_of_other_effect || !all.iter().any(is_own) || reports.of(shown).any(is_own)
        });
        all.retain(|report| report.attempt != shown);
        Self {
            hidden_columns: all.into_iter().flat_map(|report| report.columns).collect(),
            reports,
        }
    }

    /// Returns whether one event follows another, if both have reports.
    pub(super) fn is_after(&self, one: &Origin, other: &Origin) -> Option<bool> {
        Some(self.reports.place(one)? > self.reports.place(other)?)
    }
}
