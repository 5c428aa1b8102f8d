//! Statements of PostgreSQL alone, for the few places where one of its own costs far less than what all databases can do.

use std::sync::OnceLock;

use super::Kind;
use super::dialect::{Binding, PostgresText};

/// A statement over rows that it sees as the table `v`, whose column `n` numbers them.
pub(crate) struct Native {
    columns: &'static [(&'static str, Kind)],
    /// What follows on the table: further parts of its `with` clause, and the query.
    rest: &'static str,
    text: OnceLock<PostgresText>,
}

impl Native {
    pub(crate) const fn new(columns: &'static [(&'static str, Kind)], rest: &'static str) -> Self {
        Self {
            columns,
            rest,
            text: OnceLock::new(),
        }
    }

    pub(in crate::db) fn kinds(&self) -> impl Iterator<Item = Kind> {
        self.columns.iter().map(|(_, kind)| *kind)
    }

    pub(in crate::db) fn text(&self) -> &PostgresText {
        self.text.get_or_init(|| {
            PostgresText::new(|binding| {
                let names: Vec<&str> = self.columns.iter().map(|(name, _)| *name).collect();
                let not = if binding == Binding::Values {
                    "not "
                } else {
                    ""
                };
                format!(
                    "with v as {not}materialized (select * from {} as v({}, n)), {}",
                    binding.rows(self.kinds(), true),
                    names.join(", "),
                    self.rest
                )
            })
        })
    }
}
