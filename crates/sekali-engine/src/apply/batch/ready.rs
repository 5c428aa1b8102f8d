//! Converts an event's rows before any of its effects runs, so that a refused value rolls nothing back.

use std::borrow::Cow;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Cell, Conn, Write};
use sekali_model::error::Failure;

use crate::apply::columns::EntityUpdate;
use crate::apply::decide::Decision;
use crate::apply::prepare::Prepared;
use crate::apply::writes::{RowWrite, refused};
use crate::sources::effect::{
    Plan, PlannedMessage, PlannedRow, PlannedStatements, PlannedTransition,
};
use crate::sources::handler::Run;
use crate::sources::source::Source;

/// A plan that is ready to run. A row's values have the types of its columns.
pub(super) enum ReadyPlan<'e> {
    Row(RowWrite<'e>),
    Statements(&'e PlannedStatements),
    Transition(&'e PlannedTransition),
    Message(&'e PlannedMessage),
    Handler(&'e dyn Run),
}

/// One entry for each plan of an event. It is `None` if the effect does not run.
pub(super) type ReadyPlans<'e> = Vec<Option<ReadyPlan<'e>>>;

/// Gets the plans of an event ready to run. The inner error is from the first effect that lacks a usable value.
pub(super) async fn ready_plans<'e>(
    conn: &mut Conn<'_>,
    prepared: &'e Prepared,
    decisions: &[Decision<'_>],
    update: Option<&EntityUpdate<'_>>,
) -> Result<Result<ReadyPlans<'e>, Failure>> {
    let source = &prepared.source;
    let mut ready = Vec::with_capacity(decisions.len());
    for (decision, (index, plan)) in decisions.iter().zip(&prepared.plans) {
        if !decision.runs() {
            ready.push(None);
            continue;
        }
        ready.push(Some(match plan {
            Ok(Plan::Row(row)) => {
                match convert_row(conn, source, *index, row, decision, update).await? {
                    Ok(row) => ReadyPlan::Row(row),
                    Err(problem) => return Ok(Err(refused(&source.effects[*index], &problem))),
                }
            }
            Ok(Plan::Statements(statements)) => ReadyPlan::Statements(statements),
            Ok(Plan::Transition(transition)) => ReadyPlan::Transition(transition),
            Ok(Plan::Message(message)) => ReadyPlan::Message(message),
            Ok(Plan::Handler(handler)) => ReadyPlan::Handler(&**handler),
            Err(failure) => return Ok(Err(failure.clone())),
        }));
    }
    Ok(Ok(ready))
}

/// Converts the row of the effect at `index`. The inner error says which value does not fit its column.
async fn convert_row<'e>(
    conn: &mut Conn<'_>,
    source: &'e Source,
    index: usize,
    row: &'e PlannedRow,
    decision: &Decision<'_>,
    update: Option<&EntityUpdate<'_>>,
) -> Result<Result<RowWrite<'e>, String>> {
    let own = &row.effect.write;
    let (write, cells) = match &decision.columns {
        None => (own, Cow::from(&row.cells)),
        Some(columns) => {
            let write = source
                .ordered_table(own.table())
                .and_then(|table| table.resets.get(&index))
                .unwrap_or(own);
            let version = update.and_then(|update| update.row_version(own.table()));
            (write, late_cells(write, row, columns, version).into())
        }
    };
    let converted = write
        .convert(conn, cells, source.time_offset())
        .await
        .step("read the types of columns")?;
    Ok(converted.map(|mut row| {
        row.is_late = decision.columns.is_some();
        RowWrite { write, row }
    }))
}

/// Returns the cells with which a late event changes only `columns`. The version column gets `version`, which the row
/// should already have.
fn late_cells(
    write: &Write,
    row: &PlannedRow,
    columns: &[&str],
    version: Option<i64>,
) -> Vec<Cell> {
    let (PlannedRow { effect, cells }, written) = (row, write.columns());
    let others = written.others.iter().map(|name| {
        if written.version.as_ref() == Some(name) {
            version.map_or(Cell::Null, Cell::Int)
        } else if columns.contains(&name.as_str()) {
            effect.cell(cells, name)
        } else {
            Cell::Keep
        }
    });
    effect.key(cells).iter().cloned().chain(others).collect()
}
