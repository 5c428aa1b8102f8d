//! Runs lookups, and replaces values by what they find. Many rows share one query for each lookup.
//!
//! Example: an event has the provider's id `cus_1`, but `orders.customer_id` needs the key of the
//! user's own table. The lookup finds the row of `customers` that has `cus_1`, and the order gets
//! that row's key.

use std::sync::Arc;

use foldhash::{HashMap, HashMapExt as _};
use sekali_db::error::DbError;
use sekali_db::{Cell, Conn};
use sekali_sources::{ColumnLookup, ColumnLookups};

use crate::apply::missing_row::MissingRow;

/// A value of a row or a parameter that has to be looked up.
#[derive(Clone)]
pub(crate) struct PendingLookup {
    /// The value's index among the cells of its row, or among the parameters.
    pub(crate) index: usize,
    pub(crate) lookup: Arc<ColumnLookup>,
    pub(crate) value: Cell,
}

/// Why values cannot be resolved.
pub(crate) enum LookupFailure {
    /// A row is not there. The text says which.
    Absent(String),
    /// A value cannot be converted to its column's type. The text says which.
    Refused(String),
}

/// Lists the cells that have a lookup and a value. A null stays null, and needs no query.
pub(crate) fn unresolved(lookups: &ColumnLookups, cells: &[Cell]) -> Vec<PendingLookup> {
    let pairs = lookups.iter().zip(cells).enumerate();
    let pending =
        pairs.filter_map(|(index, (lookup, cell))| PendingLookup::of(index, lookup.as_ref(), cell));
    pending.collect()
}

impl PendingLookup {
    /// Returns `None` if the cell needs no query, because it has no lookup, has no value, or is
    /// null.
    pub(crate) fn of(
        index: usize,
        lookup: Option<&Arc<ColumnLookup>>,
        cell: &Cell,
    ) -> Option<Self> {
        let lookup = lookup?;
        if !cell.is_value() || *cell == Cell::Null {
            return None;
        }

        Some(Self {
            index,
            lookup: lookup.clone(),
            value: cell.clone(),
        })
    }

    /// Identifies the query: the lookup by its address, and the value.
    /// Equal keys have equal results.
    fn key(&self) -> (usize, &Cell) {
        (Arc::as_ptr(&self.lookup).addr(), &self.value)
    }

    pub(crate) fn absent(&self) -> LookupFailure {
        LookupFailure::Absent(self.missing_row().to_string())
    }

    pub(crate) fn missing_row(&self) -> MissingRow {
        MissingRow::Named(self.lookup.describe(&self.value))
    }
}

/// The values that some lookups have found, by [`PendingLookup::key`].
/// A lookup that found no row has no entry.
pub(crate) struct LookupResults<'u>(HashMap<(usize, &'u Cell), Cell>);

impl<'u> LookupResults<'u> {
    /// Runs the lookups. The inner error names a value that cannot be converted to the type of the
    /// column that it is compared with.
    pub(crate) async fn of(
        conn: &mut Conn<'_>,
        all: Vec<&'u PendingLookup>,
        time_offset: Option<&str>,
    ) -> Result<Result<Self, String>, DbError> {
        let mut remaining: HashMap<_, &PendingLookup> = all
            .into_iter()
            .map(|pending| (pending.key(), pending))
            .collect();
        let mut found = HashMap::with_capacity(remaining.len());

        // Each round runs one lookup for all of its distinct values.
        while let Some(lookup) = remaining.values().next().map(|first| first.lookup.clone()) {
            let of_lookup: Vec<_> = remaining
                .extract_if(|_, pending| Arc::ptr_eq(&pending.lookup, &lookup))
                .map(|(key, _)| key)
                .collect();
            let keys: Vec<&[Cell]> = of_lookup
                .iter()
                .map(|(_, value)| std::slice::from_ref(*value))
                .collect();
            let cells = match lookup.finder.find(conn, &keys, time_offset).await? {
                Ok(cells) => cells,
                Err(problem) => {
                    return Ok(Err(format!("the lookup in {}: {problem}", lookup.table())));
                }
            };

            for (key, cell) in of_lookup.into_iter().zip(cells) {
                if let Some(cell) = cell {
                    found.insert(key, cell);
                }
            }
        }

        Ok(Ok(Self(found)))
    }

    /// Returns the value that a lookup has found, or `None` if its row is absent.
    pub(crate) fn get(&self, pending: &'u PendingLookup) -> Option<&Cell> {
        self.0.get(&pending.key())
    }

    /// Returns a copy of the cells with the values that were found.
    /// The error is the first lookup whose row is absent.
    pub(crate) fn fill(
        &self,
        cells: &[Cell],
        pending: &'u [PendingLookup],
    ) -> Result<Vec<Cell>, &'u PendingLookup> {
        let mut cells = cells.to_vec();
        for lookup in pending {
            cells[lookup.index] = self.get(lookup).ok_or(lookup)?.clone();
        }
        Ok(cells)
    }
}

/// Runs the lookups of one row, and returns its cells with the values that were found.
pub(crate) async fn resolve(
    conn: &mut Conn<'_>,
    cells: &[Cell],
    pending: &[PendingLookup],
    time_offset: Option<&str>,
) -> Result<Result<Vec<Cell>, LookupFailure>, DbError> {
    let found = LookupResults::of(conn, pending.iter().collect(), time_offset).await?;
    Ok(found
        .map_err(LookupFailure::Refused)
        .and_then(|found| found.fill(cells, pending).map_err(PendingLookup::absent)))
}
