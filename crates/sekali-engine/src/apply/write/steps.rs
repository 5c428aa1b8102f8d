//! Gives the writes of a decision their values, before any of them runs.
//! So a value that is refused rolls nothing back.

use std::borrow::Cow;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Cell, Conn, ConvertedRow, TableWriter};
use sekali_model::error::Failure;
use sekali_order::{
    self as order, IfAbsent, ListId, PlanAction, Replacement, RowId, StatementsWrite,
};
use sekali_sources::handler::ErasedHandler;
use sekali_sources::{
    EffectPlan, PlannedMessage, PlannedStatements, PlannedTransition, Statements,
};

use super::failures::refused;
use super::unlocked::UnlockedPlan;
use crate::apply::load::lookups::{PendingLookup, unresolved};
use crate::apply::load::{EventWithValues, SnapshotLoader};

const STEP: &str = "read the types of columns";

/// One thing to run for an event. An effect may have several steps, or none.
pub(crate) enum WriteStep<'e> {
    Row(ConvertedWrite<'e>),
    Statements(StatementsRun<'e>),
    /// A transition, and the statements of its target state.
    Transition(&'e PlannedTransition, Option<StatementsRun<'e>>),
    Message(&'e PlannedMessage),
    Handler(&'e dyn ErasedHandler),
}

/// A write of one row.
pub(crate) struct ConvertedWrite<'e> {
    pub(crate) write: &'e TableWriter,
    /// The row's identity in the order. `None` if its key is null.
    pub(crate) id: Option<RowId>,
    /// The row's values, with null for those that are still to be looked up.
    pub(crate) row: ConvertedRow<'e>,
    pub(crate) unresolved: Vec<PendingLookup>,
    /// Whether the row's version column may block the write.
    pub(crate) is_guarded: bool,
    /// What happens if the row has to exist and does not.
    pub(crate) if_absent: IfAbsent,
    /// Whether this deletes a row that has left its list.
    /// Such a delete may run before the writes of earlier events to other rows.
    pub(crate) has_left_list: bool,
    /// Set if the row has guards, but was absent when it was to be locked.
    pub(crate) unlocked: Option<UnlockedPlan<'e>>,
}

impl ConvertedWrite<'_> {
    /// Returns whether the write is skipped, and does not wait, if this lookup finds no row.
    /// That is only so for a part of its key.
    pub(crate) fn is_skipped_without(&self, lookup: &PendingLookup) -> bool {
        self.may_miss_row() && lookup.index < self.write.key_len()
    }

    /// Returns whether the write is skipped if its own row is absent.
    pub(crate) fn may_miss_row(&self) -> bool {
        self.write.kind().deletes()
            || (self.row.must_exist
                && matches!(self.if_absent, IfAbsent::Skip | IfAbsent::SkipDeleted))
    }
}

/// One run of an effect's statements.
pub(crate) struct StatementsRun<'e> {
    pub(crate) statements: &'e Statements,
    pub(crate) cells: Cow<'e, [Cell]>,
    pub(crate) unresolved: Vec<PendingLookup>,
    /// The key of the row that the statements name.
    pub(crate) key: &'e [Cell],
    /// What it means if that row is absent and the first statement changes nothing.
    pub(crate) if_absent: IfAbsent,
}

/// A write of one row whose values are not converted yet.
struct UnconvertedWrite<'e> {
    write: &'e TableWriter,
    id: Option<RowId>,
    cells: Cow<'e, [Cell]>,
    unresolved: Vec<PendingLookup>,
}

/// Returns the steps of an event's writes, each with the index of its plan.
///
/// The inner error is a value that cannot be converted to its column's type.
/// The event then gets no steps at all.
pub(crate) async fn steps<'e, 's: 'e>(
    conn: &mut Conn<'_>,
    loader: &SnapshotLoader<'s>,
    event: &'e EventWithValues<'e>,
    writes: Vec<(usize, order::PlannedWrite<'e>)>,
) -> Result<Result<Vec<(usize, WriteStep<'e>)>, Failure>> {
    let matched = event.matched;
    let mut steps = Vec::with_capacity(writes.len());
    for (index, write) in writes {
        let has_left_list = matches!(write, order::PlannedWrite::Leave(..));
        let (unconverted, decided) = match write {
            order::PlannedWrite::Row(decided) => {
                (row_values(loader, event, index, &decided), decided)
            }
            order::PlannedWrite::Leave(list, id) => {
                (list_delete(loader, &list, id), order::RowWrite::default())
            }
            other => {
                let step = matched.plan(index).and_then(|plan| other_step(plan, other));
                steps.push((index, step.ok_or(DbError::Gone).step(STEP)?));
                continue;
            }
        };

        let UnconvertedWrite {
            write,
            id,
            mut cells,
            unresolved,
        } = unconverted.ok_or(DbError::Gone).step(STEP)?;

        // A value that is looked up is not the one that its column gets.
        // It is null until the lookup has run.
        for pending in &unresolved {
            cells.to_mut()[pending.index] = Cell::Null;
        }
        let mut row = match matched
            .source
            .convert(conn, write, cells)
            .await
            .step(STEP)?
        {
            Ok(row) => row,
            Err(problem) => return Ok(Err(refused(matched.effect(index), &problem))),
        };

        row.must_exist = decided.if_absent.is_some();
        row.keeps_version = decided.keeps_version;
        let step = ConvertedWrite {
            write,
            id,
            row,
            unresolved,
            is_guarded: decided.is_guarded,
            if_absent: decided.if_absent.unwrap_or(IfAbsent::Skip),
            has_left_list,
            // SQLite has one writer at a time, so nobody can create an absent row meanwhile.
            unlocked: if conn.is_local() || has_left_list {
                None
            } else {
                unlocked_plan(loader, event, index)
            },
        };
        steps.push((index, WriteStep::Row(step)));
    }
    Ok(Ok(steps))
}

/// Returns a plan if the decision has asked for its guarded values, and found its row absent.
fn unlocked_plan<'e, 's: 'e>(
    loader: &SnapshotLoader<'s>,
    event: &'e EventWithValues<'e>,
    index: usize,
) -> Option<UnlockedPlan<'e>> {
    let values = loader.snapshot.facts.guarded.get(&index)?;
    match &event.for_order.plans[index].action {
        PlanAction::Row(plan) if values.is_none() => Some(UnlockedPlan {
            plan,
            effect: event.row(index, 0)?.0,
            tables: loader.sources.tables(),
        }),
        _ => None,
    }
}

/// Collects the values of a write to one of a plan's rows.
/// The decision may have replaced some of the event's own values.
///
/// Example: a late event must not overwrite `status`, which a newer event has set.
/// That cell becomes [`Cell::Keep`].
fn row_values<'e, 's: 'e>(
    loader: &SnapshotLoader<'s>,
    event: &EventWithValues<'e>,
    index: usize,
    decided: &order::RowWrite<'_>,
) -> Option<UnconvertedWrite<'e>> {
    let (effect, own_cells) = event.row(index, decided.element)?;
    let mut row = UnconvertedWrite {
        write: &effect.write,
        id: event.for_order.plans[index].row(decided.element).cloned(),
        cells: own_cells.into(),
        unresolved: Vec::new(),
    };

    // The usual case borrows the event's cells as they are.
    if !decided.is_widened && decided.replaced.is_empty() {
        row.unresolved = unresolved(&effect.lookups, own_cells);
        return Some(row);
    }

    // A widened write has the columns of all effects of the table, so that it can take values from
    // other events.
    if decided.is_widened {
        let table = loader.sources.tables().get(&effect.key.shape.table)?;
        row.write = table.widened(effect);
    }

    let mut cells = Vec::new();
    for (column_index, name) in row.write.columns().names().enumerate() {
        let replaced = decided.replaced.iter().find(|(column, _)| column == name);
        let (cell, lookup) = match replaced.map(|(_, value)| *value) {
            None => (effect.cell(own_cells, name), effect.lookup(name)),
            Some(Replacement::Past(past)) => {
                let past_plan = loader.past(past.seq).plan(past.plan)?;
                let (past_effect, past_cells) =
                    past_plan.row_values(&effect.key.shape, past.element)?;
                (past_effect.cell(past_cells, name), past_effect.lookup(name))
            }
            Some(Replacement::Keep) => (Cell::Keep, None),
            Some(Replacement::Default) => (Cell::Default, None),
            Some(Replacement::Null) => (Cell::Null, None),
            Some(Replacement::Version(version)) => (Cell::Int(version), None),
        };
        row.unresolved
            .extend(PendingLookup::of(column_index, lookup, &cell));
        cells.push(cell);
    }
    row.cells = cells.into();
    Some(row)
}

/// Returns the delete of a row that has left a list. Its only values are the row's key.
fn list_delete<'s>(
    loader: &SnapshotLoader<'s>,
    list: &ListId,
    id: RowId,
) -> Option<UnconvertedWrite<'s>> {
    let effect = loader.sources.tables().get(&list.table)?.list(&list.name)?;
    let form = effect.form_with(&id.shape.columns)?;
    let cells = form.upsert.key.cells(&id.values);
    Some(UnconvertedWrite {
        write: &form.delete,
        id: Some(id),
        unresolved: unresolved(&form.upsert.lookups, &cells),
        cells: cells.into(),
    })
}

/// Returns the step of a write that is not one of a row.
fn other_step<'e>(plan: &'e EffectPlan, write: order::PlannedWrite<'_>) -> Option<WriteStep<'e>> {
    Some(match (plan, write) {
        (EffectPlan::Statements(planned), order::PlannedWrite::Statements(run)) => {
            WriteStep::Statements(statements_run(planned, &run))
        }
        (EffectPlan::Transition(planned), order::PlannedWrite::Transition(on)) => {
            let on = planned.on.as_ref().zip(on);
            WriteStep::Transition(
                planned,
                on.map(|(planned, run)| statements_run(planned, &run)),
            )
        }
        (EffectPlan::Message(message), order::PlannedWrite::Run) => WriteStep::Message(message),
        (EffectPlan::Handler(handler), order::PlannedWrite::Run) => WriteStep::Handler(&**handler),
        _ => return None,
    })
}

/// Returns a run of the user's statements, with null for the parameters that the decision has
/// cleared.
fn statements_run<'e>(
    planned: &'e PlannedStatements,
    decided: &StatementsWrite<'_>,
) -> StatementsRun<'e> {
    let statements = &*planned.statements;
    let mut cells = Cow::from(&planned.cells);
    for index in 0..cells.len() {
        if decided.nulls.contains(&statements.parameter(index).0) {
            cells.to_mut()[index] = Cell::Null;
        }
    }
    StatementsRun {
        statements,
        unresolved: unresolved(&statements.lookups, &cells),
        cells,
        key: &planned.key,
        if_absent: decided.if_absent,
    }
}
