//! PostgreSQL-only statements, for the few cases in which they are much cheaper than portable SQL.

use std::sync::OnceLock;

use super::dialect::{Binding, PostgresText};
use crate::value::Kind;

/// A statement that reads its input rows from the table `v`. The column `n` numbers them.
pub struct NativeStatement {
    columns: &'static [(&'static str, Kind)],
    /// The SQL after the definition of `v`: further `with` queries, then the main query.
    rest: &'static str,
    text: OnceLock<PostgresText>,
}

impl NativeStatement {
    /// Declares a statement. Its SQL is built on first use.
    pub const fn new(columns: &'static [(&'static str, Kind)], rest: &'static str) -> Self {
        Self {
            columns,
            rest,
            text: OnceLock::new(),
        }
    }

    pub(crate) fn kinds(&self) -> impl Iterator<Item = Kind> {
        self.columns.iter().map(|(_, kind)| *kind)
    }

    pub(crate) fn text(&self) -> &PostgresText {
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
