//! Gives the writes of a decision their values, before any of them runs. So a value that is refused rolls nothing back.

use std::borrow::Cow;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Cell, Conn, ConvertedRow, TableWriter};
use sekali_model::error::Failure;
use sekali_order::{
    self as order, IfAbsent, ListId, PlanAction, Replacement, RowId, StatementsWrite,
};

use super::failures::refused;
use super::unlocked::UnlockedPlan;
use crate::apply::load::lookups::{PendingLookup, unresolved};
use crate::apply::load::{EventWithValues, SnapshotLoader};
use crate::sources::effect::{
    EffectPlan, PlannedMessage, PlannedStatements, PlannedTransition, Statements,
};
use crate::sources::handler::ErasedHandler;

const STEP: &str = "read the types of columns";

/// One thing to do. An effect may have several steps, or none.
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
    /// `None` if its key is null.
    pub(crate) id: Option<RowId>,
    /// Its values, with null for those that are still to be looked up.
    pub(crate) row: ConvertedRow<'e>,
    pub(crate) unresolved: Vec<PendingLookup>,
    /// Whether the row's version column may block the write.
    pub(crate) is_guarded: bool,
    pub(crate) if_absent: IfAbsent,
    /// Whether a list deletes it. Such a delete may run before the writes of earlier events to other rows.
    pub(crate) has_left_list: bool,
    /// Set if its guards found no row to lock.
    pub(crate) unlocked: Option<UnlockedPlan<'e>>,
}

impl ConvertedWrite<'_> {
    /// Returns whether it has nothing to do if a lookup finds no row, instead of having to wait.
    pub(crate) fn is_skipped_without(&self, lookup: &PendingLookup) -> bool {
        self.may_miss_row() && lookup.index < self.write.key_len()
    }

    /// Returns whether it has nothing to do if its own row is absent.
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
    /// The key of the row that they name.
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

/// Returns the steps of an event's writes, each with the index of its plan. The inner error is a value that does not fit its column.
pub(crate) async fn steps<'e, 's: 'e>(
    conn: &mut Conn<'_>,
    loader: &SnapshotLoader<'s>,
    planned: &'e EventWithValues<'e>,
    writes: Vec<(usize, order::PlannedWrite<'e>)>,
) -> Result<Result<Vec<(usize, WriteStep<'e>)>, Failure>> {
    let prepared = planned.prepared;
    let mut steps = Vec::with_capacity(writes.len());
    for (index, write) in writes {
        let has_left_list = matches!(write, order::PlannedWrite::Leave(..));
        let (row, decided) = match write {
            order::PlannedWrite::Row(decided) => {
                (values(loader, planned, index, &decided), decided)
            }
            order::PlannedWrite::Leave(list, id) => {
                (leave(loader, &list, id), order::RowWrite::default())
            }
            other => {
                let step = prepared
                    .plan(index)
                    .and_then(|plan| other_step(plan, other));
                steps.push((index, step.ok_or(DbError::Gone).step(STEP)?));
                continue;
            }
        };
        let UnconvertedWrite {
            write,
            id,
            mut cells,
            unresolved,
        } = row.ok_or(DbError::Gone).step(STEP)?;
        for one in &unresolved {
            cells.to_mut()[one.index] = Cell::Null;
        }
        let mut row = match prepared
            .source
            .convert(conn, write, cells)
            .await
            .step(STEP)?
        {
            Ok(row) => row,
            Err(problem) => return Ok(Err(refused(prepared.effect(index), &problem))),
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
            // SQLite has one writer at a time.
            unlocked: if conn.is_local() || has_left_list {
                None
            } else {
                unlocked(loader, planned, index)
            },
        };
        steps.push((index, WriteStep::Row(step)));
    }
    Ok(Ok(steps))
}

/// Returns a plan if its guards were read, and its row was absent.
fn unlocked<'e, 's: 'e>(
    loader: &SnapshotLoader<'s>,
    planned: &'e EventWithValues<'e>,
    index: usize,
) -> Option<UnlockedPlan<'e>> {
    let values = loader.snapshot.facts.guarded.get(&index)?;
    match &planned.event.plans[index].action {
        PlanAction::Row(plan) if values.is_none() => Some(UnlockedPlan {
            plan,
            effect: planned.row(index, 0)?.0,
            tables: loader.sources.tables(),
        }),
        _ => None,
    }
}

/// Collects the values of a write to one of a plan's rows.
fn values<'e, 's: 'e>(
    loader: &SnapshotLoader<'s>,
    planned: &EventWithValues<'e>,
    index: usize,
    decided: &order::RowWrite<'_>,
) -> Option<UnconvertedWrite<'e>> {
    let (effect, own) = planned.row(index, decided.element)?;
    let mut row = UnconvertedWrite {
        write: &effect.write,
        id: planned.event.plans[index].row(decided.element).cloned(),
        cells: own.into(),
        unresolved: Vec::new(),
    };
    if decided.is_widened {
        row.write = loader
            .sources
            .tables()
            .get(&effect.key.shape.table)?
            .widened(effect);
    } else if decided.replaced.is_empty() {
        row.unresolved = unresolved(&effect.lookups, own);
        return Some(row);
    }
    let mut cells = Vec::new();
    for (index, name) in row.write.columns().names().enumerate() {
        let replaced = decided.replaced.iter().find(|(column, _)| column == name);
        let (cell, lookup) = match replaced.map(|(_, value)| *value) {
            None => (effect.cell(own, name), effect.lookup(name)),
            Some(Replacement::Past(at)) => {
                let (theirs, cells) = loader
                    .past(at.seq)
                    .plan(at.plan)?
                    .row_values(&effect.key.shape, at.element)?;
                (theirs.cell(cells, name), theirs.lookup(name))
            }
            Some(Replacement::Keep) => (Cell::Keep, None),
            Some(Replacement::Default) => (Cell::Default, None),
            Some(Replacement::Null) => (Cell::Null, None),
            Some(Replacement::Version(version)) => (Cell::Int(version), None),
        };
        row.unresolved
            .extend(PendingLookup::of(index, lookup, &cell));
        cells.push(cell);
    }
    row.cells = cells.into();
    Some(row)
}

/// Collects the key of a row that has left a list.
fn leave<'s>(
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
