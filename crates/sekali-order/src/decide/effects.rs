//! Turns each of an event's plans into writes, before any of them runs. So a value that is refused rolls nothing back.
//!
//! Unless the caller [checks rows first](crate::ApplyOptions::checks_rows_first), every row that is looked up, and every row that a
//! partial event updates, is taken to exist.

use foldhash::{HashMap, HashSet};
use sekali_model::error::Failure;
use sekali_model::order::EffectOrder;
use sekali_model::reason::Reason;

use super::entity::EntityBefore;
use crate::decision::{Comparison, Disposition, EffectDecision, PlannedWrite};
use crate::event::{OrderEvent, Plan, PlanAction, TableWrite};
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

/// Why an event's effects are not decided to the end.
pub(super) enum EarlyExit {
    Undecided(NoDecision),
    /// The event waits or fails.
    Verdict(Disposition),
}

type Result<T, E = EarlyExit> = std::result::Result<T, E>;

impl From<NoDecision> for EarlyExit {
    fn from(undecided: NoDecision) -> Self {
        Self::Undecided(undecided)
    }
}

impl MayLackFacts for EarlyExit {
    fn into_needs(self) -> Result<Vec<MissingFact>> {
        match self {
            Self::Undecided(undecided) => Ok(undecided.into_needs()?),
            verdict @ Self::Verdict(_) => Err(verdict),
        }
    }
}

/// Decides the effects of one event.
pub(super) struct EffectDecider<'a, 's> {
    event: &'a OrderEvent<'s>,
    snapshot: &'a Snapshot<'s>,
    facts: &'a Facts<'s>,
    comparison: Comparison,
    now: i64,
    checks_rows_first: bool,
    order: EventOrder<'a, 's>,
    /// The index of the plan that is being decided.
    index: usize,
    /// The rows that the event's earlier effects create (`true`) or delete. It is only kept if rows are checked first.
    touched: HashMap<RowId, bool>,
    /// Whether a row that is looked up is gone, for those that were asked about.
    is_gone: HashMap<RowId, bool>,
    /// The lists of which the event has become the newest.
    taken_lists: HashSet<ListId>,
    writes: Vec<(usize, PlannedWrite<'s>)>,
}

impl<'a, 's> EffectDecider<'a, 's> {
    pub(super) fn new(
        event: &'a OrderEvent<'s>,
        entity: Option<&'a EntityBefore<'a, 's>>,
        comparison: Comparison,
        occasion: DecisionMode,
        snapshot: &'a Snapshot<'s>,
    ) -> Result<Self, NoDecision> {
        let options = match occasion {
            DecisionMode::Apply(options) => Some(options),
            DecisionMode::Rewrite(_) | DecisionMode::Forward | DecisionMode::Replay => None,
        };
        Ok(Self {
            event,
            snapshot,
            facts: &snapshot.facts,
            comparison,
            now: options.map_or(0, |options| options.now_ms),
            checks_rows_first: options.is_none_or(|options| options.checks_rows_first),
            order: EventOrder::new(event, entity, comparison, snapshot)?,
            index: 0,
            touched: HashMap::default(),
            is_gone: HashMap::default(),
            taken_lists: HashSet::default(),
            writes: Vec::with_capacity(event.plans.len()),
        })
    }

    /// Decides each effect.
    pub(super) fn decide_all(&mut self) -> Result<Vec<EffectDecision<'s>>> {
        let mut decisions = Vec::with_capacity(self.event.plans.len());
        for (index, plan) in self.event.plans.iter().enumerate() {
            self.index = index;
            let mut decision = EffectDecision::new(plan, &self.comparison);
            if self.comparison.precedes_reset && plan.order == EffectOrder::LatestWins {
                decision.note("the event is from before its entity was reset");
            } else {
                self.decide(plan, &mut decision)?;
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

    /// Returns what the event changes in the order. One that is not applied and wrote nothing leaves its entity where it is.
    pub(super) fn finish(self, is_applied: bool) -> OrderChanges {
        self.order.finish(is_applied)
    }

    fn decide(&mut self, plan: &'a Plan<'s>, decision: &mut EffectDecision<'s>) -> Result<()> {
        if let Some(failure) = &plan.failure {
            if decision.runs() || self.may_write(plan)? {
                return Err(EarlyExit::Verdict(Disposition::Refuse(failure.clone())));
            }
            decision.skip();
            return Ok(());
        }
        match &plan.action {
            // The origins of their rows may let these write, although the entity has a newer event.
            PlanAction::Row(row) => self.row(row, decision)?,
            PlanAction::List(list) => self.list(list, decision)?,
            PlanAction::Statements(statements) => self.statements(statements, decision)?,
            PlanAction::Transition(_) | PlanAction::Message | PlanAction::Handler
                if !decision.runs() => {}
            PlanAction::Transition(transition) => self.transition(transition, decision)?,
            PlanAction::Message => self.push(PlannedWrite::Run),
            PlanAction::Handler => {
                for table in self.event.source.tables {
                    self.record_unnamed(table, &TableWrite::ANYTHING);
                }
                self.push(PlannedWrite::Run);
            }
        }
        Ok(())
    }

    /// Returns whether a late effect whose values cannot be read might have written something. Its row is unknown, so only the
    /// entity's order can say no.
    fn may_write(&mut self, plan: &Plan<'s>) -> Result<bool> {
        let (effect, columns) = match &plan.action {
            PlanAction::Row(row) => (&row.effect, &row.values.columns),
            PlanAction::List(list) => (&list.effect, &list.columns),
            PlanAction::Statements(statements) => {
                let written = statements.row.as_ref().filter(|row| row.write.is_some());
                return Ok(written.is_some_and(|row| {
                    self.order.is_newer_than_entity_only_writes(row.key.table)
                }) || (statements.compares_columns
                    && self.allows_unnamed(statements)?));
            }
            PlanAction::Transition(_) | PlanAction::Message | PlanAction::Handler => {
                return Ok(false);
            }
        };
        let all = self.snapshot.schema.tables.get(&effect.key.shape.table);
        let columns = match all {
            Some(table) if effect.change == RowChange::Delete => {
                table.columns.iter().map(String::as_str).collect()
            }
            _ => columns.clone(),
        };
        let request = WriteRequest {
            table: effect.key.table,
            order: plan.order,
            change: effect.change,
            columns: &columns,
        };
        Ok(self.order.is_newer_than_entity_only_writes(request.table)
            || !self
                .order
                .permit_by_entity(&request)
                .allowed
                .is_superseded())
    }

    /// Returns the plan that is being decided.
    fn plan(&self) -> &'a Plan<'s> {
        &self.event.plans[self.index]
    }

    fn push(&mut self, write: PlannedWrite<'s>) {
        self.writes.push((self.index, write));
    }

    /// Notes that the event creates or deletes a row, for its later effects.
    fn touch(&mut self, id: &RowId, exists: bool) {
        if self.checks_rows_first {
            self.touched.insert(id.clone(), exists);
        }
    }

    /// Returns the need for something in the tables of the present plan.
    fn need(&self, need: MissingTableFact) -> MissingFact {
        MissingFact::Table(self.index, need)
    }

    /// Makes a dead letter of the event, and blames the present plan.
    fn refuse(&self, reason: Reason, problem: &str) -> EarlyExit {
        EarlyExit::Verdict(Disposition::Refuse(Failure {
            reason,
            message: format!("{}: {problem}", self.plan().name),
            is_permanent: true,
            retry_after: None,
        }))
    }

    /// Stops unless the role may store the order of rows. `problem` says what needs that.
    fn require_grants(&self, problem: &str) -> Result<()> {
        if self.snapshot.stores_rows()? {
            Ok(())
        } else {
            Err(EarlyExit::Verdict(Disposition::LacksGrant(format!(
                "{}: {problem}",
                self.plan().name
            ))))
        }
    }
}
