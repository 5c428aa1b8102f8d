//! One row of a comparison, and what was found about it.

use std::collections::BTreeSet;

use sekali_db::Cell;
use sekali_order::{PaymentRank, PlanAction, RowChange, RowId, UnrecordedPart};
use sekali_sources::{ImportWriteMask, ObjectForm, RowEffect};

use super::facts::RowFacts;
use crate::apply::load::EventWithValues;

/// A row that an event names.
#[derive(Clone, Debug)]
pub struct ComparedRow {
    /// The index of the effect in its source.
    pub effect: usize,
    /// Its table, as the effect names it.
    pub table: String,
    /// The row.
    pub id: RowId,
    /// Whether it is keyed by the event's entity, or is in one of its lists.
    /// Other entities may write any other row.
    pub is_own: bool,
    /// How good the event's state is, from 1, if the effect has `states`.
    pub merit: i64,
    /// How it compares with the event, and what a worker would do about that.
    pub facts: RowFacts,
    /// The columns that were not compared, because their values would not come from the object.
    pub incidental: Vec<String>,
    /// The columns for which the object has no field, or whose types cannot be compared.
    pub unchecked: Vec<String>,
    /// The incidental columns that are null, so that a repair may fill them.
    pub empty: Vec<String>,
    /// A text for each key by which effects find it. Those of a list's row name the list.
    pub names: Vec<String>,
    /// The columns that refer to an absent row, each with whether it may be null.
    pub dangling: Vec<(String, bool)>,
    /// If a sent event of another entity gave it what differs, when that happened, in nanoseconds
    /// UTC.
    pub rival_at_ns: Option<i64>,
    /// The part of it that has no recorded origin, if the caller has asked for that.
    pub unrecorded: UnrecordedPart,
}

/// A row while it is compared.
pub(super) struct Slot<'e> {
    /// The indexes of its event, of that event's plan, and of its element in a list.
    pub(super) event: usize,
    pub(super) plan: usize,
    pub(super) element: usize,
    pub(super) effect: &'e RowEffect,
    pub(super) form: &'e ObjectForm,
    /// Its values. Lookups are resolved in place.
    pub(super) cells: Vec<Cell>,
    /// Whether the effect has only incidental columns, as a soft delete has.
    /// They differ if they are null.
    pub(super) only_marks: bool,
    pub(super) row: ComparedRow,
}

impl ComparedRow {
    pub(super) fn new(effect: usize, table: &str, id: RowId) -> Self {
        Self {
            effect,
            table: table.to_owned(),
            id,
            is_own: true,
            merit: 0,
            facts: RowFacts::default(),
            incidental: Vec::new(),
            unchecked: Vec::new(),
            empty: Vec::new(),
            names: Vec::new(),
            dangling: Vec::new(),
            rival_at_ns: None,
            unrecorded: UnrecordedPart::Nothing,
        }
    }
}

/// Makes `mask` keep the incidental columns of rows that exist.
/// Otherwise a repair would replace `paid_at` with the time of the read.
///
/// Each row comes with whether it needs all columns, because it has no values to keep.
pub fn keep_incidental(mask: &mut ImportWriteMask, rows: &[(&ComparedRow, bool)]) {
    let created = rows.iter().filter(|(_, needs_all)| *needs_all);
    let created = BTreeSet::from_iter(created.map(|(row, _)| &row.table));
    let rows = || rows.iter().map(|(row, _)| row);

    let is_new = |table: &&&String| rows().all(|row| row.table != ***table || !row.facts.exists);
    mask.new_tables
        .extend(created.iter().filter(is_new).map(|table| (*table).clone()));
    for row in rows().filter(|row| !created.contains(&row.table)) {
        mask.kept_columns.extend(
            row.incidental
                .iter()
                .filter(|column| !row.empty.contains(column))
                .map(|column| (row.table.clone(), column.clone())),
        );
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
    form: &'e ObjectForm,
) -> Vec<Slot<'e>> {
    let mut slots: Vec<Slot<'e>> = Vec::new();
    for (index, plan) in planned.for_order.plans.iter().enumerate() {
        let of_earlier_plans = slots.len();
        for element in 0..planned
            .matched
            .plan(index)
            .map_or(0, |plan| plan.row_count())
        {
            let (Some(id), Some((effect, cells))) =
                (plan.row(element), planned.row(index, element))
            else {
                continue;
            };

            let mut row = ComparedRow::new(
                planned.matched.plans[index].0,
                effect.key.table(),
                id.clone(),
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
                form,
                cells: cells.to_vec(),
                only_marks: false,
                row,
            };
            slot.leave_out_incidental();

            // If an earlier effect writes the same row, this effect's values replace its values.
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

    fn leave_out_incidental(&mut self) {
        let effect = self.effect;
        let ordered = effect.given(None);
        let columns = effect.names().zip(effect.columns()).zip(&mut self.cells);
        for ((name, value), cell) in columns.filter(|((name, _), _)| ordered.contains(name)) {
            if *cell == Cell::Keep {
                self.row.unchecked.push(name.to_owned());
            } else if !self.form.determines(value) {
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
