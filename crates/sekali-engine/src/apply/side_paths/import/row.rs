//! One row of a comparison, and what was found about it.

use std::collections::BTreeSet;

use sekali_db::Cell;
use sekali_order::{PaymentRank, PlanAction, RowChange, RowId};
use serde::Serialize;

use crate::apply::load::EventWithValues;
use crate::sources::effect::{ImportWriteMask, ObjectForm, RowEffect};

/// A row that an event names.
#[derive(Clone, Debug)]
pub struct ComparedRow {
    /// The index of the effect in its source.
    pub effect: usize,
    /// Its table, as the effect names it.
    pub table: String,
    /// The row.
    pub id: RowId,
    /// Whether it is keyed by the event's entity, or is in one of its lists. Other entities may write any other row.
    pub is_own: bool,
    /// How good the event's state is, from 1, if the effect has `states`.
    pub merit: i64,
    /// How it compares.
    pub state: RowState,
    /// The columns that differ.
    pub differences: Vec<ColumnDifference>,
    /// The columns that were not compared, because their values would not come from the object.
    pub incidental: Vec<String>,
    /// The columns for which the object has no field, or whose types cannot be compared.
    pub unchecked: Vec<String>,
    /// The incidental columns that are null, so that a repair may fill them.
    pub empty: Vec<String>,
    /// A text for each key by which effects find it. Those of a list's row name the list.
    pub names: Vec<String>,
    /// Whether the table has it.
    pub exists: bool,
    /// The columns that refer to an absent row, each with whether it may be null.
    pub dangling: Vec<(String, bool)>,
    /// Whether `states` has recorded attempts for it, and so chooses among them.
    pub has_attempts: bool,
    /// Whether it shows another one than the event's. If it changes to that, a column without a value is reset.
    pub is_other_attempt: bool,
    /// If a sent event of another entity gave it what differs, when that happened, in nanoseconds UTC.
    pub rival: Option<i64>,
}

/// How a row compares with an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowState {
    /// The event would not change it.
    Equal,
    /// The event would create it.
    Missing,
    /// The event would change columns.
    Differs,
    /// The event would delete it.
    Surplus,
    /// It is not in its parent's list, and the event would leave it.
    Unlisted,
    /// It differs, but a newer event has written it.
    Newer,
    /// It differs, but `states` has it show another payment attempt, or keeps the application's value.
    Kept,
    /// It shows another payment attempt, and `states` has not recorded the event's state.
    Unrecorded,
    /// It shows a payment, the event does not, and `states` protects it.
    PaidElsewhere,
    /// Sekali has written it, and something else has deleted it.
    Removed,
    /// It is absent, and its effect only updates.
    NotCreated,
    /// It needs a row that this table lacks.
    Orphan(String),
    /// A value does not fit its column.
    Unfit(String),
}

/// A column with another value. Private values are hidden.
#[derive(Clone, Debug, Serialize)]
pub struct ColumnDifference {
    /// Its name.
    pub column: String,
    /// What the row has.
    pub stored: Option<String>,
    /// What the event has.
    pub provider: Option<String>,
}

/// A row while it is compared.
pub(super) struct Slot<'e> {
    /// The indexes of its event, of that event's plan, and of its element in a list.
    pub(super) event: usize,
    pub(super) plan: usize,
    pub(super) element: usize,
    pub(super) effect: &'e RowEffect,
    /// Its values. Lookups are resolved in place.
    pub(super) cells: Vec<Cell>,
    /// Whether the effect has only incidental columns, as a soft delete has. They differ if they are null.
    pub(super) only_marks: bool,
    pub(super) row: ComparedRow,
}

impl ComparedRow {
    /// Returns whether the event has no values to keep in it.
    pub fn needs_all_columns(&self) -> bool {
        self.state == RowState::Missing || self.is_other_attempt
    }

    pub(super) fn new(effect: usize, table: &str, id: RowId, state: RowState) -> Self {
        Self {
            effect,
            table: table.to_owned(),
            id,
            is_own: true,
            merit: 0,
            state,
            differences: Vec::new(),
            incidental: Vec::new(),
            unchecked: Vec::new(),
            empty: Vec::new(),
            names: Vec::new(),
            exists: false,
            dangling: Vec::new(),
            has_attempts: false,
            is_other_attempt: false,
            rival: None,
        }
    }
}

impl ImportWriteMask {
    /// Keeps the incidental columns of rows that exist. Otherwise a repair would replace `paid_at` with the time of the read.
    pub fn keep_incidental(&mut self, rows: &[ComparedRow]) {
        let created = rows.iter().filter(|row| row.needs_all_columns());
        let created = BTreeSet::from_iter(created.map(|row| &row.table));
        let is_new = |table: &&&String| rows.iter().all(|row| row.table != ***table || !row.exists);
        self.new_tables
            .extend(created.iter().filter(is_new).map(|table| (*table).clone()));
        for row in rows.iter().filter(|row| !created.contains(&row.table)) {
            self.kept_columns.extend(
                row.incidental
                    .iter()
                    .filter(|column| !row.empty.contains(column))
                    .map(|column| (row.table.clone(), column.clone())),
            );
        }
    }
}

pub(super) fn rank_of(merit: PaymentRank) -> i64 {
    match merit {
        PaymentRank::Failed => 1,
        PaymentRank::Pending => 2,
        PaymentRank::Refunded(_) => 3,
        PaymentRank::Paid(_) => 4,
    }
}

/// Lists the rows of an event, without what a later one of its own effects replaces.
pub(super) fn slots<'e>(
    event: usize,
    planned: &EventWithValues<'e>,
    form: &ObjectForm,
) -> Vec<Slot<'e>> {
    let mut slots: Vec<Slot<'e>> = Vec::new();
    for (index, plan) in planned.for_order.plans.iter().enumerate() {
        let of_earlier_plans = slots.len();
        for element in 0..planned.matched.plan(index).map_or(0, |plan| plan.len()) {
            let (Some(id), Some((effect, cells))) =
                (plan.row(element), planned.row(index, element))
            else {
                continue;
            };
            let mut row = ComparedRow::new(
                planned.matched.plans[index].0,
                effect.key.table(),
                id.clone(),
                RowState::Equal,
            );
            if let PlanAction::Row(plan) = &plan.action {
                row.is_own = id
                    .values
                    .iter()
                    .flatten()
                    .any(|value| *value == planned.for_order.entity.entity_id);
                let state = plan
                    .states
                    .as_ref()
                    .and_then(|(_, planned)| planned.state.as_ref());
                row.merit = state.map_or(0, |(_, merit)| rank_of(*merit));
            }
            let mut slot = Slot {
                event,
                plan: index,
                element,
                effect,
                cells: cells.to_vec(),
                only_marks: false,
                row,
            };
            slot.leave_out_incidental(form);
            for earlier in slots[..of_earlier_plans]
                .iter_mut()
                .filter(|earlier| earlier.row.id == *id)
            {
                earlier.give_way(effect, cells);
            }
            slots.push(slot);
        }
    }
    slots.retain(|slot| !slot.cells.is_empty());
    slots
}

impl Slot<'_> {
    /// Gives a row of a list that list's name and owner.
    pub(super) fn name_list(&mut self, planned: &EventWithValues<'_>) {
        if let Some(list) = planned.matched.plan(self.plan).and_then(|plan| plan.list()) {
            let parent = Vec::from_iter(list.parent.iter().filter_map(Cell::to_text));
            self.row.is_own = parent
                .iter()
                .any(|value| **value == *planned.for_order.entity.entity_id);
            self.row.names = vec![format!("{} {parent:?}", self.row.id.shape.table)];
        }
    }

    fn leave_out_incidental(&mut self, form: &ObjectForm) {
        let effect = self.effect;
        let ordered = effect.given(None);
        let columns = effect.names().zip(effect.columns()).zip(&mut self.cells);
        for ((name, value), cell) in columns.filter(|((name, _), _)| ordered.contains(name)) {
            if *cell == Cell::Keep {
                self.row.unchecked.push(name.to_owned());
            } else if !form.determines(value) {
                self.row.incidental.push(name.to_owned());
            }
        }
        self.only_marks = self.row.incidental.len() == ordered.len();
    }

    /// Drops the values that a later write to the same row replaces. A slot without any is removed.
    fn give_way(&mut self, later: &RowEffect, cells: &[Cell]) {
        if [later, self.effect]
            .iter()
            .any(|effect| effect.change() == RowChange::Delete)
        {
            return self.cells.clear();
        }
        let given = later.given(Some(cells));
        for (name, cell) in self.effect.names().zip(&mut self.cells) {
            if given.contains(&name) {
                *cell = Cell::Keep;
            }
        }
    }
}
