//! Changes to several tables that go to the database together.

use super::Rows;
use super::dialect::{Binding, renumbered};
use super::statement::{Delete, DialectTexts, Insert, Update};
use crate::db::{Kind, Value};

/// A statement that writes, with its rows.
pub(crate) struct BulkWrite<'v> {
    statement: BulkStatement,
    pub(in crate::db) rows: Rows<'v>,
}

enum BulkStatement {
    Insert(&'static Insert),
    Update(&'static Update),
    Delete(&'static Delete),
}

impl<'v> BulkWrite<'v> {
    pub(crate) fn insert(insert: &'static Insert, rows: Rows<'v>) -> Self {
        let statement = BulkStatement::Insert(insert);
        Self { statement, rows }
    }

    pub(crate) fn update(update: &'static Update, rows: Rows<'v>) -> Self {
        let statement = BulkStatement::Update(update);
        Self { statement, rows }
    }

    pub(crate) fn delete(delete: &'static Delete, rows: Rows<'v>) -> Self {
        let statement = BulkStatement::Delete(delete);
        Self { statement, rows }
    }

    pub(in crate::db) fn texts(&self) -> &'static DialectTexts {
        match self.statement {
            BulkStatement::Insert(insert) => insert.texts(),
            BulkStatement::Update(update) => update.texts(),
            BulkStatement::Delete(delete) => delete.texts(),
        }
    }

    pub(in crate::db) fn kinds(&self) -> Vec<Kind> {
        match self.statement {
            BulkStatement::Insert(insert) => insert.kinds().collect(),
            BulkStatement::Update(update) => update.kinds().collect(),
            BulkStatement::Delete(delete) => delete.kinds().collect(),
        }
    }

    /// Writes it for MySQL where one list of numbers says what it changes.
    pub(in crate::db) fn of_like_rows(
        &self,
        literal: impl Fn(&Value<'_>) -> String,
    ) -> Option<String> {
        match self.statement {
            BulkStatement::Update(update) => update.of_like_rows(&self.rows, literal),
            BulkStatement::Delete(delete) => delete.of_one_row(&self.rows, literal),
            BulkStatement::Insert(_) => None,
        }
    }

    /// Tells whether MySQL gets its rows as literals and not as one document.
    pub(in crate::db) fn is_literal(&self) -> bool {
        matches!(self.statement, BulkStatement::Insert(_))
    }
}

/// Writes changes as one statement of PostgreSQL, which tells how many rows each of them changed. All of them see the
/// database as it was before, and none may change a row of another.
pub(in crate::db) fn as_one(changes: &[&BulkWrite<'_>], binding: Binding) -> String {
    let (mut parts, mut counts, mut values) = (Vec::new(), Vec::new(), 0);
    for (index, change) in changes.iter().enumerate() {
        let text = renumbered(change.texts().postgres.get(binding), values);
        values += change.kinds().len();
        let returning = if text.contains(" returning ") {
            ""
        } else {
            " returning 1"
        };
        parts.push(format!("w{index} as ({text}{returning})"));
        counts.push(format!("(select count(*) from w{index})"));
    }
    format!("with {} select {}", parts.join(", "), counts.join(", "))
}
