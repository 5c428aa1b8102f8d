//! Turns an event's plans into steps, before any of them runs. So a value that is refused rolls nothing back.
//!
//! A batch is first readied optimistically: every row that is looked up, and every row that a partial event updates, is taken
//! to exist. If one does not, the batch runs again *carefully*, and asks the database before it decides.

use foldhash::{HashMap, HashSet};
use sekali_db::Conn;
use sekali_db::error::Error;
use sekali_model::error::Failure;
use sekali_model::order::EffectOrder;
use sekali_model::order::row::{RowChange, WriteExtent};

use super::decide::Decision;
use super::lookups::unresolved;
use super::order::{EventOrder, Ledger, ListId, RowRequest, Target};
use super::past_rows::PastEvents;
use super::prepare::Prepared;
use super::steps::{IfAbsent, StatementsRun, Step};
use crate::sources::effect::{
    Effect, NoRow, OrderedTable, Plan, PlannedStatements, PlannedTransition, RowId, Statements,
    TableWrite, Tables,
};

mod deleted;
mod lists;
mod refill;
mod rows;
mod states;

/// Why an event cannot be readied.
pub(super) enum NotReady {
    /// The event is at fault, and becomes a dead letter.
    Refused(Failure),
    /// The role may not use a table that the effect needs. The event becomes a dead letter with this message.
    LacksGrant(String),
    Store(Error),
}

impl From<Error> for NotReady {
    fn from(error: Error) -> Self {
        Self::Store(error)
    }
}

type Result<T, E = NotReady> = std::result::Result<T, E>;

/// Readies one event.
pub(super) struct Readying<'e, 'r, 's> {
    pub(super) prepared: &'e Prepared,
    pub(super) order: &'r mut EventOrder<'e>,
    pub(super) ledger: &'r mut Ledger<'s>,
    tables: &'e Tables,
    is_careful: bool,
    /// The rows that the event's earlier effects create (`true`) or delete. It is only kept if careful.
    touched: HashMap<RowId, bool>,
    /// Whether a row that is looked up is gone, for those that were asked about.
    is_gone: HashMap<RowId, bool>,
    /// The lists of which the event has become the newest.
    taken_lists: HashSet<ListId>,
    past: PastEvents,
    /// The steps of the effect that is being readied.
    steps: Vec<Step<'e>>,
}

impl<'e, 'r, 's: 'e> Readying<'e, 'r, 's> {
    pub(super) fn new(
        prepared: &'e Prepared,
        order: &'r mut EventOrder<'e>,
        ledger: &'r mut Ledger<'s>,
        is_careful: bool,
    ) -> Self {
        Self {
            prepared,
            order,
            tables: ledger.sources.tables(),
            ledger,
            is_careful,
            touched: HashMap::default(),
            is_gone: HashMap::default(),
            taken_lists: HashSet::default(),
            past: PastEvents::default(),
            steps: Vec::new(),
        }
    }

    /// Decides each effect, and returns its steps.
    pub(super) async fn all(
        &mut self,
        conn: &mut Conn<'_>,
        targets: &[Target<'e>],
        decisions: &mut [Decision<'e>],
    ) -> Result<Vec<Vec<Step<'e>>>> {
        let mut all = Vec::with_capacity(decisions.len());
        for (((index, plan), target), decision) in
            self.prepared.plans.iter().zip(targets).zip(decisions)
        {
            let effect = &self.prepared.source.effects[*index];
            let id = target.rows().next();
            match (plan, target) {
                _ if decision.is_discarded => {}
                (Ok(Plan::Row(row)), _) => self.row(conn, effect, row, id, decision).await?,
                (Ok(Plan::List(list)), Target::List(target)) => {
                    self.list(conn, effect, list, target, decision).await?
                }
                (Ok(Plan::List(_)), _) if decision.runs() => decision.count_rows(0),
                (Ok(Plan::List(_)), _) => {}
                (Ok(Plan::Statements(planned)), _) => {
                    self.statements(conn, effect, planned, id, decision).await?
                }
                (Err(failure), _) if self.is_needed(effect, decision) => {
                    return Err(NotReady::Refused(failure.clone()));
                }
                (Err(_), _) => decision.skip(None),
                _ if !decision.runs() => {}
                (Ok(Plan::Transition(planned)), _) => {
                    self.transition(conn, effect, planned, decision).await?
                }
                (Ok(Plan::Message(message)), _) => self.steps.push(Step::Message(message)),
                (Ok(Plan::Handler(handler)), _) => {
                    self.record_unnamed(|_| Some(TableWrite::ANYTHING));
                    self.steps.push(Step::Handler(&**handler));
                }
            }
            all.push(std::mem::take(&mut self.steps));
        }
        Ok(all)
    }

    /// Returns whether an effect whose values cannot be read might have written something. Its row is unknown, so only the entity's
    /// order can say no.
    fn is_needed(&self, effect: &'e Effect, decision: &Decision<'_>) -> bool {
        let is_shared = |table: &str| self.order.follows_unrecorded(table);
        match (effect.any_row(), effect.statements()) {
            _ if decision.runs() => true,
            (Some(row), _) => {
                let table = self.tables.get(&row.key.shape.table);
                let columns = match table.filter(|_| row.change() == RowChange::Delete) {
                    Some(table) => table.columns.iter().map(String::as_str).collect(),
                    None => row.given(None),
                };
                let request = RowRequest {
                    table: row.write.table(),
                    id: None,
                    order: effect.order(),
                    change: row.change(),
                    columns: &columns,
                };
                is_shared(request.table)
                    || !self.order.judge_by_entity(&request).extent.is_superseded()
            }
            (_, Some(statements)) => match statements.keyed_write() {
                Some((key, _)) if is_shared(key.table()) => true,
                _ => self.unnamed_allows(statements).unwrap_or(false),
            },
            (None, None) => false,
        }
    }

    async fn statements(
        &mut self,
        conn: &mut Conn<'_>,
        effect: &'e Effect,
        planned: &'e PlannedStatements,
        id: Option<&RowId>,
        decision: &mut Decision<'e>,
    ) -> Result<()> {
        let statements = &*planned.statements;
        let is_ordered = effect.order() == EffectOrder::LatestWins;
        let mut named = None;
        if let Some((key, write)) = statements.keyed_write()
            && let Some(table) = self.tables.get(&key.shape.table)
        {
            let columns = write.among(&table.columns);
            let request = RowRequest {
                table: key.table(),
                id,
                order: EffectOrder::LatestWins,
                change: write.change,
                columns: &columns,
            };
            let judged = self.order.judge(conn, self.ledger, &request).await?;
            if is_ordered {
                decision.decide(allows_all(&judged.extent), judged.newer());
            }
            named =
                Some(judged).filter(|_| write.change != RowChange::Update || !columns.is_empty());
        } else if is_ordered && let Some(is_allowed) = self.unnamed_allows(statements) {
            decision.decide(is_allowed, None);
        }
        if !decision.runs() {
            return Ok(());
        }
        let Some(mut run) = self.statements_run(conn, effect, planned, decision).await? else {
            return Ok(());
        };
        if run.if_absent == IfAbsent::Wait
            && let Some(id) = id
            && self.is_deleted(conn, id).await?
        {
            run.if_absent = IfAbsent::SkipDeleted;
        }
        let named_table = statements.row.as_ref().map(|(key, _)| key.table());
        self.record_unnamed(|table| {
            statements
                .write_to(&table.name)
                .filter(|_| named_table != Some(&table.name))
        });
        if let Some(judged) = named {
            if let Some(id) = id.filter(|_| judged.extent.change == RowChange::Delete) {
                self.empty_lists_under(conn, effect, id).await?;
            }
            self.record_row(conn, judged, id).await?;
        }
        self.steps.push(Step::Statements(run));
        Ok(())
    }

    /// Returns whether no newer event of the entity wrote what statements write, if that is known.
    fn unnamed_allows(&self, statements: &Statements) -> Option<bool> {
        let is_known = statements.all().iter().all(|sql| sql.changes().is_some())
            && statements.changes().next().is_some();
        let mut tables = self.prepared.source.ordered_tables().iter();
        (statements.compares_columns && is_known).then(|| {
            tables.all(|table| {
                let judged = statements
                    .write_to(&table.name)
                    .and_then(|write| self.order.judge_unnamed(table, &write));
                judged.is_none_or(|judged| allows_all(&judged.extent))
            })
        })
    }

    /// Returns `None`, and says so in the decision, if a parameter needs a row that Sekali deleted.
    async fn statements_run(
        &mut self,
        conn: &mut Conn<'_>,
        effect: &Effect,
        planned: &'e PlannedStatements,
        decision: &mut Decision<'e>,
    ) -> Result<Option<StatementsRun<'e>>> {
        let statements = &*planned.statements;
        let mut run = StatementsRun {
            statements,
            cells: (&planned.cells).into(),
            unresolved: unresolved(&statements.lookups, &planned.cells),
            key: &planned.key,
            if_absent: if statements.no_row == Some(NoRow::Wait) {
                IfAbsent::Wait
            } else {
                IfAbsent::Skip
            },
        };
        let in_key = statements
            .row
            .iter()
            .flat_map(|(key, _)| unresolved(&key.lookups, &planned.key));
        let in_key = self
            .deleted_among(conn, effect, &Vec::from_iter(in_key))
            .await?;
        let deleted = self.deleted_among(conn, effect, &run.unresolved).await?;
        if let Some(needed) = in_key.first().or(deleted
            .iter()
            .find(|one| !statements.is_optional(one.index)))
        {
            decision.lacks_deleted_row(needed.lookup.table());
            return Ok(None);
        }
        for one in deleted {
            run.cells.to_mut()[one.index] = sekali_db::Cell::Null;
            run.unresolved.retain(|other| other.index != one.index);
        }
        Ok(Some(run))
    }

    async fn transition(
        &mut self,
        conn: &mut Conn<'_>,
        effect: &Effect,
        planned: &'e PlannedTransition,
        decision: &mut Decision<'e>,
    ) -> Result<()> {
        let in_key = planned
            .transition
            .key
            .iter()
            .flat_map(|key| unresolved(&key.lookups, &planned.key));
        if let Some(needed) = self
            .deleted_among(conn, effect, &Vec::from_iter(in_key))
            .await?
            .first()
        {
            decision.lacks_deleted_row(needed.lookup.table());
            return Ok(());
        }
        let mut on = None;
        if let Some(statements) = &planned.on {
            on = self
                .statements_run(conn, effect, statements, decision)
                .await?;
        }
        if decision.runs() {
            self.steps.push(Step::Transition(planned, on));
        }
        Ok(())
    }

    /// Records what the transitions that are taken write, so that an older event does not undo it.
    pub(super) async fn record_transitions(
        &mut self,
        conn: &mut Conn<'_>,
        targets: &[Target<'e>],
        decisions: &[Decision<'e>],
    ) -> Result<()> {
        for (((_, plan), target), decision) in
            self.prepared.plans.iter().zip(targets).zip(decisions)
        {
            let Some(planned) = plan
                .as_ref()
                .ok()
                .and_then(Plan::transition)
                .filter(|_| decision.new_state().is_some())
            else {
                continue;
            };
            if let Some(state) = &planned.transition.column {
                let (id, columns) = (target.rows().next(), &[state.column()]);
                let request = RowRequest {
                    table: state.table(),
                    id,
                    order: EffectOrder::LatestWins,
                    change: RowChange::Update,
                    columns,
                };
                let judged = self.order.judge(conn, self.ledger, &request).await?;
                self.record_row(conn, judged, id).await?;
            }
            self.record_unnamed(|table| planned.on.as_ref()?.statements.write_to(&table.name));
        }
        Ok(())
    }

    /// Records writes to rows that an effect does not name. They count for every row that the event's entity writes.
    fn record_unnamed(&mut self, write_to: impl Fn(&OrderedTable) -> Option<TableWrite>) {
        let source = &self.prepared.source;
        for table in source.ordered_tables() {
            let is_of_table = |(index, _): &(usize, _)| {
                source.effects[*index]
                    .row()
                    .is_some_and(|row| row.write.table() == table.name)
            };
            // If it is unknown which columns they write, the event's own upsert or delete says which.
            let write = write_to(table).filter(|write| {
                write.change == RowChange::Update || !self.prepared.plans.iter().any(is_of_table)
            });
            if let Some(judged) = write.and_then(|write| self.order.judge_unnamed(table, &write)) {
                self.order.note_presence(&judged);
                self.order.record(judged, false);
            }
        }
    }
}

/// Returns whether statements may run. They cannot leave single columns out.
fn allows_all(extent: &WriteExtent<'_>) -> bool {
    match extent.change {
        RowChange::Update => extent.is_whole,
        RowChange::Delete => extent.decides_presence,
        RowChange::Upsert | RowChange::Replace => extent.is_newest,
    }
}
