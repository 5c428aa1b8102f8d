//! What a check returned, in a form that two rounds can share.

use std::collections::BTreeSet;

use sekali_db::TextRows;

use super::renew::Renewed;
use crate::cli::samples::edit::names_an_id;
use crate::cli::trial::spelled;

/// What takes the place of a value that differs between two calm rounds.
const VARIES: &str = "<varies>";

/// The rows of a check, sorted.
#[derive(Clone, Debug, Default)]
pub(super) struct State {
    /// Empty for a command, and for a server that returned no row.
    columns: Vec<String>,
    pub(super) rows: Vec<Vec<Option<String>>>,
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        self.rows == other.rows
    }
}

impl State {
    pub(super) fn new(TextRows { columns, mut rows }: TextRows, round: &Renewed) -> Self {
        for value in rows.iter_mut().flatten().flatten() {
            *value = round.translate(value);
        }
        rows.sort_unstable();
        Self { columns, rows }
    }

    /// Returns the state in which these columns only show whether they are NULL.
    pub(super) fn without(&self, varying: &BTreeSet<usize>) -> Self {
        let mut state = self.clone();
        for row in &mut state.rows {
            let values = row
                .iter_mut()
                .enumerate()
                .filter(|(index, _)| varying.contains(index));
            values
                .flat_map(|(_, value)| value)
                .for_each(|value| VARIES.clone_into(value));
        }
        state.rows.sort_unstable();
        state
    }

    /// Finds the columns in which it differs from another calm round, if all of them look like times or generated keys. A count or an
    /// amount that differs is no noise: it shows that the reset is incomplete.
    pub(super) fn varying(&self, other: &Self) -> Option<BTreeSet<usize>> {
        let width = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let looks_generated = |index: &usize| {
            let is_key = self
                .columns
                .get(*index)
                .is_some_and(|name| names_an_id(name));
            let is_long = |value: &str| {
                value.bytes().filter(u8::is_ascii_digit).count() >= 10 || value.len() >= 20
            };
            is_key || self.column(*index).into_iter().flatten().all(is_long)
        };
        let differing = (0..width).filter(|index| self.column(*index) != other.column(*index));
        let varying = differing.filter(looks_generated).collect();
        (self.without(&varying) == other.without(&varying)).then_some(varying)
    }

    fn column(&self, index: usize) -> Vec<Option<&str>> {
        let mut values: Vec<_> = self
            .rows
            .iter()
            .map(|row| row.get(index)?.as_deref())
            .collect();
        values.sort_unstable();
        values
    }

    pub(super) fn column_name(&self, index: usize) -> String {
        let is_alone = self.rows.iter().all(|row| row.len() == 1);
        match self.columns.get(index).filter(|name| *name != "?column?") {
            Some(name) => name.clone(),
            None if is_alone => "the result".to_owned(),
            None => format!("column {}", index + 1),
        }
    }

    /// Returns whether any value is left to compare.
    pub(super) fn has_only_varying(&self) -> bool {
        !self.rows.is_empty()
            && self
                .rows
                .iter()
                .flatten()
                .all(|value| value.as_deref() == Some(VARIES))
    }

    /// Spells it on one line.
    pub(super) fn describe(&self) -> String {
        const SHOWN: usize = 5;
        let value = |(index, value): (usize, &Option<String>)| {
            let text: Option<String> = value.as_ref().map(|text| text.chars().take(80).collect());
            let name = self
                .columns
                .get(index)
                .map(|name| format!("{name} = "))
                .unwrap_or_default();
            name + &spelled(text.as_deref())
        };
        let row = |row: &Vec<_>| {
            row.iter()
                .enumerate()
                .map(value)
                .collect::<Vec<_>>()
                .join(", ")
        };
        let mut rows: Vec<String> = self.rows.iter().take(SHOWN).map(row).collect();
        match self.rows.len() {
            0 => rows.push("no rows".to_owned()),
            len if len > SHOWN => rows.push(format!("and {} more rows", len - SHOWN)),
            _ => {}
        }
        rows.join("; ")
    }
}
