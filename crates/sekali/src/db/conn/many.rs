//! Statements about many rows, which take one round trip together where a statement is one.

use std::collections::HashMap;

use super::{Conn, Row, Value, mysql, postgres};
use crate::db::rows::{BulkWrite, Insert, Native, Rows, Select};
use crate::model::error::DbError;

impl Conn<'_> {
    /// Inserts rows unless they are known, and returns for each the number it was given.
    ///
    /// The first `key` columns are what the rows are told apart by. Where the database does not name those that are new, the
    /// last column has to hold a mark of this insert.
    pub(crate) async fn insert_new(
        &mut self,
        insert: &Insert,
        key: usize,
        rows: &Rows<'_>,
    ) -> Result<Vec<Option<i64>>, DbError> {
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        match self {
            Self::Sqlite { db, .. } => {
                let mut statement = db.prepare_cached(&insert.texts().sqlite)?;
                let mut numbers = Vec::with_capacity(rows.len());
                for row in rows.iter() {
                    let changed = statement.execute(rusqlite::params_from_iter(row))?;
                    numbers.push((changed == 1).then(|| db.last_insert_rowid()));
                }
                Ok(numbers)
            }
            Self::Postgres { db, .. } => postgres::insert_new(db, insert, key, rows).await,
            Self::MySql { db, .. } => mysql::insert_new(db, insert, key, rows).await,
        }
    }

    /// Makes changes, then inserts one row and returns its number.
    pub(crate) async fn insert_after(
        &mut self,
        changes: &[BulkWrite<'_>],
        insert: &'static Insert,
        row: Rows<'_>,
    ) -> Result<Option<i64>, DbError> {
        if let Self::MySql { db, .. } = self {
            let insert = BulkWrite::insert(insert, row);
            let statements = changes
                .iter()
                .chain([&insert])
                .filter(|change| !change.rows.is_empty())
                .map(mysql::literal_change)
                .collect();
            let ended = mysql::run_several(db, statements).await?;
            return Ok(ended.last().and_then(|ended| ended.number.try_into().ok()));
        }
        self.change_all(changes).await?;
        Ok(self.insert_new(insert, 1, &row).await?.pop().flatten())
    }

    /// Makes a change, and returns how many rows it changed, inserted, or met where that is allowed.
    pub(crate) async fn change(&mut self, change: BulkWrite<'_>) -> Result<u64, DbError> {
        Ok(self.change_all(&[change]).await?.into_iter().sum())
    }

    /// Makes changes that have nothing to do with each other, and returns how many rows each of them changed.
    ///
    /// Where a statement is a round trip, they take one together.
    pub(crate) async fn change_all(
        &mut self,
        changes: &[BulkWrite<'_>],
    ) -> Result<Vec<u64>, DbError> {
        let is_any = |change: &&BulkWrite<'_>| !change.rows.is_empty();
        let wanted: Vec<&BulkWrite<'_>> = changes.iter().filter(is_any).collect();
        let changed = match self {
            _ if wanted.is_empty() => Vec::new(),
            Self::Sqlite { db, .. } => {
                let one =
                    |change: &&BulkWrite<'_>| for_each(db, &change.texts().sqlite, &change.rows);
                wanted
                    .iter()
                    .map(one)
                    .collect::<Result<Vec<u64>, DbError>>()?
            }
            Self::Postgres { db, .. } => postgres::change_all(db, &wanted).await?,
            Self::MySql { db, .. } => mysql::change_all(db, &wanted).await?,
        };
        let mut changed = changed.into_iter();
        let count = |change: &BulkWrite<'_>| {
            if change.rows.is_empty() {
                0
            } else {
                changed.next().unwrap_or(0)
            }
        };
        Ok(changes.iter().map(count).collect())
    }

    /// Runs a statement of PostgreSQL's own; nobody asks another database for one.
    pub(crate) async fn run_native<T: Send>(
        &mut self,
        native: &Native,
        rows: &Rows<'_>,
        mut map: impl FnMut(&Row<'_>) -> Result<T, DbError> + Send,
    ) -> Result<Vec<T>, DbError> {
        match self {
            _ if rows.is_empty() => Ok(Vec::new()),
            Self::Postgres { db, .. } => {
                let rows = postgres::fetch_all(db, native.text(), native.kinds(), rows).await?;
                rows.iter().map(|row| map(&Row::Postgres(row, 0))).collect()
            }
            Self::Sqlite { .. } | Self::MySql { .. } => Err(DbError::Gone),
        }
    }

    /// Finds what matches each of the rows; `map` is also given the row's place.
    pub(crate) async fn select_all<T: Send>(
        &mut self,
        select: &Select,
        rows: &Rows<'_>,
        mut map: impl FnMut(usize, &Row<'_>) -> Result<T, DbError> + Send,
    ) -> Result<Vec<T>, DbError> {
        let texts = select.texts();
        let place = |number: i64| usize::try_from(number - 1).unwrap_or_default();
        match self {
            _ if rows.is_empty() => Ok(Vec::new()),
            Self::Sqlite { db, .. } => {
                let mut statement = db.prepare_cached(&texts.sqlite)?;
                let mut found = Vec::with_capacity(rows.len());
                for (index, row) in rows.iter().enumerate() {
                    let mut answer = statement.query(rusqlite::params_from_iter(row))?;
                    while let Some(row) = answer.next()? {
                        found.push(map(index, &Row::Sqlite(row))?);
                    }
                }
                Ok(found)
            }
            Self::Postgres { db, .. } => {
                let answer = postgres::fetch_all(db, &texts.postgres, select.kinds(), rows).await?;
                answer
                    .iter()
                    .map(|row| {
                        let number = Row::Postgres(row, 0).int(0)?;
                        map(place(number), &Row::Postgres(row, 1))
                    })
                    .collect()
            }
            Self::MySql { db, .. } => {
                let answer = if select.is_by_row_on_mysql() {
                    mysql::fetch_each(db, &texts.mysql, rows).await?
                } else if rows.len() == 1 {
                    mysql::fetch_each(db, &select.of_one_row(), rows).await?
                } else {
                    mysql::fetch_all(db, &texts.mysql, rows).await?
                };
                answer
                    .iter()
                    .map(|row| {
                        let number = Row::MySql(row, 0).int(0)?;
                        map(place(number), &Row::MySql(row, 1))
                    })
                    .collect()
            }
        }
    }
}

/// Tells which of the rows are new, by what the database says of those: their number and then their key.
pub(super) fn numbers<'r>(
    new: impl ExactSizeIterator<Item = Row<'r>>,
    key: usize,
    rows: &Rows<'_>,
) -> Result<Vec<Option<i64>>, DbError> {
    let mut known: HashMap<Vec<String>, i64> = HashMap::with_capacity(new.len());
    for row in new {
        let key: Result<Vec<String>, DbError> = (1..=key).map(|index| row.text(index)).collect();
        known.insert(key?, row.int(0)?);
    }
    let number = |row: &[Value<'_>]| {
        let text = |value: &Value<'_>| match *value {
            Value::Text(text) => Some(text.to_owned()),
            _ => None,
        };
        let key: Option<Vec<String>> = row.iter().take(key).map(text).collect();
        known.get(&key?).copied()
    };
    Ok(rows.iter().map(number).collect())
}

/// Runs a statement for one row after the other, and returns how many rows it changed.
fn for_each(db: &mut rusqlite::Connection, sql: &str, rows: &Rows<'_>) -> Result<u64, DbError> {
    let mut statement = db.prepare_cached(sql)?;
    let mut changed = 0;
    for row in rows.iter() {
        changed += statement.execute(rusqlite::params_from_iter(row))?;
    }
    Ok(changed as u64)
}
