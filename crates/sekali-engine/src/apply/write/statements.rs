//! Runs the buffered statements of one effect, and counts the rows that they change.

use sekali_db::{Cell, Conn, Value};
use sekali_order::IfAbsent;

use super::outcome::{EffectResult, EventEffect, GroupError, RowsChanged};
use super::steps::StatementsRun;
use crate::apply::load::lookups::{LookupFailure, LookupResults, resolve, unresolved};
use crate::apply::missing_row::MissingRow;

/// Runs one effect's statements for each of some events, in order, and adds the numbers of changed
/// rows to `results`.
pub(super) async fn run_statements(
    conn: &mut Conn<'_>,
    pending: &[(EventEffect<'_>, StatementsRun<'_>)],
    results: &mut Vec<EffectResult>,
) -> Result<(), GroupError> {
    let Some((owner, first)) = pending.first() else {
        return Ok(());
    };
    let statements = first.statements;
    let time_offset = owner.matched.source.time_offset();

    // Resolve the lookups of all events together.
    let lookups = pending.iter().flat_map(|(_, run)| &run.unresolved);
    let found = LookupResults::of(conn, lookups.collect(), time_offset)
        .await?
        .map_err(LookupFailure::Refused)?;
    let mut rows = Vec::with_capacity(pending.len());
    for (_, run) in pending {
        let mut cells = run.cells.clone();
        if !run.unresolved.is_empty() {
            cells = found
                .fill(&cells, &run.unresolved)
                .map_err(|lookup| lookup.absent())?
                .into();
            statements
                .convert_looked_up(cells.to_mut(), time_offset)
                .map_err(|failure| LookupFailure::Refused(failure.message))?;
        }
        rows.push(cells);
    }

    // The rows that the events name are looked for before the statements run.
    // A row that is found afterwards could have been created just after the statements missed it.
    //
    // If one is absent, each event runs alone and looks again, since an earlier event's statements
    // may have created its row.
    let is_any_absent = absent_rows(conn, pending, time_offset)
        .await?
        .contains(&true);
    if is_any_absent {
        for (entry, cells) in pending.iter().zip(&rows) {
            let is_absent =
                absent_rows(conn, std::slice::from_ref(entry), time_offset).await? == [true];
            let stops_if_unchanged = is_absent || statements.statement_batch.stops_if_unchanged();
            let changed = statements
                .statement_batch
                .run_one(conn, &values(cells), stops_if_unchanged)
                .await?;
            results.push(classify_changes(entry, changed, is_absent)?);
        }
        return Ok(());
    }

    // If the effect names no row, nothing was looked for.
    // A statement that changes nothing may then have missed its row.
    let may_be_absent = statements.row.is_none();
    let rows: Vec<_> = rows.iter().map(|cells| values(cells)).collect();
    let changed_by_event = statements.statement_batch.run(conn, &rows).await?;
    for (entry, changed) in pending.iter().zip(changed_by_event) {
        results.push(classify_changes(entry, changed, may_be_absent)?);
    }
    Ok(())
}

/// Returns for each run whether the row that it names is absent.
///
/// The result is empty if the statements name no row, or if the first run would simply skip an
/// absent one.
async fn absent_rows(
    conn: &mut Conn<'_>,
    pending: &[(EventEffect<'_>, StatementsRun<'_>)],
    time_offset: Option<&str>,
) -> Result<Vec<bool>, GroupError> {
    let Some((_, first)) = pending.first() else {
        return Ok(Vec::new());
    };
    if first.if_absent == IfAbsent::Skip {
        return Ok(Vec::new());
    }
    let Some((key, finder)) = &first.statements.row else {
        return Ok(Vec::new());
    };

    let mut keys: Vec<Vec<Cell>> = Vec::with_capacity(pending.len());
    for (_, run) in pending {
        keys.push(
            resolve(
                conn,
                run.key,
                &unresolved(&key.lookups, run.key),
                time_offset,
            )
            .await??,
        );
    }
    let keys: Vec<&[Cell]> = keys.iter().map(Vec::as_slice).collect();
    let found = finder
        .find(conn, &keys, time_offset)
        .await?
        .map_err(LookupFailure::Refused)?;
    Ok(found.iter().map(Option::is_none).collect())
}

/// Turns the number of rows that each statement has changed into a result.
/// Fails if the event has to wait for its row.
///
/// `may_be_absent` says whether an absent row can be the reason if the first statement has changed
/// nothing.
fn classify_changes(
    (owner, run): &(EventEffect<'_>, StatementsRun<'_>),
    changed: Vec<u64>,
    may_be_absent: bool,
) -> Result<EffectResult, GroupError> {
    let is_missing = may_be_absent && changed.first() == Some(&0);
    let has_stopped = changed == [0] && run.statements.statement_batch.stops_if_unchanged();
    let rows = match run.if_absent {
        IfAbsent::Wait if is_missing => {
            return Err(LookupFailure::Absent(MissingRow::Unchanged.to_string()).into());
        }
        IfAbsent::SkipDeleted if is_missing => RowsChanged::OneDeleted,
        _ if has_stopped || run.statements.counts_changes() => RowsChanged::ByStatement(changed),
        _ => RowsChanged::Unknown,
    };
    Ok(EffectResult::new(*owner, rows))
}

/// Borrows cells as bind values.
fn values(cells: &[Cell]) -> Vec<Value<'_>> {
    cells.iter().map(Cell::as_value).collect()
}
