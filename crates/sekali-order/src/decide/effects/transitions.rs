//! Decides an event's state machine transitions.
//! The present state is stored with the entity, or in a locked row of the user's.
//!
//! Example: a machine goes from PENDING to PAID to REFUNDED.
//!
//! | present state | the event reports | result                                                                 |
//! | ------------- | ----------------- | ---------------------------------------------------------------------- |
//! | PENDING       | PAID              | The state changes, and the statements of PAID run.                     |
//! | PAID          | PAID              | The transition is ignored: the state is reached.                       |
//! | REFUNDED      | PAID              | The transition is ignored: the state can no longer be reached.         |
//! | PENDING       | REFUNDED          | The event is early, and waits. If its time is up, the step is ignored. |
//!
//! An early event waits as a whole, so none of its effects runs.
//! An ignored transition does not stop the other effects.

use sekali_model::machine::Step;
use sekali_model::order::EffectOrder;
use sekali_model::reason::Reason;

use super::order::WriteRequest;
use super::{EarlyExit, EffectDecider, Result};
use crate::decision::{Disposition, EffectDecision, PlannedWrite};
use crate::event::{PlanAction, TransitionPlan};
use crate::rules::row::RowChange;
use crate::snapshot::facts::known;
use crate::snapshot::missing::MissingTableFact;

/// How often a waiting event checks for a change that would not wake it, such as another program's
/// write to the state column.
const RECHECK_MS: i64 = 60_000;

impl<'a, 's> EffectDecider<'a, 's> {
    /// Adds a transition's write, unless it looks up a deleted row.
    ///
    /// The state is not read yet. [`Self::check_transitions`] does that later, and may remove the
    /// write again.
    pub(super) fn add_transition(
        &mut self,
        plan: &'a TransitionPlan<'s>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<()> {
        let key_lookups = plan.row.iter().flat_map(|row| &row.lookups);
        if let Some(lookup) = self.lookups_of_deleted_rows(key_lookups)?.first() {
            decision.lacks_deleted_row(lookup.table);
            return Ok(());
        }

        // If the statements of the target state need a deleted row, the decision no longer runs,
        // and the state stays too.
        let statements = match &plan.on {
            Some(statements) => self.statements_write(statements, decision)?,
            None => None,
        };
        if decision.runs() {
            self.push_write(PlannedWrite::Transition(statements));
        }
        Ok(())
    }

    /// Checks each transition against the present state, and removes the writes of those that are
    /// ignored.
    ///
    /// Reading a state locks its row. So this comes after all other effects, and an event that one
    /// of them refuses takes no such lock.
    pub(super) fn check_transitions(&mut self, decisions: &mut [EffectDecision<'s>]) -> Result<()> {
        for (index, (plan, decision)) in self.event.plans.iter().zip(decisions).enumerate() {
            let PlanAction::Transition(transition) = &plan.action else {
                continue;
            };
            if !decision.runs() {
                continue;
            }

            self.plan_index = index;
            self.check_transition(transition, decision)?;
            match decision.new_state() {
                Some(state) => self.record_transition(transition, state)?,
                None => self.writes.retain(|(plan_index, _)| *plan_index != index),
            }
        }
        Ok(())
    }

    /// Decides whether one transition is taken or ignored, or makes the event wait.
    fn check_transition(
        &self,
        plan: &TransitionPlan<'s>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<()> {
        let Some(to) = &plan.to else {
            decision.ignore(Reason::StateUnknown);
            return Ok(());
        };
        let from = if plan.row.is_some() {
            self.state_in_row(plan)?
        } else {
            self.order
                .entity_state()
                .and_then(|entity| entity.machine_state.as_deref())
                .unwrap_or(plan.machine.initial())
        };

        decision.set_transition(from, to);
        match plan.machine.judge(from, to) {
            Step::Allowed => {}
            Step::Reached => decision.ignore(Reason::StateReached),
            Step::Closed => decision.ignore(Reason::StateClosed),
            Step::Early => {
                if let Some(until_ms) = self.wait_until_ms(plan)? {
                    let wait = Disposition::Wait(Reason::WaitingForTransition, until_ms);
                    return Err(EarlyExit::NotApplied(wait));
                }
                decision.ignore(Reason::TransitionTimedOut);
            }
        }
        Ok(())
    }

    /// Returns the state in the transition's row.
    /// If the row is absent, the event waits for it, and then becomes a dead letter.
    fn state_in_row(&self, plan: &TransitionPlan<'s>) -> Result<&'a str> {
        let missing = || self.missing_table_fact(MissingTableFact::State);
        match known(&self.facts.states, &self.plan_index, missing)? {
            Ok(Some(state)) => Ok(state),
            Ok(None) => {
                if let Some(until_ms) = self.wait_until_ms(plan)? {
                    let wait = Disposition::Wait(Reason::WaitingForRow, until_ms);
                    return Err(EarlyExit::NotApplied(wait));
                }
                Err(self.refuse(Reason::RowMissing, Reason::RowMissing.sentence()))
            }
            Err(problem) => Err(self.refuse(Reason::Constraint, problem)),
        }
    }

    /// Returns when a waiting event is tried again, or `None` if its time is up.
    /// The wait counts from the event's arrival.
    fn wait_until_ms(&self, plan: &TransitionPlan<'_>) -> Result<Option<i64>> {
        let deadline_ms = self.event.received_at_ms.saturating_add(plan.wait_ms);
        let recheck_at_ms = self.now_ms + RECHECK_MS;

        // Another event's transition wakes this event.
        // Another program's write to the user's row does not, so a row is polled.
        if self.now_ms < deadline_ms {
            let until_ms = if plan.row.is_some() {
                deadline_ms.min(recheck_at_ms)
            } else {
                deadline_ms
            };
            return Ok(Some(until_ms));
        }

        // The event that this one waits for may have arrived, and only be held because of its
        // table.
        //
        // Example: a refund waits for its payment, which is held because a column was dropped. The
        // refund goes on waiting after its deadline. Otherwise it would be ignored, and the order
        // would end as paid.
        if let Some(key) = self.event.key()
            && self.facts.is_other_held(key, self.event.seq)?
        {
            return Ok(Some(recheck_at_ms));
        }
        Ok(None)
    }

    /// Records what a transition writes, so that an older event does not undo it.
    fn record_transition(&mut self, plan: &TransitionPlan<'s>, state: &str) -> Result<()> {
        if let Some(row) = &plan.row {
            let request = WriteRequest {
                table: row.key.table,
                order: EffectOrder::LatestWins,
                change: RowChange::Update,
                columns: &[row.column],
            };
            let permission = self.order.permit(row.id.as_ref(), &request)?;
            self.record_named_row(permission, row.id.as_ref())?;
        } else {
            self.order.set_machine_state(state);
        }

        if let Some(statements) = &plan.on {
            for (table, write) in &statements.writes {
                self.record_table_write(table, write);
            }
        }
        Ok(())
    }
}
