//! Remembers which events wait for which row, so that a worker that writes the row can wake them.
//!
//! This only shortens pauses, and no event depends on it. If another node or the application writes
//! the row, or a value is spelled differently, the events find the row at their next retry.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sekali_db::{Cell, RowFinder, is_same_table};
use sekali_sources::{EffectPlan, RowEffect};

/// How long an event is remembered.
/// An event that still waits is retried, and so added again, well within this time.
const KEEP_FOR: Duration = Duration::from_secs(120);
/// The most events that are remembered. Further ones are not woken early.
const MAX_EVENTS: usize = 100_000;

/// A table, and the columns by which its rows are looked for.
type RowSearch = (String, Vec<String>);
/// The values in the columns of a [`RowSearch`], as text.
type SearchValues = Vec<Option<String>>;

/// Names a row that events wait for.
#[derive(Clone)]
pub(crate) struct RowName(RowSearch, SearchValues);

impl RowName {
    pub(crate) fn table(&self) -> &str {
        let Self((table, _), _) = self;
        table
    }

    pub(super) fn new(finder: &RowFinder, key: &[Cell]) -> Self {
        let write = finder.key();
        Self(
            (write.table().to_owned(), write.columns().keys.clone()),
            key.iter().cloned().map(Cell::into_text).collect(),
        )
    }
}

/// The events that this process has found waiting.
#[derive(Default)]
pub(crate) struct WaitingEvents(Mutex<WaitingIndex>);

#[derive(Default)]
struct WaitingIndex {
    /// When each event was added, by its row and its `seq`.
    searches: HashMap<RowSearch, BTreeMap<(SearchValues, i64), Instant>>,
    /// When the events that are older than [`KEEP_FOR`] were last dropped.
    swept_at: Option<Instant>,
}

impl WaitingEvents {
    /// Remembers that the event `seq` waits for a row, unless [`MAX_EVENTS`] are remembered
    /// already.
    pub(crate) fn add(&self, RowName(search, values): RowName, seq: i64, now: Instant) {
        let searches = &mut self.lock(now).searches;
        if searches.values().map(BTreeMap::len).sum::<usize>() < MAX_EVENTS {
            searches
                .entry(search)
                .or_default()
                .insert((values, seq), now);
        }
    }

    /// Removes the events that wait for a row that one of these plans writes.
    /// Returns their `seq`s in ascending order.
    pub(crate) fn take<'p>(
        &self,
        plans: impl Iterator<Item = &'p EffectPlan> + Clone,
        now: Instant,
    ) -> Vec<i64> {
        let mut woken = Vec::new();
        for (search, events) in &mut self.lock(now).searches {
            for values in plans.clone().flat_map(|plan| written_values(plan, search)) {
                let of_row = (values.clone(), i64::MIN)..=(values, i64::MAX);
                woken.extend(
                    events
                        .extract_if(of_row, |_, _| true)
                        .map(|((_, seq), _)| seq),
                );
            }
        }

        woken.sort_unstable();
        woken.dedup();
        woken
    }

    /// Locks the index. Once per [`KEEP_FOR`], it drops the events that were not added again, since
    /// those no longer wait.
    fn lock(&self, now: Instant) -> MutexGuard<'_, WaitingIndex> {
        let mut index = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_sweep_due = index
            .swept_at
            .is_none_or(|swept_at| swept_at + KEEP_FOR < now);
        if is_sweep_due {
            index.swept_at = Some(now);
            index.searches.retain(|_, events| {
                events.retain(|_, added_at| now <= *added_at + KEEP_FOR);
                !events.is_empty()
            });
        }
        index
    }
}

/// Returns the values that each row of a plan has in the columns of a search.
/// It is empty if the plan is for another table.
fn written_values(plan: &EffectPlan, (table, columns): &RowSearch) -> Vec<SearchValues> {
    let of_row = |effect: &RowEffect, cells: &[Cell]| {
        columns
            .iter()
            .map(|name| effect.cell(cells, name).into_text())
            .collect()
    };

    match (plan, plan.named_row()) {
        (EffectPlan::List(list), _) if is_same_table(list.effect.parent.table(), table) => list
            .rows
            .iter()
            .map(|cells| of_row(list.effect.row(), cells))
            .collect(),
        (_, None) => Vec::new(),
        (_, Some((key, _))) if !is_same_table(key.table(), table) => Vec::new(),
        (EffectPlan::Row(row), _) => vec![of_row(&row.effect, &row.cells)],
        // Of the row that any other effect names, only the key is known.
        (_, Some((key, cells))) => {
            let value = |name: &String| {
                cells
                    .get(key.columns.iter().position(|(column, _)| column == name)?)?
                    .clone()
                    .into_text()
            };
            vec![columns.iter().map(value).collect()]
        }
    }
}
