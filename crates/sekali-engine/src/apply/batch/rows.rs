//! Converts an event's rows before any of its effects runs, so that a refused value rolls nothing back.

use std::borrow::Cow;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Cell, Conn, Write};
use sekali_model::error::Failure;

use crate::apply::columns::EntityUpdate;
use crate::apply::decide::Decision;
use crate::apply::prepare::Prepared;
use crate::apply::writes::{RowWrite, refused};
use crate::sources::effect::{EffectAction, Plan, RowEffect};

/// For each plan of an event, the row that it writes, if any.
pub(super) type EffectRows<'e> = Vec<Option<RowWrite<'e>>>;

/// Converts the rows of the effects that run. The inner error is from the first effect that lacks a usable value.
pub(super) async fn convert_rows<'e>(
    conn: &mut Conn<'_>,
    prepared: &'e Prepared,
    decisions: &[Decision<'_>],
    update: Option<&EntityUpdate<'_>>,
) -> Result<Result<EffectRows<'e>, Failure>> {
    let source = &prepared.source;
    let mut rows = Vec::with_capacity(decisions.len());
    for (decision, (index, plan)) in decisions.iter().zip(&prepared.plans) {
        let effect = &source.effects[*index];
        rows.push(match (effect.action(), plan) {
            _ if !decision.runs() => None,
            (_, Err(failure)) => return Ok(Err(failure.clone())),
            (EffectAction::Row(row), Ok(Plan::Row(cells))) => {
                let table = row.write.table();
                let (write, cells) = match &decision.columns {
                    None => (&row.write, Cow::from(cells)),
                    Some(columns) => {
                        let write = source
                            .kept_table(table)
                            .and_then(|table| table.resets.get(index))
                            .unwrap_or(&row.write);
                        let version = update.and_then(|update| update.row_version(table));
                        (
                            write,
                            late_cells(write, row, cells, columns, version).into(),
                        )
                    }
                };
                match write
                    .convert(conn, cells, source.time_offset())
                    .await
                    .step("read the types of columns")?
                {
                    Ok(mut converted) => {
                        converted.is_late = decision.columns.is_some();
                        Some(RowWrite {
                            write,
                            row: converted,
                        })
                    }
                    Err(problem) => return Ok(Err(refused(effect, &problem))),
                }
            }
            _ => None,
        });
    }
    Ok(Ok(rows))
}

/// Returns the cells with which a late event changes only `columns`. The version column gets `version`, which the row
/// should already have.
fn late_cells(
    write: &Write,
    row: &RowEffect,
    cells: &[Cell],
    columns: &[&str],
    version: Option<i64>,
) -> Vec<Cell> {
    let written = write.columns();
    let others = written.others.iter().map(|name| {
        if written.version.as_ref() == Some(name) {
            version.map_or(Cell::Null, Cell::Int)
        } else if columns.contains(&name.as_str()) {
            row.cell(cells, name)
        } else {
            Cell::Keep
        }
    });
    row.key(cells).iter().cloned().chain(others).collect()
}
