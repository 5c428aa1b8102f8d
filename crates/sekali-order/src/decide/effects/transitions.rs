//! Decides an event's state machine transitions, by the state in the entity or in a locked row.
//!
//! An event whose transition is early waits as a whole, so none of its effects runs.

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

/// How often a waiting event checks whether another program changed the state column.
const RECHECK_MS: i64 = 60_000;

impl<'a, 's> EffectDecider<'a, 's> {
    /// Adds a transition's write, unless it needs a deleted row. [`Self::check_transitions`] may take it back.
    pub(super) fn transition(
        &mut self,
        plan: &'a TransitionPlan<'s>,
        decision: &mut EffectDecision<'s>,
    ) -> Result<()> {
        let in_key = plan.row.iter().flat_map(|row| &row.lookups);
        if let Some(needed) = self.deleted_among(in_key)?.first() {
            decision.lacks_deleted_row(needed.table);
            return Ok(());
        }
        let on = match &plan.on {
            Some(statements) => self.statements_write(statements, decision)?,
            None => None,
        };
        if decision.runs() {
            self.push(PlannedWrite::Transition(on));
        }
        Ok(())
    }

    /// Checks each transition against its state. It comes after all other effects, so that a faulty event locks no row.
    pub(super) fn check_transitions(&mut self, decisions: &mut [EffectDecision<'s>]) -> Result<()> {
        for (index, (plan, decision)) in self.event.plans.iter().zip(decisions).enumerate() {
            let (PlanAction::Transition(plan), true) = (&plan.action, decision.runs()) else {
                continue;
            };
            self.index = index;
            self.check_transition(plan, decision)?;
            match decision.new_state() {
                Some(state) => self.record_transition(plan, state)?,
                None => self.writes.retain(|(of_plan, _)| *of_plan != index),
            }
        }
        Ok(())
    }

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
            match known(&self.facts.states, &self.index, || {
                self.need(MissingTableFact::State)
            })? {
                Ok(Some(state)) => state,
                Ok(None) => {
                    self.wait(plan, Reason::WaitingForRow)?;
                    return Err(self.refuse(Reason::RowMissing, Reason::RowMissing.sentence()));
                }
                Err(problem) => return Err(self.refuse(Reason::Constraint, problem)),
            }
        } else {
            let kept = self
                .order
                .state()
                .and_then(|state| state.machine_state.as_deref());
            kept.unwrap_or(plan.machine.initial())
        };
        decision.set_transition(from, to);
        match plan.machine.judge(from, to) {
            Step::Allowed => {}
            Step::Reached => decision.ignore(Reason::StateReached),
            Step::Closed => decision.ignore(Reason::StateClosed),
            Step::Early => {
                self.wait(plan, Reason::WaitingForTransition)?;
                decision.ignore(Reason::TransitionTimedOut);
            }
        }
        Ok(())
    }

    /// Makes the event wait. Returns only if its time is up.
    fn wait(&self, plan: &TransitionPlan<'_>, reason: Reason) -> Result<()> {
        let deadline = self.event.received_at_ms.saturating_add(plan.wait_ms);
        let recheck = self.now + RECHECK_MS;
        let until = match (self.now < deadline, self.event.key()) {
            // A transition wakes the event, but another program's write to a state column does not.
            (true, _) if plan.row.is_some() => deadline.min(recheck),
            (true, _) => deadline,
            // The event that it waits for may be here, and only wait for its table.
            (false, Some(key)) if self.facts.is_other_held(key, self.event.seq)? => recheck,
            (false, _) => return Ok(()),
        };
        Err(EarlyExit::Verdict(Disposition::Wait(reason, until)))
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
            let permit = self.order.permit(row.id.as_ref(), &request)?;
            self.record_named(permit, row.id.as_ref())?;
        } else {
            self.order.set_machine_state(state);
        }
        for (table, write) in plan.on.iter().flat_map(|on| &on.writes) {
            self.record_unnamed(table, write);
        }
        Ok(())
    }
}
