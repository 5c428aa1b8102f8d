//! Turns each of an event's plans into writes, before any of them runs.
//! So if a value is refused, nothing has to be rolled back.
//!
//! Unless the caller [checks rows first](crate::ApplyOptions::checks_rows_first), the decision
//! assumes that the rows it needs exist: every row that is looked up, and every row that a partial
//! event updates. If one does not, the caller decides again with checks.
//!
//! | module         | decides                                                             |
//! | -------------- | ------------------------------------------------------------------- |
//! | `rows`         | an upsert, update or delete of one row                              |
//! | `lists`        | an upsert with `each`, and which rows have left a list              |
//! | `statements`   | whether the user's SQL runs                                         |
//! | `transitions`  | a step of a state machine                                           |
//! | `states`       | a write whose effect has `states`                                   |
//! | `order`        | how much of a row the event may write, for all of the above         |
//! | `refill`       | which values a new row gets from other events                       |
//! | `deleted`      | what happens to a write that looks up a row that Sekali has deleted |
//! | `unknown_rows` | which rows `delete_unknown` deletes                                 |

use foldhash::{HashMap, HashSet};
use sekali_model::error::Failure;
use sekali_model::order::EffectOrder;
use sekali_model::reason::Reason;

use super::entity::EntityBefore;
use crate::decision::{Comparison, Disposition, EffectDecision, PlannedWrite};
use crate::event::{OrderEvent, Plan, PlanAction, StatementsPlan, TableWrite};
use crate::ids::{ListId, RowId};
use crate::mode::DecisionMode;
use crate::rules::row::RowChange;
use crate::snapshot::facts::Facts;
use crate::snapshot::missing::{MayLackFacts, MissingFact, MissingTableFact, NoDecision};
use crate::snapshot::{OrderChanges, Snapshot};

pub(super) mod comparer;
mod deleted;
mod draft;
mod guards;
mod lists;
mod newer_events;
mod order;
mod payment_history;
mod refill;
mod rows;
mod statements;
mod states;
mod transitions;
mod unknown_rows;

use order::{EventOrder, WriteRequest};

/// Why deciding an event's effects stops before the last one.
pub(super) enum EarlyExit {
    /// A fact has to be loaded first, or the stored order is damaged.
    NoDecision(NoDecision),
    /// The whole event waits or fails.
    NotApplied(Disposition),
}

type Result<T, E = EarlyExit> = std::result::Result<T, E>;

impl From<NoDecision> for EarlyExit {
    fn from(no_decision: NoDecision) -> Self {
        Self::NoDecision(no_decision)
    }
}

impl MayLackFacts for EarlyExit {
    fn into_missing_facts(self) -> Result<Vec<MissingFact>> {
        match self {
            Self::NoDecision(no_decision) => Ok(no_decision.into_missing_facts()?),
            not_applied @ Self::NotApplied(_) => Err(not_applied),
        }
    }
}

/// Decides the effects of one event, one plan after the other.
/// Each plan sees what the earlier ones have decided.
pub(super) struct EffectDecider<'a, 's> {
    event: &'a OrderEvent<'s>,
    snapshot: &'a Snapshot<'s>,
    facts: &'a Facts<'s>,
    /// The gate's result.
    comparison: Comparison,
    /// The present time. Only transitions use it. It is 0 in a rewrite, which has no transitions.
    now_ms: i64,
    checks_rows_first: bool,
    order: EventOrder<'a, 's>,
    /// The index of the present plan, which is the one that is being decided.
    plan_index: usize,
    /// The rows that the event's earlier effects create (`true`) or delete (`false`). Those writes
    /// have not run yet, so the database cannot show them. The map stays empty unless rows are
    /// checked first.
    touched_rows: HashMap<RowId, bool>,
    /// For each looked-up row that has been checked, whether it is gone.
    lookup_is_gone: HashMap<RowId, bool>,
    /// The lists whose newest event this event has become.
    replaced_lists: HashSet<ListId>,
    /// The writes so far, each with the index of its plan.
    writes: Vec<(usize, PlannedWrite<'s>)>,
}

impl<'a, 's> EffectDecider<'a, 's> {
    pub(super) fn new(
        event: &'a OrderEvent<'s>,
        entity: Option<&'a EntityBefore<'a, 's>>,
        comparison: Comparison,
        mode: DecisionMode,
        snapshot: &'a Snapshot<'s>,
    ) -> Result<Self, NoDecision> {
        let options = match mode {
            DecisionMode::Apply(options) => Some(options),
            DecisionMode::Rewrite(_) | DecisionMode::Forward | DecisionMode::Replay => None,
        };

        Ok(Self {
            event,
            snapshot,
            facts: &snapshot.facts,
            comparison,
            now_ms: options.map_or(0, |options| options.now_ms),
            checks_rows_first: options.is_none_or(|options| options.checks_rows_first),
            order: EventOrder::new(event, entity, comparison, snapshot)?,
            plan_index: 0,
            touched_rows: HashMap::default(),
            lookup_is_gone: HashMap::default(),
            replaced_lists: HashSet::default(),
            writes: Vec::with_capacity(event.plans.len()),
        })
    }

    /// Decides each effect, in the configured order.
    pub(super) fn decide_all(&mut self) -> Result<Vec<EffectDecision<'s>>> {
        let mut decisions = Vec::with_capacity(self.event.plans.len());
        for (index, plan) in self.event.plans.iter().enumerate() {
            self.plan_index = index;
            self.order.begin_plan(plan)?;

            // The decision starts as the gate's: a `latest_wins` effect of a stale event is
            // skipped, and any other effect runs.
            let mut decision = EffectDecision::new(plan, &self.comparison);
            if self.comparison.precedes_reset && plan.order == EffectOrder::LatestWins {
                decision.note("the event is from before its entity was reset");
            } else {
                self.decide_plan(plan, &mut decision)?;
            }

            // The origins stay as the writes have left them, so later events are ordered exactly as
            // if the writes had run.
            if plan.is_found_right && self.snapshot.is_still_right(self.event, plan)? {
                self.writes.retain(|(plan_index, _)| *plan_index != index);
                decision.leave_right_rows();
            }
            decisions.push(decision);
        }

        self.check_transitions(&mut decisions)?;
        Ok(decisions)
    }

    /// Returns the writes that are decided so far.
    pub(super) fn take_writes(&mut self) -> Vec<(usize, PlannedWrite<'s>)> {
        std::mem::take(&mut self.writes)
    }

    /// Returns what the event changes in the stored order.
    /// If it is not applied and wrote nothing, its entity stays unchanged.
    pub(super) fn finish(self, is_applied: bool) -> OrderChanges {
        self.order.finish(is_applied)
    }

    fn decide_plan(&mut self, plan: &'a Plan<'s>, decision: &mut EffectDecision<'s>) -> Result<()> {
        // A plan whose values cannot be read makes a dead letter of the event, unless it could not
        // have written anything anyway.
        //
        // Example: `e2` has written all of its entity's own row.
        // The older `e1` arrives and lacks a field. It is ignored as late, and does not fail.
        if let Some(failure) = &plan.failure {
            if decision.runs() || self.could_have_written(plan)? {
                return Err(EarlyExit::NotApplied(Disposition::Refuse(failure.clone())));
            }
            decision.skip();
            return Ok(());
        }

        match &plan.action {
            // The origins of their rows may let these write, even if the entity has a newer event.
            PlanAction::Row(row) => self.decide_row(row, decision)?,
            PlanAction::List(list) => self.decide_list(list, decision)?,
            PlanAction::Statements(statements) => self.decide_statements(statements, decision)?,

            // For the other kinds, the gate's decision to skip them is final.
            PlanAction::Transition(_) | PlanAction::Run { .. } if !decision.runs() => {}
            PlanAction::Transition(transition) => self.add_transition(transition, decision)?,
            PlanAction::Run { may_write: false } => self.push_write(PlannedWrite::Run),
            PlanAction::Run { may_write: true } => {
                // A handler may write anything, so it counts as writing the entity's whole row in
                // each ordered table.
                //
                // Example: `e2` runs a handler. An upsert of the older `e1` then writes nothing.
                for table in self.event.source.tables {
                    self.record_table_write(table, &TableWrite::ANYTHING);
                }
                self.push_write(PlannedWrite::Run);
            }
        }
        Ok(())
    }

    /// Returns whether a stale event's plan, whose values cannot be read, might have written
    /// something.
    ///
    /// The plan's row is unknown, so only the entity's origins can rule that out.
    fn could_have_written(&mut self, plan: &Plan<'s>) -> Result<bool> {
        let (effect, mapped_columns) = match &plan.action {
            PlanAction::Row(row) => (&row.effect, &row.values.columns),
            PlanAction::List(list) => (&list.effect, &list.columns),
            PlanAction::Statements(statements) => return self.could_have_run(statements),
            PlanAction::Transition(_) | PlanAction::Run { .. } => {
                return Ok(false);
            }
        };

        // A late delete may reset any ordered column of the table.
        let table = self.snapshot.schema.tables.get(&effect.key.shape.table);
        let columns = match table {
            Some(table) if effect.change == RowChange::Delete => {
                table.columns.iter().map(String::as_str).collect()
            }
            _ => mapped_columns.clone(),
        };
        let request = WriteRequest {
            table: effect.key.table,
            order: plan.order,
            change: effect.change,
            columns: &columns,
        };

        // If all newer writes to the table are recorded with shared rows, they may have gone to
        // other rows than this plan's.
        if self.order.is_newer_than_entity_only_writes(request.table) {
            return Ok(true);
        }
        let permission = self.order.permit_by_entity(&request);
        Ok(!permission.allowed.is_superseded())
    }

    /// Returns whether a stale event's statements, whose parameters cannot be read, might have run.
    fn could_have_run(&mut self, plan: &StatementsPlan<'s>) -> Result<bool> {
        if let Some(row) = &plan.row
            && row.write.is_some()
            && self.order.is_newer_than_entity_only_writes(row.key.table)
        {
            return Ok(true);
        }
        Ok(plan.compares_columns && self.allows_table_writes(plan)?)
    }

    /// Returns the plan that is being decided.
    fn plan(&self) -> &'a Plan<'s> {
        &self.event.plans[self.plan_index]
    }

    /// Adds a write of the present plan.
    fn push_write(&mut self, write: PlannedWrite<'s>) {
        self.writes.push((self.plan_index, write));
    }

    /// Notes for the event's later effects whether a row exists after the present one.
    fn note_row_exists(&mut self, id: &RowId, exists: bool) {
        if self.checks_rows_first {
            self.touched_rows.insert(id.clone(), exists);
        }
    }

    /// Returns whether the event's effects so far create a row.
    /// Always `false` unless rows are checked first.
    fn event_creates(&self, id: &RowId) -> bool {
        self.touched_rows.get(id) == Some(&true)
    }

    /// Returns whether the event's effects so far delete a row.
    /// Always `false` unless rows are checked first.
    fn event_deletes(&self, id: &RowId) -> bool {
        self.touched_rows.get(id) == Some(&false)
    }

    /// Names a fact that the caller has to read from the user's tables for the present plan.
    fn missing_table_fact(&self, fact: MissingTableFact) -> MissingFact {
        MissingFact::Table(self.plan_index, fact)
    }

    /// Returns the exit that makes a dead letter of the event.
    /// Its message names the present plan's effect.
    fn refuse(&self, reason: Reason, problem: &str) -> EarlyExit {
        EarlyExit::NotApplied(Disposition::Refuse(Failure {
            reason,
            message: format!("{}: {problem}", self.plan().name),
            is_permanent: true,
            retry_after: None,
        }))
    }
}
