//! The tables whose locks matter: those that effects use, and not Sekali's own.

use crate::migrations::relations;

/// A table that an effect uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UsedTable {
    /// The table's name, with its schema if the user wrote one.
    /// It has only letters, digits and `_.$`.
    pub(crate) name: String,
    /// Whether the effect writes the table. Some locks block only writers.
    pub(crate) is_written: bool,
}

impl UsedTable {
    /// Returns the table's name if the effect writes the table.
    pub fn written(&self) -> Option<&str> {
        self.is_written.then_some(&self.name)
    }

    pub(super) fn schema_and_name(&self) -> (Option<&str>, &str) {
        match self.name.split_once('.') {
            Some((schema, name)) => (Some(schema), name),
            None => (None, &self.name),
        }
    }
}

pub(super) fn names_own_table(statement: &str) -> bool {
    let own_tables: Vec<&str> = relations().collect();
    statement
        .split(|character: char| !character.is_alphanumeric() && character != '_')
        .any(|word| own_tables.contains(&word))
}
