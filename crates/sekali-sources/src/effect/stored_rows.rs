//! Reads the rows that a user's table really has, and identifies them as effects do.
//! It locks nothing.
//!
//! If a key column has a lookup, the two differ: an effect identifies a row by the event's value,
//! such as an email address, while the table stores the lookup's result, such as a customer's id.
//! This module translates in both directions.

use std::sync::Arc;

use sekali_db::error::DbError;
use sekali_db::{Cell, ChildFinder, Conn, RowFinder};
use sekali_order::RowId;
use sekali_verify::ValueSource;

use super::{ColumnLookup, FieldRef, RowEffect, RowKey, ValuePath};

/// Finds the rows that a table has for the parents of one list, including those that Sekali did not
/// write.
#[derive(Debug)]
pub struct ListReader {
    /// The list's upsert, in the form that suits the table.
    upsert: Arc<RowEffect>,
    finder: ChildFinder,
    /// The literals in the key. A row with other values belongs to another list.
    literals: Vec<Cell>,
    /// The lookups of the parent's columns, and then of the literals.
    lookups: Vec<Option<Arc<ColumnLookup>>>,
    /// For each key column with a lookup, the reverse lookup, which finds the event's value from
    /// the stored one.
    reversed: Vec<Option<RowFinder>>,
}

/// A stored row that belongs to a parent.
#[derive(Debug)]
pub struct StoredChild {
    /// The index of the row's parent in the `parents` of [`ListReader::rows`].
    pub parent: usize,
    /// The row's key as the table has it, in the order of the list's statements.
    pub key: Vec<Cell>,
    /// The row's identity. `None` if no event could name the row.
    ///
    /// If the table ignores letter case, an event may have named the same row in another spelling.
    pub id: Option<RowId>,
}

impl ListReader {
    /// Prepares the search for the rows that `upsert` writes under a `parent`.
    pub(super) fn new(upsert: Arc<RowEffect>, parent: &RowKey) -> Self {
        // The search is by the parent's columns and by the literals of the key.
        let mut columns = parent.columns.clone();
        let mut lookups = parent.lookups.clone();
        let mut literals = Vec::new();
        for (column, lookup) in upsert.key.columns.iter().zip(&upsert.key.lookups) {
            if let [ValuePath::Field(FieldRef::Place(ValueSource::Literal(text)))] =
                &column.1.from.0[..]
                && !parent.columns.contains(column)
            {
                literals.push(Cell::Raw(text.to_string()));
                columns.push(column.clone());
                lookups.push(lookup.clone());
            }
        }
        let columns = columns
            .into_iter()
            .map(|(name, value)| (name, value.from.to_string()));
        let key = upsert.key.columns.iter().map(|(name, _)| name.clone());

        let reverse = |lookup: &Arc<ColumnLookup>| {
            let taken = vec![(lookup.finder.take()?.to_owned(), String::new())];
            Some(RowFinder::new(
                lookup.table().to_owned(),
                taken,
                Some(lookup.by().to_owned()),
            ))
        };
        let reversed = upsert
            .key
            .lookups
            .iter()
            .map(|lookup| reverse(lookup.as_ref()?));

        Self {
            finder: ChildFinder::new(
                upsert.key.table().to_owned(),
                columns.collect(),
                key.collect(),
            ),
            reversed: reversed.collect(),
            upsert,
            literals,
            lookups,
        }
    }

    /// Returns the key by which the list identifies its rows.
    pub fn key(&self) -> &RowKey {
        &self.upsert.key
    }

    /// Returns the rows of `parents`, or at most `limit` rows. The parents must be distinct.
    ///
    /// Each parent is given as the values that an event has for the parent's columns, before any
    /// lookup.
    pub async fn rows(
        &self,
        conn: &mut Conn<'_>,
        parents: &[&[Cell]],
        time_offset: Option<&str>,
        limit: Option<usize>,
    ) -> Result<Vec<StoredChild>, DbError> {
        // A parent whose lookup finds nothing has no rows.
        let with_literals = |parent: &&[Cell]| [*parent, &self.literals].concat();
        let parents = parents.iter().map(with_literals).collect();
        let parents = translate(conn, parents, &finders(&self.lookups), time_offset).await?;
        let (indexes, present): (Vec<usize>, Vec<&[Cell]>) = parents
            .iter()
            .enumerate()
            .filter_map(|(index, cells)| Some((index, cells.as_deref()?)))
            .unzip();
        let found = self.finder.find(conn, &present, time_offset, limit).await?;

        // A stored time is in UTC, whatever the source's times are.
        let reversed: Vec<_> = self.reversed.iter().map(Option::as_ref).collect();
        let keys = found.iter().map(|(_, key)| key.clone()).collect();
        let events_keys = translate(conn, keys, &reversed, None).await?;

        let mut rows = Vec::new();
        for ((present_index, key), events_key) in found.into_iter().zip(events_keys) {
            let id = match events_key {
                Some(cells) => self.key().identify(conn, &cells, None).await?,
                None => None,
            };
            let parent = indexes[present_index];
            rows.push(StoredChild { parent, key, id });
        }
        Ok(rows)
    }
}

fn finders(lookups: &[Option<Arc<ColumnLookup>>]) -> Vec<Option<&RowFinder>> {
    lookups
        .iter()
        .map(|lookup| Some(&lookup.as_ref()?.finder))
        .collect()
}

/// Replaces each value that has a finder with the finder's result.
/// A row becomes `None` if a finder finds nothing for it.
async fn translate(
    conn: &mut Conn<'_>,
    rows: Vec<Vec<Cell>>,
    finders: &[Option<&RowFinder>],
    time_offset: Option<&str>,
) -> Result<Vec<Option<Vec<Cell>>>, DbError> {
    let mut rows: Vec<_> = rows.into_iter().map(Some).collect();
    for (column, finder) in finders.iter().enumerate() {
        let Some(finder) = finder else { continue };

        // A value that the searched column cannot hold finds nothing.
        let mut keys = Vec::new();
        let mut searching = Vec::new();
        for row in &mut rows {
            let cell = row.as_ref().map(|cells| &cells[column]);
            let Some(cell) = cell.filter(|cell| **cell != Cell::Null) else {
                continue;
            };
            let key = vec![cell.clone()].into();
            match finder.key().convert(conn, key, time_offset).await? {
                Ok(key) => {
                    keys.push(key);
                    searching.push(row);
                }
                Err(_) => *row = None,
            }
        }

        let found = finder.find_converted(conn, &keys).await?;
        for (row, found) in searching.into_iter().zip(found) {
            match (row.as_mut(), found) {
                (Some(cells), Some(found)) => cells[column] = found,
                _ => *row = None,
            }
        }
    }
    Ok(rows)
}
