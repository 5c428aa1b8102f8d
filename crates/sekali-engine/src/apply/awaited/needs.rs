//! Says which row an event waits for: one that its writes need, and whose absence would fail it as its last try failed.

use std::collections::HashMap;

use sekali_db::error::{DbError, Violation};
use sekali_db::{Cell, Conn, ForeignKey, RowFinder, is_same_table, read_foreign_keys};
use sekali_order::IfAbsent;

use crate::apply::load::lookups::PendingLookup;
use crate::apply::missing_row::MissingRow;
use crate::apply::prepare::MatchedEvent;
use crate::apply::write::{ConvertedWrite, WriteStep, absent_row, incomplete_row};
use crate::sources::effect::{EffectPlan, RowKey};

/// A row that an event needs.
pub(super) struct AwaitedRow<'a> {
    pub(super) finder: &'a RowFinder,
    pub(super) key: Vec<Cell>,
    /// Whether nothing but the row can end the wait. Otherwise a trigger or a user's statement might.
    pub(super) is_certain: bool,
}

/// The foreign keys of tables, each with a search for its parents.
#[derive(Default)]
pub(super) struct ForeignKeys(HashMap<String, Vec<(ForeignKey, RowFinder)>>);

/// What a waiting event would do now.
pub(super) struct RetryPrediction<'e> {
    pub(super) prepared: &'e MatchedEvent,
    /// Each with the index of its plan.
    pub(super) steps: Vec<(usize, WriteStep<'e>)>,
    /// Why its last try failed.
    pub(super) message: &'e str,
}

impl RetryPrediction<'_> {
    /// Reads the foreign keys that [`Self::needs`] has to know.
    pub(super) async fn read_keys(
        &self,
        conn: &mut Conn<'_>,
        known: &mut ForeignKeys,
    ) -> Result<(), DbError> {
        for (plan, step) in &self.steps {
            if let WriteStep::Row(row) = step
                && self.has_violated_key(*plan)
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

    /// Lists the rows that it may be waiting for.
    pub(super) fn needs<'a>(&'a self, keys: &'a ForeignKeys) -> Vec<AwaitedRow<'a>> {
        let mut all = Vec::new();
        for (place, (plan, step)) in self.steps.iter().enumerate() {
            for mut row in self.needs_of(*plan, step, keys) {
                row.is_certain &= place == 0;
                if !self.may_create(row.finder.key().table(), place) {
                    all.push(row);
                }
            }
        }
        all
    }

    fn needs_of<'a>(
        &'a self,
        plan: usize,
        step: &'a WriteStep<'_>,
        keys: &'a ForeignKeys,
    ) -> Vec<AwaitedRow<'a>> {
        let (lookups, others): (Vec<&PendingLookup>, _) = match step {
            WriteStep::Row(row) if row.unresolved.iter().any(|one| row.is_skipped_without(one)) => {
                return Vec::new();
            }
            WriteStep::Row(row) if row.may_miss_row() => {
                (row.unresolved.iter().collect(), Vec::new())
            }
            WriteStep::Row(row) if self.has_violated_key(plan) => (Vec::new(), parents(row, keys)),
            WriteStep::Row(row) => (
                row.unresolved.iter().collect(),
                Vec::from_iter(self.own_row(plan, row)),
            ),
            WriteStep::Statements(run) => {
                let waits = run.if_absent == IfAbsent::Wait
                    && self.has_failed_with(plan, &MissingRow::Unchanged);
                let named = run.statements.row.as_ref().filter(|_| waits);
                (
                    run.unresolved.iter().collect(),
                    Vec::from_iter(
                        named.and_then(|(key, finder)| keyed(key, finder, run.key, false)),
                    ),
                )
            }
            WriteStep::Transition(..) | WriteStep::Message(_) | WriteStep::Handler(_) => {
                return Vec::new();
            }
        };
        lookups
            .into_iter()
            .filter(|one| self.has_failed_with(plan, &one.missing_row()))
            .map(|one| AwaitedRow {
                finder: &one.lookup.finder,
                key: vec![one.value.clone()],
                is_certain: true,
            })
            .chain(others)
            .collect()
    }

    /// Returns the row of a write that could not create it.
    fn own_row(&self, plan: usize, write: &ConvertedWrite<'_>) -> Option<AwaitedRow<'_>> {
        let planned = self.prepared.plan(plan).and_then(EffectPlan::row)?;
        let missing = if write.row.must_exist {
            absent_row(write.write, &write.row)
        } else {
            incomplete_row(&write.row)
        };
        keyed(
            &planned.effect.key,
            &planned.effect.finder,
            &planned.cells,
            write.row.must_exist,
        )
        .filter(|_| self.has_failed_with(plan, &missing))
    }

    /// Returns whether another step than the one at `place` writes a table.
    fn may_create(&self, table: &str, place: usize) -> bool {
        self.steps.iter().enumerate().any(|(other, (_, step))| {
            other != place
                && matches!(step, WriteStep::Row(row) if is_same_table(row.write.table(), table))
        })
    }

    fn has_failed_with(&self, plan: usize, missing: &MissingRow) -> bool {
        let effect = self.prepared.effect(plan).name();
        missing.is_stored_as(effect, &self.prepared.event.private, self.message)
    }

    /// Only the database's own words are stored. If it speaks another language, the event is simply tried.
    fn has_violated_key(&self, plan: usize) -> bool {
        self.message.starts_with(self.prepared.effect(plan).name())
            && Violation::ForeignKey.is_named_in(self.message)
    }
}

/// Returns the row whose key starts `cells`, unless a part of that key has to be looked up.
pub(super) fn keyed<'a>(
    key: &RowKey,
    finder: &'a RowFinder,
    cells: &[Cell],
    is_certain: bool,
) -> Option<AwaitedRow<'a>> {
    let values = cells.get(..key.columns.len())?;
    key.lookups.iter().all(Option::is_none).then(|| AwaitedRow {
        finder,
        key: values.to_vec(),
        is_certain,
    })
}

/// Lists the rows that a write's foreign keys refer to.
fn parents<'a>(write: &ConvertedWrite<'_>, keys: &'a ForeignKeys) -> Vec<AwaitedRow<'a>> {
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

fn with_finder(key: ForeignKey) -> (ForeignKey, RowFinder) {
    let columns = key
        .columns
        .iter()
        .map(|(own, parents)| (parents.clone(), own.clone()));
    let finder = RowFinder::new(key.parent.clone(), columns.collect(), None);
    (key, finder)
}
