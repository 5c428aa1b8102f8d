//! Writes partial rows, which may each lack different columns.
//! One update runs for all rows, and one insert for those that are absent.
//!
//! Each row has a mask with a letter for each column: `v` writes the row's value, `d` the column's
//! default, and `k` keeps the stored value. So the statements are the same whatever the rows lack,
//! and are planned only once.

use std::collections::{HashMap, HashSet};

use sqlx::{PgConnection, Row as _};

use super::{PostgresWrite, bound, rows_of};
use crate::convert::Cell;
use crate::error::DbError;
use crate::quoting::{list, quoted};
use crate::tables::WriteOutcome;
use crate::tables::targets::ConvertedRow;

type TypesByColumn = HashMap<String, String>;

impl PostgresWrite<'_> {
    pub(super) async fn run_partial(
        &self,
        db: &mut PgConnection,
        types: &TypesByColumn,
        rows: &[ConvertedRow<'_>],
    ) -> Result<WriteOutcome, DbError> {
        let untouched = self.update(db, types, &Vec::from_iter(rows)).await?;
        let (new, incomplete): (Vec<_>, Vec<_>) =
            untouched.into_iter().partition(|row| row.is_insertable());
        if self.is_blocked_by_guard(db, types, &incomplete).await? {
            return Ok(WriteOutcome::BlockedByGuard);
        }

        // A trigger may fill what a row lacks, so the database decides whether it can be inserted.
        let (missed, absent): (Vec<_>, Vec<_>) = new
            .into_iter()
            .chain(incomplete)
            .partition(|row| row.must_exist);
        let done = WriteOutcome::without(rows, &missed);
        if self.insert(db, types, &absent).await? == absent.len() as u64 {
            return Ok(done);
        }

        // A row exists after all: the version guard blocked its update, or another session has just
        // inserted it.
        let untouched = self.update(db, types, &absent).await?;
        Ok(if self.is_blocked_by_guard(db, types, &untouched).await? {
            WriteOutcome::BlockedByGuard
        } else {
            done
        })
    }

    async fn is_blocked_by_guard(
        &self,
        db: &mut PgConnection,
        types: &TypesByColumn,
        untouched: &[&ConvertedRow<'_>],
    ) -> Result<bool, DbError> {
        Ok(self.uses_guard
            && !untouched.is_empty()
            && self.any_row_exists(db, types, untouched).await?)
    }

    /// Updates the rows that exist, and returns the others.
    async fn update<'r, 'c>(
        &self,
        db: &mut PgConnection,
        types: &TypesByColumn,
        rows: &[&'r ConvertedRow<'c>],
    ) -> Result<Vec<&'r ConvertedRow<'c>>, DbError> {
        let columns = &self.write.columns;
        let names = self.names();
        let table = quoted(&columns.table, '"');
        let bound_rows = rows_of(names.len() + 1);
        let matching = self.matching(types)?;

        let mut sets = Vec::new();
        for (index, name) in columns.updated() {
            let kept = format!("when 'k' then {table}.\"{name}\"");
            sets.push(format!(
                "\"{name}\" = {}",
                self.by_mask(rows[0], index, &kept, types)?
            ));
        }

        let guard = match columns.version.as_ref().filter(|_| self.uses_guard) {
            Some(name) => format!(
                " and ({table}.\"{name}\" > {}) is not true",
                self.value(names.len() - 1, name, types)?
            ),
            None => String::new(),
        };
        let sql = if sets.is_empty() {
            format!("select webhook_rows.number from {table} join {bound_rows} on {matching}")
        } else {
            let sets = sets.join(", ");
            format!(
                "update {table} set {sets} from {bound_rows} where {matching}{guard} returning webhook_rows.number"
            )
        };

        let found = bound(&sql, names.len(), rows)
            .bind(self.masks(rows))
            .fetch_all(db)
            .await?;
        let found: HashSet<i64> = found
            .iter()
            .map(|row| row.try_get(0))
            .collect::<Result<_, _>>()?;
        Ok((1..)
            .zip(rows)
            .filter(|(number, _)| !found.contains(number))
            .map(|(_, row)| *row)
            .collect())
    }

    /// Inserts the rows that do not exist, and returns how many those were.
    pub(in crate::tables) async fn insert(
        &self,
        db: &mut PgConnection,
        types: &TypesByColumn,
        rows: &[&ConvertedRow<'_>],
    ) -> Result<u64, DbError> {
        let Some(first) = rows.first() else {
            return Ok(0);
        };

        let columns = &self.write.columns;
        let names: Vec<String> = columns.names().cloned().collect();
        let values: Vec<String> = (0..names.len())
            .map(|index| self.by_mask(first, index, "", types))
            .collect::<Result<_, _>>()?;
        let sql = format!(
            "insert into {} ({}) select {} from {} on conflict ({}) do nothing",
            quoted(&columns.table, '"'),
            list(&names, '"'),
            values.join(", "),
            rows_of(names.len() + 1),
            list(&columns.keys, '"')
        );

        Ok(bound(&sql, names.len(), rows)
            .bind(self.masks(rows))
            .execute(db)
            .await?
            .rows_affected())
    }

    /// Builds the expression that chooses a column's value by the mask. The keyword `default` is
    /// not allowed inside an expression, so the default's SQL from the catalogue is used.
    fn by_mask(
        &self,
        row: &ConvertedRow<'_>,
        index: usize,
        kept: &str,
        types: &TypesByColumn,
    ) -> Result<String, DbError> {
        let names = self.names();
        Ok(format!(
            "case substr(webhook_rows.c{}, {}, 1) when 'v' then {} {kept} else ({})::{} end",
            names.len(),
            index + 1,
            self.value(index, names[index], types)?,
            row.default(index),
            self.type_of(names[index], types)?
        ))
    }

    fn masks(&self, rows: &[&ConvertedRow<'_>]) -> Vec<String> {
        let version = self.write.columns.version_index();
        let mask = |row: &&ConvertedRow<'_>| {
            row.cells()
                .enumerate()
                .map(|(index, cell)| match cell {
                    _ if row.keeps_version && Some(index) == version => 'k',
                    Cell::Keep => 'k',
                    Cell::Default => 'd',
                    _ => 'v',
                })
                .collect()
        };
        rows.iter().map(mask).collect()
    }
}
