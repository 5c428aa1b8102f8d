//! Finds the rows that do not show their object's newest state, because the old handler has missed
//! an event.
//!
//! The witnesses are the columns that some field explains in most rows.
//! A row that disagrees with a witness is stale in one of three cases:
//!
//! | the row | example |
//! | --- | --- |
//! | agrees with an older event in all witnesses | it has the price from before the last upgrade |
//! | is wrong in two witnesses | its status and its period are both out of date |
//! | has no value in any optional witness | the application has created it, and no webhook has reached it |
//!
//! Any other row stays, and counts against the field.
//! It may be the one row that shows the field to be wrong.

use std::collections::{BTreeMap, BTreeSet};

use super::{Candidate, ColumnFindings, ColumnValues, History, PairedRows};

/// Returns the indexes of the stale rows. `findings` come from all rows.
pub(super) fn find(
    rows: &PairedRows<'_>,
    findings: &BTreeMap<String, ColumnFindings>,
) -> BTreeSet<usize> {
    let count = rows.histories.len();
    let witnesses: Vec<(&ColumnValues, &Candidate)> = rows
        .columns
        .iter()
        .filter_map(|column| {
            let found = &findings[&column.name];
            let best = found.candidates.first()?;
            let is_reliable = found.is_explained_by(best) && best.errors * 5 <= count;
            if !is_reliable || best.lookup != column.lookup {
                return None;
            }
            Some((column, best))
        })
        .collect();

    let is_stale = |row: &usize| {
        let wrong_in = |history: History<'_>| {
            let is_wrong = |(column, candidate): &&(&ColumnValues, &Candidate)| {
                !candidate.gives(
                    column.cells[*row].as_deref(),
                    history,
                    column,
                    rows.time_offset,
                )
            };
            witnesses.iter().filter(is_wrong).count()
        };

        let history = rows.histories[*row];
        match wrong_in(history) {
            0 => false,
            1 => {
                history.earlier().any(|older| wrong_in(older) == 0)
                    || is_unreached(&witnesses, *row)
            }
            _ => true,
        }
    };
    (0..count).filter(is_stale).collect()
}

/// Returns whether a row still has the values that it was created with.
/// One empty column is not enough to tell.
fn is_unreached(witnesses: &[(&ColumnValues, &Candidate)], row: usize) -> bool {
    let columns = witnesses.iter().map(|(column, _)| column);
    let optional: Vec<_> = columns.filter(|column| !column.is_required).collect();
    optional.len() >= 2
        && optional
            .iter()
            .all(|column| column.cells[row] == column.default)
}
