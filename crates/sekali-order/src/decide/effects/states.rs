//! Decides a write whose effect has `states`, in three steps:
//!
//! 1. [`payment_history`](super::payment_history) adds the event to the row's history of payment
//!    attempts.
//! 2. [`classify`] decides what the event does. All rules about money are there, with examples.
//! 3. This module turns that [`PaymentCase`] into a write, and records it in the row's origins.

use std::sync::Arc;

use sekali_model::reason::Reason;

use super::deleted::LookupStatus;
use super::draft::{DraftWrite, TargetRow};
use super::guards::{GuardedRow, KeptValues};
use super::order::{WritePermission, WriteRequest};
use super::payment_history::UpdatedHistory;
use super::{EffectDecider, Result};
use crate::decision::{EffectDecision, IfAbsent, PlannedWrite, Replacement};
use crate::event::RowPlan;
use crate::ids::RowId;
use crate::rules::payment_case::{OriginChange, PaymentCase, PaymentFacts, classify};
use crate::rules::row::RowChange;
use crate::stored::origin::Origin;
use crate::stored::shared::SharedRow;

impl<'a, 's> EffectDecider<'a, 's> {
    /// Decides a write by the row's payment attempts, or as usual if the effect has no `states`.
    ///
    /// Returns what the event may write of its own values.
    /// Returns `None` if it writes none of them. The decision is then complete.
    pub(super) fn permit_by_states(
        &mut self,
        plan: &RowPlan<'s>,
        row: TargetRow<'a, 's>,
        request: &WriteRequest<'_, 's>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<Option<WritePermission<'s>>> {
        let (Some(id), Some((states, planned))) = (row.id(), &plan.states) else {
            let permission = self.order.permit(row.id(), request)?;
            let kept = KeptValues {
                guards: &plan.guards,
                ..KeptValues::default()
            };
            return self
                .keep_application_values(&kept, permission, decision)
                .map(Some);
        };

        let event = planned.payment_update(
            self.order.event_origin(),
            self.event.is_timed(),
            &plan.values.columns,
        );
        let updated = self.add_to_history(id, &row.table.columns, states, &event, decision)?;
        let UpdatedHistory {
            row_before,
            history,
            ..
        } = &updated;
        let facts = PaymentFacts {
            event: &event,
            history_before: &row_before.payments,
            history,
            origins: &row_before.origins,
            payment_events: &updated.payment_events,
            columns: &row.table.columns,
        };
        let guarded_row = GuardedRow {
            decider: self,
            guards: &plan.guards,
            id,
            order: row_before,
        };
        let case = classify(&facts, &guarded_row)?;
        let kept = values_to_keep(plan, &case, &facts, &guarded_row)?;

        let mut row_after = row_before.clone();
        row_after.payments = history.clone();
        match case {
            PaymentCase::WriteOwnValues { .. } => {
                self.order.set_row(id.clone(), row_after);
                let permission = self.permit_own_values(id, request, &facts, &updated)?;
                return self
                    .keep_application_values(&kept, permission, decision)
                    .map(Some);
            }
            PaymentCase::RecordOnly { winner } => {
                decision.count_rows(0);
                decision.note(format!(
                    "the row shows a better payment attempt, that of the event {}",
                    winner.origin.position.event_id
                ));
            }
            PaymentCase::WriteWinner {
                winner, changes, ..
            } => {
                let is_written =
                    self.write_winner(row, id, &winner.origin, &changes, &kept, decision)?;
                if is_written {
                    record_winner(&mut row_after, &winner.origin, changes, &facts);
                }
            }
            PaymentCase::PaidElsewhere { column, unwritten } => {
                decision.count_rows(0);
                decision.note(format!(
                    "{column} shows a payment that no event has reported, so the row stays as it is"
                ));
                decision.is_paid_elsewhere = true;
                forget_obsolete_origins(&mut row_after, &unwritten, &facts);
            }
        }

        row_after.waiting.remove(&event.origin.seq);
        self.order.set_row(id.clone(), row_after);
        Ok(None)
    }

    /// Decides how much of the row an event of the winning attempt may write.
    ///
    /// Among payment events, times do not decide that. The event overwrites those of other
    /// attempts, however new they are. In its own attempt, it overwrites those that come before it
    /// in the history.
    fn permit_own_values(
        &mut self,
        id: &RowId,
        request: &WriteRequest<'_, 's>,
        facts: &PaymentFacts<'_, 's>,
        updated: &UpdatedHistory,
    ) -> Result<WritePermission<'s>> {
        let overwrites = |origin: &Origin| {
            if facts.is_payment_event(origin) {
                Some(!updated.is_newer_in_attempt(origin))
            } else {
                None
            }
        };

        let by_row = self.order.permit_by_row(id, request, overwrites)?;
        Ok(by_row.with_entity_permission(self.order.permit_by_entity(request)))
    }

    /// Adds the write that gives the row the values of the winning attempt.
    /// Returns `false` if the row has to stay as it is.
    fn write_winner(
        &mut self,
        row: TargetRow<'a, 's>,
        id: &RowId,
        winner: &Origin,
        changes: &[OriginChange<'s>],
        kept: &KeptValues<'_, 's>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<bool> {
        let winner_id = &winner.position.event_id;
        let changed_columns: Vec<&str> = changes.iter().map(|change| change.column).collect();

        // The write covers the columns of all effects on the table, since the winner may have run
        // another effect than this event.
        let mut draft = DraftWrite::new(row);
        draft.write.is_widened = true;
        draft.write.if_absent = match row.effect.change {
            RowChange::Update if row.effect.waits_for_row => Some(IfAbsent::Wait),
            RowChange::Update => Some(IfAbsent::Skip),
            RowChange::Upsert | RowChange::Delete | RowChange::Replace => None,
        };
        for column in row.ordered_columns() {
            if changed_columns.contains(&column) {
                draft.set(column, Replacement::Default);
            } else {
                draft.set(column, Replacement::Keep);
            }
        }

        // A column whose event is pruned stays reset.
        // Only the winner's newest event is essential, because it has the state.
        for change in changes {
            let Some(origin) = &change.origin else {
                continue;
            };
            let past = self.facts.past_of(&origin.event())?;
            if let Some(write) = past.and_then(|past| past.write_of(id, change.column)) {
                draft.take_from_past(change.column, write);
            } else if origin.is(winner) {
                self.give_up_on_winner(winner_id, decision)?;
                return Ok(false);
            }
        }

        if let LookupStatus::NeedsDeletedRow(table) = self.drop_deleted_lookups(row, &mut draft)? {
            decision.lacks_deleted_row(table);
            return Ok(false);
        }

        decision.count_rows(1);
        decision.note(format!(
            "the row now shows the payment attempt of the event {winner_id}"
        ));
        for column in self.columns_with_application_values(kept, &changed_columns, decision)? {
            draft.set(column, Replacement::Keep);
        }

        self.push_write(PlannedWrite::Row(draft.write));
        if row.effect.change == RowChange::Upsert {
            self.note_row_exists(id, true);
        }
        Ok(true)
    }

    /// Handles a winner whose payload is pruned or erased, so that the row cannot get its values.
    ///
    /// The row would silently show the wrong attempt, so the event becomes a dead letter. An
    /// operator who redrives it has seen that message, so the event then finishes without a write.
    fn give_up_on_winner(&self, winner_id: &str, decision: &mut EffectDecision<'s>) -> Result<()> {
        if !self.facts.was_requeued(self.event.seq)? {
            let problem = format!(
                "the row should now show the payment attempt of the event {winner_id}, whose payload is no longer stored; correct \
                 the row by hand, then redrive this event, which will leave the row as it is"
            );
            return Err(self.refuse(Reason::PayloadMissing, &problem));
        }

        decision.count_rows(0);
        decision.note(format!(
            "the row was left as it is, because the payload of {winner_id} is no longer stored"
        ));
        Ok(())
    }
}

/// Decides which of the application's values an event must leave.
/// An event that takes the money back replaces them all.
fn values_to_keep<'p, 's>(
    plan: &'p RowPlan<'s>,
    case: &PaymentCase<'_, 's>,
    facts: &PaymentFacts<'_, 's>,
    row: &GuardedRow<'_, '_, 's>,
) -> Result<KeptValues<'p, 's>> {
    let must_keep = match case {
        PaymentCase::WriteOwnValues { takes_money_back }
        | PaymentCase::WriteWinner {
            takes_money_back, ..
        } => !takes_money_back,
        // These write nothing, so the row need not be read.
        PaymentCase::RecordOnly { .. } | PaymentCase::PaidElsewhere { .. } => false,
    };

    let mut kept = KeptValues::default();
    if must_keep {
        kept.guards = &plan.guards;
        kept.changed_after_payment = row.changed_after_payment(facts.history)?;
    }
    Ok(kept)
}

/// Records in a row's origins that it now shows the winning attempt.
fn record_winner(
    row: &mut SharedRow,
    winner: &Arc<Origin>,
    changes: Vec<OriginChange<'_>>,
    facts: &PaymentFacts<'_, '_>,
) {
    for change in changes {
        row.origins.set_column(change.column, change.origin);
    }

    // The winner takes the place of other payment events.
    // An event of an effect without `states` keeps its place.
    for origin in [&mut row.origins.newest, &mut row.origins.presence] {
        if origin
            .as_deref()
            .is_none_or(|origin| facts.is_payment_event(origin))
        {
            *origin = Some(winner.clone());
        }
    }
}

/// Forgets the origins of unwritten columns whose events have left the history.
///
/// Such an origin would look like an event of an effect without `states`, which only a newer event
/// may replace.
///
/// Example: "`a` is pending" wrote the status, and the shop then wrote PAID. "`a` has expired" is
/// not written, but it replaces the pending event in the history. If an older "`b` is paid" arrives
/// now, the pending event must not stop it.
fn forget_obsolete_origins(
    row: &mut SharedRow,
    unwritten: &[OriginChange<'_>],
    facts: &PaymentFacts<'_, '_>,
) {
    for change in unwritten {
        let Some(origin) = row.origins.of_column(change.column) else {
            continue;
        };
        let has_left_history =
            facts.is_payment_event(origin) && row.payments.find(origin).is_none();
        if has_left_history {
            row.origins.set_column(change.column, None);
        }
    }
}
