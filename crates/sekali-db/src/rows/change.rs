//! Changes to several tables that go to the database together.

use super::dialect::{Binding, renumbered};
use super::statement::{Delete, DialectTexts, Insert, Update};
use super::value_rows::ValueRows;
use crate::value::{Kind, Value};

/// A statement that writes, with its rows.
pub struct BulkWrite<'v> {
    statement: BulkStatement,
    pub(crate) rows: ValueRows<'v>,
}

enum BulkStatement {
    Insert(&'static Insert),
    Update(&'static Update),
    Delete(&'static Delete),
}

impl<'v> BulkWrite<'v> {
    /// Inserts the rows.
    pub fn insert(insert: &'static Insert, rows: ValueRows<'v>) -> Self {
        let statement = BulkStatement::Insert(insert);
        Self { statement, rows }
    }

    /// Runs the update for each row.
    pub fn update(update: &'static Update, rows: ValueRows<'v>) -> Self {
        let statement = BulkStatement::Update(update);
        Self { statement, rows }
    }

    /// Runs the delete for each row.
    pub fn delete(delete: &'static Delete, rows: ValueRows<'v>) -> Self {
        let statement = BulkStatement::Delete(delete);
        Self { statement, rows }
    }

    pub(crate) fn texts(&self) -> &'static DialectTexts {
        match self.statement {
            BulkStatement::Insert(insert) => insert.texts(),
            BulkStatement::Update(update) => update.texts(),
            BulkStatement::Delete(delete) => delete.texts(),
        }
    }

    pub(crate) fn kinds(&self) -> Vec<Kind> {
        match self.statement {
            BulkStatement::Insert(insert) => insert.kinds().collect(),
            BulkStatement::Update(update) => update.kinds().collect(),
            BulkStatement::Delete(delete) => delete.kinds().collect(),
        }
    }

    /// Renders a simpler MySQL statement without `json_table`, if the rows allow it.
    pub(crate) fn simple_mysql_sql(
        &self,
        literal: impl Fn(&Value<'_>) -> String,
    ) -> Option<String> {
        match self.statement {
            BulkStatement::Update(update) => update.simple_mysql_sql(&self.rows, literal),
            BulkStatement::Delete(delete) => delete.single_row_mysql_sql(&self.rows, literal),
            BulkStatement::Insert(_) => None,
        }
    }

    /// Returns whether MySQL receives the rows as literals instead of JSON.
    pub(crate) fn is_literal(&self) -> bool {
        matches!(self.statement, BulkStatement::Insert(_))
    }
}

/// Combines bulk writes into one PostgreSQL statement that returns how many rows each write
/// changed.
///
/// All writes see the same snapshot, and no two may change the same row.
/// If `last_id` names a column, the last write returns that column's value instead of a count.
pub(crate) fn combine_writes(
    changes: &[&BulkWrite<'_>],
    binding: Binding,
    last_id: Option<&str>,
) -> String {
    let mut parts = Vec::new();
    let mut counts = Vec::new();
    let mut parameter_count = 0;
    for (index, change) in changes.iter().enumerate() {
        let text = renumbered(change.texts().postgres.get(binding), parameter_count);
        parameter_count += change.kinds().len();

        let returning = if text.contains(" returning ") {
            ""
        } else {
            " returning 1"
        };
        parts.push(format!("w{index} as ({text}{returning})"));

        let result = last_id.filter(|_| index + 1 == changes.len());
        counts.push(format!(
            "(select {} from w{index})",
            result.unwrap_or("count(*)")
        ));
    }

    format!("with {} select {}", parts.join(", "), counts.join(", "))
}
