//! Single-row statements for SQLite and MySQL. They name only the columns that the row sets.

use std::fmt::Write as _;

use super::targets::ConvertedRow;
use super::{TableWriter, WriteKind};
use crate::convert::Cell;
use crate::quoting::{equal, list, quoted};
use crate::value::Value;

/// SQL with the values for its question marks.
pub(super) type BoundStatement<'r> = (String, Vec<Value<'r>>);

/// Builds the statements of a write.
#[derive(Clone, Copy)]
pub(super) struct SingleRow<'w> {
    pub(super) write: &'w TableWriter,
    pub(super) quote: char,
    /// Turns a default from the catalogue into the expression that assigns it.
    pub(super) default: fn(&str) -> String,
    pub(super) uses_guard: bool,
    /// Whether text keys are also compared byte by byte.
    pub(super) compares_bytes: bool,
}

impl SingleRow<'_> {
    /// Builds the statement that updates or deletes the row if it exists.
    /// Returns `None` if there is nothing to set.
    pub(super) fn change<'r>(self, row: &'r ConvertedRow<'_>) -> Option<BoundStatement<'r>> {
        let (columns, table) = (&self.write.columns, self.table());
        let (mut sql, mut values) = match self.write.kind {
            WriteKind::Delete => (format!("delete from {table}"), Vec::new()),
            WriteKind::Upsert | WriteKind::Update => self.update(row)?,
        };
        let (condition, key) = self.key_condition(row);
        sql.extend([" where ", &condition]);
        values.extend(key);
        if let Some(version) = columns.version.as_ref().filter(|_| self.uses_guard) {
            let _ = write!(
                sql,
                " and ({} > ?) is not true",
                quoted(version, self.quote)
            );
            values.extend(row.values().last());
        }
        Some((sql, values))
    }

    fn update<'r>(self, row: &'r ConvertedRow<'_>) -> Option<BoundStatement<'r>> {
        let (columns, q) = (&self.write.columns, self.quote);
        let (mut sets, mut values) = (Vec::new(), Vec::new());
        for (index, name) in columns.updated() {
            match row.cell(index) {
                _ if row.keeps_version && Some(index) == columns.version_index() => {}
                Cell::Keep => {}
                Cell::Default => sets.push(format!(
                    "{q}{name}{q} = {}",
                    (self.default)(row.default(index))
                )),
                cell => {
                    sets.push(format!("{q}{name}{q} = ?"));
                    values.push(cell.as_value());
                }
            }
        }
        (!sets.is_empty()).then(|| {
            (
                format!("update {} set {}", self.table(), sets.join(", ")),
                values,
            )
        })
    }

    /// Builds the query that checks whether the row exists.
    pub(super) fn find<'r>(self, row: &'r ConvertedRow<'_>) -> BoundStatement<'r> {
        let (condition, key) = self.key_condition(row);
        (
            format!("select 1 from {} where {condition}", self.table()),
            key,
        )
    }

    /// Builds the condition that finds the row.
    ///
    /// MySQL's default collations ignore letter case, accents and trailing spaces, so the id `aB`
    /// would find the row of `Ab`. The first comparison uses the index, and a second one compares
    /// the bytes. An email address is left to the collation, because people type it in either case.
    pub(super) fn key_condition<'r>(self, row: &'r ConvertedRow<'_>) -> BoundStatement<'r> {
        let keys = &self.write.columns.keys;
        let mut condition = equal(keys, self.quote, " and ");
        let mut values = self.write.key_of(row);

        for (index, name) in keys.iter().enumerate() {
            let is_address = row
                .cell(index)
                .to_text()
                .is_some_and(|text| text.contains('@'));
            if self.compares_bytes && row.is_text(index) && !is_address {
                let _ = write!(
                    condition,
                    " and cast(convert({} using utf8mb4) as binary) = cast(? as binary)",
                    quoted(name, self.quote)
                );
                values.push(row.cell(index).as_value());
            }
        }
        (condition, values)
    }

    /// Builds the statement that inserts the row. Returns `None` if the row must not be inserted.
    pub(super) fn insert<'r>(self, row: &'r ConvertedRow<'_>) -> Option<BoundStatement<'r>> {
        if row.must_exist || !self.write.kind.inserts() {
            return None;
        }
        let (names, values): (Vec<_>, Vec<_>) = self
            .write
            .columns
            .names()
            .zip(row.cells())
            .filter(|(_, cell)| cell.is_value())
            .map(|(name, cell)| (name.clone(), cell.as_value()))
            .unzip();
        Some((self.insert_into(&names), values))
    }

    pub(super) fn insert_into(self, names: &[String]) -> String {
        let marks = vec!["?"; names.len()].join(", ");
        format!(
            "insert into {} ({}) values ({marks})",
            self.table(),
            list(names, self.quote)
        )
    }

    fn table(self) -> String {
        quoted(&self.write.columns.table, self.quote)
    }
}
