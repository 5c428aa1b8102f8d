//! What a stored event writes under the current configuration.

use std::sync::Arc;

use foldhash::HashMap;

use crate::event::{OrderEvent, PlanAction, RowValues, StatementsPlan, TableWrite};
use crate::ids::{ListId, RowId, table_identity};
use crate::rules::handler_states::HandlerStateUpdate;
use crate::rules::row::RowChange;
use crate::rules::states::PaymentUpdate;
use crate::schema::OrderedTable;
use crate::stored::origin::Origin;

/// A stored event, with its plans indexed by row.
#[derive(Debug)]
pub struct PastEvent<'s> {
    pub(crate) origin: Arc<Origin>,
    /// Its writes to each row, in the order of its effects.
    rows: HashMap<RowId, Vec<PastWrite<'s>>>,
    /// What it reports about each row whose effect has `states`, and about each order that handlers follow.
    reports: HashMap<RowId, PaymentUpdate>,
    /// The orders that handlers follow.
    pub(crate) followed: Vec<HandlerStateUpdate>,
    /// The lists that it has in full, each with the name of its effect.
    lists: Vec<(ListId, &'s str)>,
    /// Its statements, each with the name of its effect.
    statements: Vec<(StatementsPlan<'s>, &'s str)>,
}

/// One upsert, update or delete of a stored event.
#[derive(Debug)]
pub(crate) struct PastWrite<'s> {
    effect: &'s str,
    pub(crate) place: PastValue,
    pub(crate) change: RowChange,
    pub(crate) values: RowValues<'s>,
}

/// Says which of a stored event's writes has a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PastValue {
    /// The event's number.
    pub seq: i64,
    /// The index of its plan.
    pub plan: usize,
    /// The index of the list's element. It is 0 for a single row.
    pub element: usize,
}

/// What an effect of any kind does to a row.
pub(crate) struct WriteSummary<'s> {
    pub(crate) effect: &'s str,
    pub(crate) change: RowChange,
    pub(crate) columns: Vec<&'s str>,
}

impl<'s> From<OrderEvent<'s>> for PastEvent<'s> {
    fn from(event: OrderEvent<'s>) -> Self {
        let is_timed = event.is_timed();
        let mut past = Self {
            origin: Arc::new(event.origin()),
            rows: HashMap::default(),
            reports: HashMap::default(),
            followed: event.handler_states,
            lists: Vec::new(),
            statements: Vec::new(),
        };
        for followed in &past.followed {
            let report = followed.report(past.origin.clone(), is_timed);
            past.reports.insert(followed.entry.clone(), report);
        }
        for (index, plan) in event.plans.into_iter().enumerate() {
            match plan.action {
                _ if plan.failure.is_some() => {}
                PlanAction::Row(row) => {
                    let report = row.payment_update(&past.origin, is_timed);
                    past.reports.extend(row.values.id.clone().zip(report));
                    past.add(plan.name, index, row.effect.change, [row.values]);
                }
                PlanAction::List(list) => {
                    let Some(list) = list.values else { continue };
                    if !list.is_cut_short {
                        past.lists.push((list.id, plan.name));
                    }
                    past.add(plan.name, index, RowChange::Upsert, list.rows);
                }
                PlanAction::Statements(statements) => past.statements.push((statements, plan.name)),
                PlanAction::Transition(_) | PlanAction::Message | PlanAction::Handler => {}
            }
        }
        past
    }
}

impl<'s> PastEvent<'s> {
    fn add(
        &mut self,
        effect: &'s str,
        plan: usize,
        change: RowChange,
        rows: impl IntoIterator<Item = RowValues<'s>>,
    ) {
        let seq = self.origin.seq;
        for (element, values) in rows.into_iter().enumerate() {
            if let Some(id) = values.id.clone() {
                self.rows.entry(id).or_default().push(PastWrite {
                    effect,
                    place: PastValue { seq, plan, element },
                    change,
                    values,
                });
            }
        }
    }

    pub(crate) fn report(&self, id: &RowId) -> Option<&PaymentUpdate> {
        self.reports.get(id)
    }

    pub(crate) fn writes(&self, id: &RowId) -> &[PastWrite<'s>] {
        self.rows.get(id).map_or(&[], Vec::as_slice)
    }

    /// Returns its last write that sets a column. A delete resets every column.
    pub(crate) fn write_of(&self, id: &RowId, column: &str) -> Option<&PastWrite<'s>> {
        let mut writes = self.writes(id).iter();
        writes.rfind(|write| write.change == RowChange::Delete || write.values.has(column))
    }

    /// Returns the name of the effect that has the whole of a list.
    pub(crate) fn effect_of_list(&self, id: &ListId) -> Option<&'s str> {
        self.lists
            .iter()
            .find(|(own, _)| own == id)
            .map(|(_, effect)| *effect)
    }

    /// Lists what its effects do to a row, or without an `id` to any row of the table.
    ///
    /// A row with `states` is left out, because the newest event need not be the one that it shows.
    pub(crate) fn writes_to<'t>(
        &'t self,
        table: &'t OrderedTable,
        id: Option<&RowId>,
    ) -> Vec<WriteSummary<'t>> {
        let identity = table_identity(&table.name);
        let of_table = || self.rows.keys().filter(|id| id.shape.table == identity);
        let rows = id.map_or_else(|| of_table().collect(), |id| vec![id]);
        let writes = rows
            .into_iter()
            .filter(|id| !self.reports.contains_key(id))
            .flat_map(|id| self.writes(id));
        let mut written: Vec<_> = writes
            .map(|write| WriteSummary {
                effect: write.effect,
                change: write.change,
                columns: write.values.columns.clone(),
            })
            .collect();
        for (plan, effect) in &self.statements {
            let named = plan
                .row
                .as_ref()
                .filter(|row| row.key.shape.table == identity);
            let write = match named {
                Some(row) if id.is_none() || row.id.as_ref() == id => row.write.clone(),
                Some(_) => None,
                None => match plan
                    .writes
                    .iter()
                    .find(|(other, _)| other.name == table.name)
                {
                    Some((_, write)) if write.change == RowChange::Update => Some(write.clone()),
                    // If it is unknown which columns it writes, the event's own upsert or delete says which.
                    Some(_) if of_table().next().is_none() => Some(TableWrite::ANYTHING),
                    _ => None,
                },
            };
            let Some(write) = write else { continue };
            let columns = write.among(&table.columns);
            if write.change != RowChange::Update || !columns.is_empty() {
                written.push(WriteSummary {
                    effect,
                    change: write.change,
                    columns,
                });
            }
        }
        written
    }
}
