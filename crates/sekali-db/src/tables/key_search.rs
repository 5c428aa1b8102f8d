//! What a search by key reads of each row on a database server.

use crate::conn::Row;
use crate::error::DbError;

/// The columns that a search selects as text, and how it decodes them.
pub(super) struct KeySearch<'s, T> {
    pub(super) columns: &'s [String],
    /// Whether it locks the rows that it finds, as an update would.
    pub(super) locks: bool,
    pub(super) read: fn(&Row<'_>) -> Result<T, DbError>,
}

impl KeySearch<'_, ()> {
    /// Only finds out which rows exist.
    pub(super) const EXISTENCE: Self = Self {
        columns: &[],
        locks: false,
        read: |_| Ok(()),
    };
}

impl<T> KeySearch<'_, T> {
    /// Returns the select list, with `as_text` of each column. Without columns, it has one null.
    pub(super) fn selected(&self, as_text: impl Fn(&String) -> String) -> String {
        if self.columns.is_empty() {
            return "null".to_owned();
        }
        Vec::from_iter(self.columns.iter().map(as_text)).join(", ")
    }
}
