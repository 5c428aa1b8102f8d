//! Changes to several tables that go to the database together.

use super::Rows;
use super::dialect::{Binding, renumbered};
use super::statement::{Delete, Insert, Texts, Update};
use crate::db::{Kind, Value};

/// A statement that writes, with its rows.
pub(crate) struct Change<'v> {
    statement: Statement,
    pub(in crate::db) rows: Rows<'v>,
}

enum Statement {
    Insert(&'static Insert),
    Update(&'static Update),
    Delete(&'static Delete),
}

impl<'v> Change<'v> {
    pub(crate) fn insert(insert: &'static Insert, rows: Rows<'v>) -> Self {
        let statement = Statement::Insert(insert);
        Self { statement, rows }
    }

    pub(crate) fn update(update: &'static Update, rows: Rows<'v>) -> Self {
        let statement = Statement::Update(update);
        Self { statement, rows }
    }

    pub(crate) fn delete(delete: &'static Delete, rows: Rows<'v>) -> Self {
        let statement = Statement::Delete(delete);
        Self { statement, rows }
    }

    pub(in crate::db) fn texts(&self) -> &'static Texts {
        match self.statement {
            Statement::Insert(insert) => insert.texts(),
            Statement::Update(update) => update.texts(),
            Statement::Delete(delete) => delete.texts(),
        }
    }

    pub(in crate::db) fn kinds(&self) -> Vec<Kind> {
        match self.statement {
            Statement::Insert(insert) => insert.kinds().collect(),
            Statement::Update(update) => update.kinds().collect(),
            Statement::Delete(delete) => delete.kinds().collect(),
        }
    }

    /// Writes it for MySQL where one list of numbers says what it changes.
    pub(in crate::db) fn of_like_rows(
        &self,
        literal: impl Fn(&Value<'_>) -> String,
    ) -> Option<String> {
        match self.statement {
            Statement::Update(update) => update.of_like_rows(&self.rows, literal),
            Statement::Delete(delete) => delete.of_one_row(&self.rows, literal),
            Statement::Insert(_) => None,
        }
    }

    /// Tells whether MySQL gets its rows as literals and not as one document.
    pub(in crate::db) fn is_literal(&self) -> bool {
        matches!(self.statement, Statement::Insert(_))
    }
}

/// Writes changes as one statement of PostgreSQL, which tells how many rows each of them changed. All of them see the
/// database as it was before, and none may change a row of another.
pub(in crate::db) fn as_one(changes: &[&Change<'_>], binding: Binding) -> String {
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
