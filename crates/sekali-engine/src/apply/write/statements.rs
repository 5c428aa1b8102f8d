//! Runs the buffered statements of one effect, and counts the rows that they change.

use sekali_db::{Cell, Conn};
use sekali_order::IfAbsent;

use super::outcome::{EffectResult, EventEffect, GroupError, RowsChanged};
use super::steps::StatementsRun;
use crate::apply::load::lookups::{LookupFailure, LookupResults, resolve, unresolved};
use crate::apply::missing_row::MissingRow;
use crate::sources::effect::values;

/// Runs one effect's statements for each of some events, in order.
pub(super) async fn run_statements(
    conn: &mut Conn<'_>,
    pending: &[(EventEffect<'_>, StatementsRun<'_>)],
    results: &mut Vec<EffectResult>,
) -> Result<(), GroupError> {
    let Some((owner, first)) = pending.first() else {
        return Ok(());
    };
    let (statements, offset) = (first.statements, owner.prepared.source.time_offset());
    let all = pending.iter().flat_map(|(_, run)| &run.unresolved);
    let found = LookupResults::of(conn, all.collect(), offset)
        .await?
        .map_err(LookupFailure::Refused)?;
    let mut rows = Vec::with_capacity(pending.len());
    for (_, run) in pending {
        let mut cells = run.cells.clone();
        if !run.unresolved.is_empty() {
            cells = found
                .fill(&cells, &run.unresolved)
                .map_err(|one| one.absent())?
                .into();
            statements
                .convert_looked_up(cells.to_mut(), offset)
                .map_err(|failure| LookupFailure::Refused(failure.message))?;
        }
        rows.push(cells);
    }
    // A row is looked for before the statements run. Afterwards, it could be one that they have just missed.
    if absent_rows(conn, pending, offset).await?.contains(&true) {
        for (one, cells) in pending.iter().zip(&rows) {
            let is_absent = absent_rows(conn, std::slice::from_ref(one), offset).await? == [true];
            let stops = is_absent || statements.statement_batch.stops_if_unchanged();
            let changed = statements
                .statement_batch
                .run_one(conn, &values(cells), stops)
                .await?;
            results.push(result(one, changed, is_absent)?);
        }
        return Ok(());
    }
    let rows: Vec<_> = rows.iter().map(|cells| values(cells)).collect();
    for (one, changed) in pending
        .iter()
        .zip(statements.statement_batch.run(conn, &rows).await?)
    {
        results.push(result(one, changed, statements.row.is_none())?);
    }
    Ok(())
}

/// Returns for each run whether the row that it names is absent. Returns nothing if that does not matter.
async fn absent_rows(
    conn: &mut Conn<'_>,
    pending: &[(EventEffect<'_>, StatementsRun<'_>)],
    offset: Option<&str>,
) -> Result<Vec<bool>, GroupError> {
    let first = pending
        .first()
        .filter(|(_, run)| run.if_absent != IfAbsent::Skip);
    let Some((key, finder)) = first.and_then(|(_, run)| run.statements.row.as_ref()) else {
        return Ok(Vec::new());
    };
    let mut keys: Vec<Vec<Cell>> = Vec::with_capacity(pending.len());
    for (_, run) in pending {
        keys.push(resolve(conn, run.key, &unresolved(&key.lookups, run.key), offset).await??);
    }
    let keys: Vec<&[Cell]> = keys.iter().map(Vec::as_slice).collect();
    let found = finder
        .find(conn, &keys, offset)
        .await?
        .map_err(LookupFailure::Refused)?;
    Ok(found.iter().map(Option::is_none).collect())
}

/// Judges the numbers of changed rows. `may_be_absent` says whether a missing row can explain a zero.
fn result(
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
