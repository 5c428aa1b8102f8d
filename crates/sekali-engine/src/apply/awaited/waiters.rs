//! Remembers which events wait for which row, so that a worker that writes the row can wake them.
//!
//! It only shortens pauses. If another node or the application writes the row, or a value is spelled differently, the events
//! find it at their next retry.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sekali_db::{Cell, RowFinder, is_same_table};

use crate::sources::effect::{EffectPlan, RowEffect};

/// An event that still waits is retried, and so noted again, well within this time.
const KEEP_FOR: Duration = Duration::from_secs(120);
/// No more events are noted than this.
const MAX_EVENTS: usize = 100_000;

/// A table, and the columns by which its rows are looked for.
type RowSearch = (String, Vec<String>);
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
    /// When each event was noted, by its row and its number.
    searches: HashMap<RowSearch, BTreeMap<(SearchValues, i64), Instant>>,
    swept_at: Option<Instant>,
}

impl WaitingEvents {
    pub(crate) fn add(&self, RowName(search, values): RowName, seq: i64, now: Instant) {
        let searches = &mut self.lock(now).searches;
        if searches.values().map(BTreeMap::len).sum::<usize>() < MAX_EVENTS {
            searches
                .entry(search)
                .or_default()
                .insert((values, seq), now);
        }
    }

    /// Removes the events that wait for a row of these plans, and returns their numbers in order.
    pub(crate) fn take<'p>(
        &self,
        plans: impl Iterator<Item = &'p EffectPlan> + Clone,
        now: Instant,
    ) -> Vec<i64> {
        let mut woken = Vec::new();
        for (search, events) in &mut self.lock(now).searches {
            for values in plans.clone().flat_map(|plan| written(plan, search)) {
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

    /// Locks the events, and now and then drops those that no longer wait.
    fn lock(&self, now: Instant) -> MutexGuard<'_, WaitingIndex> {
        let mut noted = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if noted.swept_at.is_none_or(|at| at + KEEP_FOR < now) {
            noted.swept_at = Some(now);
            noted.searches.retain(|_, events| {
                events.retain(|_, at| now <= *at + KEEP_FOR);
                !events.is_empty()
            });
        }
        noted
    }
}

/// Returns what each row of a plan has in the columns of a search.
fn written(plan: &EffectPlan, (table, columns): &RowSearch) -> Vec<SearchValues> {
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
        (_, Some((key, cells))) => {
            let value = |name: &String| {
                cells
                    .get(key.columns.iter().position(|(own, _)| own == name)?)?
                    .clone()
                    .into_text()
            };
            vec![columns.iter().map(value).collect()]
        }
    }
}
