//! Decides a write whose effect has `states`.
//!
//! The event's report is added to its row's. That gives each column the origin that it should have:
//!
//! | the columns that differ from that | the event                                      |
//! | --------------------------------- | ---------------------------------------------- |
//! | all get the event's own values    | is written like any other                      |
//! | none, and it is not shown         | is only recorded                               |
//! | some get other events' values     | writes the payment attempt that is now the best |

use std::collections::BTreeSet;
use std::sync::Arc;

use sekali_model::order::EffectOrder;
use sekali_model::reason::{Reason, Status};

use super::deleted::LookupStatus;
use super::draft::{DraftWrite, TargetRow};
use super::order::{WritePermission, WriteRequest};
use super::{EffectDecider, Result};
use crate::decision::{EffectDecision, IfAbsent, PlannedWrite, Replacement};
use crate::event::RowPlan;
use crate::ids::RowId;
use crate::rules::guard::Guard;
use crate::rules::row::RowChange;
use crate::rules::states::{PaymentHistory, PaymentUpdate, States};
use crate::snapshot::missing::for_all;
use crate::stored::origin::Origin;
use crate::stored::shared::SharedRow;

/// A column, and the event whose value it should get. Without one it is reset, because only another payment attempt had a value.
type OriginChange<'s> = (&'s str, Option<Arc<Origin>>);

impl<'a, 's> EffectDecider<'a, 's> {
    /// Decides a write by its row's reports, or as usual if its effect has no `states`. Returns `None` if nothing is left to do.
    pub(super) fn permit_by_states(
        &mut self,
        plan: &RowPlan<'s>,
        row: TargetRow<'a, 's>,
        request: &WriteRequest<'_, 's>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<Option<WritePermission<'s>>> {
        let (Some(id), Some((states, planned))) = (row.id(), &plan.states) else {
            let permit = self.order.permit(row.id(), request)?;
            return self.keep(&plan.guards, permit, decision).map(Some);
        };
        self.require_grants(
            "states needs the table webhook_origins; run this release's grants, then redrive",
        )?;
        let own = planned.report(
            self.order.own(),
            self.event.is_timed(),
            &plan.values.columns,
        );
        let mut shared = self.order.row(id)?;
        let mut known: Vec<_> = shared
            .payments
            .0
            .iter()
            .map(|report| report.origin.clone())
            .collect();
        if known.is_empty() {
            known = self.learn_reports(id, states, &mut shared)?;
        }
        self.follow_renames(id, &row.table.columns, &mut shared)?;
        let was_reset =
            |other: &Origin| own.origin.has_entity_of(other) && other.epoch < own.origin.epoch;
        shared
            .payments
            .0
            .retain(|report| !was_reset(&report.origin));
        let newer = self.newer_reports(states, &own, &shared.payments, decision)?;
        let is_newer = |origin: &Origin| newer.iter().any(|newer| newer.is(origin));
        let is_known = |origin: &Origin| known.iter().any(|known| known.is(origin));
        let before = shared.clone();
        shared
            .payments
            .insert(own.clone(), |other| !is_newer(&other.origin));

        let shown = shared.payments.winning_update().unwrap_or(&own).clone();
        let mut changes = changes(&shared, &shown, &row.table.columns, is_known);
        // What the application writes after a reversal stays against the other events of that attempt.
        let is_news = shared.payments.has_changed(&own.attempt, &before.payments);
        let reverses = (is_news || own.is_refund()) && shared.payments.is_reversed(&own.attempt);
        // Another attempt's refund was written already, but the application may have overwritten it since.
        if reverses
            && is_news
            && own.is_refund()
            && shown.attempt != own.attempt
            && changes.is_empty()
        {
            for column in self.showing_payment(&plan.guards)? {
                let origin = shared.payments.origin_of(&shown.attempt, column);
                changes.extend(origin.map(|origin| (column, Some(origin.clone()))));
            }
        }
        let is_own = |(_, origin): &OriginChange<'_>| {
            origin.as_ref().is_some_and(|origin| origin.is(&own.origin))
        };
        let is_usual = shown.attempt == own.attempt && changes.iter().all(is_own);
        let keep = if reverses { &[] } else { &plan.guards[..] };
        let is_about_money = shared.payments.has_money(&own.attempt)
            || (is_news && shared.payments.was_paid(&own.attempt));
        let writes_again = before.origins.events().any(|origin| origin.is(&own.origin));
        if (writes_again || !changes.is_empty())
            && !is_about_money
            && let Some(column) = self.paid_elsewhere(&plan.guards, id, &before)?
        {
            decision.count_rows(0);
            decision.note(format!(
                "{column} shows a payment that no event has reported, so the row stays as it is"
            ));
            decision.is_paid_elsewhere = true;
            forget_unreported(&mut shared, &changes, is_known);
        } else if is_usual {
            self.order.set_row(id.clone(), shared);
            let overwrites = |origin: &Origin| is_known(origin).then(|| !is_newer(origin));
            let permit = self.order.permit_by_row(id, request, overwrites)?;
            let permit = permit.recorded_like(self.order.permit_by_entity(request));
            return self.keep(keep, permit, decision).map(Some);
        } else if changes.is_empty() {
            decision.count_rows(0);
            decision.note(format!(
                "the row shows a better payment attempt, that of the event {}",
                shown.origin.position.event_id
            ));
        } else if self.show(row, id, &shown, &changes, keep, decision)? {
            let origins = &mut shared.origins;
            for (column, origin) in changes {
                origins.set_column(column, origin);
            }
            for origin in [&mut origins.newest, &mut origins.presence] {
                if origin.as_deref().is_none_or(is_known) {
                    *origin = Some(shown.origin.clone());
                }
            }
        }
        shared.waiting.remove(&own.origin.seq);
        self.order.set_row(id.clone(), shared);
        Ok(None)
    }

    /// Lists the events of the same payment attempt that are newer than this one.
    fn newer_reports(
        &mut self,
        states: &States,
        own: &PaymentUpdate,
        reports: &PaymentHistory,
        decision: &mut EffectDecision<'s>,
    ) -> Result<Vec<Arc<Origin>>> {
        let mut newer = Vec::new();
        for other in reports
            .of_attempt(&own.attempt)
            .filter(|other| !other.origin.is(&own.origin))
        {
            let follows = match states.follows(own, other, self.event.source.own_order) {
                Some(true) => true,
                Some(false) => {
                    decision.precedes_by_state(&other.origin);
                    false
                }
                None => self
                    .order
                    .overwrites(EffectOrder::LatestWins, &other.origin)?,
            };
            if !follows {
                newer.push(other.origin.clone());
            }
        }
        Ok(newer)
    }

    /// Gives today's columns to the reports that name one which the table no longer has. Otherwise a late event would be the
    /// only one with a value for a renamed column.
    fn follow_renames(&self, id: &RowId, columns: &[String], row: &mut SharedRow) -> Result<()> {
        let mut has_changed = false;
        for report in &mut row.payments.0 {
            if report.columns.iter().any(|name| !columns.contains(name))
                && let Some(past) = self.facts.past_of(&report.origin.event())?
                && let Some(today) = past.report(id)
            {
                report.columns.clone_from(&today.columns);
                has_changed = true;
            }
        }
        if has_changed && let Some(shown) = row.payments.winning_update() {
            for column in columns {
                if row.origins.of_column(column).is_none() {
                    let origin = row.payments.origin_of(&shown.attempt, column);
                    row.origins.set_column(column, origin.cloned());
                }
            }
        }
        Ok(())
    }

    /// Adds the reports of the events that were applied before the effect had `states`, and returns those events.
    fn learn_reports(
        &self,
        id: &RowId,
        states: &States,
        row: &mut SharedRow,
    ) -> Result<Vec<Arc<Origin>>> {
        let seq_of =
            |origin: &Arc<Origin>| self.facts.seq_of(&origin.entity, &origin.position.event_id);
        let mut seqs: BTreeSet<i64> = for_all(row.origins.events(), seq_of)?
            .into_iter()
            .flatten()
            .collect();
        if self
            .order
            .state()
            .is_some_and(|state| state.position.is_some())
        {
            let recent = self.facts.recent(&self.event.entity, None)?.iter();
            let applied = recent.filter(|event| {
                matches!(
                    event.status,
                    Some(Status::Processed | Status::IgnoredOutOfOrder)
                )
            });
            seqs.extend(applied.map(|event| event.seq));
        }
        seqs.remove(&self.event.seq);
        let mut learned = Vec::new();
        for past in for_all(seqs, |seq| self.facts.past(seq))? {
            if let Some(report) = past.and_then(|past| past.report(id)) {
                learned.push(report.origin.clone());
                row.payments.add(
                    report,
                    states,
                    self.event.source.own_order,
                    Origin::is_newer,
                );
            }
        }
        Ok(learned)
    }

    /// Adds the write that shows another payment attempt than the row has. Returns `false` if it leaves the row as it is.
    fn show(
        &mut self,
        row: TargetRow<'a, 's>,
        id: &RowId,
        shown: &PaymentUpdate,
        changes: &[OriginChange<'s>],
        keep: &[&'s Guard],
        decision: &mut EffectDecision<'s>,
    ) -> Result<bool> {
        let mut draft = DraftWrite::new(row);
        draft.write.is_widened = true;
        draft.write.if_absent = match row.effect.change {
            RowChange::Update if row.effect.waits_for_row => Some(IfAbsent::Wait),
            RowChange::Update => Some(IfAbsent::Skip),
            _ => None,
        };
        for column in row.ordered_columns() {
            let is_changed = changes.iter().any(|(changed, _)| *changed == column);
            draft.set(
                column,
                if is_changed {
                    Replacement::Default
                } else {
                    Replacement::Keep
                },
            );
        }
        let event_id = &shown.origin.position.event_id;
        for (column, origin) in changes {
            let Some(origin) = origin else { continue };
            let past = self.facts.past_of(&origin.event())?;
            if let Some(write) = past.and_then(|past| past.write_of(id, column)) {
                draft.take(column, write);
            } else if origin.is(&shown.origin) {
                if !self.facts.was_requeued(self.event.seq)? {
                    let problem = format!(
                        "the row should now show the payment attempt of the event {event_id}, whose payload is no longer stored; correct \
                         the row by hand, then redrive this event, which will leave the row as it is"
                    );
                    return Err(self.refuse(Reason::PayloadMissing, &problem));
                }
                decision.count_rows(0);
                decision.note(format!("the row was left as it is, because the payload of {event_id} is no longer stored"));
                return Ok(false);
            }
        }
        if let LookupStatus::InVain(table) = self.drop_deleted(row, &mut draft)? {
            decision.lacks_deleted_row(table);
            return Ok(false);
        }
        decision.count_rows(1);
        decision.note(format!(
            "the row now shows the payment attempt of the event {event_id}"
        ));
        let changed: Vec<_> = changes.iter().map(|(column, _)| *column).collect();
        for column in self.kept_among(keep, &changed, decision)? {
            draft.set(column, Replacement::Keep);
        }
        self.push(PlannedWrite::Row(draft.write));
        if row.effect.change == RowChange::Upsert {
            self.touch(id, true);
        }
        Ok(true)
    }
}

/// Removes the origins of unwritten changes whose reports are gone. They would count as another effect's, and hold back the
/// payment attempt that is paid next.
fn forget_unreported(
    row: &mut SharedRow,
    changes: &[OriginChange<'_>],
    is_known: impl Fn(&Origin) -> bool,
) {
    for (column, _) in changes {
        let origin = row.origins.of_column(column);
        if origin.is_some_and(|origin| is_known(origin) && row.payments.index_of(origin).is_none())
        {
            row.origins.set_column(column, None);
        }
    }
}

/// Lists the columns whose origins differ from those of the payment attempt that the row should show.
///
/// `is_known` returns whether an event has reported a state. What any other event wrote is only replaced by a newer one.
fn changes<'s>(
    row: &SharedRow,
    shown: &PaymentUpdate,
    columns: &'s [String],
    is_known: impl Fn(&Origin) -> bool,
) -> Vec<OriginChange<'s>> {
    let change = |column: &'s String| {
        let wanted = row.payments.origin_of(&shown.attempt, column);
        let differs = match (wanted, row.origins.of_column(column)) {
            (Some(wanted), Some(own)) => !wanted.is(own) && (is_known(own) || wanted.is_newer(own)),
            (None, Some(own)) => is_known(own),
            (wanted, None) => wanted.is_some(),
        };
        differs.then(|| (&**column, wanted.cloned()))
    };
    columns.iter().filter_map(change).collect()
}
