//! What a stored event writes under the current configuration.
//!
//! Origins say only which event gave a column its value. A decision reads that event again if it
//! needs more, for example to go back to an older payment attempt, or to create a row with the
//! values of other events.
//!
//! A late event is also compared with the newer events of its entity in this form. The stored
//! origins are not enough for that, because the configuration may have changed since they were
//! stored.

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
    /// The event's writes to each row, in the order of its effects.
    rows: HashMap<RowId, Vec<PastWrite<'s>>>,
    /// The event's payment update for each row whose effect has `states`, and for each order whose
    /// states handlers follow.
    payment_updates: HashMap<RowId, PaymentUpdate>,
    /// What the event says to each destination with `follow_states`.
    pub(crate) handler_states: Vec<HandlerStateUpdate>,
    /// The lists that the event has in full, each with the name of its effect.
    lists: Vec<(ListId, &'s str)>,
    /// The event's statements, each with the name of its effect.
    statements: Vec<(StatementsPlan<'s>, &'s str)>,
}

/// One upsert, update or delete of a stored event.
#[derive(Debug)]
pub(crate) struct PastWrite<'s> {
    effect: &'s str,
    pub(crate) pointer: PastValue,
    pub(crate) change: RowChange,
    pub(crate) values: RowValues<'s>,
}

/// Points to one write of a stored event, from which the caller can read a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PastValue {
    /// The event's number in the inbox.
    pub seq: i64,
    /// The index of the plan.
    pub plan: usize,
    /// The index of the list element. It is 0 for a single row.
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
            payment_updates: HashMap::default(),
            handler_states: event.handler_states,
            lists: Vec::new(),
            statements: Vec::new(),
        };

        for handler_update in &past.handler_states {
            let update = handler_update.payment_update(past.origin.clone(), is_timed);
            past.payment_updates
                .insert(handler_update.entry.clone(), update);
        }

        for (index, plan) in event.plans.into_iter().enumerate() {
            // A plan whose values cannot be read names no row.
            if plan.failure.is_some() {
                continue;
            }

            match plan.action {
                PlanAction::Row(row) => {
                    if let Some(id) = &row.values.id
                        && let Some(update) = row.payment_update(&past.origin, is_timed)
                    {
                        past.payment_updates.insert(id.clone(), update);
                    }
                    past.add_writes(plan.name, index, row.effect.change, [row.values]);
                }
                PlanAction::List(list) => {
                    let Some(list) = list.values else { continue };
                    if !list.is_cut_short {
                        past.lists.push((list.id, plan.name));
                    }
                    past.add_writes(plan.name, index, RowChange::Upsert, list.rows);
                }
                PlanAction::Statements(statements) => past.statements.push((statements, plan.name)),
                PlanAction::Transition(_) | PlanAction::Run { .. } => {}
            }
        }
        past
    }
}

impl<'s> PastEvent<'s> {
    /// Adds the writes of the plan with the index `plan`. A row without a key is left out.
    fn add_writes(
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
                    pointer: PastValue { seq, plan, element },
                    change,
                    values,
                });
            }
        }
    }

    /// Returns the event's payment update for a row, or for the entry of an order.
    pub(crate) fn payment_update(&self, id: &RowId) -> Option<&PaymentUpdate> {
        self.payment_updates.get(id)
    }

    /// Returns the event's upserts, updates and deletes of a row, in the order of its effects.
    pub(crate) fn writes(&self, id: &RowId) -> &[PastWrite<'s>] {
        self.rows.get(id).map_or(&[], Vec::as_slice)
    }

    /// Returns the event's last write that sets a column.
    /// A delete counts for every column, because it resets them all.
    pub(crate) fn write_of(&self, id: &RowId, column: &str) -> Option<&PastWrite<'s>> {
        self.writes(id)
            .iter()
            .rfind(|write| write.change == RowChange::Delete || write.values.has(column))
    }

    /// Returns the name of the effect that writes a list, if the event has that list in full.
    pub(crate) fn effect_of_list(&self, id: &ListId) -> Option<&'s str> {
        let (_, effect) = self.lists.iter().find(|(list, _)| list == id)?;
        Some(effect)
    }

    /// Lists what the event's effects do to a row.
    /// Without an `id`, it lists what they do to any row of the table.
    pub(crate) fn writes_to<'t>(
        &'t self,
        table: &'t OrderedTable,
        id: Option<&RowId>,
    ) -> Vec<WriteSummary<'t>> {
        let identity = table_identity(&table.name);
        let rows = match id {
            Some(id) => vec![id],
            None => self.rows_in(&identity).collect(),
        };

        let mut summaries = Vec::new();
        for row in rows {
            // A row with `states` is left out, because it need not show its newest event.
            if self.payment_updates.contains_key(row) {
                continue;
            }
            summaries.extend(self.writes(row).iter().map(|write| WriteSummary {
                effect: write.effect,
                change: write.change,
                columns: write.values.columns.clone(),
            }));
        }

        for (plan, effect) in &self.statements {
            let Some(write) = self.write_of_statements(plan, table, &identity, id) else {
                continue;
            };
            let columns = write.among(&table.columns);
            let sets_no_ordered_column = write.change == RowChange::Update && columns.is_empty();
            if !sets_no_ordered_column {
                summaries.push(WriteSummary {
                    effect,
                    change: write.change,
                    columns,
                });
            }
        }
        summaries
    }

    /// Lists the rows that the event upserts, updates or deletes in the table with this identity.
    fn rows_in(&self, identity: &str) -> impl Iterator<Item = &RowId> {
        self.rows
            .keys()
            .filter(move |id| id.shape.table == identity)
    }

    /// Returns what one effect's statements do to the row `id`, or without an `id` to any row of
    /// the table.
    fn write_of_statements(
        &self,
        plan: &StatementsPlan<'_>,
        table: &OrderedTable,
        identity: &str,
        id: Option<&RowId>,
    ) -> Option<TableWrite> {
        // If the configuration names the statements' row in this table, they write no other row
        // there.
        if let Some(row) = &plan.row
            && row.key.shape.table == identity
        {
            let is_wanted_row = id.is_none() || row.id.as_ref() == id;
            return if is_wanted_row {
                row.write.clone()
            } else {
                None
            };
        }

        // Otherwise they count for every row.
        // An `update` counts as writing the columns that it sets.
        let (_, write) = plan
            .writes
            .iter()
            .find(|(written, _)| written.name == table.name)?;
        if write.change == RowChange::Update {
            return Some(write.clone());
        }

        // Any other statement counts as writing the whole row, unless the event also has an upsert
        // or delete for the table. That effect then says which columns the event writes.
        let has_row_effect = self.rows_in(identity).next().is_some();
        if has_row_effect {
            None
        } else {
            Some(TableWrite::ANYTHING)
        }
    }
}
