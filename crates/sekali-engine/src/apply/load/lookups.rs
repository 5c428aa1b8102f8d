//! Replaces values by what their lookups find. Many rows share one query for each lookup.

use std::sync::Arc;

use foldhash::{HashMap, HashMapExt as _};
use sekali_db::error::DbError;
use sekali_db::{Cell, Conn};

use crate::apply::missing_row::MissingRow;
use crate::sources::effect::{Lookups, RowLookup};

/// A value of a row or a parameter that has to be looked up.
#[derive(Clone)]
pub(crate) struct Unresolved {
    /// Its index among the cells.
    pub(crate) index: usize,
    pub(crate) lookup: Arc<RowLookup>,
    pub(crate) value: Cell,
}

/// Why values cannot be resolved.
pub(crate) enum Unresolvable {
    /// A row is not there. The text says which.
    Absent(String),
    /// A value does not fit its column. The text says which.
    Refused(String),
}

/// Lists the cells that have a lookup and a value. Null gives null, and needs no query.
pub(crate) fn unresolved(lookups: &Lookups, cells: &[Cell]) -> Vec<Unresolved> {
    let pairs = lookups.iter().zip(cells).enumerate();
    let pending =
        pairs.filter_map(|(index, (lookup, cell))| Unresolved::of(index, lookup.as_ref(), cell));
    pending.collect()
}

impl Unresolved {
    pub(crate) fn of(index: usize, lookup: Option<&Arc<RowLookup>>, cell: &Cell) -> Option<Self> {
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

    pub(crate) fn absent(&self) -> Unresolvable {
        Unresolvable::Absent(self.missing_row().to_string())
    }

    pub(crate) fn missing_row(&self) -> MissingRow {
        MissingRow::Named(self.lookup.describe(&self.value))
    }
}

/// The results of some lookups.
pub(crate) struct Found<'u>(HashMap<(usize, &'u Cell), Cell>);

impl<'u> Found<'u> {
    /// Runs the lookups. The inner error names a value that does not fit the column that it is compared with.
    pub(crate) async fn of(
        conn: &mut Conn<'_>,
        all: Vec<&'u Unresolved>,
        time_offset: Option<&str>,
    ) -> Result<Result<Self, String>, DbError> {
        let mut rest: HashMap<_, &Unresolved> =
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

    pub(crate) fn get(&self, one: &'u Unresolved) -> Option<&Cell> {
        self.0.get(&one.key())
    }

    /// Returns the cells with the values that were found, or the first value whose row is not there.
    pub(crate) fn fill(
        &self,
        cells: &[Cell],
        pending: &'u [Unresolved],
    ) -> Result<Vec<Cell>, &'u Unresolved> {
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
    pending: &[Unresolved],
    time_offset: Option<&str>,
) -> Result<Result<Vec<Cell>, Unresolvable>, DbError> {
    let found = Found::of(conn, pending.iter().collect(), time_offset).await?;
    Ok(found
        .map_err(Unresolvable::Refused)
        .and_then(|found| found.fill(cells, pending).map_err(Unresolved::absent)))
}
