//! Gives the writes of a decision their values, before any of them runs. So a value that is refused rolls nothing back.

use std::borrow::Cow;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Cell, Conn, ConvertedRow, Write};
use sekali_model::error::Failure;
use sekali_order::{self as order, Action, IfAbsent, ListId, RowId, StatementsWrite, Value};

use super::failures::refused;
use super::unlocked::UnlockedPlan;
use crate::apply::load::lookups::{Unresolved, unresolved};
use crate::apply::load::{Loader, Planned};
use crate::sources::effect::{
    Plan, PlannedMessage, PlannedStatements, PlannedTransition, Statements,
};
use crate::sources::handler::Run;

const STEP: &str = "read the types of columns";

/// One thing to do. An effect may have several steps, or none.
pub(crate) enum Step<'e> {
    Row(RowWrite<'e>),
    Statements(StatementsRun<'e>),
    /// A transition, and the statements of its target state.
    Transition(&'e PlannedTransition, Option<StatementsRun<'e>>),
    Message(&'e PlannedMessage),
    Handler(&'e dyn Run),
}

/// A write of one row.
pub(crate) struct RowWrite<'e> {
    pub(crate) write: &'e Write,
    /// `None` if its key is null.
    pub(crate) id: Option<RowId>,
    /// Its values, with null for those that are still to be looked up.
    pub(crate) row: ConvertedRow<'e>,
    pub(crate) unresolved: Vec<Unresolved>,
    /// Whether the row's version column may block the write.
    pub(crate) is_guarded: bool,
    pub(crate) if_absent: IfAbsent,
    /// Whether a list deletes it. Such a delete may run before the writes of earlier events to other rows.
    pub(crate) has_left_list: bool,
    /// Set if its guards found no row to lock.
    pub(crate) unlocked: Option<UnlockedPlan<'e>>,
}

impl RowWrite<'_> {
    /// Returns whether it has nothing to do if a lookup finds no row, instead of having to wait.
    pub(crate) fn is_skipped_without(&self, lookup: &Unresolved) -> bool {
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
    pub(crate) unresolved: Vec<Unresolved>,
    /// The key of the row that they name.
    pub(crate) key: &'e [Cell],
    /// What it means if that row is absent and the first statement changes nothing.
    pub(crate) if_absent: IfAbsent,
}

/// A write of one row whose values are not converted yet.
struct Unconverted<'e> {
    write: &'e Write,
    id: Option<RowId>,
    cells: Cow<'e, [Cell]>,
    unresolved: Vec<Unresolved>,
}

/// Returns the steps of an event's writes, each with the index of its plan. The inner error is a value that does not fit its column.
pub(crate) async fn steps<'e, 's: 'e>(
    conn: &mut Conn<'_>,
    loader: &Loader<'s>,
    planned: &'e Planned<'e>,
    writes: Vec<(usize, order::Write<'e>)>,
) -> Result<Result<Vec<(usize, Step<'e>)>, Failure>> {
    let prepared = planned.prepared;
    let mut steps = Vec::with_capacity(writes.len());
    for (index, write) in writes {
        let has_left_list = matches!(write, order::Write::Leave(..));
        let (row, decided) = match write {
            order::Write::Row(decided) => (values(loader, planned, index, &decided), decided),
            order::Write::Leave(list, id) => (leave(loader, &list, id), order::RowWrite::default()),
            other => {
                let step = prepared
                    .plan(index)
                    .and_then(|plan| other_step(plan, other));
                steps.push((index, step.ok_or(DbError::Gone).step(STEP)?));
                continue;
            }
        };
        let Unconverted {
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
        let step = RowWrite {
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
        steps.push((index, Step::Row(step)));
    }
    Ok(Ok(steps))
}

/// Returns a plan if its guards were read, and its row was absent.
fn unlocked<'e, 's: 'e>(
    loader: &Loader<'s>,
    planned: &'e Planned<'e>,
    index: usize,
) -> Option<UnlockedPlan<'e>> {
    let values = loader.snapshot.facts.guarded.get(&index)?;
    match &planned.event.plans[index].action {
        Action::Row(plan) if values.is_none() => Some(UnlockedPlan {
            plan,
            effect: planned.row(index, 0)?.0,
            tables: loader.sources.tables(),
        }),
        _ => None,
    }
}

/// Collects the values of a write to one of a plan's rows.
fn values<'e, 's: 'e>(
    loader: &Loader<'s>,
    planned: &Planned<'e>,
    index: usize,
    decided: &order::RowWrite<'_>,
) -> Option<Unconverted<'e>> {
    let (effect, own) = planned.row(index, decided.element)?;
    let mut row = Unconverted {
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
            Some(Value::Past(at)) => {
                let (theirs, cells) = loader
                    .past(at.seq)
                    .plan(at.plan)?
                    .row_values(&effect.key.shape, at.element)?;
                (theirs.cell(cells, name), theirs.lookup(name))
            }
            Some(Value::Keep) => (Cell::Keep, None),
            Some(Value::Default) => (Cell::Default, None),
            Some(Value::Null) => (Cell::Null, None),
            Some(Value::Version(version)) => (Cell::Int(version), None),
        };
        row.unresolved.extend(Unresolved::of(index, lookup, &cell));
        cells.push(cell);
    }
    row.cells = cells.into();
    Some(row)
}

/// Collects the key of a row that has left a list.
fn leave<'s>(loader: &Loader<'s>, list: &ListId, id: RowId) -> Option<Unconverted<'s>> {
    let effect = loader.sources.tables().get(&list.table)?.list(&list.name)?;
    let form = effect.form_with(&id.shape.columns)?;
    let cells = form.upsert.key.cells(&id.values);
    Some(Unconverted {
        write: &form.delete,
        id: Some(id),
        unresolved: unresolved(&form.upsert.lookups, &cells),
        cells: cells.into(),
    })
}

/// Returns the step of a write that is not one of a row.
fn other_step<'e>(plan: &'e Plan, write: order::Write<'_>) -> Option<Step<'e>> {
    Some(match (plan, write) {
        (Plan::Statements(planned), order::Write::Statements(run)) => {
            Step::Statements(statements_run(planned, &run))
        }
        (Plan::Transition(planned), order::Write::Transition(on)) => {
            let on = planned.on.as_ref().zip(on);
            Step::Transition(
                planned,
                on.map(|(planned, run)| statements_run(planned, &run)),
            )
        }
        (Plan::Message(message), order::Write::Run) => Step::Message(message),
        (Plan::Handler(handler), order::Write::Run) => Step::Handler(&**handler),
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
