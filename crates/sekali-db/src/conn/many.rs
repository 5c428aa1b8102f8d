//! Runs bulk statements. On a networked database, all rows share one round trip.

use futures_util::FutureExt as _;

use super::named_row::{NamedRow, ResultNames};
use super::row::Row;
use super::{Conn, mysql, postgres};
use crate::error::DbError;
use crate::rows::{BulkWrite, Insert, NativeStatement, Select, ValueRows};
use crate::value::Value;

impl Conn<'_> {
    /// Inserts the rows that do not exist yet.
    /// Returns the id of each new row, and `None` for each existing one.
    ///
    /// The first `key_len` columns identify a row. MySQL does not report which rows are new, so
    /// there the last column must hold a marker that is unique to this insert.
    pub async fn insert_new(
        &mut self,
        insert: &Insert,
        key_len: usize,
        rows: &ValueRows<'_>,
    ) -> Result<Vec<Option<i64>>, DbError> {
        if rows.is_empty() {
            return Ok(Vec::new());
        }

        match self {
            Self::Sqlite { db, .. } => {
                let mut statement = db.prepare_cached(&insert.texts().sqlite)?;
                let mut inserted_ids = Vec::with_capacity(rows.len());
                for row in rows.iter() {
                    let changed = statement.execute(rusqlite::params_from_iter(row))?;
                    inserted_ids.push((changed == 1).then(|| db.last_insert_rowid()));
                }
                Ok(inserted_ids)
            }
            Self::Postgres { db, .. } => {
                postgres::insert_new(db, insert, key_len, rows)
                    .boxed()
                    .await
            }
            Self::MySql { db, .. } => mysql::insert_new(db, insert, key_len, rows).boxed().await,
        }
    }

    /// Runs `changes` like [`Self::change_all`], and inserts one row in the same round trip.
    /// Also returns that row's id.
    pub async fn insert_after(
        &mut self,
        changes: &[BulkWrite<'_>],
        insert: &'static Insert,
        row: ValueRows<'_>,
    ) -> Result<(Vec<u64>, Option<i64>), DbError> {
        let new = BulkWrite::insert(insert, row);
        let all: Vec<_> = non_empty(changes).chain([&new]).collect();

        let (changed, id) = match self {
            Self::Sqlite { .. } => {
                let changed = self.change_all(changes).await?;
                let id = self.insert_new(insert, 1, &new.rows).await?.pop().flatten();
                return Ok((changed, id));
            }
            Self::Postgres { db, .. } => {
                let mut numbers = postgres::change_together(db, &all, Some(insert.id()))
                    .boxed()
                    .await?;
                let id = numbers.pop();
                (numbers, id)
            }
            Self::MySql { db, .. } => {
                let statements = all.into_iter().map(mysql::literal_change).collect();
                let ended = mysql::run_several(db, statements).boxed().await?;
                let changed = ended.iter().map(|ended| ended.changed).collect();
                (changed, ended.last().map(|ended| ended.first_id))
            }
        };

        Ok((
            counts(changes, changed),
            id.and_then(|id| id.try_into().ok()),
        ))
    }

    /// Runs inserts as a whole transaction in one round trip.
    /// Returns the ids that the first and the last insert generated.
    ///
    /// It is for [`Store::write_autocommit`](crate::Store::write_autocommit) on MySQL and MariaDB.
    /// On a member of a cluster it runs nothing, and returns no ids.
    pub async fn commit_at_once(
        &mut self,
        inserts: &[(&str, Vec<Value<'_>>)],
    ) -> Result<Vec<i64>, DbError> {
        let Self::MySql { db, wire } = self else {
            return Err(DbError::OtherStore);
        };
        mysql::commit_at_once(db, *wire, inserts).boxed().await
    }

    /// Runs one bulk write and returns the number of affected rows.
    /// MySQL also counts unchanged rows that matched.
    pub async fn change(&mut self, change: BulkWrite<'_>) -> Result<u64, DbError> {
        Ok(self.change_all(&[change]).await?.into_iter().sum())
    }

    /// Runs independent bulk writes and returns how many rows each one changed.
    ///
    /// On a networked database they share one round trip.
    pub async fn change_all(&mut self, changes: &[BulkWrite<'_>]) -> Result<Vec<u64>, DbError> {
        let non_empty: Vec<_> = non_empty(changes).collect();
        let changed = match self {
            _ if non_empty.is_empty() => Vec::new(),
            Self::Sqlite { db, .. } => {
                let run_write = |change: &&BulkWrite<'_>| {
                    execute_per_row(db, &change.texts().sqlite, &change.rows)
                };
                non_empty
                    .iter()
                    .map(run_write)
                    .collect::<Result<Vec<u64>, DbError>>()?
            }
            Self::Postgres { db, .. } => postgres::change_all(db, &non_empty).boxed().await?,
            Self::MySql { db, wire } => mysql::change_all(db, *wire, &non_empty).boxed().await?,
        };
        Ok(counts(changes, changed))
    }

    /// Runs a PostgreSQL-only statement. Callers must not use it on other databases.
    pub async fn run_native<T: Send>(
        &mut self,
        native: &NativeStatement,
        rows: &ValueRows<'_>,
        mut map: impl FnMut(&NamedRow<'_>) -> Result<T, DbError> + Send,
    ) -> Result<Vec<T>, DbError> {
        match self {
            _ if rows.is_empty() => Ok(Vec::new()),
            Self::Postgres { db, .. } => {
                let rows = postgres::fetch_all(db, native.text(), native.kinds(), rows)
                    .boxed()
                    .await?;
                let mut names = ResultNames::default();
                rows.iter()
                    .map(|row| map(&names.of(&Row::Postgres(row, 0))?))
                    .collect()
            }
            Self::Sqlite { .. } | Self::MySql { .. } => Err(DbError::Gone),
        }
    }

    /// Returns a list of matches for each input row. The matches of a row are in no order.
    pub async fn select_each<T: Send>(
        &mut self,
        select: &Select,
        rows: &ValueRows<'_>,
        mut map: impl FnMut(&NamedRow<'_>) -> Result<T, DbError> + Send,
    ) -> Result<Vec<Vec<T>>, DbError> {
        let mut matches = Vec::from_iter(rows.iter().map(|_| Vec::new()));
        let keep = |index: usize, row: &NamedRow<'_>| {
            matches[index].push(map(row)?);
            Ok(())
        };
        self.select_all(select, rows, keep).await?;
        Ok(matches)
    }

    /// Selects the matches of each input row. `map` also receives the index of the input row.
    pub async fn select_all<T: Send>(
        &mut self,
        select: &Select,
        rows: &ValueRows<'_>,
        mut map: impl FnMut(usize, &NamedRow<'_>) -> Result<T, DbError> + Send,
    ) -> Result<Vec<T>, DbError> {
        let texts = select.texts();
        let mut names = ResultNames::default();

        match self {
            _ if rows.is_empty() => Ok(Vec::new()),
            Self::Sqlite { db, .. } => {
                let mut statement = db.prepare_cached(&texts.sqlite)?;
                let mut found = Vec::with_capacity(rows.len());
                for (index, row) in rows.iter().enumerate() {
                    let mut results = statement.query(rusqlite::params_from_iter(row))?;
                    while let Some(row) = results.next()? {
                        found.push(map(index, &names.of(&Row::Sqlite(row))?)?);
                    }
                }
                Ok(found)
            }
            Self::Postgres { db, .. } => {
                let results = postgres::fetch_all(db, &texts.postgres, select.kinds(), rows)
                    .boxed()
                    .await?;
                results
                    .iter()
                    .map(|row| {
                        let index = input_index(&Row::Postgres(row, 0))?;
                        map(index, &names.of(&Row::Postgres(row, 1))?)
                    })
                    .collect()
            }
            Self::MySql { db, .. } => {
                let results = if select.is_by_row_on_mysql() {
                    mysql::fetch_each(db, &texts.mysql, rows).boxed().await?
                } else if rows.len() == 1 {
                    mysql::fetch_each(db, &select.single_row_mysql_sql(), rows)
                        .boxed()
                        .await?
                } else {
                    mysql::fetch_all(db, &texts.mysql, rows).boxed().await?
                };

                results
                    .iter()
                    .map(|row| {
                        let index = input_index(&Row::MySql(row, 0))?;
                        map(index, &names.of(&Row::MySql(row, 1))?)
                    })
                    .collect()
            }
        }
    }
}

fn non_empty<'w, 'v>(changes: &'w [BulkWrite<'v>]) -> impl Iterator<Item = &'w BulkWrite<'v>> {
    changes.iter().filter(|change| !change.rows.is_empty())
}

/// Returns how many rows each write changed.
/// `changed` has counts only for the [`non_empty`] writes, and the others get 0.
fn counts(changes: &[BulkWrite<'_>], changed: Vec<u64>) -> Vec<u64> {
    let mut changed = changed.into_iter();
    let count = |change: &BulkWrite<'_>| {
        if change.rows.is_empty() {
            0
        } else {
            changed.next().unwrap_or(0)
        }
    };
    changes.iter().map(count).collect()
}

/// Returns the index of the input row that a result row belongs to.
/// Servers number the input rows from 1.
fn input_index(row: &Row<'_>) -> Result<usize, DbError> {
    let number: i64 = NamedRow::new(row).get("n")?;
    Ok(usize::try_from(number - 1).unwrap_or_default())
}

/// Runs a statement once per row and returns the total number of changed rows.
fn execute_per_row(
    db: &mut rusqlite::Connection,
    sql: &str,
    rows: &ValueRows<'_>,
) -> Result<u64, DbError> {
    let mut statement = db.prepare_cached(sql)?;
    let mut changed = 0;
    for row in rows.iter() {
        changed += statement.execute(rusqlite::params_from_iter(row))?;
    }
    Ok(changed as u64)
}
