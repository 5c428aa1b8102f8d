//! Replaces values by what their lookups find. Many rows share one query for each lookup.

use std::sync::Arc;

use foldhash::{HashMap, HashMapExt as _};
use sekali_db::error::DbError;
use sekali_db::{Cell, Conn};

use crate::apply::missing_row::MissingRow;
use crate::sources::effect::{ColumnLookup, ColumnLookups};

/// A value of a row or a parameter that has to be looked up.
#[derive(Clone)]
pub(crate) struct PendingLookup {
    /// Its index among the cells.
    pub(crate) index: usize,
    pub(crate) lookup: Arc<ColumnLookup>,
    pub(crate) value: Cell,
}

/// Why values cannot be resolved.
pub(crate) enum LookupFailure {
    /// A row is not there. The text says which.
    Absent(String),
    /// A value does not fit its column. The text says which.
    Refused(String),
}

/// Lists the cells that have a lookup and a value. Null gives null, and needs no query.
pub(crate) fn unresolved(lookups: &ColumnLookups, cells: &[Cell]) -> Vec<PendingLookup> {
    let pairs = lookups.iter().zip(cells).enumerate();
    let pending =
        pairs.filter_map(|(index, (lookup, cell))| PendingLookup::of(index, lookup.as_ref(), cell));
    pending.collect()
}

impl PendingLookup {
    pub(crate) fn of(
        index: usize,
        lookup: Option<&Arc<ColumnLookup>>,
        cell: &Cell,
    ) -> Option<Self> {
        let lookup = lookup?;
        (cell.is_value() && *cell != Cell::Null).then(|| Self {
            index,
            lookup: lookup.clone(),
            value: cell.clone(),
        })
    }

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

/// The results of some lookups.
pub(crate) struct LookupResults<'u>(HashMap<(usize, &'u Cell), Cell>);

impl<'u> LookupResults<'u> {
    /// Runs the lookups. The inner error names a value that does not fit the column that it is compared with.
    pub(crate) async fn of(
        conn: &mut Conn<'_>,
        all: Vec<&'u PendingLookup>,
        time_offset: Option<&str>,
    ) -> Result<Result<Self, String>, DbError> {
        let mut rest: HashMap<_, &PendingLookup> =
            all.into_iter().map(|one| (one.key(), one)).collect();
        let mut found = HashMap::with_capacity(rest.len());
        while let Some(lookup) = rest.values().next().map(|first| first.lookup.clone()) {
            let same: Vec<_> = rest
                .extract_if(|_, one| Arc::ptr_eq(&one.lookup, &lookup))
                .map(|(key, _)| key)
                .collect();
            let keys: Vec<&[Cell]> = same
                .iter()
                .map(|(_, value)| std::slice::from_ref(*value))
                .collect();
            match lookup.finder.find(conn, &keys, time_offset).await? {
                Ok(cells) => found.extend(
                    same.into_iter()
                        .zip(cells)
                        .filter_map(|(key, cell)| Some((key, cell?))),
                ),
                Err(problem) => {
                    return Ok(Err(format!("the lookup in {}: {problem}", lookup.table())));
                }
            }
        }
        Ok(Ok(Self(found)))
    }

    pub(crate) fn get(&self, one: &'u PendingLookup) -> Option<&Cell> {
        self.0.get(&one.key())
    }

    /// Returns the cells with the values that were found, or the first value whose row is not there.
    pub(crate) fn fill(
        &self,
        cells: &[Cell],
        pending: &'u [PendingLookup],
    ) -> Result<Vec<Cell>, &'u PendingLookup> {
        let mut cells = cells.to_vec();
        for one in pending {
            cells[one.index] = self.get(one).ok_or(one)?.clone();
        }
        Ok(cells)
    }
}

/// Resolves the values of one row.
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
