//! Finds the rows that an event may be waiting for.
//!
//! Such a row is needed by one of the writes that the event would run now, and its absence would
//! give the very error that is stored for the event's last try. Nothing here checks whether the row
//! exists: `find` does that.
//!
//! Example: an event looks up a customer and a product, and its stored error says that the customer
//! is missing. Only the customer's row is listed.

use std::collections::HashMap;

use sekali_db::error::{DbError, Violation};
use sekali_db::{Cell, Conn, ForeignKey, RowFinder, is_same_table, read_foreign_keys};
use sekali_order::IfAbsent;
use sekali_sources::{EffectPlan, RowKey};

use crate::apply::load::lookups::PendingLookup;
use crate::apply::missing_row::MissingRow;
use crate::apply::prepare::MatchedEvent;
use crate::apply::write::{ConvertedWrite, StatementsRun, WriteStep, absent_row, incomplete_row};

/// A row that an event needs.
pub(super) struct AwaitedRow<'a> {
    pub(super) finder: &'a RowFinder,
    pub(super) key: Vec<Cell>,
    /// Whether a try is certain to fail while the row is absent.
    /// Otherwise a trigger or a user's statement might end the wait.
    pub(super) is_certain: bool,
}

/// The foreign keys of each table, each with a finder for the rows that it refers to.
#[derive(Default)]
pub(super) struct ForeignKeys(HashMap<String, Vec<(ForeignKey, RowFinder)>>);

/// What a waiting event would do now.
pub(super) struct RetryPrediction<'e> {
    pub(super) matched: &'e MatchedEvent,
    /// The writes that a try would run, each with the index of its plan.
    pub(super) steps: Vec<(usize, WriteStep<'e>)>,
    /// The stored error of the last try.
    pub(super) message: &'e str,
}

impl RetryPrediction<'_> {
    /// Reads the foreign keys that [`Self::awaited_rows`] has to know, unless `known` has them.
    pub(super) async fn read_foreign_keys(
        &self,
        conn: &mut Conn<'_>,
        known: &mut ForeignKeys,
    ) -> Result<(), DbError> {
        for (plan, step) in &self.steps {
            if let WriteStep::Row(row) = step
                && self.has_violated_foreign_key(*plan)
                && let table = row.write.table()
                && !known.0.contains_key(table)
            {
                let mut keys = Vec::new();
                for key in read_foreign_keys(conn, table).await? {
                    if !key.may_hide_parents(conn).await? {
                        keys.push(with_finder(key));
                    }
                }
                known.0.insert(table.to_owned(), keys);
            }
        }
        Ok(())
    }

    /// Lists the rows that the event may be waiting for.
    pub(super) fn awaited_rows<'a>(&'a self, keys: &'a ForeignKeys) -> Vec<AwaitedRow<'a>> {
        let mut awaited = Vec::new();
        for (step_index, (plan_index, step)) in self.steps.iter().enumerate() {
            let rows = match step {
                WriteStep::Row(write) => self.awaited_by_write(*plan_index, write, keys),
                WriteStep::Statements(run) => self.awaited_by_statements(*plan_index, run),
                WriteStep::Transition(..) | WriteStep::Message(_) | WriteStep::Handler(_) => {
                    continue;
                }
            };

            for mut row in rows {
                // An earlier step might create the row, through a trigger or a user's statement.
                if step_index > 0 {
                    row.is_certain = false;
                }
                if !self.is_written_by_other_step(row.finder.key().table(), step_index) {
                    awaited.push(row);
                }
            }
        }
        awaited
    }

    /// Lists the rows that the write of a row may be waiting for.
    fn awaited_by_write<'a>(
        &'a self,
        plan_index: usize,
        write: &'a ConvertedWrite<'_>,
        keys: &'a ForeignKeys,
    ) -> Vec<AwaitedRow<'a>> {
        // If a lookup of the key finds nothing, this write is skipped, and so needs no row at all.
        let may_be_skipped = write
            .unresolved
            .iter()
            .any(|lookup| write.is_skipped_without(lookup));
        if may_be_skipped {
            return Vec::new();
        }

        let looked_up = self.missed_lookups(plan_index, &write.unresolved);
        if write.may_miss_row() {
            looked_up.collect()
        } else if self.has_violated_foreign_key(plan_index) {
            referenced_rows(write, keys)
        } else {
            looked_up
                .chain(self.missed_target_row(plan_index, write))
                .collect()
        }
    }

    /// Lists the rows that a user's statements may be waiting for: those that they look up, and the
    /// one that they name.
    fn awaited_by_statements<'a>(
        &'a self,
        plan_index: usize,
        run: &'a StatementsRun<'_>,
    ) -> Vec<AwaitedRow<'a>> {
        let has_missed_named_row = run.if_absent == IfAbsent::Wait
            && self.has_failed_with(plan_index, &MissingRow::Unchanged);
        let named_row = match &run.statements.row {
            Some((key, finder)) if has_missed_named_row => row_by_key(key, finder, run.key, false),
            _ => None,
        };

        self.missed_lookups(plan_index, &run.unresolved)
            .chain(named_row)
            .collect()
    }

    /// Lists the rows of those lookups that the stored error names.
    fn missed_lookups<'a>(
        &'a self,
        plan_index: usize,
        lookups: &'a [PendingLookup],
    ) -> impl Iterator<Item = AwaitedRow<'a>> {
        lookups
            .iter()
            .filter(move |pending| self.has_failed_with(plan_index, &pending.missing_row()))
            .map(|pending| AwaitedRow {
                finder: &pending.lookup.finder,
                key: vec![pending.value.clone()],
                is_certain: true,
            })
    }

    /// Returns the row that a write changes, if the last try failed because it was absent and the
    /// write could not create it.
    fn missed_target_row(
        &self,
        plan_index: usize,
        write: &ConvertedWrite<'_>,
    ) -> Option<AwaitedRow<'_>> {
        let planned = self.matched.plan(plan_index).and_then(EffectPlan::row)?;
        let missing = if write.row.must_exist {
            absent_row(write.write, &write.row)
        } else {
            incomplete_row(&write.row)
        };
        let row = row_by_key(
            &planned.effect.key,
            &planned.effect.finder,
            &planned.cells,
            write.row.must_exist,
        )?;

        if self.has_failed_with(plan_index, &missing) {
            Some(row)
        } else {
            None
        }
    }

    /// Returns whether another step of the event writes a table.
    /// That step may create the missing row.
    fn is_written_by_other_step(&self, table: &str, step_index: usize) -> bool {
        self.steps.iter().enumerate().any(|(other_index, (_, step))| {
other_index != step_index
&& matches!(step, WriteStep::Row(row) if is_same_table(row.write.table(), table))
})
    }

    /// Returns whether the stored error is the one that a plan gets if this row is missing.
    fn has_failed_with(&self, plan_index: usize, missing: &MissingRow) -> bool {
        let effect = self.matched.effect(plan_index).name();
        missing.is_stored_as(effect, &self.matched.event.private, self.message)
    }

    /// Returns whether the stored error says that a plan violated a foreign key.
    ///
    /// Only the database's message is stored.
    /// If the server reports errors in another language, this is `false`, and the event is tried.
    fn has_violated_foreign_key(&self, plan_index: usize) -> bool {
        self.message
            .starts_with(self.matched.effect(plan_index).name())
            && Violation::ForeignKey.is_named_in(self.message)
    }
}

/// Returns the row whose key is at the start of `cells`.
/// Returns `None` if a part of that key has to be looked up.
pub(super) fn row_by_key<'a>(
    key: &RowKey,
    finder: &'a RowFinder,
    cells: &[Cell],
    is_certain: bool,
) -> Option<AwaitedRow<'a>> {
    let values = cells.get(..key.columns.len())?;
    if key.lookups.iter().any(Option::is_some) {
        return None;
    }

    Some(AwaitedRow {
        finder,
        key: values.to_vec(),
        is_certain,
    })
}

/// Lists the rows that a write's foreign keys refer to.
/// A key is left out unless the write has a value for each of its columns.
fn referenced_rows<'a>(write: &ConvertedWrite<'_>, keys: &'a ForeignKeys) -> Vec<AwaitedRow<'a>> {
    let value = |(column, _): &(String, String)| {
        let index = write
            .write
            .columns()
            .names()
            .position(|name| name.eq_ignore_ascii_case(column))?;
        Some(write.row.cell(index).clone()).filter(|cell| cell.is_value() && *cell != Cell::Null)
    };

    let keys = keys.0.get(write.write.table()).into_iter().flatten();
    keys.filter_map(|(key, finder)| {
        Some(AwaitedRow {
            finder,
            key: key.columns.iter().map(value).collect::<Option<_>>()?,
            is_certain: false,
        })
    })
    .collect()
}

/// Pairs a foreign key with a finder for the rows that it refers to.
fn with_finder(key: ForeignKey) -> (ForeignKey, RowFinder) {
    let columns = key
        .columns
        .iter()
        .map(|(column, parent_column)| (parent_column.clone(), column.clone()));
    let finder = RowFinder::new(key.parent.clone(), columns.collect(), None);
    (key, finder)
}
