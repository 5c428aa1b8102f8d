//! Finds the keys of the rows that belong to some parents in a user's table. It locks nothing.

use super::find::RowFinder;
use super::read::{as_text, texts};
use crate::conn::Conn;
use crate::conn::dialect::quote;
use crate::convert::Cell;
use crate::error::DbError;
use crate::quoting::quoted;

/// How many parents one statement asks for.
/// Without an index on the parent's columns, each statement reads the whole table.
const PARENTS_PER_STATEMENT: usize = 50;

/// A search for the rows of parents.
#[derive(Clone, Debug)]
pub struct ChildFinder {
    /// Describes the parent's columns and converts their values.
    parent: RowFinder,
    key: Vec<String>,
}

impl ChildFinder {
    /// Creates a search. `parent` has each column that names the parent, with its value source.
    /// `key` has the columns to read.
    pub fn new(table: String, parent: Vec<(String, String)>, key: Vec<String>) -> Self {
        Self {
            parent: RowFinder::new(table, parent, None),
            key,
        }
    }

    /// Returns the key of each row of these parents, with the index of its parent.
    /// A value is text or null.
    ///
    /// The parents must be distinct. A parent has no rows if its values cannot be converted to
    /// their columns' types. With a `limit`, at most that many rows are returned.
    pub async fn find(
        &self,
        conn: &mut Conn<'_>,
        parents: &[&[Cell]],
        time_offset: Option<&str>,
        limit: Option<usize>,
    ) -> Result<Vec<(usize, Vec<Cell>)>, DbError> {
        let write = self.parent.key();
        let mut bound = Vec::with_capacity(parents.len());
        for (index, parent) in parents.iter().enumerate() {
            if let Ok(row) = write.convert(conn, (*parent).into(), time_offset).await? {
                bound.push((index, write.bound_key(conn, &row)));
            }
        }

        let mut found = Vec::new();
        for group in bound.chunks(PARENTS_PER_STATEMENT) {
            let remaining = limit.map(|limit| limit - found.len());
            if remaining == Some(0) {
                break;
            }

            // The query has each parent's condition twice: in the `case` and in the `where`.
            let sql = self.select(conn, group.len(), remaining).await?;
            let cells = group.iter().flat_map(|(_, cells)| cells);
            let values: Vec<_> = cells.clone().chain(cells).map(Cell::as_value).collect();

            let rows = conn.fetch(&sql, &values, |row| {
                let mut texts = texts(row).into_iter();
                let index_in_group = texts.next().flatten().and_then(|text| text.parse().ok());
                let (index, _) = index_in_group
                    .and_then(|index: usize| group.get(index))
                    .ok_or(DbError::Gone)?;
                let key = texts.map(|text| text.map_or(Cell::Null, Cell::Text));
                Ok((*index, key.collect()))
            });
            found.extend(rows.await?);
        }
        Ok(found)
    }

    /// Builds the query. Its first column is the index of the row's parent.
    /// The database has to work that out, because only the database knows the columns' collations.
    async fn select(
        &self,
        conn: &mut Conn<'_>,
        parents: usize,
        limit: Option<usize>,
    ) -> Result<String, DbError> {
        let write = self.parent.key();
        let condition = format!("({})", write.key_condition(conn).await?);
        let cases = (0..parents).map(|index| format!("when {condition} then '{index}'"));
        let key = self.key.iter().map(|name| as_text(conn, name));
        Ok(format!(
            "select case {} end, {} from {} t where {}{}",
            Vec::from_iter(cases).join(" "),
            Vec::from_iter(key).join(", "),
            quoted(write.table(), quote(conn)),
            vec![&*condition; parents].join(" or "),
            limit.map_or_else(String::new, |limit| format!(" limit {limit}"))
        ))
    }
}
